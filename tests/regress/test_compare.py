import random
import tempfile
import unittest
from pathlib import Path

from . import baseline
from .compare import Verdict, difference, judge
from .corpus import RegressionFile
from .replay import Answers
from .script import Statement
from .session import Answer, Result


def rows(*values):
    """An answer with the columns a and b. Each string is a row with one character per column."""
    return Answer((Result("SELECT", (("a", 25), ("b", 25)), tuple(map(tuple, values))),))


def error(sqlstate):
    return Answer(sqlstate=sqlstate)


class DifferenceTest(unittest.TestCase):
    def test_differences(self):
        expected = rows("1x", "1y", "2z")
        for sql, actual, reason in (
            ("SELECT * FROM t", rows("2z", "1y", "1x"), ""),
            ("SELECT * FROM t", rows("1x", "1x", "2z"), "rows"),
            ("SELECT * FROM (SELECT * FROM t ORDER BY a) s", rows("2z", "1y", "1x"), ""),
            ("SELECT * FROM t ORDER BY a", rows("2z", "1x", "1y"), "row order"),
            ("SELECT * FROM t ORDER BY a DESC", rows("1y", "1x", "2z"), ""),
            ("SELECT * FROM t ORDER BY a, 2", rows("1y", "1x", "2z"), "row order"),
            ("SELECT * FROM t ORDER BY c", rows("1y", "1x", "2z"), "row order"),
            ("SELECT * FROM t LIMIT 3", rows("7x", "8y", "9z"), ""),
            ("SELECT a, random() b FROM t", rows("1p", "1q", "2r"), ""),
            ("SELECT a, random() b FROM t", rows("1p"), "rows"),
        ):
            with self.subTest(sql):
                self.assertEqual(difference(Statement(1, sql), expected, actual), reason)


class JudgeTest(unittest.TestCase):
    def test_verdicts(self):
        cases = (
            ("SELECT 1", Answers(error("22012"), error("22012"), error("22012")), Verdict.EQUAL),
            ("SELECT 2", Answers(rows(), error("0A000"), None), Verdict.REFUSED),
            ("SELECT 3", Answers(rows(), error("42883"), rows()), Verdict.OTHER_ERROR),
            ("SELECT 4", Answers(rows(), error("42P01"), error("42P01")), Verdict.FOLLOW_UP),
            ("SELECT 5", Answers(rows("1x"), rows(), rows()), Verdict.FOLLOW_UP),
            ("SELECT 6", Answers(rows("1x"), rows("1y"), rows("1x")), Verdict.DIFFERENT),
            ("INSERT INTO t VALUES (7)", Answers(error("23514"), rows(), error("23514")), Verdict.DIFFERENT),
            ("SELECT * FROM t", Answers(rows(), rows("7x"), rows()), Verdict.FOLLOW_UP),
        )
        file = RegressionFile("file", "0a", [], [Statement(1, sql) for sql, _, _ in cases])
        judgements = judge(file, [answers for _, answers, _ in cases])
        self.assertEqual([it.verdict for it in judgements], [verdict for _, _, verdict in cases])


class BaselineTest(unittest.TestCase):
    def test_round_trip(self):
        generator = random.Random(1)
        entries = {
            f"file{size}": baseline.Entry("0a", frozenset(generator.sample(range(1, 501), size)))
            for size in (0, 1, 250, 500)
        }
        with tempfile.TemporaryDirectory() as folder:
            baseline.write(Path(folder, "equal.txt"), entries)
            self.assertEqual(baseline.read(Path(folder, "equal.txt")), entries)
