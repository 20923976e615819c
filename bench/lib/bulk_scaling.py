"""Measures the busiest instance's CPU time for bulk work on the same rows in grids of 3 and 12 instances.

On separate hosts the busiest instance sets the limit, so the ratio between two grids is a projected speedup. It leaves
out all waiting. Each grid has one replica set per instance, with three copies. The tables are those of bench/bulk. A
step lasts until the grid is idle again, and the cost of the idle grid is subtracted.
"""

import argparse
import contextlib
import functools
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import bulk

import peers
from local_grid import LocalGrid

TARGET = 3
# One join takes only a few clock ticks of each instance in the larger grid.
JOIN_RUNS = 20
# These steps are measured last, and have no target.
CROSSING_SETS = {
    "Global index": "CREATE GLOBAL INDEX ON orders (total)",
    "Table move": "ALTER TABLE items DISTRIBUTE BY HASH (id, line)",
}
TARGET_STEPS = ("Co-located join", "CREATE INDEX", "Restore")
# An idle grid of twelve instances is not quiet by the usual measure, so a step ends at this multiple of its idle cost.
IDLE_FACTOR = 1.5
# For this long after a query, any write makes the gateway refresh the statistics of the query's tables.
STATISTICS_IN_USE_SECONDS = 60


@dataclass(frozen=True)
class Cost:
    """In CPU seconds."""

    busiest: float
    total: float


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/bulk-scaling", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--rows", type=peers.positive, default=2_000_000, metavar="N", help="of each table")
    parser.add_argument("--instances", type=peers.positive, nargs=2, default=[3, 12], metavar="N", help="at least 3")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def cpu_seconds(grid: LocalGrid, work: Callable[[], object]) -> tuple[list[float], float]:
    """The CPU seconds of each instance during `work`, and its duration."""
    before, began = grid.tree(), time.monotonic()
    work()
    after = grid.tree()
    return [after[pid] - before[pid] for pid in grid.roots], time.monotonic() - began


def busy_cores(grid: LocalGrid, seconds: float) -> list[float]:
    cpu, duration = cpu_seconds(grid, lambda: time.sleep(seconds))
    return [used / duration for used in cpu]


def settle(grid: LocalGrid, idle: list[float]) -> None:
    deadline = time.monotonic() + peers.SETTLE_SECONDS_MAX
    while sum(busy_cores(grid, peers.QUIET_SECONDS)) > IDLE_FACTOR * sum(idle) + peers.QUIET_CORES:
        if time.monotonic() > deadline:
            raise peers.BenchmarkError("the grid does not become idle")


def measure(grid: LocalGrid, rows: Path) -> tuple[dict[str, Cost], str]:
    """The cost of each step, and the result of the join."""
    sets, backup = len(grid.ports), f"{grid.folder}/backup"
    Path(backup).mkdir()
    grid.options["memory-limit"] = "1GiB"
    grid.start(sets, "hash")
    grid.sql(bulk.schema(is_grid=True))
    time.sleep(bulk.IDLE_SAMPLE_SECONDS)
    idle = busy_cores(grid, bulk.IDLE_SAMPLE_SECONDS)

    def cost(work: Callable[[], object], runs: int = 1) -> Cost:
        def until_idle() -> None:
            for _ in range(runs):
                work()
            settle(grid, idle)

        cpu, seconds = cpu_seconds(grid, until_idle)
        used = [(total - cores * seconds) / runs for total, cores in zip(cpu, idle, strict=True)]
        return Cost(max(used), sum(used))

    for table in ("orders", "items"):
        grid.sql(f"\\copy {table} FROM '{rows}/{table}'")
    grid.sql("ANALYZE")
    time.sleep(bulk.FLUSH_SECONDS)
    result = grid.sql(bulk.JOIN)
    settle(grid, idle)
    costs = {"Co-located join": cost(lambda: grid.sql(bulk.JOIN), JOIN_RUNS)}
    time.sleep(STATISTICS_IN_USE_SECONDS)
    costs["CREATE INDEX"] = cost(lambda: grid.sql(bulk.INDEX))
    for command in (f"dbBackup bench -to {backup}", "dbUnload bench -force -wait", "dbDestroy bench -wait"):
        grid.admin(command)
    settle(grid, idle)
    costs["Restore"] = cost(lambda: grid.admin(f"dbRestore bench -from {backup} -replicaSets {sets}"))
    grid.admin("dbOpen bench -wait")
    if grid.sql(bulk.JOIN) != result:
        raise peers.BenchmarkError("the restored database has other rows")
    costs["dbVerify"] = cost(lambda: grid.admin("dbVerify bench"))
    for step, sql in CROSSING_SETS.items():
        costs[step] = cost(functools.partial(grid.sql, sql))
    return costs, result


def benchmark() -> bool:
    arguments, measured = parse_arguments(), []
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as rows:
        bulk.write_rows(Path(rows), arguments.rows)
        for instances in arguments.instances:
            with contextlib.ExitStack() as cleanup:
                folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-bench-"))
                grid = LocalGrid(arguments.quorate, folder, arguments.base_port, instances)
                cleanup.callback(grid.stop)
                measured.append(measure(grid, Path(rows)))
    (small, small_result), (large, large_result) = measured
    if small_result != large_result:
        raise peers.BenchmarkError("the grids disagree on the join")
    few, many = arguments.instances
    print(f"| CPU seconds, {arguments.rows:,} rows | Busiest of {few} | Of {many} | Speedup | All {few} | All {many} |")
    print("|---" + "|--:" * 5 + "|")
    speedups = {step: small[step].busiest / max(large[step].busiest, 0.01) for step in small}
    for step, speedup in speedups.items():
        busiest = f"{small[step].busiest:.2f} | {large[step].busiest:.2f}"
        print(f"| {step} | {busiest} | {speedup:.1f} | {small[step].total:.1f} | {large[step].total:.1f} |")
    is_met = min(speedups[step] for step in TARGET_STEPS) >= TARGET
    print(f"\nA speedup of {TARGET} for {', '.join(TARGET_STEPS)}: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(benchmark)
