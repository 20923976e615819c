"""Runs cases on PostgreSQL and on every configuration of Quorate, and reports failures and totals."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from . import schema
from .session import REFUSAL, Answer, Row, Session, SqlError, difference
from .statements import Statement, generate
from .tree import Part, render, shrink

# The settings of each mode. With a tiny work memory, every operator spills after a few rows; no plan is reused there.
# The tables are too small for joins to run at the replicas by themselves.
MODES = {
    "normal": "SET quorate.work_memory = 0",
    "replicas": "SET quorate.join_pushdown = always",
    "tiny": "SET quorate.work_memory = 1; SET plan_cache_mode = force_custom_plan; SET quorate.share_plans = off",
}
# Cases above these limits are skipped. The cost is PostgreSQL's estimate.
_MAX_COST = 10_000
_MAX_ROWS = 3_000
_SHRINK_ATTEMPTS = 250
_SHOWN_ROWS = 8


class Skipped(Exception):
    """PostgreSQL gives no answer to compare with. The message is the reason."""


@dataclass(frozen=True)
class Configuration:
    mode: str
    variant: str

    def __str__(self) -> str:
        return f"{self.mode}/{self.variant}"


@dataclass(frozen=True)
class Failure:
    """`execution` is the index of the parameter values with which the answers differ."""

    kind: str
    expected: Answer
    actual: Answer | SqlError
    execution: int = 0

    @property
    def refused(self) -> bool:
        return isinstance(self.actual, SqlError) and self.actual.state == REFUSAL


class Comparison:
    """`quorate` has one session for each mode, such as a work memory. The first `shrinks` failures are shrunk."""

    def __init__(self, postgres: Session, quorate: Mapping[str, Session], shrinks: int) -> None:
        self._postgres, self._quorate, self._shrinks = postgres, quorate, shrinks
        self._configurations = [Configuration(it, variant) for it in quorate for variant in schema.VARIANTS]
        self._compared = self._with_rows = 0
        self._skipped: Counter[str] = Counter()
        self._refusals: defaultdict[str, list[str]] = defaultdict(list)
        self._failures: defaultdict[str, list[str]] = defaultdict(list)

    def run(self, seed: int, case: int, *, verbose: bool) -> None:
        statement = generate(seed, case)
        if verbose:
            print(f"seed {seed}, case {case}:\n{_statement_text(statement, 'indexed')}", flush=True)
        try:
            expected = self._expected(statement)
        except Skipped as reason:
            self._skipped[str(reason)] += 1
            return
        self._compared += 1
        self._with_rows += not expected[0].tag.endswith(" 0")
        by_kind: defaultdict[str, list[tuple[Configuration, Failure]]] = defaultdict(list)
        for configuration in self._configurations:
            if failure := self._check(statement, expected, configuration):
                by_kind[failure.kind].append((configuration, failure))
        for kind, found in by_kind.items():
            configuration, failure = found[0]
            (self._refusals if failure.refused else self._failures)[kind].append(f"{seed}:{case}")
            if not failure.refused:
                print(f"\nFAILED seed {seed}, case {case}: {kind}")
                print(f"  mode/tables: {', '.join(str(it) for it, _ in found)}")
                print(_describe(statement, configuration, failure), flush=True)
                self._print_shrunk(statement, configuration, kind)

    def _expected(self, statement: Statement) -> list[Answer]:
        rendered = render(statement.tree, "indexed")
        try:
            if self._postgres.cost(rendered) > _MAX_COST:
                raise Skipped("too expensive")
            answers = self._postgres.answers(rendered, statement.target and f"indexed_{statement.target}")
        except SqlError as error:
            raise Skipped(f"PostgreSQL reports {error.generalized()}") from None
        if any(len(it.rows) > _MAX_ROWS for it in answers):
            raise Skipped("too many rows")
        return answers

    def _check(self, statement: Statement, expected: Sequence[Answer], configuration: Configuration) -> Failure | None:
        rendered = render(statement.tree, configuration.variant)
        target = statement.target and f"{configuration.variant}_{statement.target}"
        try:
            answers = self._quorate[configuration.mode].answers(rendered, target)
        except SqlError as error:
            return Failure(error.generalized(), expected[0], error)
        for execution, (wanted, answer) in enumerate(zip(expected, answers, strict=True)):
            if kind := difference(wanted, answer, ordered=rendered.ordered):
                return Failure(kind, wanted, answer, execution)
        return None

    def _print_shrunk(self, statement: Statement, configuration: Configuration, kind: str) -> None:
        # Every attempt at a statement that times out would take as long again.
        if self._shrinks <= 0 or kind.startswith(("57014", "08")):
            return
        self._shrinks -= 1
        failures: list[Failure] = []

        def fails(tree: Part) -> bool:
            candidate = replace(statement, tree=tree)
            try:
                failure = self._check(candidate, self._expected(candidate), configuration)
            except Skipped:
                return False
            if failure is None or failure.kind != kind:
                return False
            failures.append(failure)
            return True

        smallest = replace(statement, tree=shrink(statement.tree, fails, _SHRINK_ATTEMPTS))
        if failures:
            print(f"  Shrunk, with {configuration}:\n{_describe(smallest, configuration, failures[-1])}", flush=True)

    def summarize(self) -> bool:
        """Prints the totals. Returns whether the run passes."""
        print(
            f"\n{self._compared} statements compared in {len(self._configurations)} configurations; "
            f"{self._with_rows} of them return or change rows."
        )
        for reason, count in self._skipped.most_common():
            print(f"{count:6} skipped: {reason}")
        for title, groups in (("refused", self._refusals), ("FAILED", self._failures)):
            for kind, cases in sorted(groups.items(), key=lambda group: -len(group[1])):
                print(f"{len(cases):6} {title}: {kind} ({' '.join(cases[:8])}{' …' if len(cases) > 8 else ''})")
        if self._failures:
            print("To repeat one of these SEED:CASE pairs, run with --seed SEED --case CASE.")
        return self._compared > 0 and not self._failures


def _statement_text(statement: Statement, variant: str) -> str:
    rendered = render(statement.tree, variant)
    lines = [f"    {text};" for text in (*rendered.setup, rendered.text)]
    for execution in range(2 if rendered.parameters else 0):
        values = (f"${n} = {it.values[execution]!r} (OID {it.oid})" for n, it in enumerate(rendered.parameters, 1))
        lines.append(f"    execution {execution + 1}: {', '.join(values)}")
    return "\n".join(lines)


def _describe(statement: Statement, configuration: Configuration, failure: Failure) -> str:
    expected, actual = failure.expected, failure.actual
    lines = [_statement_text(statement, configuration.variant)]
    if failure.execution:
        lines.append("    The first execution is right. The second gives:")
    lines.append(f"    PostgreSQL: {answer_text(expected)}")
    lines.append(f"    Quorate:    {answer_text(actual) if isinstance(actual, Answer) else actual}")
    if isinstance(actual, Answer):
        for name, theirs, ours in (("result", expected.rows, actual.rows), ("table", expected.table, actual.table)):
            for server, more, fewer in (("PostgreSQL", theirs, ours), ("Quorate", ours, theirs)):
                if extra := list((Counter(more) - Counter(fewer)).elements()):
                    lines.append(f"    only in {server}'s {name}: {_rows_text(extra)}")
    return "\n".join(lines)


def answer_text(answer: Answer) -> str:
    return f"{answer.tag}, types {list(answer.types)} {_rows_text(answer.rows)}"


def _rows_text(rows: Sequence[Row]) -> str:
    shown = (", ".join("NULL" if it is None else it or "''" for it in row) for row in rows[:_SHOWN_ROWS])
    rest = f" and {len(rows) - _SHOWN_ROWS} more" if len(rows) > _SHOWN_ROWS else ""
    return " ".join(f"({row})" for row in shown) + rest
