"""Measures CREATE TABLE and catalog queries about one table, beside few and beside many other tables.

The target is that many tables make each operation at most twice as slow on Quorate. PostgreSQL is shown for comparison.
The tables are named catalog_bench_N. On running servers they are dropped afterwards.
"""

import argparse
import random
import statistics
import time
from collections.abc import Iterator

import peers
import report
from peers import BenchmarkError, Connection

TARGET = 2
# PostgreSQL's lock table limits the number of tables that one transaction can create or drop.
BATCH = 100
MIN_RUNS, MAX_RUNS = 5, 200
COLUMNS = ["id", "name", "amount", "created", "active"]
CREATE = """CREATE TABLE catalog_bench_{} (id bigint PRIMARY KEY, name varchar(80) NOT NULL, amount numeric(10,2),
    created timestamptz DEFAULT now(), active boolean NOT NULL DEFAULT true)"""
# ORMs put the name into the statement's text, so each of these is parsed and planned anew.
QUERIES = {
    "information_schema.columns": """
        SELECT column_name, data_type, is_nullable, column_default FROM information_schema.columns
        WHERE table_schema = 'public' AND table_name = 'catalog_bench_{}' ORDER BY ordinal_position""",
    "pg_attribute with pg_class": """
        SELECT a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, pg_get_expr(d.adbin, d.adrelid)
        FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
        WHERE c.relname = 'catalog_bench_{}' AND n.nspname = 'public' AND a.attnum > 0 AND NOT a.attisdropped
        ORDER BY a.attnum""",
}


def parse_arguments() -> argparse.Namespace:
    parser = peers.argument_parser("catalog", __doc__)
    parser.add_argument("--few", type=peers.positive, default=10, metavar="N", help="default: 10")
    parser.add_argument("--many", type=peers.positive, default=5000, metavar="N", help="default: 5000")
    parser.add_argument("--seconds", type=float, default=3, metavar="S", help="for each measurement (default: 3)")
    parser.add_argument("--settle", type=float, default=5, metavar="S", help="pause after adding tables (default: 5)")
    arguments = parser.parse_args()
    if arguments.many <= arguments.few:
        parser.error("--many must be above --few")
    return arguments


class Catalog:
    """The benchmark's tables on one server."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._tables = 0

    def grow(self, tables: int) -> None:
        while self._tables < tables:
            numbers = range(self._tables, min(tables, self._tables + BATCH))
            self._connection.execute(";".join(map(CREATE.format, numbers)))
            self._tables = numbers.stop

    def drop(self) -> None:
        for first in range(0, self._tables, BATCH):
            names = (f"catalog_bench_{number}" for number in range(first, min(self._tables, first + BATCH)))
            self._connection.execute(f"DROP TABLE {', '.join(names)}")

    def measure(self, seconds: float) -> dict[str, float]:
        """The median latency of each operation, in milliseconds."""
        medians = {name: _median(self._lookups(query), seconds) for name, query in QUERIES.items()}
        return {"CREATE TABLE": _median(self._creations(), seconds)} | medians

    def _creations(self) -> Iterator[float]:
        while True:
            start = time.perf_counter()
            self._connection.execute(CREATE.format("new"), prepare=False)
            elapsed = time.perf_counter() - start
            self._connection.execute("DROP TABLE catalog_bench_new", prepare=False)
            yield elapsed

    def _lookups(self, query: str) -> Iterator[float]:
        rng = random.Random(1)
        while True:
            # The comment makes each text new, or few tables would gain from a plan cache where many cannot.
            text = f"{query.format(rng.randrange(self._tables))} /* {time.monotonic_ns()} */"
            start = time.perf_counter()
            rows = self._connection.execute(text, prepare=False).fetchall()
            elapsed = time.perf_counter() - start
            if [row[0] for row in rows] != COLUMNS:
                raise BenchmarkError(f"wrong answer {rows} to {text}")
            yield elapsed


def _median(runs: Iterator[float], seconds: float) -> float:
    latencies: list[float] = []
    end = time.monotonic() + seconds
    while len(latencies) < MIN_RUNS or (len(latencies) < MAX_RUNS and time.monotonic() < end):
        latencies.append(next(runs))
    return statistics.median(latencies) * 1000


def measure_server(peer: peers.Peer, arguments: argparse.Namespace, *, is_postgres: bool) -> list[dict[str, float]]:
    """The latencies beside few and beside many tables."""
    latencies = []
    with peer.connect() as connection:
        catalog = Catalog(connection)
        try:
            for tables in (arguments.few, arguments.many):
                start = time.monotonic()
                catalog.grow(tables)
                print(f"{peer.name}: {tables} tables after {time.monotonic() - start:.0f} s", flush=True)
                if is_postgres:
                    connection.execute("ANALYZE pg_class, pg_attribute, pg_attrdef, pg_type, pg_depend")
                time.sleep(arguments.settle)
                latencies.append(catalog.measure(arguments.seconds))
        finally:
            if (arguments.postgres_url if is_postgres else arguments.quorate_url) and not connection.broken:
                catalog.drop()
    return latencies


def main() -> bool:
    arguments = parse_arguments()
    with peers.started(arguments) as (postgres, quorate):
        ours = measure_server(quorate, arguments, is_postgres=False)
        theirs = measure_server(postgres, arguments, is_postgres=True)
    lines = [
        [operation, name, f"{few[operation]:.2f}", f"{many[operation]:.2f}", f"{many[operation] / few[operation]:.2f}"]
        for operation in ours[0]
        for name, (few, many) in ((quorate.name, ours), (postgres.name, theirs))
    ]
    heads = ["Operation", "Server", f"{arguments.few} tables, ms", f"{arguments.many} tables, ms", "Ratio"]
    print(f"\n{report.markdown(heads, lines)}")
    worst = max(ours[1][operation] / ours[0][operation] for operation in ours[0])
    print(f"\nQuorate's worst ratio: {worst:.2f} (at most {TARGET}: {peers.verdict(worst <= TARGET)})")
    return worst <= TARGET


if __name__ == "__main__":
    peers.run(main)
