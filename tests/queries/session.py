"""Runs a generated statement on one server, and compares two answers."""

import contextlib
import re
import select
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from psycopg import OperationalError, pq
from psycopg.pq.abc import PGresult

from harness.process import HarnessError

from .tree import Rendered

Row = tuple[str | None, ...]

CONNECTION_FAILURE = "08006"
REFUSAL = "0A000"
STATEMENT_NAME = "generated"
_NUMERIC_OID = 1700
# The time that a server gets to report a statement timeout, before the client gives up the connection.
_GRACE_SECONDS = 10


class SqlError(Exception):
    def __init__(self, state: str, message: str) -> None:
        super().__init__(f"{state}: {message}")
        self.state = state

    def generalized(self) -> str:
        """The error without the names and numbers that differ from case to case."""
        message = str(self).splitlines()[0].removeprefix(self.state)
        return self.state + re.sub(r"\d+", "N", re.sub(r'"[^"]*"', '"…"', message))[:110]


@dataclass(frozen=True)
class Answer:
    """`table` holds the rows of the changed table after an UPDATE or DELETE."""

    tag: str
    types: tuple[int, ...]
    rows: Sequence[Row]
    table: Sequence[Row] = ()


def difference(expected: Answer, actual: Answer, *, ordered: bool) -> str | None:
    """Names the way in which two answers differ, if they do."""
    if Counter(expected.rows) != Counter(actual.rows):
        return "different rows"
    if ordered and expected.rows != actual.rows:
        return "different order"
    if Counter(expected.table) != Counter(actual.table):
        return "different table after the change"
    if expected.tag != actual.tag:
        return "different command tag"
    return "different column types" if expected.types != actual.types else None


class Session:
    """A connection with a statement timeout. It reconnects for the next statement if it breaks."""

    def __init__(self, url: str, timeout_seconds: float, *settings: str) -> None:
        self._url, self._timeout = url, timeout_seconds
        self._settings = (f"SET statement_timeout = {round(timeout_seconds * 1000)}", *settings)
        self._connect()

    def _connect(self) -> None:
        self._connection = pq.PGconn.connect(self._url.encode())
        if self._connection.status != pq.ConnStatus.OK:
            raise HarnessError(f"cannot connect: {self._connection.get_error_message()}")
        for setting in ("SET client_encoding = 'UTF8'", "SET client_min_messages = error", *self._settings):
            self.execute(setting)

    def execute(self, statement: str) -> PGresult:
        if self._connection.status != pq.ConnStatus.OK:
            self._connect()
        self._connection.send_query(statement.encode())
        return self._result()

    def cost(self, statement: Rendered) -> float:
        """PostgreSQL's estimate for the statement, with its first parameter values."""
        with self._after_setup(statement):
            self.prepare(f"EXPLAIN {statement.text}", statement)
            plan = rows_of(self.execute_prepared(statement, 0))
        return float(re.findall(r"\.\.([\d.]+) rows", plan[0][0] or "")[0])

    def answers(self, statement: Rendered, target: str | None) -> list[Answer]:
        """Prepares the statement once, and runs it with each set of parameter values. Changes are rolled back."""
        with self._after_setup(statement):
            return self._answers(statement, target)

    @contextlib.contextmanager
    def _after_setup(self, statement: Rendered) -> Iterator[None]:
        try:
            for text in ("BEGIN", *statement.setup) if statement.setup else ():
                self.execute(text)
            yield
        finally:
            if statement.setup:
                self.execute("ROLLBACK")

    def _answers(self, statement: Rendered, target: str | None) -> list[Answer]:
        self.prepare(statement.text, statement)
        answers = []
        for execution in range(2 if statement.parameters else 1):
            if target:
                self.execute("BEGIN")
            try:
                result = self.execute_prepared(statement, execution)
                table = rows_of(self.execute(f"SELECT * FROM {target}")) if target else []
            finally:
                if target:
                    self.execute("ROLLBACK")
            answers.append(answer_of(result, table))
        return answers

    def prepare(self, text: str, statement: Rendered) -> None:
        # The statement has a name so that BEGIN and ROLLBACK do not replace it.
        self.execute("DEALLOCATE ALL")
        self._connection.send_prepare(STATEMENT_NAME.encode(), text.encode(), [it.oid for it in statement.parameters])
        self._result()

    def execute_prepared(self, statement: Rendered, execution: int) -> PGresult:
        values = [it.values[execution] for it in statement.parameters]
        self._connection.send_query_prepared(
            STATEMENT_NAME.encode(), [None if it is None else it.encode() for it in values]
        )
        return self._result()

    def _result(self) -> PGresult:
        connection, results = self._connection, []
        deadline = time.monotonic() + self._timeout + _GRACE_SECONDS
        try:
            while True:
                while connection.is_busy():
                    if not select.select([connection.socket], [], [], max(0, deadline - time.monotonic()))[0]:
                        raise OperationalError("no response, not even to the statement timeout")
                    connection.consume_input()
                if (result := connection.get_result()) is None:
                    break
                results.append(result)
        except OperationalError as error:
            connection.finish()
            raise SqlError(CONNECTION_FAILURE, str(error).splitlines()[0]) from None
        for result in results:
            if result.status == pq.ExecStatus.FATAL_ERROR:
                state = result.error_field(pq.DiagnosticField.SQLSTATE) or CONNECTION_FAILURE.encode()
                message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
                raise SqlError(state.decode(), message.decode(errors="replace"))
        return results[-1]


def answer_of(result: PGresult, table: Sequence[Row] = ()) -> Answer:
    types = tuple(map(result.ftype, range(result.nfields)))
    return Answer((result.command_status or b"").decode(), types, rows_of(result), table)


def rows_of(result: PGresult) -> list[Row]:
    def cell(row: int, column: int) -> str | None:
        if (value := result.get_value(row, column)) is None:
            return None
        text = value.decode(errors="replace")
        # DISTINCT, min and the like may return either of 2 and 2.0.
        return text.rstrip("0").rstrip(".") if "." in text and result.ftype(column) == _NUMERIC_OID else text

    return [tuple(cell(row, column) for column in range(result.nfields)) for row in range(result.ntuples)]
