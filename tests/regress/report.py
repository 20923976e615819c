"""The table on the terminal, and the report files with the statements that are not equal."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from .compare import Judgement, Verdict
from .session import Answer, Row

_SHOWN_ROWS = 12
_SHOWN_CHARACTERS = 300


def table_header() -> str:
    verdicts = (verdict.value for verdict in Verdict)
    return _table_line("file", ["statements", *verdicts, "% equal", "in scope", "% of these", "seconds"])


def table_row(name: str, judgements: Sequence[Judgement], seconds: float) -> str:
    counts = Counter(judgement.verdict for judgement in judgements)
    in_scope = [judgement for judgement in judgements if not judgement.exclusion]
    shares = [_percent_equal(judgements), len(in_scope), _percent_equal(in_scope)]
    return _table_line(name, [len(judgements), *(counts[verdict] for verdict in Verdict), *shares, f"{seconds:.1f}"])


def _percent_equal(judgements: Sequence[Judgement]) -> str:
    return f"{100 * sum(it.verdict == Verdict.EQUAL for it in judgements) / len(judgements):.1f}" if judgements else "-"


def _table_line(name: str, cells: Iterable[object]) -> str:
    return f"{name:<20}" + "".join(f"{cell:>12}" for cell in cells)


def write(folder: Path, judgements: Mapping[str, Sequence[Judgement]]) -> None:
    """Writes one file per verdict, such as different.txt, and out-of-scope.txt."""
    folder.mkdir(parents=True, exist_ok=True)
    for verdict in set(Verdict) - {Verdict.EQUAL}:
        entries = [describe(name, it) for name, file in judgements.items() for it in file if it.verdict == verdict]
        (folder / f"{verdict.value.replace(' ', '-')}.txt").write_text("\n".join(entries), encoding="utf-8")
    excluded = [
        f"{name}.sql:{it.statement.line} ({it.exclusion}): {' '.join(it.statement.sql.split())[:_SHOWN_CHARACTERS]}\n"
        for name, file in judgements.items()
        for it in file
        if it.exclusion
    ]
    (folder / "out-of-scope.txt").write_text("".join(excluded), encoding="utf-8")


def describe(name: str, judgement: Judgement) -> str:
    scope = f" (out of scope: {judgement.exclusion})" if judgement.exclusion else ""
    lines = [
        f"== {name}.sql:{judgement.statement.line}, statement {judgement.number}: {judgement.reason}{scope}",
        f"{judgement.statement.sql};",
        "-- PostgreSQL",
        *_describe_answer(judgement.expected, judgement.actual),
        "-- Quorate",
        *_describe_answer(judgement.actual, judgement.expected),
    ]
    return "".join(f"{line}\n" for line in lines)


def _describe_answer(answer: Answer, other: Answer) -> list[str]:
    """Shows the rows that the other answer lacks, or all rows if it lacks none."""
    lines = []
    other_rows = Counter(row for result in other.results for row in result.rows)
    for result in answer.results:
        if result.columns:
            lines.append(" | ".join(f"{name} (type {oid})" for name, oid in result.columns))
        rows = list((Counter(result.rows) - other_rows).elements()) or list(result.rows)
        lines += map(_describe_row, rows[:_SHOWN_ROWS])
        if hidden := len(result.rows) - len(rows[:_SHOWN_ROWS]):
            lines.append(f"({hidden} more rows)")
        lines.append(result.tag)
    if answer.sqlstate:
        lines.append(f"ERROR {answer.sqlstate}: {answer.message}")
    return lines


def _describe_row(row: Row) -> str:
    return " | ".join("NULL" if value is None else repr(value) for value in row)[:_SHOWN_CHARACTERS]
