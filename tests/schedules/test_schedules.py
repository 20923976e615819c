"""Tests of the generator, the comparison and the shrinker that need no server."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path

from harness.process import HarnessError

from . import known
from .comparison import Comparison
from .difference import Difference, agrees
from .generator import generate
from .reference import DEADLOCK, Trace, reverse_rows
from .script import Schedule, Step, parse, render, without_distribution
from .shrink import shrink
from .stage import HANGS, WAITS, has_cycle
from .sweep import Sweep
from .verdict import Verdict, exclusion

# B waits for A's row.
CONFLICT = parse("A: UPDATE t SET id = 2\nB: UPDATE t SET n = 1\nA: COMMIT")


def conflict_ticks(result):
    return [{0: "UPDATE 1"}, {1: WAITS}, {1: result, 2: "COMMIT"}]


def difference(actual):
    return Difference(CONFLICT, conflict_ticks("UPDATE 1"), conflict_ticks(actual)[-1], {})


class ScriptTest(unittest.TestCase):
    def test_a_printed_script_can_be_read_again(self):
        for seed in range(1, 51):
            schedule = generate(seed)
            self.assertEqual(render(parse(render(schedule, {0: "waits"})), {}), render(schedule, {}))

    def test_an_unknown_session_is_rejected_with_its_line(self):
        with self.assertRaisesRegex(HarnessError, "line 3"):
            parse("-- a comment\nA: BEGIN\nE: BEGIN")

    def test_copy_takes_its_lines_from_its_comment(self):
        self.assertEqual(Step("A", "COPY t FROM STDIN (FORMAT csv) /* 1,2 3,4 */").copy_data, ("1,2\n3,4\n",))

    def test_only_steps_without_lock_requests_are_passive(self):
        for sql in ("COMMIT", "ROLLBACK TO s", "SELECT * FROM t"):
            self.assertTrue(Step("A", sql).is_passive, sql)
        for sql in ("SELECT * FROM t FOR SHARE", "SELECT pg_advisory_xact_lock_shared(1)", "FETCH r", "DELETE FROM t"):
            self.assertFalse(Step("A", sql).is_passive, sql)

    def test_postgresql_gets_no_distribution_clause(self):
        for clause in ("DISTRIBUTE BY HASH (id)", "DISTRIBUTE BY REFERENCE", "DUPLICATE"):
            self.assertEqual(without_distribution(f"CREATE TABLE t (id int) {clause}"), "CREATE TABLE t (id int)")

    def test_only_inserted_rows_are_reversed(self):
        self.assertEqual(reverse_rows("INSERT INTO t VALUES (1, 2), (3, 4)"), "INSERT INTO t VALUES (3, 4), (1, 2)")
        self.assertEqual(reverse_rows("CREATE TABLE t (a int, b int)"), "CREATE TABLE t (a int, b int)")


class GeneratorTest(unittest.TestCase):
    def test_a_schedule_depends_only_on_its_seed(self):
        self.assertEqual(generate(3), generate(3))
        self.assertNotEqual(generate(3), generate(4))

    def test_schedules_have_two_to_four_sessions(self):
        counts = {len({step.session for step in generate(seed).steps} - {"grid"}) for seed in range(1, 101)}
        self.assertEqual(counts, {2, 3, 4})

    def test_a_default_run_has_every_construct(self):
        text = "\n".join(render(generate(seed), {}) for seed in range(1, 301))
        constructs = (
            "REPEATABLE READ|SET id =|SET k =|FOR UPDATE|FOR NO KEY UPDATE|FOR SHARE|FOR KEY SHARE|NOWAIT|SKIP LOCKED|"
            "ROLLBACK TO|RELEASE|CURRENT OF|TRIGGER g BEFORE|TRIGGER g AFTER|ON DELETE CASCADE|ON UPDATE CASCADE|"
            "DO NOTHING|DO UPDATE|MERGE|INITIALLY DEFERRED|SET CONSTRAINTS|CALL|DO '|EXCEPTION|COPY|generate_series|"
            "PARTITION OF|ATTACH|CREATE INDEX|ADD COLUMN|TRUNCATE|LOCK TABLE v|ACCESS EXCLUSIVE|advisory|"
            "BY HOME|BY HASH|BY REFERENCE|DUPLICATE|grid: ALTER|grid: move leaders|grid: pause"
        )
        self.assertEqual([it for it in constructs.split("|") if it not in text], [])


class FakeServers:
    """Both servers for CONFLICT. The arguments are the results of B's statement."""

    def __init__(self, *, postgres, after_wait, reversed_rows, quorate, at_end):
        self._postgres, self._after_wait, self._reversed_rows = postgres, after_wait, reversed_rows
        self._quorate, self._at_end = conflict_ticks(quorate), at_end
        self.messages = {}

    def arrange(self, schedule):
        return schedule, Trace(conflict_ticks(self._postgres), [(1, 2)])

    def replay(self, _schedule, delays):
        return Trace(conflict_ticks(self._after_wait if delays == {1: 2} else self._postgres))

    def replay_with_reversed_rows(self, _schedule):
        return Trace(conflict_ticks(self._reversed_rows))

    def play_from_start(self, _setup, steps, _reads):
        result = self._after_wait if list(steps).index(1) > list(steps).index(2) else self._postgres
        return dict.fromkeys(steps, "COMMIT") | {1: result}

    def play_all(self, steps, _patience):
        return dict.fromkeys(steps, "COMMIT") | ({1: self._at_end} if steps else {})

    def load(self, _setup):
        pass

    def play(self, index, *_):
        return self._quorate[index]


class ComparisonTest(unittest.TestCase):
    def compare(self, quorate, reversed_rows="UPDATE 0", at_end=WAITS):
        both = FakeServers(
            postgres="UPDATE 0", after_wait="UPDATE 1", reversed_rows=reversed_rows, quorate=quorate, at_end=at_end
        )
        return Comparison(both, both).run(CONFLICT, 0)

    def test_a_statement_may_have_the_result_of_a_start_after_its_wait(self):
        self.assertEqual(self.compare("UPDATE 0"), Verdict.EQUAL)
        self.assertEqual(self.compare("UPDATE 1"), Verdict.RETRIED)

    def test_any_other_outcome_is_a_difference(self):
        self.assertEqual(self.compare("UPDATE 2").kind, "UPDATE: another result")
        self.assertEqual(self.compare("40001").kind, "UPDATE: 40001 instead of success")
        self.assertEqual(self.compare(WAITS).kind, "UPDATE: a wait instead of success")

    def test_another_wait_is_followed_to_its_result(self):
        endings = [self.compare(WAITS, at_end=it).ends_alike for it in ("UPDATE 0", "UPDATE 1", "UPDATE 2", "40001")]
        self.assertEqual(endings, [True, True, False, False])

    def test_a_statement_may_have_the_result_of_another_row_order_but_not_a_third(self):
        self.assertEqual(self.compare("UPDATE 3", reversed_rows="UPDATE 3"), Verdict.ROW_ORDER)
        self.assertEqual(self.compare("UPDATE 2", reversed_rows="UPDATE 3").kind, "UPDATE: another result")

    def test_a_deadlock_may_have_any_victim_but_must_end(self):
        self.assertTrue(agrees({5: DEADLOCK}, {4: "40P01", 5: "UPDATE 1"}))
        self.assertFalse(agrees({5: DEADLOCK}, {4: HANGS, 5: HANGS}))
        self.assertFalse(agrees({5: DEADLOCK}, {4: WAITS, 5: WAITS}))
        self.assertFalse(agrees({5: DEADLOCK}, {4: "XX000", 5: "UPDATE 1"}))

    def test_a_chain_of_waits_is_no_cycle(self):
        self.assertFalse(has_cycle({"B": {"A"}, "C": {"B"}}))
        self.assertTrue(has_cycle({"A": {"B"}, "B": {"A"}, "C": {"B"}}))


class ExclusionTest(unittest.TestCase):
    def verdict(self, script, expected, actual, message=""):
        """The last step has the two outcomes."""
        schedule = parse(script.replace("; ", "\n"))
        *earlier, last = range(len(schedule.steps))
        ticks = [*({index: "done"} for index in earlier), {last: expected}]
        return exclusion(Difference(schedule, ticks, {last: actual}, {last: message}))

    def test_a_changed_table_excuses_only_its_own_error_at_repeatable_read(self):
        begin, move, update = "A: BEGIN ISOLATION LEVEL REPEATABLE READ", "grid: ALTER TABLE t DUPLICATE", "A: UPDATE t"
        changed = ("UPDATE 1", "40001", 'table "t" was changed by a concurrent transaction')
        self.assertEqual(self.verdict(f"{begin}; {move}; {update}", *changed), Verdict.CHANGED_TABLE)
        self.assertIsNone(self.verdict(f"{move}; {begin}; {update}", *changed))
        self.assertIsNone(self.verdict(f"A: BEGIN; {move}; {update}", *changed))
        self.assertIsNone(self.verdict(f"{begin}; {move}; {update}", "UPDATE 1", "40001", "concurrent update"))
        self.assertIsNone(self.verdict(f"{begin}; {move}; {update}", "UPDATE 1", "UPDATE 0"))

    def test_a_cursor_may_fail_only_after_a_change_of_a_key(self):
        script = "B: BEGIN; B: UPDATE t SET {} = 5; A: BEGIN; B: COMMIT; A: FETCH r"
        self.assertEqual(self.verdict(script.format("id"), "[]", "40001"), Verdict.MOVED_ROW)
        self.assertIsNone(self.verdict(script.format("n"), "[]", "40001"))
        self.assertIsNone(self.verdict(script.format("id"), "[(5,)]", "[]"))

    def test_a_cursor_that_was_read_ahead_excuses_only_further_locks_in_its_table(self):
        declare = "A: BEGIN; A: DECLARE r CURSOR FOR SELECT * FROM t FOR UPDATE"
        script = declare + "; A: {}; B: SELECT id FROM {} ORDER BY id FOR SHARE SKIP LOCKED"
        self.assertEqual(self.verdict(script.format("DELETE FROM t", "t"), "[(1,)]", "[]"), Verdict.LOCKED_AHEAD)
        self.assertIsNone(self.verdict(script.format("DELETE FROM t", "t"), "[]", "[(1,)]"))
        self.assertIsNone(self.verdict(script.format("DELETE FROM t", "c"), "[(1,)]", "[]"))
        self.assertIsNone(self.verdict(script.format("FETCH r", "t"), "[(1,)]", "[]"))

    def test_a_change_of_the_unique_column_excuses_one_row_for_key_share(self):
        script = "A: BEGIN; A: UPDATE t SET k = 5; B: SELECT id FROM t ORDER BY id FOR {} SKIP LOCKED"
        self.assertEqual(self.verdict(script.format("KEY SHARE"), "[]", "[(1,)]"), Verdict.UNIQUE_COLUMN)
        self.assertIsNone(self.verdict(script.format("KEY SHARE"), "[]", "[(1,), (2,)]"))
        self.assertIsNone(self.verdict(script.format("SHARE"), "[]", "[(1,)]"))

    def test_no_exclusion_covers_a_breakdown_or_the_result_of_another_step(self):
        script = "A: BEGIN; A: DECLARE r CURSOR FOR TABLE t; B: UPDATE t; A: TRUNCATE t"
        self.assertEqual(self.verdict(script, "55006", "TRUNCATE"), Verdict.OPEN_CURSOR)
        self.assertIsNone(self.verdict(script, "55006", "XX000"))
        self.assertIsNone(self.verdict("A: BEGIN; A: TRUNCATE t", "55006", "TRUNCATE"))
        schedule, ticks = parse(script.replace("; ", "\n")), [{}, {}, {2: WAITS}, {2: "UPDATE 1", 3: "55006"}]
        self.assertIsNone(exclusion(Difference(schedule, ticks, {2: "UPDATE 0", 3: "TRUNCATE"}, {})))


class ShrinkTest(unittest.TestCase):
    def test_shrinking_keeps_only_the_cause(self):
        schedule = parse(
            """
            setup: CREATE TABLE t (id int UNIQUE DEFERRABLE) DISTRIBUTE BY HOME (0)
            setup: CREATE TABLE m (id int)
            setup: INSERT INTO m VALUES (1)
            A: BEGIN ISOLATION LEVEL REPEATABLE READ
            C: TABLE m
            A: TABLE t
            B: DELETE FROM t
            A: COMMIT
            """
        )
        causes = ("TABLE t (", "DEFERRABLE", "A: BEGIN", "B: DELETE")
        shrunk = shrink(schedule, lambda it: all(cause in render(it, {}) for cause in causes))
        steps = (Step("A", "BEGIN"), Step("B", "DELETE FROM t"))
        self.assertEqual(shrunk, Schedule(("CREATE TABLE t (id int UNIQUE DEFERRABLE)",), steps))


class SweepTest(unittest.TestCase):
    def sweep(self, listed, *outcomes):
        """Runs seed 1, whose plays have the given outcomes."""
        remaining = iter(outcomes)
        sweep = Sweep(lambda *_: next(remaining), {1: listed.signature} if listed else {}, 0, shrinks_known=False)
        with contextlib.redirect_stdout(io.StringIO()):
            sweep.run(1)
        return sweep

    def test_a_listed_difference_passes(self):
        self.assertEqual(self.sweep(difference("40001"), difference("40001")).new, [])

    def test_another_outcome_of_a_listed_seed_and_kind_is_new(self):
        self.assertEqual(self.sweep(difference("UPDATE 0"), difference("UPDATE 2")).new, [1])

    def test_a_listed_difference_that_is_gone_is_reported(self):
        sweep = self.sweep(difference("40001"), Verdict.EQUAL)
        self.assertEqual((sweep.new, sweep.signatures), ([], {}))
        self.assertIn("no longer differ; remove them with --update: 1", sweep.summary())

    def test_a_new_wait_must_occur_twice(self):
        self.assertEqual(self.sweep(None, difference(WAITS), Verdict.EQUAL).new, [])
        self.assertEqual(self.sweep(None, difference(WAITS), difference(WAITS)).new, [1])

    def test_a_wrong_result_counts_the_first_time(self):
        self.assertEqual(self.sweep(None, difference("UPDATE 0"), Verdict.EQUAL).new, [1])
        self.assertEqual(self.sweep(None, difference("XX000"), Verdict.EQUAL).new, [1])

    def test_the_list_can_be_read_again(self):
        signatures = {12: difference("40001").signature, 3: difference(WAITS).signature}
        with tempfile.TemporaryDirectory() as folder:
            known.write(Path(folder, "known.txt"), signatures)
            self.assertEqual(known.read(Path(folder, "known.txt")), signatures)
