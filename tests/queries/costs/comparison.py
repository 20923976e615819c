"""Runs cases on both servers, and reports their faults by kind."""

from collections import Counter, defaultdict
from collections.abc import Set
from dataclasses import dataclass

from ..comparison import answer_text
from ..session import SqlError
from .cases import Case
from .kinds import CALLS, ROWS, TIME, Kind, classify, faults
from .meters import Measurement, Meter
from .statements import build

_COSTS = (ROWS, CALLS, TIME)


@dataclass(frozen=True)
class Outcome:
    """`skipped` is the reason why the servers were not compared, if they were not."""

    faults: tuple[str, ...] = ()
    description: tuple[str, ...] = ()
    skipped: str = ""


class Comparison:
    """A kind fails the run unless it is in `known`. Slow kinds are only reported, because times depend on the load."""

    def __init__(self, postgres: Meter, quorate: Meter, known: Set[Kind], *, answers_only: bool = False) -> None:
        self._postgres, self._quorate, self._known, self._answers_only = postgres, quorate, known, answers_only
        self._outcomes: dict[Case, Outcome] = {}
        self._found: defaultdict[Kind, list[str]] = defaultdict(list)
        self._skipped: Counter[str] = Counter()
        self._compared = self._faulty = 0

    def run(self, case: Case, label: str, *, verbose: bool = False) -> None:
        outcome = self._outcome(case)
        if verbose:
            self._print(f"Case {label}: {case}", case)
        if outcome.skipped:
            self._skipped[outcome.skipped] += 1
            return
        self._compared += 1
        self._faulty += bool(outcome.faults)
        for kind in classify(case, lambda it: self._outcome(it).faults, {*self._known, *self._found}):
            if kind not in self._known and kind not in self._found:
                self._print(f"{self._status(kind)} in case {label}: {kind}", kind.case)
            self._found[kind].append(label)

    def new_kinds(self) -> set[Kind]:
        return {it for it in self._found if it not in self._known and it.fault != TIME}

    def fixed_kinds(self) -> set[Kind]:
        """Runs the case of each known kind, so the result does not depend on which cases the seed generates."""
        outcomes = {it: self._outcome(it.case) for it in sorted(self._known, key=str)}
        return {it for it, outcome in outcomes.items() if not outcome.skipped and it.fault not in outcome.faults}

    def summarize(self) -> bool:
        """Prints the totals. Returns whether the run passes."""
        print(
            f"\n{self._compared} statements compared; {self._faulty} of them have a fault. "
            f"{len(self._outcomes)} different statements ran, including those for shrinking."
        )
        for reason, count in self._skipped.most_common():
            print(f"{count:6} skipped: {reason}")
        for kind, labels in sorted(self._found.items(), key=lambda it: (self._status(it[0]), -len(it[1]), str(it[0]))):
            print(f"{len(labels):6} {self._status(kind)} {kind} ({labels[0]})")
        return self._compared > 0 and not self.new_kinds()

    def _status(self, kind: Kind) -> str:
        return "slow" if kind.fault == TIME else "known" if kind in self._known else "NEW"

    def _outcome(self, case: Case) -> Outcome:
        if case not in self._outcomes:
            self._outcomes[case] = self._compare(case)
        return self._outcomes[case]

    def _compare(self, case: Case) -> Outcome:
        statement = build(case)
        try:
            expected = self._postgres.measure(statement)
        except SqlError as error:
            return Outcome(skipped=f"PostgreSQL reports {error.generalized()}")
        actual: Measurement | SqlError
        try:
            actual = self._quorate.measure(statement)
        except SqlError as error:
            actual = error
        found = faults(expected, actual, ordered=statement.query.ordered)
        return Outcome(
            tuple(it for it in found if not (self._answers_only and it in _COSTS)),
            (f"PostgreSQL: {_measurement_text(expected)}", f"Quorate:    {_measurement_text(actual)}"),
        )

    def _print(self, title: str, case: Case) -> None:
        outcome = self._outcome(case)
        script = build(case).script(explain=all(it in _COSTS for it in outcome.faults))
        lines = [*(f"{it};" for it in script), *(f"-- {it}" for it in outcome.description)]
        print(f"\n{title}", *lines, sep="\n    ", flush=True)


def _measurement_text(measurement: Measurement | SqlError) -> str:
    if isinstance(measurement, SqlError):
        return str(measurement)
    cost = f"{measurement.rows} rows read, {measurement.calls} calls, {measurement.seconds * 1000:.1f} ms"
    checksum = f"; checksum of the table {measurement.answer.table[0]}" if measurement.answer.table else ""
    return f"{cost}; {answer_text(measurement.answer)}{checksum}"
