"""Measures the CPU time and the messages per transaction in grids of 3, 6 and 12 instances.

Each grid has one replica set per instance, with three copies. One client at a time uses the instances in turn, so no
two transactions share a message. Messages are the TCP segments with data between instances. The cost of the idle grid
is subtracted.
"""

import argparse
import contextlib
import functools
import itertools
import tempfile
import time
from collections.abc import Callable

import peers
from local_grid import LocalGrid
from round_trips import PARENTS, load

READ = "SELECT * FROM parent WHERE id = %(key)s"
UPDATE = "UPDATE parent SET visits = visits + 1 WHERE id = %(key)s"
INSERT = "INSERT INTO event VALUES (%(serial)s, 'visit')"
WORKLOADS = {
    "Read by primary key": [READ],
    "Read by an ordinary index": ["SELECT * FROM child WHERE parent = %(key)s"],
    "Read by a unique index": ["SELECT * FROM parent WHERE name = %(name)s"],
    "Update by key": [UPDATE],
    "BEGIN, read, insert, update, COMMIT": ["BEGIN", READ, INSERT, UPDATE, "COMMIT"],
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/scaling", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--instances", type=peers.positive, nargs="+", default=[3, 6, 12], metavar="N")
    parser.add_argument("--seconds", type=float, default=4, metavar="S", help="of each measurement (default: 4)")
    parser.add_argument("--placement", choices=("hash", "auto"), default="hash", help="of the database (default: hash)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    parser.add_argument("--data", metavar="DIR", help="where to create the servers' temporary directory")
    return parser.parse_args()


def rates(grid: LocalGrid, seconds: float, step: Callable[[], object]) -> tuple[float, float, float]:
    """Steps, CPU seconds and segments, each per second."""
    steps, cpu, segments, start = 0, grid.cpu(), grid.segments(), time.monotonic()
    while (elapsed := time.monotonic() - start) < seconds:
        step()
        steps += 1
    return steps / elapsed, (grid.cpu() - cpu) / elapsed, (grid.segments() - segments).total() / elapsed


def measure(arguments: argparse.Namespace, instances: int) -> dict[str, str]:
    """One column of the result."""
    with (
        tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=arguments.data) as folder,
        contextlib.ExitStack() as cleanup,
    ):
        grid = LocalGrid(arguments.quorate, folder, arguments.base_port, instances)
        cleanup.callback(grid.stop)
        grid.start(replica_sets=instances, placement=arguments.placement)
        load(grid)
        connections = [cleanup.enter_context(peers.Peer(grid.name, [url]).connect()) for url in grid.urls]
        serials = itertools.count()

        def transaction(statements: list[str]) -> None:
            serial = next(serials)
            key = serial % PARENTS + 1
            for statement in statements:
                values = {"serial": serial, "key": key, "name": f"name {key}"}
                connections[serial % instances].execute(statement.encode(), values, prepare=True)

        rates(grid, arguments.seconds, lambda: transaction([READ]))
        _, idle_cpu, idle_segments = rates(grid, arguments.seconds, lambda: time.sleep(0.1))
        column = {}
        for name, statements in WORKLOADS.items():
            step = functools.partial(transaction, statements)
            rates(grid, arguments.seconds / 4, step)
            count, cpu, segments = rates(grid, arguments.seconds, step)
            messages = (segments - idle_segments) / count
            column[name] = f"{(cpu - idle_cpu) / count * 1000:.2f} ms, {messages:.1f}"
        return column | {"Idle grid, per second": f"{idle_cpu * 1000:.0f} ms, {idle_segments:.0f}"}


def benchmark() -> bool:
    arguments = parse_arguments()
    columns = [measure(arguments, instances) for instances in arguments.instances]
    print("| CPU time, messages | " + " | ".join(f"{count} instances" for count in arguments.instances) + " |")
    print("|---|" + "--:|" * len(columns))
    for name in columns[0]:
        print(f"| {name} | " + " | ".join(column[name] for column in columns) + " |")
    return True


if __name__ == "__main__":
    peers.run(benchmark)
