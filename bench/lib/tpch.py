"""Runs the 22 queries of TPC-H on PostgreSQL and Quorate in turn, and compares answers and the best times.

Both servers have primary keys and an index on l_partkey. One client runs the queries at READ COMMITTED. Quorate gets no
ANALYZE. Each scale has its own schema, such as tpch_0_1, and its own servers unless URLs are given. With
--no-load, the tables may also be in public.

The targets for ratios apply to the smallest scale. Each larger scale may take 1.2 times as long per row. The resident
memory of every instance must stay within memory_limit. count(*) of lineitem is timed too, but has no target.
"""

import argparse
import math
import statistics
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import psycopg

import peers
import servers
from peers import BenchmarkError, Connection, Peer

WORKLOAD = Path(__file__).parent.parent.parent / "tests" / "tpch"
TARGET_MEAN, TARGET_WORST, TARGET_GROWTH_PER_ROW = 2, 6, 1.2
SUPPLIERS_PER_SCALE = 10_000
# With its default of 4 MB, PostgreSQL would spill joins and sorts that Quorate keeps in memory.
WORK_MEM = "64MB"
# The columns in ORDER BY, for the queries in which several rows can have the same values there.
TIES = {"q03": (1, 2), "q05": (1,), "q10": (2,), "q11": (1,), "q18": (4, 3)}

Row = tuple[bytes | None, ...]


@dataclass(frozen=True)
class Query:
    name: str
    text: str
    in_target: bool = True


@dataclass(frozen=True)
class Times:
    """The best time on each server, in seconds."""

    postgres: float
    quorate: float

    @property
    def ratio(self) -> float:
        return self.quorate / self.postgres


@dataclass(frozen=True)
class Result:
    """`times` has the queries with a target that succeeded. `is_sound`: none failed, and the memory sufficed."""

    scale: float
    times: dict[str, Times]
    is_sound: bool


def scale_factor(text: str) -> float:
    if not 0.01 <= float(text) < math.inf:
        raise argparse.ArgumentTypeError("must be at least 0.01")
    return float(text)


def parse_arguments() -> argparse.Namespace:
    parser = peers.argument_parser("tpch", __doc__)
    parser.add_argument("names", nargs="*", metavar="QUERY", help="run only these: q01 to q22 (or 1 to 22), count")
    parser.add_argument("--tpch-rows", metavar="PROGRAM", help="the row generator, which make bench-tpch builds")
    parser.add_argument("--scale", type=scale_factor, action="append", metavar="N", help="repeatable (default: 0.1)")
    parser.add_argument("--runs", type=peers.positive, default=3, metavar="N", help="of each query (default: 3)")
    parser.add_argument("--timeout", type=peers.positive, default=300, metavar="S", help="of one run (default: 300)")
    arguments = peers.parse_with_load_options(parser)
    if not arguments.no_load and not arguments.tpch_rows:
        parser.error("loading needs --tpch-rows; use make bench-tpch, which builds that program")
    return arguments


def select_queries(names: Sequence[str], scale: float) -> list[Query]:
    queries = {"count": Query("count", "SELECT count(*) FROM lineitem", in_target=False)}
    for path in sorted(WORKLOAD.glob("q*.sql")):
        text = path.read_text()
        if path.stem == "q11":
            # The specification divides this fraction by the scale. The file has the value for 0.1.
            text = text.replace("* 0.001", f"* {0.0001 / scale:.10f}".rstrip("0"))
        queries[path.stem] = Query(path.stem, text)
    wanted = [name if name == "count" else f"q{name.lower().removeprefix('q').zfill(2)}" for name in names]
    for name, normalized in zip(names, wanted, strict=True):
        if normalized not in queries:
            raise BenchmarkError(f"there is no query {name}; the names are q01 to q22, and count")
    return [query for name, query in queries.items() if not wanted or name in wanted]


def load(peer: Peer, connection: Connection, schema: str, scale: float, generator: str) -> None:
    start = time.monotonic()
    try:
        connection.execute(f"CREATE SCHEMA {schema}")
    except psycopg.errors.DuplicateSchema as error:
        raise BenchmarkError(f"{peer.name}: {error}; drop it, or use --no-load") from None
    connection.execute((WORKLOAD / "schema.sql").read_text())
    psql = ["psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", peer.urls[0], "-c", f"SET search_path = {schema}"]
    with subprocess.Popen([generator, str(scale)], stdout=subprocess.PIPE) as rows:
        servers.run([*psql, "-f", "-"], stdin=rows.stdout)
    if rows.returncode:
        raise BenchmarkError(f"{generator} failed with exit code {rows.returncode}")
    loaded = time.monotonic()
    connection.execute("CREATE INDEX ON lineitem (l_partkey)")
    print(f"{peer.name}: loaded in {loaded - start:.1f} s, indexed in {time.monotonic() - loaded:.1f} s", flush=True)


def verify_scale(peer: Peer, connection: Connection, scale: float) -> None:
    ((suppliers,),) = connection.execute("SELECT count(*) FROM supplier")
    if abs(suppliers - scale * SUPPLIERS_PER_SCALE) > 1:
        raise BenchmarkError(f"{peer.name} has the rows of scale {suppliers / SUPPLIERS_PER_SCALE:g}, not {scale:g}")


def timed(connection: Connection, query: Query) -> tuple[float, list[Row]]:
    """Returns the seconds taken, and the rows in the server's text."""
    start = time.perf_counter()
    result = connection.execute(query.text, prepare=False).pgresult
    seconds = time.perf_counter() - start
    if result is None:
        raise BenchmarkError("the query has no result")
    columns = range(result.nfields)
    return seconds, [tuple(result.get_value(row, column) for column in columns) for row in range(result.ntuples)]


def comparable(query: Query, rows: list[Row]) -> list[Row]:
    """Rows that tie may come in any order, so their sort keys are compared in order, and the whole rows as a bag."""
    if query.name not in TIES:
        return rows
    return [tuple(row[column] for column in TIES[query.name]) for row in rows] + sorted(rows, key=repr)


def measure(connections: Sequence[Connection], query: Query, runs: int) -> Times:
    best = Times(math.inf, math.inf)
    for _ in range(runs):
        (theirs, expected), (ours, answer) = (timed(connection, query) for connection in connections)
        if len(answer) != len(expected):
            raise BenchmarkError(f"Quorate returns {len(answer)} rows, PostgreSQL {len(expected)}")
        for found, wanted in zip(comparable(query, answer), comparable(query, expected), strict=True):
            if found != wanted:
                raise BenchmarkError(f"Quorate returns {found} where PostgreSQL returns {wanted}")
        best = Times(min(best.postgres, theirs), min(best.quorate, ours))
    return best


def total(times: Sequence[Times]) -> Times:
    return Times(sum(it.postgres for it in times), sum(it.quorate for it in times))


def print_row(name: str, times: Times) -> None:
    theirs, ours = times.postgres * 1000, times.quorate * 1000
    print(f"| {name:17} | {theirs:13.1f} | {ours:10.1f} | {times.ratio:6.2f} |", flush=True)


def compare(
    connections: Sequence[Connection], queries: Sequence[Query], arguments: argparse.Namespace
) -> tuple[dict[str, Times], int]:
    """Prints the table. Returns the times of the queries with a target, and the number of failed queries."""
    measured, failed = {}, 0
    print(f"\n| {'Query':17} | PostgreSQL ms | Quorate ms |  Ratio |\n|{'-' * 19}|{'-' * 14}:|{'-' * 11}:|-------:|")
    for query in queries:
        name = query.name + ("" if query.in_target else " (no target)")
        try:
            times = measure(connections, query, arguments.runs)
            print_row(name, times)
            if query.in_target:
                measured[query.name] = times
            if arguments.explain:
                for (line,) in connections[1].execute(f"EXPLAIN {query.text}"):
                    print(f"      {line}")
        except (psycopg.Error, BenchmarkError) as error:
            failed += 1
            print(f"| {name:17} | FAILED: {str(error).splitlines()[0]}", flush=True)
    if measured:
        print_row("total", total([*measured.values()]))
    print(f"\nFailed queries: {failed}" if failed else "")
    return measured, failed


def print_caches(theirs: Connection, quorate: Peer) -> None:
    ((buffers,),) = theirs.execute("SHOW shared_buffers")
    print(f"PostgreSQL: shared_buffers {buffers}, work_mem {WORK_MEM}")
    print(f"Quorate: {quorate.grid.describe_memory() if quorate.grid else 'see memory_limit in the log of the grid'}")


def memory_suffices(quorate: Peer) -> bool:
    if not quorate.grid:
        print("Resident memory is not measured for a grid that is given by URL")
        return True
    resident, limit = quorate.grid.resident_mib(), quorate.grid.memory_limit_mib
    met = bool(resident <= limit)
    print(f"Peak resident memory of an instance: {resident:.0f} MiB (at most {limit}: {peers.verdict(met)})")
    return met


def run_scale(scale: float, arguments: argparse.Namespace) -> Result:
    queries, schema = select_queries(arguments.names, scale), f"tpch_{scale:g}".replace(".", "_")
    print(f"\nScale {scale:g}, best of {arguments.runs}", flush=True)
    with peers.started(arguments) as (postgres, quorate), postgres.connect() as theirs, quorate.connect() as ours:
        print_caches(theirs, quorate)
        for peer, connection in ((postgres, theirs), (quorate, ours)):
            connection.execute(f"SET search_path = {schema}, public")
            if not arguments.no_load:
                load(peer, connection, schema, scale, arguments.tpch_rows)
            verify_scale(peer, connection, scale)
        if not arguments.no_load:
            theirs.execute("VACUUM ANALYZE")
            peers.settle(quorate, arguments.settle)
        if arguments.analyze:
            ours.execute("ANALYZE")
        theirs.execute(f"SET work_mem = '{WORK_MEM}'")
        for connection in (theirs, ours):
            connection.execute(f"SET statement_timeout = '{arguments.timeout}s'")
        times, failed = compare((theirs, ours), queries, arguments)
        return Result(scale, times, memory_suffices(quorate) and not failed)


def judge(label: str, value: float, target: float | None) -> bool:
    met = target is None or value <= target
    print(f"{label}: {value:.2f}" + ("" if target is None else f" (at most {target:g}: {peers.verdict(met)})"))
    return met


def judge_ratios(result: Result, has_target: bool) -> bool:
    ratios = {name: times.ratio for name, times in result.times.items()}
    if not ratios:
        return True
    mean, worst = statistics.geometric_mean(ratios.values()), max(ratios, key=ratios.__getitem__)
    mean_met = judge(f"Geometric mean of {len(ratios)} ratios", mean, TARGET_MEAN if has_target else None)
    return judge(f"Worst ratio, {worst}", ratios[worst], TARGET_WORST if has_target else None) and mean_met


def judge_growth(small: Result, large: Result) -> bool:
    names = [name for name in small.times if name in large.times]
    if not names:
        return True
    before, after = (total([result.times[name] for name in names]) for result in (small, large))
    label = f"total time at scale {large.scale:g} over that at {small.scale:g}"
    judge(f"PostgreSQL's {label}", after.postgres / before.postgres, None)
    target = TARGET_GROWTH_PER_ROW * large.scale / small.scale
    return judge(f"Quorate's {label}", after.quorate / before.quorate, target)


def main() -> bool:
    arguments = parse_arguments()
    smallest, *larger = sorted(set(arguments.scale or [0.1]))
    first = run_scale(smallest, arguments)
    verdicts = [first.is_sound, judge_ratios(first, has_target=True)]
    for scale in larger:
        result = run_scale(scale, arguments)
        verdicts += [result.is_sound, judge_ratios(result, has_target=False), judge_growth(first, result)]
    return all(verdicts)


if __name__ == "__main__":
    peers.run(main)
