"""Tests of the generator and the comparison that need no server."""

import unittest
from dataclasses import replace

from .session import Answer, difference
from .statements import generate
from .tree import Ordered, optional, render, shrink, sql


class DifferenceTest(unittest.TestCase):
    answer = Answer("SELECT 3", (25,), [("a",), ("a",), (None,)])

    def test_order_matters_only_with_a_total_order(self):
        backwards = replace(self.answer, rows=self.answer.rows[::-1])
        self.assertIsNone(difference(self.answer, backwards, ordered=False))
        self.assertEqual(difference(self.answer, backwards, ordered=True), "different order")

    def test_every_part_of_an_answer_is_compared(self):
        for change in (
            {"rows": [("a",), (None,), (None,)]},
            {"rows": [("a",), ("a",), ("",)]},
            {"table": [("a",)]},
            {"tag": "SELECT 2"},
            {"types": (1043,)},
        ):
            self.assertIsNotNone(difference(self.answer, replace(self.answer, **change), ordered=False), change)


class GeneratorTest(unittest.TestCase):
    def test_a_case_depends_only_on_its_numbers(self):
        self.assertEqual(generate(3, 7), generate(3, 7))
        self.assertNotEqual(generate(3, 7), generate(4, 7))

    def test_a_quick_run_has_every_construct(self):
        cases = [render(generate(seed, case).tree, "x") for seed in (1, 2) for case in range(1, 151)]
        text = "\n".join(text for it in cases for text in (*it.setup, it.text))
        constructs = (
            "LEFT JOIN|RIGHT JOIN|FULL JOIN|CROSS JOIN|LATERAL|WITH RECURSIVE|UNION|INTERSECT|EXCEPT|HAVING|"
            "DISTINCT ON| OVER |NOT EXISTS|NOT IN (SELECT|ALL (SELECT|ARRAY(|VALUES|unnest|OFFSET|$1|UPDATE| USING |"
            "GROUPING SETS|::date|::float8|WITH w AS|CREATE VIEW|BEGIN ATOMIC|RENAME|bool_and|bool_or|date '"
        )
        self.assertEqual([it for it in constructs.split("|") if it not in text], [])

    def test_shrinking_keeps_only_the_cause(self):
        tree = sql("q", optional(" a", optional(" b"), optional(" cause")), optional(Ordered(), " order"))
        shrunk = render(shrink(tree, lambda it: "cause" in render(it, "").text, 100), "")
        self.assertEqual((shrunk.text, shrunk.ordered), ("q a cause", False))
