"""A session whose statements run in the background, so that a test can go on while one of them waits for a lock."""

import re
from concurrent.futures import Future, ThreadPoolExecutor, wait

from .script import Statement
from .session import CONNECTION_LOST, Answer, Session

# Seconds between two checks of whether a statement still runs.
POLL = 0.02


def describe(answer: Answer) -> str:
    """The SQLSTATE of an error. Otherwise the sorted rows of each result, or its command tag."""
    results = (str(sorted(result.rows, key=str)) if result.columns else result.tag for result in answer.results)
    return answer.sqlstate or "; ".join(results)


class Player:
    """Owns `session`. `control` is an idle session of the same database, which observes and cancels it."""

    def __init__(self, session: Session, control: Session) -> None:
        self.session, self._control = session, control
        self.pid = self._read_pid()
        self.running: Future[Answer] | None = None
        self._thread = ThreadPoolExecutor(1)

    def _read_pid(self) -> int:
        return int(self.session.command("SELECT pg_backend_pid()").results[0].rows[0][0] or 0)

    def start(self, statement: Statement) -> None:
        self.running = self._thread.submit(self.session.execute, statement)

    def finish(self) -> Answer:
        """Waits for the answer to the running statement."""
        assert self.running
        answer, self.running = self.running.result(), None
        if answer.sqlstate == CONNECTION_LOST:
            self.pid = self._read_pid()
        return answer

    def blockers(self) -> frozenset[int]:
        """The process ids of the sessions that this one waits for, according to the server."""
        answer = self._control.command(f"SELECT pg_blocking_pids({self.pid})")
        arrays = (result.rows[0][0] or "" for result in answer.results)
        return frozenset(int(pid) for array in arrays for pid in re.findall(r"\d+", array))

    def reset(self) -> None:
        """Cancels the running statement, and releases all locks."""
        while self.running:
            if wait([self.running], POLL).done:
                self.finish()
            else:
                self._control.command(f"SELECT pg_cancel_backend({self.pid})")
        self.session.command("ROLLBACK; SELECT pg_advisory_unlock_all()")

    def close(self) -> None:
        self.reset()
        self._thread.shutdown()
        self.session.close()
