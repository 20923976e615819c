"""Plays a schedule on Quorate, and decides whether it agrees with PostgreSQL."""

from collections.abc import Iterator
from dataclasses import replace

from .difference import Difference, agrees
from .reference import Reference, Trace
from .script import COMMITS, Schedule
from .stage import WAITS, Stage, Tick
from .verdict import Verdict, exclusion


def _starts_with(trace: Trace, actual: list[Tick]) -> bool:
    return len(trace.ticks) >= len(actual) and all(map(agrees, trace.ticks, actual))


def _further_delays(delays: dict[int, int], trace: Trace, last: int) -> Iterator[dict[int, int]]:
    """The choices of statements that may have run again by the tick `last`: each alone, and then all together."""
    releases = [(waiter, release) for waiter, release in trace.releases if release <= last]
    for waiter, release in reversed(releases):
        yield delays | {waiter: release}
    if len(dict(releases)) > 1:
        yield delays | dict(releases)


class Comparison:
    def __init__(self, reference: Reference, quorate: Stage) -> None:
        self._reference, self._quorate = reference, quorate

    def run(self, schedule: Schedule, patience: float) -> Verdict | Difference:
        """`patience` is that of `Stage.play`."""
        schedule, trace = self._reference.arrange(schedule)
        delays: dict[int, int] = {}
        while True:
            actual = self._follow(schedule, trace, patience)
            if _starts_with(trace, actual):
                return Verdict.RETRIED if delays else Verdict.DEADLOCK if trace.has_deadlock else Verdict.EQUAL
            # Quorate may run a statement again after its wait, where PostgreSQL rechecks only the rows that it had
            # found. All outcomes must then be those of a run in which the statement starts after the wait.
            for candidate in _further_delays(delays, trace, len(actual) - 1):
                delayed = self._replay_with_delays(schedule, candidate, trace)
                if _starts_with(delayed, actual):
                    trace, delays = delayed, candidate
                    break
            else:
                if _starts_with(self._reference.replay_with_reversed_rows(schedule), actual):
                    return Verdict.ROW_ORDER
                shown = replace(schedule, steps=schedule.steps[: len(actual)])
                difference = Difference(shown, trace.ticks[: len(actual)], actual[-1], self._quorate.messages)
                if excluded := exclusion(difference):
                    return excluded
                return replace(difference, ends_alike=difference.is_in_waits and self._ends_alike(difference, patience))

    def _ends_alike(self, difference: Difference, patience: float) -> bool:
        """Commits all sessions, and compares the results since the last tick and the final rows.

        On PostgreSQL, the steps for which Quorate has waited start either in their places or after those waits.
        """
        schedule, last = difference.schedule, difference.last_tick
        played = dict(enumerate(schedule.steps))
        commits = dict(enumerate(COMMITS, len(played)))
        reads = dict(enumerate(schedule.final_reads, len(played) + len(commits)))
        ended = self._quorate.play_all(commits, patience)
        actual = last | ended | self._quorate.play_all(reads, patience)
        steps = played | commits
        in_place = [*played, *(index for index in ended if index in commits)]
        after_waits = [*(index for index in played if index not in ended), *ended]
        for order in (in_place, after_waits):
            expected = self._reference.play_from_start(schedule.setup, {it: steps[it] for it in order}, reads)
            if all(state != WAITS and expected.get(index) == state for index, state in actual.items()):
                return True
        return False

    def _replay_with_delays(self, schedule: Schedule, delays: dict[int, int], trace: Trace) -> Trace:
        """Keeps the ticks of `trace` during each wait, in which other sessions meet the locks of the first attempt."""
        delayed = self._reference.replay(schedule, delays)
        for waiter, release in delays.items():
            if release < len(delayed.ticks):
                delayed.ticks[waiter:release] = trace.ticks[waiter:release]
        return delayed

    def _follow(self, schedule: Schedule, trace: Trace, patience: float) -> list[Tick]:
        """Stops at the first tick that differs, because all later ones may differ as a consequence."""
        self._quorate.load(schedule.setup)
        actual = []
        for index, expected in enumerate(trace.ticks):
            actual.append(self._quorate.play(index, schedule.steps[index], expected, patience))
            if not agrees(expected, actual[-1]):
                break
        return actual
