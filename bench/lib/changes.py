"""Measures the CPU time of `pgbench -N` without a replication slot, with one, and with a consumer, and that one's lag.

Two databases of one grid take turns, since the capture of changes outlasts its last slot.
"""

import argparse
import contextlib
import datetime
import re
import statistics
import subprocess
import tempfile
import threading
from collections.abc import Iterator

import peers
import servers
from local_grid import LocalGrid

PLAIN = "plain"
OVERHEAD_MAX = 0.15
LAG_MAX = 1.0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/changes", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--rounds", type=peers.positive, default=5, metavar="N")
    parser.add_argument("--seconds", type=peers.positive, default=9, metavar="S", help="of each run (default: 9)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def cpu_per_transaction(grid: LocalGrid, database: str, seconds: int) -> float:
    """In milliseconds."""
    before, load = grid.cpu(), ["-N", "-n", "-M", "prepared", "-c", "8", "--max-tries=100", "-T", str(seconds)]
    report = servers.run(["pgbench", *grid.pgbench_address(grid.ports[0]), *load, database])
    return (grid.cpu() - before) / int(re.findall(r"actually processed: (\d+)", report)[0]) * 1000


@contextlib.contextmanager
def consumer(grid: LocalGrid, lags: list[float]) -> Iterator[None]:
    """Streams the slot from now on, and notes the seconds from each commit to its arrival."""
    grid.sql("SELECT pg_replication_slot_advance('bench', pg_current_wal_lsn())")
    command = ["pg_recvlogical", *grid.pgbench_address(grid.ports[1]), "-d", grid.database, "--slot=bench", "--start"]
    command += ["--file=-", "--option=include-timestamp", "--status-interval=1", "--fsync-interval=0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:

        def read() -> None:
            for line in process.stdout or ():
                if line.startswith("COMMIT"):
                    committed = datetime.datetime.fromisoformat(line.partition("(at ")[2].rstrip(")\n"))
                    lags.append((datetime.datetime.now(datetime.timezone.utc) - committed).total_seconds())

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield
        finally:
            process.kill()
            reader.join()


def benchmark() -> bool:
    arguments = parse_arguments()
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder, contextlib.ExitStack() as cleanup:
        grid = LocalGrid(arguments.quorate, folder, arguments.base_port, 3)
        cleanup.callback(grid.stop)
        grid.start(replica_sets=3)
        grid.admin(f"dbCreate {PLAIN} --replica-sets 3 -wait")
        grid.admin(f"dbOpen {PLAIN} -wait")
        for database in (PLAIN, grid.database):
            servers.run(["pgbench", *grid.pgbench_address(grid.ports[0]), "-i", "-q", "-I", "dtpg", database])
            cpu_per_transaction(grid, database, arguments.seconds)
        grid.sql("SELECT pg_create_logical_replication_slot('bench', 'test_decoding')")
        rounds: list[tuple[float, float, float]] = []
        lags: list[float] = []
        for _ in range(arguments.rounds):
            plain, captured = (cpu_per_transaction(grid, name, arguments.seconds) for name in (PLAIN, grid.database))
            with consumer(grid, lags):
                rounds.append((plain, captured, cpu_per_transaction(grid, grid.database, arguments.seconds)))
    print("| `pgbench -N` | CPU, ms | Added |\n|---|--:|--:|")
    added = [statistics.median(times[at] / times[0] - 1 for times in rounds) for at in range(3)]
    for at, name in enumerate(("No slot", "A slot", "A slot with a consumer")):
        print(f"| {name} | {statistics.median(times[at] for times in rounds):.3f} | {added[at]:.0%} |")
    lag = statistics.quantiles(lags, n=100)
    print(f"\nLag: {lag[49]:.2f} s at the median, {lag[98]:.2f} s at the 99th percentile.")
    is_met = added[1] <= OVERHEAD_MAX and lag[98] < LAG_MAX
    print(f"At most {OVERHEAD_MAX:.0%} for a slot, and a lag below {LAG_MAX} s: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(benchmark)
