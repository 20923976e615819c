"""A session that sends statements as psql does, with the simple query protocol, and returns answers as text."""

import select
import time
from collections.abc import Iterator
from dataclasses import dataclass

import psycopg
from psycopg import pq

from harness.process import HarnessError
from harness.servers import Database

from .script import Statement

STATEMENT_TIMEOUT = 20
CONNECTION_LOST = "08006"
# The files expect this time zone. They also expect a date style that Quorate lacks, so both servers use ISO.
_TIME_ZONE = "America/Los_Angeles"
_FIRST_USER_OID = 16384

Row = tuple[str | None, ...]


@dataclass(frozen=True)
class Result:
    tag: str
    columns: tuple[tuple[str, int], ...]
    """Name and type OID. The OID is 0 for a user-defined type."""
    rows: tuple[Row, ...]
    """For COPY TO, each line is a row with one value."""


@dataclass(frozen=True)
class Answer:
    results: tuple[Result, ...] = ()
    sqlstate: str | None = None
    message: str = ""


class Session:
    def __init__(self, database: Database, timeout_seconds: int = STATEMENT_TIMEOUT) -> None:
        self._database, self._timeout = database, timeout_seconds
        self._connection = self._connect()

    def _connect(self) -> pq.abc.PGconn:
        options = f"-c statement_timeout={self._timeout}s -c TimeZone={_TIME_ZONE}"
        connection = pq.PGconn.connect(
            psycopg.conninfo.make_conninfo(
                self._database.url, options=options, client_encoding="UTF8", connect_timeout=30
            ).encode()
        )
        if connection.status != pq.ConnStatus.OK:
            raise HarnessError(f"cannot connect to {self._database.url}: {_text(connection.error_message)}")
        connection.notice_handler = lambda _notice: None
        return connection

    def close(self) -> None:
        self._connection.finish()

    def reconnect(self) -> None:
        self.close()
        self._connection = self._connect()

    @property
    def status(self) -> pq.TransactionStatus:
        return pq.TransactionStatus(self._connection.transaction_status)

    def command(self, sql: str) -> Answer:
        return self.execute(Statement(0, sql))

    def execute(self, statement: Statement) -> Answer:
        """If the server hangs or drops the connection, the answer is CONNECTION_LOST and a new session begins."""
        try:
            return self._exchange(statement, time.monotonic() + 2 * self._timeout)
        except (psycopg.OperationalError, TimeoutError) as error:
            self.reconnect()
            return Answer(sqlstate=CONNECTION_LOST, message=str(error))

    def _exchange(self, statement: Statement, deadline: float) -> Answer:
        connection = self._connection
        connection.send_query(statement.sql.encode())
        copy_data = iter(statement.copy_data)
        results: list[Result] = []
        copied: tuple[Row, ...] = ()
        sqlstate, message = None, ""
        while True:
            while connection.is_busy():
                self._receive(deadline)
            result = connection.get_result()
            if result is None:
                break
            if result.status == pq.ExecStatus.COPY_IN:
                data = next(copy_data, None)
                connection.put_copy_data((data or "").encode())
                connection.put_copy_end(b"the script has no data for this COPY" if data is None else None)
            elif result.status == pq.ExecStatus.COPY_OUT:
                copied = tuple(self._copy_out(deadline))
            elif result.status == pq.ExecStatus.FATAL_ERROR:
                sqlstate = _text(result.error_field(pq.DiagnosticField.SQLSTATE))
                message = _text(result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message)
            else:
                results.append(Result(_text(result.command_status), _columns(result), copied or _rows(result)))
                copied = ()
        if connection.status != pq.ConnStatus.OK:
            raise psycopg.OperationalError(message)
        return Answer(tuple(results), sqlstate, message)

    def _copy_out(self, deadline: float) -> Iterator[Row]:
        while True:
            size, data = self._connection.get_copy_data(1)
            if size < 0:
                return
            if size:
                yield (_text(bytes(data)),)
            else:
                self._receive(deadline)

    def _receive(self, deadline: float) -> None:
        if not select.select([self._connection.socket], [], [], max(deadline - time.monotonic(), 0))[0]:
            raise TimeoutError("no answer, in spite of statement_timeout")
        self._connection.consume_input()


def _text(value: bytes | None) -> str:
    return (value or b"").decode(errors="backslashreplace")


def _columns(result: pq.abc.PGresult) -> tuple[tuple[str, int], ...]:
    return tuple(
        (_text(result.fname(column)), result.ftype(column) if result.ftype(column) < _FIRST_USER_OID else 0)
        for column in range(result.nfields)
    )


def _rows(result: pq.abc.PGresult) -> tuple[Row, ...]:
    def value(row: int, column: int) -> str | None:
        raw = result.get_value(row, column)
        return None if raw is None else _text(raw)

    return tuple(tuple(value(row, column) for column in range(result.nfields)) for row in range(result.ntuples))
