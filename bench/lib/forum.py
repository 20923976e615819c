"""Runs the statements of bench/forum.sql on PostgreSQL and Quorate in turn, and compares answers and median latency.

One client runs them at READ COMMITTED, and rolls back its writes. Quorate gets no ANALYZE. The target covers all
statements but the last two, which read whole tables.
With `--leader-lease --literals` the target is PostgreSQL's time, which is meant for the packaged programs.
"""

import argparse
import random
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import psycopg

import peers
from peers import BenchmarkError, Connection

WORKLOAD = Path(__file__).parent.parent / "forum.sql"
FULL_SCANS = 2
# For the geometric mean, by whether both the leader's lease and literals are on.
TARGETS_MEAN = {False: 3, True: 1}
TARGET_WORST = 10
MIN_RUNS, MAX_RUNS = 3, 500


@dataclass(frozen=True)
class Statement:
    """`%(k)s` in the text stands for a parameter from 1 to 1,000."""

    name: str
    text: str
    in_target: bool


def read_workload() -> tuple[str, list[Statement]]:
    """The file has setup statements, and then statements that each follow a line `-- name: NAME`."""
    setup, *sections = WORKLOAD.read_text().split("-- name: ")
    statements = []
    for index, section in enumerate(sections):
        name, text = section.split("\n", 1)
        statements.append(Statement(name, text, index < len(sections) - FULL_SCANS))
    return setup, statements


def parse_arguments() -> argparse.Namespace:
    parser = peers.argument_parser("forum", __doc__)
    parser.add_argument("names", nargs="*", metavar="TEXT", help="run only statements whose names contain one of these")
    parser.add_argument("--scale", type=peers.positive, default=10, metavar="N", help="82,000 rows each (default: 10)")
    parser.add_argument("--seconds", type=float, default=1.5, metavar="S", help="for each statement (default: 1.5)")
    parser.add_argument("--literals", action="store_true", help="put the values into the text, as psycopg2 does")
    return peers.parse_with_load_options(parser)


def load(name: str, connection: Connection, setup: str, scale: int) -> None:
    start = time.monotonic()
    try:
        for statement in filter(str.strip, setup.replace(":scale", str(scale)).split(";\n")):
            connection.execute(statement)
    except psycopg.errors.DuplicateTable as error:
        raise BenchmarkError(f"{name}: {error}; use an empty database, or --no-load") from None
    print(f"{name}: loaded in {time.monotonic() - start:.0f} s", flush=True)


def timed(connection: Connection, text: str, key: int) -> tuple[float, object]:
    """Returns the latency in milliseconds, and the rows or the number of changed rows."""
    answer: object
    start = time.perf_counter()
    if text.startswith(("INSERT", "UPDATE", "DELETE")):
        with connection.transaction(force_rollback=True):
            answer = connection.execute(text, {"k": key}).rowcount
    else:
        answer = connection.execute(text, {"k": key}).fetchall()
    return (time.perf_counter() - start) * 1000, answer


def measure(connections: Sequence[Connection], statement: Statement, seconds: float) -> tuple[float, float]:
    """Returns the median latencies of PostgreSQL and Quorate."""
    keys, end = random.Random(1), time.monotonic() + seconds
    runs: list[tuple[float, float]] = []
    while len(runs) < MIN_RUNS or (len(runs) < MAX_RUNS and time.monotonic() < end):
        key = keys.randint(1, 1000)
        (theirs, expected), (ours, answer) = (timed(connection, statement.text, key) for connection in connections)
        if answer != expected:
            raise BenchmarkError(f"the answers differ for k = {key}")
        runs.append((theirs, ours))
    return statistics.median(it[0] for it in runs), statistics.median(it[1] for it in runs)


def compare(connections: Sequence[Connection], statements: Sequence[Statement], arguments: argparse.Namespace) -> bool:
    ratios, failed = {}, 0
    print(
        f"\n| {'Statement':42} | PostgreSQL ms | Quorate ms |  Ratio |\n|{'-' * 44}|{'-' * 14}:|{'-' * 11}:|-------:|"
    )
    for statement in statements:
        name = statement.name + ("" if statement.in_target else " (no target)")
        try:
            theirs, ours = measure(connections, statement, arguments.seconds)
        except (psycopg.Error, BenchmarkError) as error:
            failed += 1
            print(f"| {name:42} | FAILED: {str(error).splitlines()[0]}", flush=True)
            continue
        print(f"| {name:42} | {theirs:13.2f} | {ours:10.2f} | {ours / theirs:6.1f} |", flush=True)
        if statement.in_target:
            ratios[statement.name] = ours / theirs
        if arguments.explain:
            for (line,) in connections[1].execute(f"EXPLAIN {statement.text}", {"k": 500}):
                print(f"      {line}")
    if failed:
        print(f"\nFailed statements: {failed}")
    if not ratios:
        return not failed
    mean, worst = statistics.geometric_mean(ratios.values()), max(ratios, key=ratios.__getitem__)
    target = TARGETS_MEAN[arguments.leader_lease and arguments.literals]
    mean_met, worst_met = mean <= target, ratios[worst] <= TARGET_WORST
    print(f"\nGeometric mean of {len(ratios)} ratios: {mean:.1f} (at most {target}: {peers.verdict(mean_met)})")
    print(f"Worst ratio: {ratios[worst]:.1f}, {worst} (at most {TARGET_WORST}: {peers.verdict(worst_met)})")
    return mean_met and worst_met and not failed


def main() -> bool:
    arguments = parse_arguments()
    setup, statements = read_workload()
    selected = [it for it in statements if any(text.lower() in it.name.lower() for text in arguments.names or [""])]
    if not selected:
        raise BenchmarkError(f"no statement has such a name. The names are: {'; '.join(it.name for it in statements)}")
    with peers.started(arguments) as (postgres, quorate), postgres.connect() as theirs, quorate.connect() as ours:
        if not arguments.no_load:
            load(postgres.name, theirs, setup, arguments.scale)
            theirs.execute("VACUUM ANALYZE")
            load(quorate.name, ours, setup, arguments.scale)
            peers.settle(quorate, arguments.settle)
        if arguments.analyze:
            ours.execute("ANALYZE")
        for connection in (theirs, ours):
            connection.execute("SET statement_timeout = '20s'")
            if arguments.literals:
                connection.cursor_factory = psycopg.ClientCursor
        return compare((theirs, ours), selected, arguments)


if __name__ == "__main__":
    peers.run(main)
