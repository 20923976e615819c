"""Runs the schedules of many seeds, and checks their differences against the known ones."""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping

from .difference import Difference
from .generator import generate
from .script import Schedule
from .shrink import shrink
from .stage import SetupError
from .verdict import Verdict

# Seconds after which an unexpected wait counts. The short time keeps the run fast, and the long one decides.
QUICK, PATIENT = 0.3, 2.0

Compare = Callable[[Schedule, float], Verdict | Difference]


class Sweep:
    """Shrinks the first `shrinks` new differences, or with `shrinks_known` the first of all."""

    def __init__(self, compare: Compare, known: Mapping[int, str], shrinks: int, *, shrinks_known: bool) -> None:
        self._compare, self._known = compare, known
        self._shrinks, self._shrinks_known = shrinks, shrinks_known
        self._counts: Counter[str] = Counter()
        self._kinds: defaultdict[str, list[int]] = defaultdict(list)
        self.signatures = dict(known)
        """The known differences, corrected for the seeds that have run."""
        self.new: list[int] = []
        self.gone: list[int] = []

    def run(self, seed: int) -> None:
        outcome = self._decide(seed)
        if isinstance(outcome, Verdict):
            self._counts[outcome.value] += 1
            if self.signatures.pop(seed, None):
                self.gone.append(seed)
            return
        is_known = self._is_known(seed, outcome)
        extent = "different only in a wait" if outcome.ends_alike else "different"
        self._counts[f"{extent}, {'known' if is_known else 'new'}"] += 1
        self._kinds[outcome.kind].append(seed)
        self.signatures[seed] = outcome.signature
        if not is_known:
            self.new.append(seed)
        if not is_known or self._shrinks_known:
            print(f"-- Seed {seed}, {'known' if is_known else 'new'}. {outcome.kind}", flush=True)
            if self._shrinks > 0:
                self._shrinks -= 1
                outcome = self._shrink(outcome)
            print(f"{outcome.script()}\n", flush=True)

    def _is_known(self, seed: int, difference: Difference) -> bool:
        return self._known.get(seed) == difference.signature

    def _decide(self, seed: int) -> Verdict | Difference:
        """A new difference that a stalled machine could cause must occur twice."""
        schedule = generate(seed)
        first = self._compare(schedule, QUICK)
        if isinstance(first, Verdict) or self._is_known(seed, first) or not first.may_be_stall:
            return first
        second = self._compare(schedule, PATIENT)
        if isinstance(second, Verdict) or second.signature != first.signature:
            print(f"-- Seed {seed}, not repeated. {first.kind}\n{first.script()}\n", flush=True)
        return second

    def _shrink(self, original: Difference) -> Difference:
        def differs(schedule: Schedule) -> bool:
            try:
                outcome = self._compare(schedule, QUICK)
            except SetupError:
                return False
            return isinstance(outcome, Difference) and outcome.kind == original.kind

        shrunk = self._compare(shrink(original.schedule, differs), PATIENT)
        return shrunk if isinstance(shrunk, Difference) and shrunk.kind == original.kind else original

    def summary(self) -> str:
        lines = []
        for kind, seeds in sorted(self._kinds.items(), key=lambda item: -len(item[1])):
            lines.append(f"{len(seeds):6}  {kind} (first seeds: {_join(seeds[:5])})")
        lines += ["", *(f"{count:6}  {verdict}" for verdict, count in self._counts.most_common())]
        if self.gone:
            lines.append(f"These seeds no longer differ; remove them with --update: {_join(self.gone)}")
        if self.new:
            lines.append(f"These seeds have a new difference: {_join(self.new)}")
        return "\n".join(lines).strip("\n")


def _join(seeds: list[int]) -> str:
    return " ".join(map(str, seeds))
