"""Runs a job queue, an append-only log and a hot row at a steady rate, with short retention, and then deletes rows.

The run has six periods. The target is that CPU time per transaction, memory and the number of files in the last are
within 1.5 times those of the second, and that deleting nine rows in ten returns two thirds of a table's space.
"""

import argparse
import statistics
import tempfile
import time
from pathlib import Path

import psycopg

import peers
import report
from local_grid import LocalGrid
from peers import Connection

PERIODS, GROWTH_MAX, FREED_LEAST = 6, 1.5, 2 / 3
WAITING_JOBS, BATCH, DELETE_ROWS = 2000, 5, 100_000
RECLAIM_SECONDS = 180
SCHEMA = """
    CREATE TABLE job (id bigserial PRIMARY KEY, state text DEFAULT 'waiting', due timestamptz, body text);
    CREATE INDEX ON job (state, due);
    CREATE TABLE log (id bigserial PRIMARY KEY, line text);
    CREATE TABLE counter (id int PRIMARY KEY, n bigint); INSERT INTO counter VALUES (1, 0)"""
# Jobs are not due in the order of their arrival, so they land among the finished ones.
ENQUEUE = "INSERT INTO job (due, body) SELECT now() - random() * interval '1h', 'x' FROM generate_series(1, %s::int)"
CLAIM = "SELECT id FROM job WHERE state = 'waiting' ORDER BY due LIMIT %s FOR UPDATE SKIP LOCKED"
TRANSACTIONS_PER_ROUND = 4


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="bench/aging", description=__doc__)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--minutes", type=float, default=30, help="default: 30; 0 measures only the deletion")
    parser.add_argument("--rate", type=peers.positive, default=10, help="rounds per second (default: 10)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def one_round(connection: Connection) -> None:
    connection.execute(ENQUEUE, [BATCH])
    with connection.transaction():
        ids = [row[0] for row in connection.execute(CLAIM, [BATCH])]
        connection.execute("DELETE FROM job WHERE id = ANY(%s)", [ids])
    connection.execute("INSERT INTO log (line) VALUES (md5(random()::text))")
    connection.execute("UPDATE counter SET n = n + 1 WHERE id = 1")


def store_files(grid: LocalGrid) -> list[int]:
    """The sizes of the table files of all elements."""
    while True:
        try:
            return [file.stat().st_size for file in Path(grid.folder).glob("*/elements/**/*.sst")]
        except FileNotFoundError:
            continue


def period(grid: LocalGrid, connection: Connection, seconds: float, rate: int) -> list[float]:
    """CPU milliseconds per transaction, and the mean memory and number of files."""
    start, cpu, rounds, samples = time.monotonic(), grid.cpu(), 0, []
    while time.monotonic() < start + seconds:
        one_round(connection)
        rounds += 1
        if rounds % rate == 1 % rate:
            samples.append((max(grid.anonymous_mib()), len(store_files(grid))))
        time.sleep(max(0, start + rounds / rate - time.monotonic()))
    means = [statistics.mean(column) for column in zip(*samples, strict=True)]
    return [(grid.cpu() - cpu) * 1000 / rounds / TRANSACTIONS_PER_ROUND, *means]


def soak(grid: LocalGrid, connection: Connection, arguments: argparse.Namespace) -> bool:
    connection.execute(SCHEMA)
    connection.execute(ENQUEUE, [WAITING_JOBS])
    rows = []
    for _ in range(PERIODS):
        rows.append(period(grid, connection, arguments.minutes * 60 / PERIODS, arguments.rate))
        print(*(f"{value:.2f}" for value in rows[-1]), flush=True)
    growth = [last / second for second, last in zip(rows[1], rows[-1], strict=True)]
    named = [*enumerate(rows, 1), ("6 / 2", growth)]
    lines = [[str(name), *(f"{value:.2f}" for value in row)] for name, row in named]
    print(report.markdown(["Period", "CPU ms per transaction", "MiB of an instance", "Files"], lines))
    print(f"Worst growth: {max(growth):.2f} (at most {GROWTH_MAX}: {peers.verdict(max(growth) <= GROWTH_MAX)})")
    return max(growth) <= GROWTH_MAX


def deletion(grid: LocalGrid, connection: Connection) -> bool:
    before = sum(store_files(grid))
    connection.execute("CREATE TABLE wide (id int PRIMARY KEY, body text)")
    body = "(SELECT string_agg(md5(i || '-' || j), '') FROM generate_series(1, 10) j)"
    for first in range(0, DELETE_ROWS, 5000):
        connection.execute(f"INSERT INTO wide SELECT i, {body} FROM generate_series({first}, {first + 4999}) i")
    time.sleep(12)
    full = sum(store_files(grid)) - before
    connection.execute("DELETE FROM wide WHERE id % 10 > 0")
    start, freed = time.monotonic(), 0.0
    while freed < FREED_LEAST and time.monotonic() < start + RECLAIM_SECONDS:
        time.sleep(5)
        freed = 1 - (sum(store_files(grid)) - before) / full
    verdict = peers.verdict(freed >= FREED_LEAST)
    print(f"{freed:.0%} of {full >> 20} MiB were free {time.monotonic() - start:.0f} s after the DELETE ({verdict})")
    return freed >= FREED_LEAST


def main() -> bool:
    arguments = parse_arguments()
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
        grid = LocalGrid(arguments.quorate, folder, arguments.base_port, 3)
        grid.options = {"history-retention": "20s", "log-retention-time": "5s"}
        try:
            grid.start(3, "hash")
            with psycopg.connect(grid.url, autocommit=True) as connection:
                connection.execute("SET default_transaction_isolation = 'read committed'")
                return all([not arguments.minutes or soak(grid, connection, arguments), deletion(grid, connection)])
        finally:
            grid.stop()


if __name__ == "__main__":
    peers.run(main)
