"""The command line of `make specs`: PostgreSQL's isolation specs on both servers, at READ COMMITTED.

A permutation agrees if each step waits on both servers or on neither, and gives the same rows or SQLSTATE.
"""

import argparse
import contextlib
import re
import sys
import time
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals
from harness.servers import Database

from . import corpus
from .session import Answer, Session
from .spec_file import Permutation, Spec, parse

# Seconds between two checks of whether a step waits for a lock.
POLL = 0.02
# Seconds for which a session's next step waits until a deadlock or a timeout has ended its previous one.
BLOCKED_MAX = 1.5
# Errors that mean missing syntax, functions, settings or catalogs if PostgreSQL does not raise them too.
UNSUPPORTED = {"0A000", "42601", "42704", "42883", "42P01"}
# Specs set this to choose the victim of a deadlock. Quorate has no such setting.
DEADLOCK_TIMEOUT = re.compile(r"SET deadlock_timeout = '\w+';?")
# Without the grant, steps under another role would agree merely by finding no table.
RESET_SCHEMA = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC"
VERDICTS = ("equal", "different", "unsupported")


@dataclass
class Outcome:
    step: str
    waited: bool = False
    result: str = "still waits"

    def __str__(self) -> str:
        return f"waits, {self.result}" if self.waited else self.result


def describe(answer: Answer) -> str:
    results = (str(sorted(result.rows, key=str)) if result.columns else result.tag for result in answer.results)
    return answer.sqlstate or "; ".join(results)


class Player:
    """A session whose steps run in the background."""

    def __init__(self, database: Database, control: Session, pool: ThreadPoolExecutor) -> None:
        self.session, self._control, self._pool = Session(database), control, pool
        self._pid = self.session.command("SELECT pg_backend_pid()").results[0].rows[0][0]
        self._running: tuple[Outcome, Future[Answer]] | None = None

    def start(self, outcome: Outcome, sql: str) -> None:
        self._running = (outcome, self._pool.submit(self.session.command, sql))

    def settle(self, patience: float = 0) -> bool:
        """Returns True once its step has ended, or False if it waits for a lock after `patience` seconds."""
        deadline = time.monotonic() + patience
        while self._running:
            outcome, answer = self._running
            if wait([answer], POLL).done:
                outcome.result, self._running = describe(answer.result()), None
            elif time.monotonic() >= deadline and self._is_blocked():
                outcome.waited = True
                return False
        return True

    def _is_blocked(self) -> bool:
        answer = self._control.command(f"SELECT pg_blocking_pids({self._pid})")
        return any(result.rows != (("{}",),) for result in answer.results)

    def close(self) -> None:
        while self._running and not wait([self._running[1]], POLL).done:
            self._control.command(f"SELECT pg_cancel_backend({self._pid})")
        self.session.command("ROLLBACK; SELECT pg_advisory_unlock_all()")
        self.session.close()


def play_steps(spec: Spec, permutation: Permutation, players: list[Player]) -> list[Outcome]:
    """Stops at a step whose session is still blocked."""
    for player, session in zip(players, spec.sessions, strict=True):
        for sql in session.setup:
            if sqlstate := player.session.command(sql).sqlstate:
                return [Outcome("setup", result=sqlstate)]
    outcomes = []
    for name in permutation:
        number, sql = spec.step(name)
        outcomes.append(Outcome(name))
        if not players[number].settle(BLOCKED_MAX if spec.listed else 0):
            return outcomes
        players[number].start(outcomes[-1], sql)
        # The session that has moved comes first, because it may release the others, and they each other.
        for player in [players[number], *players, *players]:
            player.settle()
    for player, session in zip(players, spec.sessions, strict=True):
        if player.settle(BLOCKED_MAX):
            for sql in session.teardown:
                player.start(Outcome("teardown"), sql)
                player.settle()
    return outcomes


def play(spec: Spec, permutation: Permutation, database: Database) -> list[Outcome]:
    with contextlib.ExitStack() as cleanup:
        control = cleanup.enter_context(contextlib.closing(Session(database)))
        cleanup.callback(control.command, RESET_SCHEMA)
        for sql in spec.control.setup:
            if sqlstate := control.command(sql).sqlstate:
                control.command("ROLLBACK")
                return [Outcome("setup", result=sqlstate)]
        for sql in spec.control.teardown:
            cleanup.callback(control.command, sql)
        pool = cleanup.enter_context(ThreadPoolExecutor(len(spec.sessions)))
        players = [cleanup.enter_context(contextlib.closing(Player(database, control, pool))) for _ in spec.sessions]
        return play_steps(spec, permutation, players)


def score(path: Path, limit: int, quorate: Database, postgres: Database) -> Counter[str]:
    """Counts the verdicts, and prints the first different step of each permutation that has one."""
    counts: Counter[str] = Counter()
    text = path.read_text(encoding="utf-8")
    spec, portable = parse(text), parse(DEADLOCK_TIMEOUT.sub("", text))
    for permutation in spec.permutations(limit):
        expected = play(spec, permutation, postgres)
        # An interleaving can be impossible, and a setup can need PostgreSQL's test modules.
        if expected[-1].step == "setup" or expected[-1].result == Outcome.result:
            continue
        actual = play(portable, permutation, quorate)
        differences = [(own, theirs) for own, theirs in zip(actual, expected, strict=False) if own != theirs]
        if any(own.result in UNSUPPORTED and own.result != theirs.result for own, theirs in differences):
            counts["unsupported"] += 1
        elif differences:
            counts["different"] += 1
            own, theirs = differences[0]
            print(f"  {path.stem}: {' '.join(permutation)}\n    {own.step}: {own}\n    PostgreSQL: {theirs}")
        else:
            counts["equal"] += 1
    return counts


def row(name: str, counts: Counter[str]) -> str:
    return f"{name:36}" + "".join(f"{counts[verdict]:5} {verdict}" for verdict in VERDICTS)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/regress/run specs", description=__doc__)
    parser.add_argument("specs", nargs="*", metavar="SPEC", help="names without .spec (default: all)")
    parser.add_argument("--quorate", type=Path, required=True, metavar="BINARY")
    parser.add_argument("--limit", type=int, default=50, metavar="N", help="permutations of each spec (default: 50)")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    arguments = parser.parse_args()
    exit_on_signals()
    paths = {path.stem: path for path in sorted(corpus.download_specs().glob("*.spec"))}
    if unknown := sorted(set(arguments.specs) - set(paths)):
        parser.error(f"unknown spec {', '.join(unknown)}")
    ports = Ports(arguments.base_port)
    total: Counter[str] = Counter()
    with (
        servers.quorate(arguments.quorate, ports, instances=1, replica_sets=2) as grid,
        servers.postgres(ports) as reference,
        grid.database("specs") as quorate,
        reference.database("specs") as postgres,
    ):
        for name in arguments.specs or paths:
            if counts := score(paths[name], arguments.limit, quorate, postgres):
                print(row(name, counts), flush=True)
                total += counts
    print(row("total", total))
    print(f"{total['equal'] / max(total['equal'] + total['different'], 1):.1%} of the supported permutations agree.")


if __name__ == "__main__":
    try:
        main()
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
