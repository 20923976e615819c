"""The first step of a schedule whose outcome differs between the servers, and how it is reported."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from .reference import DEADLOCK, DEADLOCK_DETECTED
from .script import GRID, Schedule, Step, render
from .stage import DONE, HANGS, WAITS, Tick

_SHOWN_MAX = 150
_SERIALIZATION_FAILURE = "40001"


def agrees(expected: Tick, actual: Tick) -> bool:
    if DEADLOCK in expected.values():
        # The victim may see no error, because Quorate retries the first statement of a transaction.
        return not any(map(is_breakdown, actual.values())) and any(state != WAITS for state in actual.values())
    return expected == actual


def is_breakdown(state: str) -> bool:
    """A hang, a lost connection, or a system or internal error."""
    return state == HANGS or (not _is_result(state) and state[:2] in ("08", "58", "XX"))


def _is_result(state: str) -> bool:
    return state not in (WAITS, HANGS, DEADLOCK) and not re.fullmatch(r"\d[\dA-Z]{4}|XX\d{3}|P0\d{3}", state)


def _state_kind(state: str) -> str:
    return "success" if _is_result(state) else {WAITS: "a wait", HANGS: "a hang"}.get(state, state)


def _statement_kind(step: Step) -> str:
    if step.session == GRID:
        return "table move"
    verb = step.sql.split()[0]
    clause = re.search(r"CURRENT OF|ON CONFLICT|SKIP LOCKED|NOWAIT", step.sql)
    if verb in ("DO", "CALL"):
        return "procedure"
    if verb == "TABLE":
        return "final rows"
    if clause:
        return f"{verb} {clause[0]}"
    return "SELECT FOR" if verb == "SELECT" and " FOR " in step.sql else verb


def _shorten(state: str) -> str:
    state = state.replace("'", "")
    return state if len(state) <= _SHOWN_MAX else f"{state[:_SHOWN_MAX]}…"


@dataclass(frozen=True)
class Difference:
    schedule: Schedule
    """Ends with the step after which the difference shows."""
    ticks: Sequence[Tick]
    """PostgreSQL's ticks, one for each step."""
    last_tick: Tick
    """Quorate's last tick. The earlier ones agree."""
    messages: Mapping[int, str]
    ends_alike: bool = False
    """Whether all results and the final rows agree after all, once every session has committed."""

    @property
    def _differing(self) -> list[int]:
        return sorted(index for index, state in self.ticks[-1].items() if state != self.last_tick[index])

    @property
    def main(self) -> int:
        """A deadlock's victim is the cause of all else in its tick. Otherwise the newest step is."""
        return max(self._differing, key=lambda index: (self.last_tick[index] == DEADLOCK_DETECTED, index))

    @property
    def outcomes(self) -> tuple[str, str]:
        """Those of the main step, on PostgreSQL and on Quorate."""
        return self.ticks[-1][self.main], self.last_tick[self.main]

    @property
    def is_silent(self) -> bool:
        """Whether Quorate has succeeded with another result than PostgreSQL."""
        return all(map(_is_result, self.outcomes))

    @property
    def has_further_wrong_outcome(self) -> bool:
        """Whether a step beside the main one has broken down, or has succeeded with another result."""
        others = ((self.ticks[-1][it], self.last_tick[it]) for it in self._differing if it != self.main)
        return any(is_breakdown(actual) or (_is_result(actual) and _is_result(expected)) for expected, actual in others)

    @property
    def is_in_waits(self) -> bool:
        """Whether each step that differs still waits on one of the servers."""
        return all(WAITS in (self.ticks[-1][index], self.last_tick[index]) for index in self._differing)

    @property
    def may_be_stall(self) -> bool:
        """Whether a stalled machine could be the cause: it delays steps, and may cost a transaction its locks."""
        expected, actual = self.outcomes
        return actual in (WAITS, HANGS, _SERIALIZATION_FAILURE) or (_is_result(actual) and expected == WAITS)

    @property
    def kind(self) -> str:
        expected, actual = map(_state_kind, self.outcomes)
        outcome = "another result" if self.is_silent else f"{actual} instead of {expected}"
        ending = ", same results" if self.ends_alike else ""
        return f"{_statement_kind(self.schedule.steps[self.main])}: {outcome}{ending}"

    @property
    def signature(self) -> str:
        """The kind, after a digest of the steps and both outcomes."""
        text = f"{render(self.schedule, {})} {sorted(self.ticks[-1].items())} {sorted(self.last_tick.items())}"
        return f"{hashlib.sha256(text.encode()).hexdigest()[:8]} {self.kind}"

    def script(self) -> str:
        """The schedule, with each outcome that its statement does not imply."""
        comments = {}
        for index, step in enumerate(self.schedule.steps):
            expected = ", ".join(dict.fromkeys(_shorten(tick[index]) for tick in self.ticks if index in tick))
            if index in self._differing:
                actual = f"{_shorten(self.last_tick[index])} {self.messages.get(index, '')}".strip()
                comments[index] = f"PostgreSQL: {expected}. Quorate: {actual}"
            elif expected != DONE and not step.sql.startswith(expected):
                comments[index] = expected
        return render(self.schedule, comments)
