"""A schedule, and its text form, which `--replay` reads.

    setup: CREATE TABLE t (id int PRIMARY KEY) DISTRIBUTE BY HASH (id)
    A: BEGIN
    A: COPY t FROM STDIN (FORMAT csv) /* 1 2 */
    B: INSERT INTO t VALUES (1)  -- waits
    grid: move leaders

The sessions are A to D. The comment of a COPY holds its lines. PostgreSQL skips the steps of `grid` and the
distribution clauses, because they must not change any outcome. A script is arranged like a generated schedule, which
can postpone or drop steps (`Reference.arrange`).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from harness.process import HarnessError

SESSIONS = ("A", "B", "C", "D")
GRID = "grid"
MOVE_LEADERS = "move leaders"
# Lets a lock wait become older than the grid's own timeouts.
PAUSE = "pause"

_SETUP = "setup"
_TRANSACTION_CONTROL = re.compile(r"BEGIN|COMMIT|ROLLBACK|SAVEPOINT|RELEASE")
_PLAIN_QUERY = re.compile(r"SELECT(?!.*( FOR |_lock(_shared)?\())")


@dataclass(frozen=True)
class Step:
    session: str
    sql: str
    is_unordered: bool = False
    """Whether it takes several locks in an unspecified order. The locks that it holds while it waits are unknown."""

    @property
    def is_passive(self) -> bool:
        """Whether it requests no row lock."""
        return bool(_TRANSACTION_CONTROL.match(self.sql) or _PLAIN_QUERY.match(self.sql))

    @property
    def copy_data(self) -> tuple[str, ...]:
        comment = re.fullmatch(r"COPY .*/\*(.*)\*/", self.sql)
        return ("".join(f"{line}\n" for line in comment[1].split()),) if comment else ()

    @property
    def moved_table(self) -> str | None:
        move = re.match(r"ALTER TABLE (\w+)", self.sql)
        return move[1] if move and self.session == GRID else None


COMMITS = [Step(session, "COMMIT") for session in SESSIONS]


@dataclass(frozen=True)
class Schedule:
    setup: tuple[str, ...]
    steps: tuple[Step, ...]

    @property
    def tables(self) -> list[str]:
        return re.findall(r"CREATE TABLE (\w+) \(", "\n".join(self.setup))

    @property
    def final_reads(self) -> list[Step]:
        return [Step(SESSIONS[0], f"TABLE {table}") for table in self.tables]


def without_distribution(sql: str) -> str:
    return re.sub(r" (DISTRIBUTE BY .*|DUPLICATE)$", "", sql)


def render(schedule: Schedule, comments: Mapping[int, str]) -> str:
    """`comments` has a remark for some steps, by their index."""
    lines = [f"{_SETUP}: {sql}" for sql in schedule.setup]
    for index, step in enumerate(schedule.steps):
        lines.append(f"{step.session}: {step.sql}" + (f"  -- {comments[index]}" if index in comments else ""))
    return "\n".join(lines)


def parse(text: str) -> Schedule:
    setup, steps = [], []
    for number, line in enumerate(text.splitlines(), 1):
        if not (code := line.partition("--")[0].strip()):
            continue
        name, _, sql = code.partition(": ")
        if not sql or name not in (_SETUP, GRID, *SESSIONS):
            raise HarnessError(f"line {number} must start with {_SETUP}, {GRID} or a session from A to D, and a colon")
        if name == _SETUP:
            setup.append(sql)
        else:
            steps.append(Step(name, sql))
    return Schedule(tuple(setup), tuple(steps))
