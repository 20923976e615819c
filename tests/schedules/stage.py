"""Runs steps on one server, and finds out from the server's own wait-for graph which of them wait."""

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, wait

from psycopg import pq

from harness.process import HarnessError
from harness.servers import Database
from regress.player import Player, describe
from regress.script import Statement
from regress.session import Session

from .script import GRID, MOVE_LEADERS, PAUSE, SESSIONS, Step, without_distribution

WAITS = "waits"
# The step has not ended, but the server shows no blocker, or a deadlock that it does not break.
HANGS = "hangs"
DONE = "done"

# The state of each step that ran between one step's start and the next, by its index: WAITS, HANGS or its result.
Tick = dict[int, str]

# A step hangs after this many times the patience.
_HANG_FACTOR = 10
_STATEMENT_TIMEOUT = 120
# Seconds between two reads of the wait-for graph. The interval doubles while nothing changes.
_POLL_MIN, _POLL_MAX = 0.003, 0.2
# Longer than the default of `replica_set_timeout`.
_PAUSE_SECONDS = 6


class SetupError(HarnessError):
    """The server has rejected the setup of a schedule."""


def has_cycle(blockers: Mapping[str, frozenset[str]]) -> bool:
    remaining = set(blockers)
    while free := {waiter for waiter in remaining if not blockers[waiter] & remaining}:
        remaining -= free
    return bool(remaining)


class Stage:
    """The sessions of one server, spread over `gateways`. Only Quorate has `move_leaders`."""

    def __init__(self, gateways: Sequence[Database], move_leaders: Callable[[], None] | None = None) -> None:
        self._move_leaders = move_leaders
        self._control = Session(gateways[0], _STATEMENT_TIMEOUT)
        self._players = {
            name: Player(Session(gateways[number % len(gateways)], _STATEMENT_TIMEOUT), self._control)
            for number, name in enumerate((*SESSIONS, GRID))
        }
        self._running: dict[str, int] = {}
        self.blockers: dict[str, frozenset[str]] = {}
        """The sessions that each waiting session waited for at the end of the last tick."""
        self.messages: dict[int, str] = {}
        """The error messages of the steps that have failed."""

    def close(self) -> None:
        with contextlib.closing(self._control):
            self._reset()
            for player in self._players.values():
                player.close()

    def configure(self, setting: str) -> None:
        """Ends the previous schedule first, because a session that still waits cannot take a command."""
        self._reset()
        for player in self._players.values():
            player.session.command(f"SET {setting}")

    def has_rows(self, query: str) -> bool:
        return any(result.rows for result in self._control.command(query).results)

    def status(self, session: str) -> pq.TransactionStatus:
        return self._players[session].session.status

    def load(self, setup: Sequence[str]) -> None:
        """Ends the previous schedule, and replaces its tables."""
        self._reset()
        if not self._move_leaders:
            setup = [without_distribution(sql) for sql in setup]
        script = "; ".join(("DROP SCHEMA public CASCADE", "CREATE SCHEMA public", *setup))
        answer = self._control.command(script)
        # On a stalled machine, a leader may fail over meanwhile.
        if answer.sqlstate == "40001":
            answer = self._control.command(script)
        if answer.sqlstate:
            server = "Quorate" if self._move_leaders else "PostgreSQL"
            raise SetupError(f"the setup fails on {server} with {answer.sqlstate}: {answer.message}")

    def _reset(self) -> None:
        # Idle sessions come first. Waiters then end by themselves, and cancelled DDL leaves no unfinished work behind.
        for player in self._players.values():
            if not player.running:
                player.reset()
        for name in self._running:
            self._await_any([name], 1)
            self._players[name].reset()
        self._running, self.blockers, self.messages = {}, {}, {}

    def play(self, index: int, step: Step, expected: Tick | None = None, patience: float = 6) -> Tick:
        """Starts a step, and returns when every running step has ended or waits.

        Quorate can show a wait for a moment after its cause has gone. A wait that is not `expected` therefore counts
        only when it has lasted for `patience` seconds.
        """
        tick = {}
        if step.session == GRID and not (self._move_leaders and step.moved_table):
            self._act_on_grid(step.sql)
            tick[index] = DONE
        else:
            self._players[step.session].start(Statement(0, step.sql, copy_data=step.copy_data))
            self._running[step.session] = index
        return tick | self._settle(expected, patience)

    def play_all(self, steps: Mapping[int, Step], patience: float | None = None) -> Tick:
        """Postpones the steps of waiting sessions. Returns the last states, in the order in which they were reached.

        With `patience`, every wait counts as unexpected.
        """
        pending = dict(steps)
        states: Tick = {}
        while (index := next((it for it in pending if pending[it].session not in self.blockers), None)) is not None:
            step = pending.pop(index)
            tick = self.play(index, step) if patience is None else self.play(index, step, {}, patience)
            for ended in (index, *sorted(set(tick) - {index})):
                states.pop(ended, None)
                states[ended] = tick[ended]
        return states

    def _act_on_grid(self, action: str) -> None:
        if not self._move_leaders:
            return
        if action == MOVE_LEADERS:
            self._move_leaders()
        elif action == PAUSE:
            time.sleep(_PAUSE_SECONDS)
        else:
            raise HarnessError(f"a step of {GRID} must be {MOVE_LEADERS}, {PAUSE} or ALTER TABLE, not {action}")

    def _settle(self, expected: Tick | None, patience: float) -> Tick:
        tick: Tick = {}
        previous, changed, interval = None, time.monotonic(), _POLL_MIN
        self.blockers = {}
        while self._running:
            is_expected = expected is None or all(expected.get(index) == WAITS for index in self._running.values())
            # Reading the graph is work for the server, which is wasted on a step that is about to end.
            if ended := self._await_any(list(self._running), interval if is_expected else max(interval, _POLL_MAX / 2)):
                tick |= dict(map(self._finish, ended))
                previous, changed, interval = None, time.monotonic(), _POLL_MIN
                continue
            # The time is taken first, so that a slow response does not count as a long wait.
            elapsed, blockers = time.monotonic() - changed, self._read_blockers()
            is_stuck = all(blockers.values()) and not has_cycle(blockers)
            # The graph is not read at one instant, so it counts only if it is the same twice.
            if is_stuck and blockers == previous and (is_expected or elapsed >= patience):
                self.blockers = blockers
                return tick | dict.fromkeys(self._running.values(), WAITS)
            if not is_stuck and elapsed >= _HANG_FACTOR * patience:
                return tick | dict.fromkeys(self._running.values(), HANGS)
            interval = _POLL_MIN if is_stuck and blockers != previous else min(2 * interval, _POLL_MAX)
            previous = blockers
        return tick

    def _await_any(self, names: list[str], seconds: float) -> list[str]:
        """Returns the sessions whose steps have ended."""
        futures = {future: name for name in names if (future := self._players[name].running)}
        return [futures[future] for future in wait(futures, seconds, FIRST_COMPLETED).done]

    def _finish(self, name: str) -> tuple[int, str]:
        index, answer = self._running.pop(name), self._players[name].finish()
        if answer.sqlstate:
            self.messages[index] = answer.message
        return index, DONE if name == GRID and not answer.sqlstate else describe(answer)

    def _read_blockers(self) -> dict[str, frozenset[str]]:
        names = {player.pid: name for name, player in self._players.items()}
        pids = {name: self._players[name].blockers() for name in self._running}
        return {name: frozenset(names[pid] for pid in pids[name] if pid in names) for name in pids}
