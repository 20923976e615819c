"""Plays schedules on PostgreSQL, whose behavior is the expected one."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from psycopg import pq

from harness.process import HarnessError

from .script import COMMITS, GRID, PAUSE, Schedule, Step
from .stage import HANGS, WAITS, Stage, Tick

# The servers choose different victims, so a trace ends with its first deadlock.
DEADLOCK = "a deadlock"
DEADLOCK_DETECTED = "40P01"


@dataclass
class Trace:
    """What happened to a schedule. There is one tick for each step that has run."""

    ticks: list[Tick] = field(default_factory=list)
    releases: list[tuple[int, int]] = field(default_factory=list)
    """Pairs of a waiting step and a later step that ended its wait for one of its blockers."""

    @property
    def has_deadlock(self) -> bool:
        return bool(self.ticks) and DEADLOCK in self.ticks[-1].values()


def _without_victim(tick: Tick, index: int) -> Tick:
    return {index: DEADLOCK} if DEADLOCK_DETECTED in tick.values() else tick


class Reference:
    def __init__(self, stage: Stage) -> None:
        self._stage = stage

    def arrange(self, schedule: Schedule) -> tuple[Schedule, Trace]:
        """Turns the steps into a sequence with one right outcome, and adds steps that commit and read all tables.

        The steps of a waiting session are postponed. A step is dropped if it leads to a race.
        """
        steps = list(schedule.steps)
        while True:
            played, trace, racing = self._try_to_arrange(schedule, steps)
            if racing is None:
                return replace(schedule, steps=tuple(played)), trace
            del steps[racing]

    def _try_to_arrange(self, schedule: Schedule, steps: list[Step]) -> tuple[list[Step], Trace, int | None]:
        """Also returns the position in `steps` of the step to drop, if there is one."""
        self._stage.load(schedule.setup)
        played: list[Step] = []
        trace = Trace()
        for phase in (steps + COMMITS, schedule.final_reads):
            pending = dict(enumerate(phase))
            while not trace.has_deadlock and (position := self._next(pending, played)) is not None:
                played.append(pending.pop(position))
                self._play(played, len(played) - 1, trace)
                if self._is_race(played):
                    # A closing COMMIT cannot be dropped, so the schedule gets shorter until the race is gone.
                    return played, trace, min(position, len(steps) - 1)
        return played, trace, None

    def _waiting(self, played: list[Step]) -> list[Step]:
        return list({step.session: step for step in played if step.session in self._stage.blockers}.values())

    def _next(self, pending: dict[int, Step], played: list[Step]) -> int | None:
        """The position of the first step that can run. Drops the steps that are useless, or that hold up all others."""
        while True:
            firsts = {step.session: position for position, step in reversed(pending.items())}
            candidates = sorted(position for session, position in firsts.items() if session not in self._stage.blockers)
            if not candidates:
                return None
            position = next((it for it in candidates if self._can_run(pending[it], played)), None)
            if position is not None and not self._is_useless(pending[position]):
                return position
            del pending[candidates[0] if position is None else position]

    def _is_useless(self, step: Step) -> bool:
        status = self._stage.status(step.session)
        ends_block = step.sql.startswith(("COMMIT", "ROLLBACK"))
        return status == (pq.TransactionStatus.IDLE if ends_block else pq.TransactionStatus.INERROR)

    def _can_run(self, step: Step, played: list[Step]) -> bool:
        waiting = self._waiting(played)
        if step.moved_table:
            # A move waits for writers, and delays others meanwhile. That depends on timing.
            table = f"to_regclass('{step.moved_table}')"
            locks = f"SELECT FROM pg_locks WHERE relation IN ({table}, pg_partition_root({table}))"
            return not waiting and not self._stage.has_rows(f"{locks} AND mode <> 'AccessShareLock'")
        if step.session == GRID:
            return step.sql != PAUSE or bool(waiting)
        if step.sql.startswith("ROLLBACK TO") and any(step.session in it for it in self._stage.blockers.values()):
            # After RELEASE, PostgreSQL's waiters wait for the whole transaction, even if it gives up their lock.
            return not any(it.session == step.session and it.sql.startswith("RELEASE") for it in played)
        return step.is_passive or not any(it.is_unordered for it in waiting)

    def _is_race(self, played: list[Step]) -> bool:
        """Whether one step could release two waiters, which would then run at the same time."""
        waiting = self._waiting(played)
        if len(waiting) < 2:
            return False
        blockers = [blocker for group in self._stage.blockers.values() for blocker in group]
        return (
            len(set(blockers)) < len(blockers)
            or any(step.is_unordered for step in waiting)
            # Waiters for one row queue behind each other, but lose their places if the row is updated.
            or self._stage.has_rows("SELECT FROM pg_locks WHERE locktype = 'tuple' AND NOT granted")
        )

    def _play(self, steps: list[Step], index: int, trace: Trace) -> None:
        """Adds a tick."""
        before, waiters = self._stage.blockers, trace.ticks[-1] if trace.ticks else {}
        tick = self._run(index, steps[index])
        for waiter in sorted(waiters):
            session = steps[waiter].session
            if waiter in tick and before.get(session, frozenset()) - self._stage.blockers.get(session, frozenset()):
                trace.releases.append((waiter, index))
        trace.ticks.append(_without_victim(tick, index))

    def _run(self, index: int, step: Step) -> Tick:
        tick = self._stage.play(index, step)
        if HANGS in tick.values():
            raise HarnessError(f"PostgreSQL does not answer after {step.sql}")
        return tick

    def replay(self, schedule: Schedule, delays: Mapping[int, int]) -> Trace:
        """Plays an arranged schedule until a step cannot run, or has more than one right outcome.

        A step in `delays` starts only after the step with the given index, and counts as waiting until then.
        """
        self._stage.load(schedule.setup)
        steps, trace = list(schedule.steps), Trace()
        held: set[int] = set()
        for index, step in enumerate(steps):
            if trace.has_deadlock or step.session in (*self._stage.blockers, *(steps[it].session for it in held)):
                break
            if step.sql != PAUSE and not self._can_run(step, steps[:index]):
                break
            if index in delays:
                held.add(index)
                trace.ticks.append({it: WAITS for it, state in trace.ticks[-1].items() if state == WAITS})
            else:
                self._play(steps, index, trace)
                if self._is_race(steps[: index + 1]):
                    break
            for waiter in sorted(held):
                if trace.has_deadlock:
                    break
                trace.ticks[-1][waiter] = WAITS
                if delays[waiter] == index:
                    held.remove(waiter)
                    trace.ticks[-1] = _without_victim(trace.ticks[-1] | self._run(waiter, steps[waiter]), index)
        return trace

    def play_from_start(self, setup: Sequence[str], *phases: Mapping[int, Step]) -> Tick:
        """`Stage.play_all` for each phase, on new tables."""
        self._stage.load(setup)
        return {index: state for phase in phases for index, state in self._stage.play_all(phase).items()}

    def replay_with_reversed_rows(self, schedule: Schedule) -> Trace:
        """Stores the initial rows in the opposite order, and scans them in that order."""
        self._stage.configure("enable_indexscan = off")
        try:
            return self.replay(replace(schedule, setup=tuple(map(reverse_rows, schedule.setup))), {})
        finally:
            self._stage.configure("enable_indexscan = on")


def reverse_rows(sql: str) -> str:
    if not (insert := re.fullmatch(r"(INSERT INTO \w+ VALUES )\((.*)\)", sql)):
        return sql
    return f"{insert[1]}({'), ('.join(reversed(insert[2].split('), (')))})"
