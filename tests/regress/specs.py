"""The command line of `make specs`: PostgreSQL's isolation specs on both servers, at READ COMMITTED.

A permutation agrees if each step waits on both servers or on neither, and gives the same rows or SQLSTATE. Quorate
may retry a statement after its wait, so the results that PostgreSQL gives if such steps start then are counted apart.
"""

import argparse
import contextlib
import re
import sys
import time
from collections import Counter
from concurrent.futures import wait
from dataclasses import dataclass, field
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals
from harness.servers import Database

from . import corpus
from .player import POLL, Player, describe
from .script import Statement
from .session import Session
from .spec_file import Permutation, Spec, parse

# Seconds for which a session's next step waits until a deadlock or a timeout has ended its previous one.
BLOCKED_MAX = 1.5
# Errors that mean missing syntax, functions, settings or catalogs if PostgreSQL does not raise them too.
UNSUPPORTED = {"0A000", "42601", "42704", "42883", "42P01", "55P02"}
# Specs set this to choose the victim of a deadlock. Quorate has no such setting.
DEADLOCK_TIMEOUT = re.compile(r"SET deadlock_timeout = '\w+';?")
DEADLOCK_DETECTED = "40P01"
# Without the grant, steps under another role would agree merely by finding no table.
RESET_SCHEMA = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC"
VERDICTS = ("equal", "retried", "different", "unsupported")


@dataclass
class Outcome:
    step: str
    waited: bool = False
    result: str = "still waits"
    last_wait: int = field(default=-1, compare=False)
    """The position of the last step after which it was waiting."""

    def __str__(self) -> str:
        return f"waits, {self.result}" if self.waited else self.result


class SpecPlayer(Player):
    """A player that records the outcome of each step."""

    def play(self, outcome: Outcome, sql: str) -> None:
        self._outcome = outcome
        self.start(Statement(0, sql))

    def settle(self, patience: float = 0) -> bool:
        """Returns True once its step has ended, or False if it waits for a lock after `patience` seconds."""
        deadline = time.monotonic() + patience
        while self.running:
            if wait([self.running], POLL).done:
                self._outcome.result = describe(self.finish())
                # Whether a victim's wait is long enough to be seen depends on `deadlock_timeout`.
                self._outcome.waited &= self._outcome.result != DEADLOCK_DETECTED
            elif time.monotonic() >= deadline and self.blockers():
                self._outcome.waited = True
                return False
        return True


def play_steps(spec: Spec, permutation: Permutation, players: list[SpecPlayer]) -> list[Outcome]:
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
        players[number].play(outcomes[-1], sql)
        # The session that has moved comes first, because it may release the others, and they each other.
        for player in [players[number], *players, *players]:
            player.settle()
        for outcome in outcomes:
            if outcome.result == Outcome.result:
                outcome.last_wait = len(outcomes) - 1
    for player, session in zip(players, spec.sessions, strict=True):
        if player.settle(BLOCKED_MAX):
            for sql in session.teardown:
                player.play(Outcome("teardown"), sql)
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
        sessions = (Session(database) for _ in spec.sessions)
        players = [cleanup.enter_context(contextlib.closing(SpecPlayer(session, control))) for session in sessions]
        return play_steps(spec, permutation, players)


def agrees_after_waits(spec: Spec, actual: list[Outcome], expected: list[Outcome], postgres: Database) -> bool:
    """Whether the same steps wait, and PostgreSQL gives Quorate's results if they start when their waits end."""
    waits = [outcome.waited for outcome in actual]
    if not any(waits) or waits != [outcome.waited for outcome in expected]:
        return False
    order = sorted(range(len(actual)), key=lambda at: actual[at].last_wait + 1.5 if actual[at].last_wait >= at else at)
    delayed = play(spec, tuple(actual[at].step for at in order), postgres)
    return [outcome.result for outcome in delayed] == [actual[at].result for at in order]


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
        elif differences and agrees_after_waits(spec, actual, expected, postgres):
            counts["retried"] += 1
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
    supported = max(total.total() - total["unsupported"], 1)
    equal, retried = total["equal"] / supported, total["retried"] / supported
    print(f"{equal + retried:.1%} of the supported permutations agree; {equal:.1%} without the retried ones.")


if __name__ == "__main__":
    try:
        main()
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
