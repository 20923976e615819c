"""Takes a large table through its life in instances of 1 GiB, at two sizes, and compares the time per row.

Three instances load the orders of bench/bulk with no placement given, spread them for their size, index them, and join
them with a tenth as many items. Then three more instances join and receive replica sets. The database is backed up,
restored and verified. The default sizes need about 20 GiB of disk space for each copy.
"""

import argparse
import contextlib
import json
import statistics
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import bulk

import peers
from local_grid import LocalGrid

MEMORY_LIMIT_MIB = 1024
INSTANCES, SETS = 3, 3
# The most that the time per row may grow, and that a set may exceed the mean size.
GROWTH_MAX = SKEW_MAX = 1.5
SPREAD_SECONDS_MAX = 3600
# The small table must pass the limit too.
SPREAD_MIB = 100
DISTRIBUTION = "SELECT distribution FROM quorate_tables WHERE tablename = 'orders'"


@dataclass
class Run:
    rows: int
    seconds: dict[str, float] = field(default_factory=dict)
    peak_mib: float = 0
    skew: float = 0

    def microseconds_per_row(self, step: str) -> float:
        return self.seconds[step] * 1e6 / self.rows


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/large", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--rows", type=peers.positive, nargs="+", default=[5_000_000, 50_000_000], metavar="N")
    parser.add_argument("--copies", type=int, choices=(1, 3), default=3, help="of each row")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def await_spread(grid: LocalGrid) -> None:
    deadline = time.monotonic() + SPREAD_SECONDS_MAX
    while "HASH" not in grid.sql(DISTRIBUTION):
        if time.monotonic() > deadline:
            raise peers.BenchmarkError("the table does not spread")
        time.sleep(1)


def skew(grid: LocalGrid) -> float:
    """The size of the largest element, as a multiple of the mean."""
    details = json.loads(grid.admin("--json dbStatus bench -details"))["details"][0]
    sizes = [int(element["bytes"]) for element in details["elements"]]
    return max(sizes) / statistics.mean(sizes)


def measure(grid: LocalGrid, run: Run) -> None:
    folder = Path(grid.folder)

    def step(name: str, work: Callable[[], object]) -> None:
        began = time.monotonic()
        work()
        run.seconds[name] = time.monotonic() - began
        print(f"{run.rows:,} rows: {name}: {run.seconds[name]:.0f} s, peak {run.peak_mib:.0f} MiB", flush=True)

    grid.sql(bulk.schema(is_grid=True))
    grid.sql(f"ALTER DATABASE bench SET quorate.placement_moves_size = {SPREAD_MIB}")
    grid.sql(f"\\copy items FROM '{folder}/items'")
    step("Load", lambda: grid.sql(f"\\copy orders FROM '{folder}/orders'"))
    (folder / "orders").unlink()
    step("Spread by size", lambda: await_spread(grid))
    step("CREATE INDEX", lambda: grid.sql(bulk.INDEX))
    grid.sql("ANALYZE")
    step("Co-located join", lambda: grid.sql(bulk.JOIN))
    checks = f"SELECT count(*), sum(id), sum(customer) FROM orders; {bulk.JOIN}"
    expected = grid.sql(checks)
    grid.add_spares()
    step("Double the sets", lambda: grid.admin(f"dbDistribute bench -replicaSets {2 * SETS} -apply"))
    (folder / "backup").mkdir()
    step("Back up", lambda: grid.admin(f"dbBackup bench -to {folder}/backup"))
    for command in ("dbUnload bench -force -wait", "dbDestroy bench -wait"):
        grid.admin(command)
    step("Restore", lambda: grid.admin(f"dbRestore bench -from {folder}/backup"))
    grid.admin("dbOpen bench -wait")
    step("Verify", lambda: grid.admin("dbVerify bench"))
    if not expected.startswith(f"{run.rows}|") or grid.sql(checks) != expected:
        raise peers.BenchmarkError("the database has other rows than were loaded")
    run.skew = skew(grid)


def watch_memory(grid: LocalGrid, run: Run, done: threading.Event) -> None:
    while not done.wait(0.2):
        run.peak_mib = max(run.peak_mib, *grid.anonymous_mib())


def run_once(arguments: argparse.Namespace, rows: int) -> Run:
    run, done = Run(rows), threading.Event()
    with contextlib.ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-bench-"))
        bulk.write_rows(Path(folder), rows, rows // 10)
        grid = LocalGrid(arguments.quorate, folder, arguments.base_port, 2 * INSTANCES)
        cleanup.callback(grid.stop)
        grid.options["memory-limit"] = f"{MEMORY_LIMIT_MIB}MiB"
        # Otherwise the table's copy from before its move would keep its disk space for an hour.
        config = Path(folder, "quorate.toml")
        config.write_text("history_retention = '60s'\n", encoding="utf-8")
        grid.options["config"] = str(config)
        grid.start(SETS, "auto", spares=INSTANCES, copies=arguments.copies)
        watcher = threading.Thread(target=watch_memory, args=(grid, run, done))
        watcher.start()
        cleanup.callback(watcher.join)
        cleanup.callback(done.set)
        measure(grid, run)
    return run


def benchmark() -> bool:
    arguments = parse_arguments()
    runs = [run_once(arguments, rows) for rows in arguments.rows]
    first, last = runs[0], runs[-1]
    growth = {step: last.microseconds_per_row(step) / first.microseconds_per_row(step) for step in first.seconds}
    print("\n| Microseconds per row | " + " | ".join(f"{run.rows:,} rows" for run in runs) + " | Growth |")
    print("|---" + "|--:" * (len(runs) + 1) + "|")
    for step, ratio in growth.items():
        times = " | ".join(f"{run.microseconds_per_row(step):.2f}" for run in runs)
        print(f"| {step} | {times} | {ratio:.1f} |")
    peak_mib = max(run.peak_mib for run in runs)
    marks = {
        f"Growth of at most {GROWTH_MAX}": max(growth.values()) <= GROWTH_MAX,
        f"Memory within the limit, at most {peak_mib:.0f} MiB": peak_mib <= MEMORY_LIMIT_MIB,
        f"Even sets, the largest at {last.skew:.2f} times the mean": last.skew <= SKEW_MAX,
    }
    print()
    for mark, is_met in marks.items():
        print(f"{mark}: {peers.verdict(is_met)}")
    return all(marks.values())


if __name__ == "__main__":
    peers.run(benchmark)
