"""Measures what a grid of three instances pays for objects that it does not use, and for rows that have not changed.

Times are CPU times of all instances together.
"""

import argparse
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg

import peers
from local_grid import LocalGrid
from peers import Connection

RATIO_MAX = 2
DATABASES, IDLE_MB_MAX, IDLE_CORES_MAX = 100, 200, 0.05
# A new database logs for some seconds, and its store is flushed within the next 30.
SETTLE_SECONDS = 50
ROWS, INCREMENT_ROWS_MAX = 1_000_000, 1000


def cpu_ms(grid: LocalGrid, connection: Connection, statements: list[str]) -> float:
    time.sleep(1)
    before = grid.cpu()
    for statement in statements:
        connection.execute(statement, prepare=False)
    return (grid.cpu() - before) * 1000 / len(statements)


def judge(subject: str, few: float, many: float) -> bool:
    is_met = many <= RATIO_MAX * few
    print(f"{subject}: {few:.2f} and {many:.2f} ms (at most {RATIO_MAX} times: {peers.verdict(is_met)})", flush=True)
    return is_met


def partitions(grid: LocalGrid, connection: Connection) -> bool:
    constant, late, prepared, updated = [], [], [], []
    for count in (10, 1000):
        connection.execute(f"CREATE TABLE p{count} (id int, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day)")
        for day in range(count):
            connection.execute(
                f"CREATE TABLE p{count}_{day} PARTITION OF p{count} FOR VALUES FROM ({day}) TO ({day + 1})"
            )
        insert = f"INSERT INTO p{count} VALUES ({{}}, {{}})".format
        constant.append(cpu_ms(grid, connection, [insert(row, row % count) for row in range(500)]))
        late.append(cpu_ms(grid, connection, [insert(-row, f"(SELECT {row % count})") for row in range(1, 500)]))
        connection.execute(f"PREPARE into{count} (int, int) AS {insert('$1', '$2')}")
        executions = [f"EXECUTE into{count} ({row}, {row % count})" for row in range(500, 1000)]
        prepared.append(cpu_ms(grid, connection, executions))
        updates = [f"UPDATE p{count} SET id = id + 1000 WHERE id = {row} AND day = {row % count}" for row in range(500)]
        updated.append(cpu_ms(grid, connection, updates))
    return all(
        [
            judge("INSERT beside 10 and 1,000 partitions", *constant),
            judge("The same with a key that is computed at run time", *late),
            judge("The same with parameters", *prepared),
            judge("UPDATE with a constant key", *updated),
        ]
    )


def schemas(grid: LocalGrid, connection: Connection) -> bool:
    costs = []
    for numbers in (range(10), range(10, 500)):
        for number in numbers:
            tables = (f"CREATE TABLE s{number}.t{table} (id serial PRIMARY KEY, name text)" for table in range(4))
            connection.execute(f"CREATE SCHEMA s{number}; {'; '.join(tables)}")
        changes = [f"ALTER TABLE s{run % 10}.t0 ADD c{numbers.stop}_{run} int" for run in range(100)]
        costs.append(cpu_ms(grid, connection, changes))
    return judge("ADD COLUMN beside 10 and 500 schemas", *costs)


def databases(grid: LocalGrid, connection: Connection) -> bool:
    def idle() -> tuple[float, float, float]:
        time.sleep(SETTLE_SECONDS)
        before = grid.cpu()
        time.sleep(30)
        cores, resident = (grid.cpu() - before) / 30, statistics.mean(grid.anonymous_mib()) * 2**20
        counted = sum(statistics.mean(grid.metric(f"quorate_{name}_bytes")) for name in ("memory", "store_overhead"))
        return cores, resident / 1e6, counted / 1e6

    # The block cache of a smaller limit could not give up the charge for all stores.
    grid.options["memory-limit"] = "2GiB"
    grid.restart()
    before = idle()
    with ThreadPoolExecutor(2) as sessions:
        list(sessions.map(grid.sql, (f"CREATE DATABASE idle{number}" for number in range(DATABASES))))
    cores, mb, counted_mb = (new - old for new, old in zip(idle(), before, strict=True))
    print(f"{DATABASES} idle databases add {mb:.0f} MB to an instance ({peers.verdict(mb < IDLE_MB_MAX)})")
    print(f"Its memory limit counts {counted_mb:.0f} MB for them")
    print(f"They add {cores:.1%} of a core to the grid ({peers.verdict(cores < IDLE_CORES_MAX)})", flush=True)
    return mb < IDLE_MB_MAX and cores < IDLE_CORES_MAX


def increment(grid: LocalGrid, connection: Connection) -> bool:
    def rows_read() -> float:
        return sum(grid.metric("quorate_compared_rows_total"))

    def back_up(subject: str) -> float:
        grid.sql("UPDATE many SET n = n + 1 WHERE id = 7")
        earlier_rows, before = rows_read(), grid.cpu()
        grid.admin(f"dbBackup bench -to {location} -incremental")
        ms, rows = (grid.cpu() - before) * 1000, rows_read() - earlier_rows
        print(f"{subject}: {ms:.0f} ms, {rows:.0f} rows read", flush=True)
        return rows

    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as location:
        connection.execute("CREATE TABLE many (id int PRIMARY KEY, n int)")
        for first in range(0, ROWS, 10_000):
            connection.execute(f"INSERT INTO many SELECT generate_series({first}, {first + 9999}), 0")
        time.sleep(35)
        back_up(f"A full backup of {ROWS} rows")
        first_increment = back_up("An increment of one row")
        grid.restart()
        is_met = max(first_increment, back_up("The same after a restart")) < INCREMENT_ROWS_MAX
    print(f"Increments read under {INCREMENT_ROWS_MAX} rows: {peers.verdict(is_met)}")
    return is_met


CASES: dict[str, Callable[[LocalGrid, Connection], bool]] = {
    case.__name__: case for case in (partitions, schemas, databases, increment)
}


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/objects", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all ({', '.join(CASES)})")
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    arguments, verdicts = parser.parse_args(), []
    if unknown := set(arguments.cases) - set(CASES):
        parser.error(f"unknown case {', '.join(unknown)}")
    for name in arguments.cases or CASES:
        with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
            grid = LocalGrid(arguments.quorate, folder, arguments.base_port, 3)
            try:
                grid.start(3, "hash")
                with psycopg.connect(grid.url, autocommit=True) as connection:
                    verdicts.append(CASES[name](grid, connection))
            finally:
                grid.stop()
    return all(verdicts)


if __name__ == "__main__":
    peers.run(main)
