"""Runs a statement on one server, and measures its cost.

Both servers count table rows and index entries, including those that routines and constraint checks read.
"""

import contextlib
import json
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass, replace

from ..session import STATEMENT_NAME, Answer, Session, answer_of, rows_of
from .statements import CALLS_SETTING, Statement

# The servers agree only on the OIDs of built-in types, which are below this. The types of extensions have others.
_FIRST_UNSTABLE_OID = 10_000


@dataclass(frozen=True)
class Measurement:
    answer: Answer
    rows: int
    calls: int
    seconds: float


class Meter(ABC):
    """Replaces `schema`, and creates each object in it when a statement first needs the object."""

    def __init__(self, url: str, timeout_seconds: float, schema: str, *settings: str) -> None:
        common = (f"SET search_path = {schema}, public", "SET TimeZone = 'UTC'", f"SET {CALLS_SETTING} = 0")
        self._session = Session(url, timeout_seconds, *common, *settings)
        self._loader = Session(url, 120, *common)
        self._loader.execute(f"DROP SCHEMA IF EXISTS {schema} CASCADE")
        self._loader.execute(f"CREATE SCHEMA {schema}")
        self._defined: set[str] = set()

    def measure(self, statement: Statement) -> Measurement:
        """Changes are rolled back."""
        for definition in statement.definitions:
            if definition not in self._defined:
                self._loader.execute(definition)
                self._defined.add(definition)
        self._session.prepare(statement.query.text, statement.query)
        for _ in range(statement.earlier_executions):
            with self._block():
                self._session.execute_prepared(statement.query, 0)
        with self._block():
            start = time.monotonic()
            result = self._session.execute_prepared(statement.query, 1)
            seconds = time.monotonic() - start
            answer, calls = answer_of(result), int(self._value(f"SHOW {CALLS_SETTING}"))
            answer = replace(answer, types=tuple(it if it < _FIRST_UNSTABLE_OID else 0 for it in answer.types))
            if statement.checksum_query:
                answer = replace(answer, table=rows_of(self._session.execute(statement.checksum_query)))
        with self._block():
            start = time.monotonic()
            rows = self._rows_read(statement)
            # The faster of the two executions is less affected by other work on the machine.
            seconds = min(seconds, time.monotonic() - start)
        return Measurement(answer, rows, calls, seconds)

    @abstractmethod
    def _rows_read(self, statement: Statement) -> int:
        """Executes the prepared statement again."""

    @contextlib.contextmanager
    def _block(self) -> Iterator[None]:
        self._session.execute("BEGIN")
        try:
            yield
        finally:
            self._session.execute("ROLLBACK")

    def _value(self, query: str) -> str:
        return rows_of(self._session.execute(query))[0][0] or "0"


class QuorateMeter(Meter):
    def _rows_read(self, statement: Statement) -> int:
        plan = self._value(f"EXPLAIN (ANALYZE, TIMING OFF, FORMAT JSON) {statement.execute_command(STATEMENT_NAME, 1)}")
        return int(json.loads(plan)[0]["Rows Read"])


class PostgresMeter(Meter):
    """Reads the statistics counters, because PostgreSQL's EXPLAIN omits the reads of routines and constraints."""

    # The OIDs below 16384 are those of the system catalogs.
    _COUNTERS = (
        "SELECT sum(pg_stat_get_xact_tuples_returned(oid) + pg_stat_get_xact_tuples_fetched(oid)) "
        "FROM pg_class WHERE oid >= 16384"
    )
    # The counters omit parallel workers. Cheap random reads give small tables the plans that large ones would have.
    _SETTINGS = ("SET jit = off", "SET max_parallel_workers_per_gather = 0", "SET random_page_cost = 1.1")

    def __init__(self, url: str, timeout_seconds: float, schema: str, *settings: str) -> None:
        super().__init__(url, timeout_seconds, schema, *self._SETTINGS, *settings)

    def _rows_read(self, statement: Statement) -> int:
        before = int(self._value(self._COUNTERS))
        self._session.execute_prepared(statement.query, 1)
        return int(self._value(self._COUNTERS)) - before

    def measure(self, statement: Statement) -> Measurement:
        try:
            return super().measure(statement)
        finally:
            # Rolled-back rows stay in the table and its indexes, and would change the plans of later cases.
            # VACUUM FULL removes them, and VACUUM then restores the visibility map.
            if statement.target and self._defined.issuperset(statement.definitions):
                self._loader.execute(f"VACUUM FULL {statement.target}")
                self._loader.execute(f"VACUUM {statement.target}")
