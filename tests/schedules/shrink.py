"""Reduces a schedule to the steps and the setup that a difference needs."""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace

from .script import Schedule

# Clauses without which a statement stays valid, and locks its rows in the same order.
_OPTIONAL_CLAUSES = (
    r" ISOLATION LEVEL REPEATABLE READ",
    r" DEFERRABLE( INITIALLY DEFERRED)?",
    r" AND \w\.n [=>] 0",
    r" (DISTRIBUTE BY (HOME \(\d+\)|REFERENCE)|DUPLICATE)$",
)

Test = Callable[[Schedule], bool]


def shrink(schedule: Schedule, differs: Test) -> Schedule:
    """Returns a simpler schedule for which `differs` holds. The largest simplifications are tried first."""
    for simplify in (_without_session, _without_unused_setup, _without_steps, _without_setup, _without_clause):
        schedule = _repeat(schedule, simplify, differs)
    return schedule


def _repeat(schedule: Schedule, simplify: Callable[[Schedule], Iterator[Schedule]], differs: Test) -> Schedule:
    """Goes round the candidates until all have failed in a row, so that a success does not repeat the failed ones."""
    position = failures = 0
    while failures < len(candidates := list(simplify(schedule))):
        position %= len(candidates)
        if differs(candidates[position]):
            schedule, failures = candidates[position], 0
        else:
            position, failures = position + 1, failures + 1
    return schedule


def _without_session(schedule: Schedule) -> Iterator[Schedule]:
    for session in sorted({step.session for step in schedule.steps}):
        yield replace(schedule, steps=tuple(step for step in schedule.steps if step.session != session))


def _without_steps(schedule: Schedule) -> Iterator[Schedule]:
    for index in reversed(range(len(schedule.steps))):
        yield replace(schedule, steps=schedule.steps[:index] + schedule.steps[index + 1 :])


def _without_unused_setup(schedule: Schedule) -> Iterator[Schedule]:
    """Removes an object with all that mentions it, which makes the following runs cheaper."""
    used = " ".join(step.sql for step in schedule.steps)
    for name in re.findall(r"CREATE (?:TABLE|VIEW|FUNCTION|PROCEDURE) (\w+)", " ".join(schedule.setup)):
        if not (mention := re.compile(rf"\b{name}\b")).search(used):
            yield replace(schedule, setup=tuple(sql for sql in schedule.setup if not mention.search(sql)))


def _without_setup(schedule: Schedule) -> Iterator[Schedule]:
    yield from _without_unused_setup(schedule)
    for index in reversed(range(len(schedule.setup))):
        if not schedule.setup[index].startswith("CREATE TABLE"):
            yield replace(schedule, setup=schedule.setup[:index] + schedule.setup[index + 1 :])


def _without_clause(schedule: Schedule) -> Iterator[Schedule]:
    for clause in _OPTIONAL_CLAUSES:
        setup = tuple(re.sub(clause, "", sql) for sql in schedule.setup)
        steps = tuple(it if it.moved_table else replace(it, sql=re.sub(clause, "", it.sql)) for it in schedule.steps)
        if (simpler := Schedule(setup, steps)) != schedule:
            yield simpler
