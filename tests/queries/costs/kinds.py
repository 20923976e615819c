"""Finds the faults of a case, and reduces each to its kind: the fault together with the features that it needs."""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass

from ..session import SqlError, difference
from .cases import Case, parse
from .meters import Measurement

ROWS, CALLS, TIME = "rows", "calls", "time"
_FACTOR, _ALLOWANCE = 10, 100
# Time shows the work that no counter does, such as comparing all pairs of rows in memory.
_TIME_FACTOR, _TIME_ALLOWANCE_SECONDS = 50, 0.3


@dataclass(frozen=True)
class Kind:
    """`fault` is a measure that exceeds its bound, the way in which the answers differ, or an error's SQLSTATE."""

    fault: str
    case: Case

    def __str__(self) -> str:
        return f"{self.fault}: {self.case}".rstrip()

    @staticmethod
    def parse(text: str) -> "Kind":
        fault, _, features = text.partition(":")
        return Kind(fault, parse(features))


def faults(expected: Measurement, actual: Measurement | SqlError, *, ordered: bool) -> list[str]:
    if isinstance(actual, SqlError):
        return [f"error {actual.state}"]
    found = [wrong] if (wrong := difference(expected.answer, actual.answer, ordered=ordered)) else []
    for measure, theirs, ours in ((ROWS, expected.rows, actual.rows), (CALLS, expected.calls, actual.calls)):
        if ours > _FACTOR * theirs + _ALLOWANCE:
            found.append(measure)
    if not found and actual.seconds > _TIME_FACTOR * expected.seconds + _TIME_ALLOWANCE_SECONDS:
        found.append(TIME)
    return found


def classify(case: Case, faults_of: Callable[[Case], Collection[str]], seen: Iterable[Kind]) -> Iterator[Kind]:
    """Yields the kinds of a case. Shrinking tries the kinds in `seen` first, which saves most of its steps.

    The features that are left beside a kind are checked again, so that a known cause does not hide a second one.
    """
    shortcuts = sorted(seen, key=lambda it: (len(it.case.features), str(it)))
    for fault in faults_of(case):
        rest = case
        while fault in faults_of(rest):
            candidates = (it.case for it in shortcuts if it.fault == fault and rest.reduces_to(it.case))
            smallest = next((it for it in candidates if fault in faults_of(it)), rest)
            while simpler := next((it for it in smallest.simplifications() if fault in faults_of(it)), None):
                smallest = simpler
            yield Kind(fault, smallest)
            if not smallest.features:
                break
            rest = rest.without(smallest)
