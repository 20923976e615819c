"""Runs a file in three empty databases, statement by statement.

- The reference is PostgreSQL running the file as written.
- Quorate runs the same statements. Inside a transaction block, a savepoint keeps an error that the reference does not
  have from aborting the rest of the block.
- The mirror is a second PostgreSQL that keeps only the effects of statements that succeeded on Quorate. It shows what
  Quorate should answer in its actual state, which separates a wrong answer from the consequence of an earlier error.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from psycopg.pq import TransactionStatus

from harness.servers import Server

from .corpus import RegressionFile
from .script import Statement
from .session import CONNECTION_LOST, Answer, Session

_TRANSACTION_CONTROL = {"begin", "start", "commit", "end", "rollback", "abort", "savepoint", "release"}
_SAVEPOINT = "SAVEPOINT regress_guard"


@dataclass(frozen=True)
class Servers:
    reference: Server
    quorate: Server
    mirror: Server


@dataclass(frozen=True)
class Answers:
    reference: Answer
    quorate: Answer
    mirror: Answer | None
    """None if the statement could not be tried on the mirror without changing it."""


def replay(file: RegressionFile, servers: Servers) -> list[Answers]:
    """Returns the answers to `file.setup`, then those to `file.statements`."""
    with (
        _empty_database(servers.reference) as reference,
        _empty_database(servers.quorate) as quorate,
        _empty_database(servers.mirror) as mirror,
    ):
        setup = [_run(statement, reference, quorate, mirror) for statement in file.setup]
        for session in (reference, quorate, mirror):
            session.reconnect()
        return setup + [_run(statement, reference, quorate, mirror) for statement in file.statements]


@contextlib.contextmanager
def _empty_database(server: Server) -> Iterator[Session]:
    with server.database("regression") as database, contextlib.closing(Session(database)) as session:
        yield session
    # Roles outlive the database, and would make the result of a file depend on the files before it.
    with contextlib.closing(Session(server.maintenance)) as session:
        for result in session.command("SELECT quote_ident(rolname) FROM pg_roles WHERE rolname ~ '^regress'").results:
            for (role,) in result.rows:
                session.command(f"DROP ROLE {role}")


def _run(statement: Statement, reference: Session, quorate: Session, mirror: Session) -> Answers:
    if statement.reconnect:
        for session in (reference, quorate, mirror):
            session.reconnect()
    expected = reference.execute(statement)
    actual = quorate.execute(statement) if expected.sqlstate else _execute_guarded(statement, quorate)
    mirrored: Answer | None
    if actual.sqlstate:
        mirrored = _try_without_effect(statement, mirror, actual)
    else:
        mirrored = _execute_guarded(statement, mirror)
    if actual.sqlstate == CONNECTION_LOST:
        mirror.reconnect()
    elif quorate.status != mirror.status:
        if quorate.status == TransactionStatus.IDLE:
            mirror.command("ROLLBACK")
        elif quorate.status == TransactionStatus.INERROR:
            mirror.command("BEGIN; SELECT 1 / 0")
    return Answers(expected, actual, mirrored)


def _execute_guarded(statement: Statement, session: Session) -> Answer:
    """Runs a statement so that its failure does not abort an open transaction block."""
    if session.status != TransactionStatus.INTRANS or not _allows_savepoint(statement):
        return session.execute(statement)
    session.command(_SAVEPOINT)
    answer = session.execute(statement)
    if answer.sqlstate:
        session.command(f"ROLLBACK TO {_SAVEPOINT}")
    session.command(f"RELEASE {_SAVEPOINT}")
    return answer


def _allows_savepoint(statement: Statement) -> bool:
    words = statement.tokens
    sets_transaction = words[0] in ("set", "reset") and any("transaction" in word for word in words)
    # COPY FREEZE fails in a savepoint, and a list of statements may contain transaction control.
    return not (words[0] in _TRANSACTION_CONTROL or sets_transaction or "freeze" in words or ";" in words)


def _try_without_effect(statement: Statement, mirror: Session, failure: Answer) -> Answer | None:
    """Runs a statement that failed on Quorate, and rolls it back."""
    if failure.results:
        # The first of several statements succeeded, and may have committed.
        return mirror.execute(statement)
    # Rollback does not undo nextval, which Quorate cannot have reached if it refused the statement.
    if failure.sqlstate in ("0A000", "42601") or not _allows_savepoint(statement):
        return None
    # Nor does it restore the position of an existing cursor.
    if statement.tokens[0] in ("fetch", "move") and failure.sqlstate not in ("34000", "25P02"):
        return None
    if mirror.status == TransactionStatus.INERROR:
        return mirror.execute(statement)
    idle = mirror.status == TransactionStatus.IDLE
    mirror.command("BEGIN" if idle else _SAVEPOINT)
    answer = mirror.execute(statement)
    if idle and not answer.sqlstate and (deferred := mirror.command("SET CONSTRAINTS ALL IMMEDIATE")).sqlstate:
        answer = deferred
    mirror.command("ROLLBACK" if idle else f"ROLLBACK TO {_SAVEPOINT}; RELEASE {_SAVEPOINT}")
    if statement.tokens[0] == "prepare" and not answer.sqlstate:
        mirror.command(f"DEALLOCATE {statement.tokens[1]}")
    return answer
