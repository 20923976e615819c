"""Judges Quorate's answer to each statement. Error texts and notices are not compared."""

import enum
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from . import determinism
from .corpus import RegressionFile
from .replay import Answers
from .scope import Scope
from .script import Statement
from .session import Answer, Result

_WRITE_TARGET = re.compile(r"(?:insert into|update|delete from|copy|(?:create|alter|drop) (?:temp\w* )?\w+) (\w+)")


class Verdict(enum.Enum):
    EQUAL = "equal"
    """The same results, or an error with the same SQLSTATE."""
    REFUSED = "refused"
    """Refused by name, with SQLSTATE 0A000."""
    OTHER_ERROR = "other error"
    FOLLOW_UP = "follow-up"
    """Differs only because an earlier statement left Quorate in another state."""
    DIFFERENT = "different"
    """Quorate succeeds with another answer, or where PostgreSQL fails."""


@dataclass(frozen=True)
class Judgement:
    number: int
    """The statement's position in its file, from 1."""
    statement: Statement
    verdict: Verdict
    reason: str
    expected: Answer
    actual: Answer
    exclusion: str
    """Why the statement is out of scope (see scope.py). Empty if it is in scope."""


def judge(file: RegressionFile, answers: Sequence[Answers]) -> Iterator[Judgement]:
    """Judges all statements of a file except its setup, EXPLAIN, and those that time out on the reference."""
    # The mirror cannot follow a write that only Quorate accepts, so the written objects differ from then on.
    diverged: set[str] = set()
    scope = Scope()
    pairs = zip(file.setup + file.statements, answers, strict=True)
    for number, (statement, answer) in enumerate(pairs, 1 - len(file.setup)):
        exclusion = scope.exclusion(statement, succeeded=not answer.reference.sqlstate)
        if determinism.is_plan(statement) or answer.reference.sqlstate == "57014":
            continue
        expected, actual = answer.reference, answer.quorate
        reason = difference(statement, expected, actual)
        if not reason:
            verdict = Verdict.EQUAL
        elif actual.sqlstate == "0A000":
            verdict = Verdict.REFUSED
        elif actual.sqlstate == "25P02":
            verdict = Verdict.FOLLOW_UP
        elif not answer.mirror:
            verdict = Verdict.OTHER_ERROR
        elif diverged.intersection(statement.tokens) or not difference(statement, answer.mirror, actual):
            verdict = Verdict.FOLLOW_UP
        else:
            verdict = Verdict.OTHER_ERROR if actual.sqlstate else Verdict.DIFFERENT
            expected, reason = answer.mirror, difference(statement, answer.mirror, actual)
        if answer.mirror and not actual.sqlstate and (target := _WRITE_TARGET.match(" ".join(statement.tokens))):
            if answer.mirror.sqlstate:
                diverged.add(target[1])
            elif statement.tokens[0] == "create":
                diverged.discard(target[1])
        if number > 0:
            yield Judgement(number, statement, verdict, reason, expected, actual, exclusion)


def difference(statement: Statement, expected: Answer, actual: Answer) -> str:
    """Names the first difference. Returns an empty string if there is none."""
    if expected.sqlstate != actual.sqlstate:
        return "error" if actual.sqlstate else "accepted"
    if len(expected.results) != len(actual.results):
        return "number of results"
    pairs = zip(expected.results, actual.results, strict=True)
    return next(filter(None, (_result_difference(statement, *pair) for pair in pairs)), "")


def _result_difference(statement: Statement, expected: Result, actual: Result) -> str:
    names = [name for name, _ in expected.columns]
    if len(expected.rows) != len(actual.rows) or len(expected.columns) != len(actual.columns):
        return "rows"
    if determinism.has_determined_values(statement):
        if Counter(expected.rows) != Counter(actual.rows):
            return "rows"
        for column in determinism.sort_columns(statement, names):
            if [row[column] for row in expected.rows] != [row[column] for row in actual.rows]:
                return "row order"
    if names != [name for name, _ in actual.columns]:
        return "column names"
    if expected.columns != actual.columns:
        return "column types"
    return "command tag" if expected.tag != actual.tag else ""
