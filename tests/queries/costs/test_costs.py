"""Tests of the generator, the bounds and the kinds that need no server."""

import contextlib
import io
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path

from harness.process import HarnessError

from ..session import Answer, SqlError
from . import known
from .cases import TYPE_PAIRS, generate, parse
from .choices import DIMENSIONS
from .comparison import Comparison
from .kinds import Kind, classify, faults
from .meters import Measurement
from .statements import build

DEFAULT_RUN = [generate(1, number) for number in range(1, 1001)]


class CasesTest(unittest.TestCase):
    def test_a_case_depends_only_on_its_numbers(self):
        self.assertEqual(generate(3, 7), generate(3, 7))
        self.assertNotEqual(generate(3, 7), generate(4, 7))

    def test_the_features_of_a_case_repeat_it(self):
        for case in DEFAULT_RUN[:100]:
            self.assertEqual(parse(str(case)), case)

    def test_an_unknown_or_inapplicable_feature_is_refused(self):
        for text in ("colour=red", "shape=round", "predicate=like", "source=grouped shape=delete"):
            with self.assertRaises(ValueError, msg=text):
                parse(text)

    def test_the_default_run_has_every_choice(self):
        for index, dimension in enumerate(DIMENSIONS):
            self.assertEqual(set(dimension.choices) - {it.choices[index] for it in DEFAULT_RUN}, set())

    def test_the_default_run_compares_every_pair_of_types(self):
        compared = {(it["type"].name, it["other"].name) for it in DEFAULT_RUN if it.has("operand")}
        self.assertEqual(set(TYPE_PAIRS) - compared, set())

    def test_a_simpler_choice_exists_in_its_dimension(self):
        for dimension in DIMENSIONS:
            self.assertLessEqual({it.simpler for it in dimension.choices}, {"", *(it.name for it in dimension.choices)})


class StatementsTest(unittest.TestCase):
    def test_an_object_has_the_same_definition_in_every_case(self):
        definitions = {it for case in DEFAULT_RUN[:300] for it in build(case).definitions}
        creations = ("CREATE TABLE", "CREATE VIEW", "CREATE FUNCTION", "CREATE DOMAIN", "CREATE AGGREGATE")
        names = [it.split()[2].split("(")[0] for it in definitions if it.startswith(creations)]
        self.assertGreater(len(names), 100)
        self.assertEqual(len(names), len(set(names)))

    def test_a_reused_statement_runs_six_times_with_other_values_first(self):
        *_, prepare, earlier, measured = build(parse("filter=ready constants=reused")).script(explain=True)
        self.assertEqual(prepare, "PREPARE q AS SELECT t.id, t.n FROM int_plain t WHERE t.s = $1::text")
        self.assertEqual(earlier.split("; "), ["EXECUTE q('done')"] * 6)
        self.assertEqual(measured, "EXPLAIN ANALYZE EXECUTE q('ready')")


class FaultsTest(unittest.TestCase):
    expected = Measurement(Answer("SELECT 1", (23,), [("1",)]), rows=7, calls=2, seconds=0.001)

    def faults(self, **changes):
        return faults(self.expected, replace(self.expected, **changes), ordered=False)

    def test_the_bound_is_ten_times_plus_100(self):
        self.assertEqual(self.faults(rows=170, calls=120), [])
        self.assertEqual(self.faults(rows=171, calls=121), ["rows", "calls"])

    def test_an_excess_does_not_hide_a_wrong_answer(self):
        self.assertEqual(self.faults(rows=171, answer=Answer("SELECT 1", (23,), [("2",)])), ["different rows", "rows"])

    def test_time_is_a_fault_only_if_no_counter_explains_it(self):
        self.assertEqual(self.faults(seconds=1), ["time"])
        self.assertEqual(self.faults(seconds=1, rows=171), ["rows"])

    def test_an_error_is_named_by_its_state(self):
        self.assertEqual(faults(self.expected, SqlError("XX000", "broken"), ordered=False), ["error XX000"])


class KindsTest(unittest.TestCase):
    def kinds(self, features, causes, seen=()):
        def faults_of(case):
            return ["rows"] if any(set(it.split()) <= set(str(case).split()) for it in causes) else []

        return {str(it.case) for it in classify(parse(features), faults_of, map(Kind.parse, seen))}

    def test_a_kind_has_only_the_features_of_the_cause(self):
        causes = {"source=view predicate=equal"}
        self.assertEqual(self.kinds("type=date source=view predicate=equal shape=delete", causes), causes)

    def test_a_known_cause_does_not_hide_a_second_one(self):
        causes = {"gate=false", "shape=distinct"}
        self.assertEqual(self.kinds("gate=false shape=distinct", causes, ["rows: gate=false"]), causes)

    def test_a_known_kind_applies_only_if_its_own_case_has_the_fault(self):
        causes = {"source=view gate=false"}
        self.assertEqual(self.kinds("source=view gate=false", causes, ["rows: gate=false"]), causes)

    def test_shrinking_takes_a_simpler_choice_that_has_the_same_fault(self):
        causes = ["source=cte predicate=between", "source=cte predicate=equal"]
        self.assertEqual(self.kinds(causes[0], causes), {causes[1]})

    def test_shrinking_keeps_a_pair_of_types(self):
        causes = ["type=date other=timestamp predicate=equal", "type=timestamptz other=timestamp predicate=equal"]
        self.assertEqual(self.kinds(causes[0], causes, [f"rows: {causes[1]}"]), {causes[0]})


class FakeMeter:
    """Applies `changes` to the measurement of a statement with DISTINCT."""

    def __init__(self, **changes):
        self.changes = changes

    def measure(self, statement):
        return replace(FaultsTest.expected, **(self.changes if "DISTINCT" in statement.query.text else {}))


class ComparisonTest(unittest.TestCase):
    kind = Kind.parse("rows: shape=distinct")

    def compare(self, quorate, listed):
        comparison = Comparison(FakeMeter(), quorate, listed)
        with contextlib.redirect_stdout(io.StringIO()) as output:
            comparison.run(parse("type=date shape=distinct"), "1")
            return comparison.summarize(), comparison.fixed_kinds(), output.getvalue()

    def test_a_new_kind_fails_and_is_printed_as_its_smallest_case(self):
        passes, _, output = self.compare(FakeMeter(rows=2000), set())
        self.assertFalse(passes)
        self.assertIn("NEW in case 1: rows: shape=distinct\n    CREATE TABLE int_plain ", output)

    def test_a_known_kind_passes(self):
        self.assertEqual(self.compare(FakeMeter(rows=2000), {self.kind})[:2], (True, set()))

    def test_a_known_kind_does_not_accept_another_fault_of_its_case(self):
        self.assertFalse(self.compare(FakeMeter(rows=2000, calls=2000), {self.kind})[0])

    def test_a_known_kind_that_no_longer_occurs_is_reported(self):
        self.assertEqual(self.compare(FakeMeter(), {self.kind})[:2], (True, {self.kind}))

    def test_a_slow_kind_is_printed_and_passes(self):
        passes, _, output = self.compare(FakeMeter(seconds=5), set())
        self.assertTrue(passes)
        self.assertIn("slow in case 1: time: shape=distinct", output)


class KnownTest(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.path = Path(folder.name, "known.txt")

    def test_the_checked_in_list_is_as_an_update_writes_it(self):
        known.write(self.path, known.read(known.PATH))
        self.assertEqual(self.path.read_text(), known.PATH.read_text())

    def test_an_invalid_line_is_reported_with_its_number(self):
        self.path.write_text("# comment\nrows: shape=round\n")
        with self.assertRaisesRegex(HarnessError, "known.txt:2: .*shape=round"):
            known.read(self.path)
