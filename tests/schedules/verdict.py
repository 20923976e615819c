"""The ways in which a schedule passes: it agrees with PostgreSQL, or reaches a documented difference.

An excluded schedule has agreed up to that step. In it, Quorate reports an error, accepts a statement that
PostgreSQL rejects, or shows other locks to a probe. No exclusion accepts another result of any other statement.
"""

import re
from collections.abc import Sequence
from enum import Enum

from .difference import Difference, is_breakdown
from .schema import BY_REFERENCE
from .script import Step

_DDL = ("ALTER", "CREATE", "COMMENT", "TRUNCATE")
_PROBE = re.compile(r"SELECT id FROM (\w+) ORDER BY id FOR [A-Z ]+ SKIP LOCKED")
_WRITE = re.compile(r"UPDATE|DELETE|INSERT|MERGE|COPY|WITH|ALTER|CREATE|COMMENT|TRUNCATE")
# A change of `k` gives a new stored key to a row that is distributed by reference.
_KEY_CHANGE = re.compile(r"SET (id|k) =")


class Verdict(Enum):
    EQUAL = "equal"
    RETRIED = "equal if statements start after their wait"
    DEADLOCK = "equal up to a deadlock"
    ROW_ORDER = "equal if PostgreSQL stores the rows in reverse order"
    CHANGED_TABLE = "excluded: 40001 at REPEATABLE READ after DDL or a table move"
    MOVED_ROW = "excluded: a cursor fails on a row that has another key or has moved"
    LOCKED_AHEAD = "excluded: SKIP LOCKED skips a row that a cursor has locked ahead"
    UNIQUE_COLUMN = "excluded: FOR KEY SHARE passes an update of an unreferenced unique column"
    OPEN_CURSOR = "excluded: PostgreSQL rejects DDL beside the session's own cursor"
    TWO_VIOLATIONS = "excluded: the servers report different ones of two violated constraints"


def exclusion(difference: Difference) -> Verdict | None:
    """The documented kind of a difference, if it has one."""
    (expected, actual), step = difference.outcomes, difference.schedule.steps[difference.main]
    if difference.has_further_wrong_outcome:
        return None
    has_cursor = any(sql.startswith("DECLARE") for sql in _open_block(difference.schedule.steps, step.session))
    if expected == "55006" and has_cursor and not is_breakdown(actual):
        return Verdict.OPEN_CURSOR
    # A row that is distributed by reference needs its parent for its key, so the parent is checked first.
    if (expected, actual) == ("23505", "23503") and any(BY_REFERENCE in sql for sql in _statements(difference)):
        return Verdict.TWO_VIOLATIONS
    if actual == "40001" and _follows_table_change(difference):
        return Verdict.CHANGED_TABLE
    fails_on_row = step.sql.startswith("FETCH") if actual == "40001" else actual == "24000" and "CURRENT OF" in step.sql
    if fails_on_row and any(it.moved_table or _changes_key(it, difference) for it in _beside_block(difference)):
        return Verdict.MOVED_ROW
    probe = _PROBE.fullmatch(step.sql)
    return _probe_exclusion(difference, probe[1]) if probe and difference.is_silent else None


def _probe_exclusion(difference: Difference, table: str) -> Verdict | None:
    """For a query that only shows which rows of a table are locked."""
    steps, (expected, actual) = difference.schedule.steps, map(_rows, difference.outcomes)
    probe = steps[difference.main]
    blocks = [_open_block(steps, session) for session in {it.session for it in steps} - {probe.session}]
    if actual < expected and any(_writes_beside_cursor(block, table) for block in blocks):
        return Verdict.LOCKED_AHEAD
    changes = sum(bool(re.match(r"UPDATE [tv] SET k =", sql)) for block in blocks for sql in block)
    if table == "t" and "KEY SHARE" in probe.sql and actual > expected and len(actual - expected) <= changes:
        return Verdict.UNIQUE_COLUMN
    return None


def _statements(difference: Difference) -> list[str]:
    return [*difference.schedule.setup, *(step.sql for step in difference.schedule.steps)]


def _rows(result: str) -> set[str]:
    return set(re.findall(r"\([^)]*\)", result))


def _changes_key(step: Step, difference: Difference) -> bool:
    call = re.fullmatch(r"CALL (\w+\(\))", step.sql)
    bodies = [sql for sql in difference.schedule.setup if call and call[1] in sql]
    return any(map(_KEY_CHANGE.search, [step.sql, *bodies]))


def _block(steps: Sequence[Step], session: str) -> list[int]:
    """The indexes of the steps of the session's last block, from its BEGIN on."""
    own = [index for index, step in enumerate(steps) if step.session == session]
    begin = max((index for index in own if steps[index].sql.startswith("BEGIN")), default=len(steps))
    return [index for index in own if index >= begin]


def _beside_block(difference: Difference) -> list[Step]:
    """The steps whose transactions may have ended after the differing step's block began."""
    steps = difference.schedule.steps
    block = _block(steps, steps[difference.main].session)
    if not block:
        return []
    earlier = steps[: block[0]]
    still_running = set(difference.ticks[block[0]])
    for session in {it.session for it in earlier}:
        other = _block(earlier, session)
        if not any(earlier[index].sql in ("COMMIT", "ROLLBACK") for index in other):
            still_running.update(other)
    return [step for index, step in enumerate(steps) if index > block[0] or index in still_running]


def _follows_table_change(difference: Difference) -> bool:
    steps = difference.schedule.steps
    step = steps[difference.main]
    block = _block(steps, step.session)
    names_change = "was changed by a concurrent transaction" in difference.messages.get(difference.main, "")
    return (
        bool(block)
        and steps[block[0]].sql.endswith("REPEATABLE READ")
        and (names_change or step.sql == "COMMIT")
        and any(it.session != step.session and it.sql.startswith(_DDL) for it in _beside_block(difference))
    )


def _open_block(steps: Sequence[Step], session: str) -> list[str]:
    block = [steps[index].sql for index in _block(steps, session)]
    return [] if {"COMMIT", "ROLLBACK"} & set(block) else block


def _writes_beside_cursor(block: list[str], table: str) -> bool:
    """Whether a block has declared a locking cursor on the table, and has written afterwards."""
    cursor = re.compile(rf"DECLARE \w+ CURSOR FOR SELECT \* FROM {table} .*FOR (UPDATE|NO KEY UPDATE|SHARE|KEY SHARE)")
    declared = next((at for at, sql in enumerate(block) if cursor.match(sql)), len(block))
    return any(map(_WRITE.match, block[declared:]))
