"""Measures the busiest instance's CPU time per transaction in grids of 3 and 12 instances, after automatic moves.

Instances that share a machine cannot raise its throughput. On separate hosts the busiest one sets the limit, so the
ratio of its CPU time between two grids is a projected speedup. It leaves out all waiting.

Each grid has one replica set per instance, with three copies, and PLACEMENT auto. Data and clients grow with the
instances, and no schema names a distribution. The clients run at READ COMMITTED while the advisor moves the tables.
If it then proposes slot moves, the script applies them and measures again. The target applies to the former figure.
Messages are the TCP segments with data between instances. The cost of the idle grid is subtracted. The grids stay
up together, and their clients run in alternating rounds.
"""

import argparse
import contextlib
import functools
import math
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from statistics import fmean

from clients import Clients, Totals, Workload
from moves import await_moves, move_slots
from tenants import Tenants

import peers
import report
import tpcc_data
import tpcc_transactions
from local_grid import LocalGrid
from peers import BenchmarkError, Connection

# The speedup for four times the instances. A tenant's short transactions gain less, since more of their cost is remote.
TARGETS = {"tpcc": 3, "tenant-column": 2.7, "tenant-schemas": 2.7}
PAUSE_SECONDS = 5
ROUND_SECONDS = 5
WORKLOADS = tuple(TARGETS)

Check = Callable[[Counter[str]], bool]


@dataclass(frozen=True)
class Usage:
    """Per second: the CPU seconds of each instance, and the messages between them."""

    cpu: list[float]
    messages: float


@dataclass(frozen=True)
class Cost:
    """Per transaction: CPU milliseconds, and messages. `slowest` is the longest latency, in seconds."""

    busiest: float
    total: float
    messages: float
    slowest: float


@dataclass(frozen=True)
class Subject:
    """A loaded grid with its clients."""

    grid: LocalGrid
    admin: Connection
    clients: Clients
    idle: Usage
    check: Check


@dataclass(frozen=True)
class Result:
    at_home: Cost
    moved: Cost
    balanced: Cost
    during_moves: Totals


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/scale-out", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--workloads", nargs="+", choices=WORKLOADS, default=WORKLOADS, help="default: all")
    parser.add_argument("--instances", type=peers.positive, nargs="+", default=[3, 12], metavar="N", help="at least 3")
    parser.add_argument(
        "--tenants", type=peers.positive, default=4, metavar="N", help="or warehouses, per instance (default: 4)"
    )
    parser.add_argument("--no-duplicate", action="store_true", help="do not let the advisor duplicate tables")
    parser.add_argument("--read-lease", action="store_true", help="start the instances with read_lease on")
    parser.add_argument("--leader-lease", action="store_true", help="turn quorate.leader_lease on for the database")
    parser.add_argument("--seconds", type=float, default=20, metavar="S", help="of each measurement (default: 20)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    parser.add_argument("--data", metavar="DIR", help="where to create the servers' temporary directory")
    arguments = parser.parse_args()
    if min(arguments.instances) < 3:
        parser.error("three copies need at least 3 instances")
    return arguments


def load(name: str, tenants: int, connection: Connection) -> tuple[Workload, Check]:
    """Returns the workload, and a check of the tables against the counts of its committed transactions."""
    if name != "tpcc":
        schema = Tenants(tenants, has_schemas=name == "tenant-schemas")
        schema.load(connection)
        return schema.workload(), lambda committed: schema.is_consistent(connection, committed)
    size = tpcc_data.Size(tenants, items=1000, customers=30)
    tpcc_data.load(connection, "tpcc_", size, distributed=False)

    def check(committed: Counter[str]) -> bool:
        orders, payments = committed["new-order"], committed["payment"]
        return not tpcc_data.inconsistencies(connection, "tpcc_", size, orders=orders, payments=payments)

    return tpcc_transactions.workload("tpcc_", size, roams=True), check


def usage(grid: LocalGrid, work: Callable[[], None]) -> Usage:
    sent, cpu, began = grid.segments(), grid.tree(), time.monotonic()
    work()
    cpu_after, seconds = grid.tree(), time.monotonic() - began
    if any(pid not in cpu_after for pid in grid.roots):
        raise BenchmarkError("an instance has stopped")
    messages = (grid.segments() - sent).total()
    return Usage([(cpu_after[pid] - cpu[pid]) / seconds for pid in grid.roots], messages / seconds)


def costs(subjects: list[Subject], seconds: float) -> list[Cost]:
    """The grids take turns, so that the machine's drift matters less."""
    rounds = math.ceil(seconds / ROUND_SECONDS)
    measured: list[tuple[Totals, list[Usage]]] = [(Totals(), []) for _ in subjects]
    for subject in subjects:
        subject.clients.run(PAUSE_SECONDS / 2, Totals())
    for _ in range(rounds):
        for subject, (totals, usages) in zip(subjects, measured, strict=True):
            usages.append(usage(subject.grid, functools.partial(subject.clients.run, seconds / rounds, totals)))
    return [cost(subject.idle, *it) for subject, it in zip(subjects, measured, strict=True)]


def cost(idle: Usage, totals: Totals, usages: list[Usage]) -> Cost:
    if not totals.transactions:
        raise BenchmarkError("no transaction ended within the measurement")
    rate = totals.transactions / totals.seconds
    times = [1000 * (fmean(it.cpu[index] for it in usages) - base) / rate for index, base in enumerate(idle.cpu)]
    return Cost(max(times), sum(times), (fmean(it.messages for it in usages) - idle.messages) / rate, totals.slowest)


def start(arguments: argparse.Namespace, name: str, instances: int, cleanup: contextlib.ExitStack) -> Subject:
    print(f"{name}, {instances} instances", flush=True)
    folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=arguments.data))
    grid = LocalGrid(arguments.quorate, folder, arguments.base_port, instances)
    grid.options["read-lease"] = "on" if arguments.read_lease else "off"
    cleanup.callback(grid.stop)
    grid.start(replica_sets=instances, placement="auto")
    if arguments.leader_lease:
        grid.sql(f"ALTER DATABASE {grid.database} SET quorate.leader_lease = on")
    peer = peers.Peer(grid.name, grid.urls)
    admin = cleanup.enter_context(peer.connect())
    idle = usage(grid, lambda: time.sleep(PAUSE_SECONDS))
    workload, check = load(name, arguments.tenants * instances, admin)
    # The load must count neither as the advisor's workload nor, by its compactions, as the clients' cost.
    time.sleep(PAUSE_SECONDS)
    admin.execute("SELECT pg_stat_statements_reset()")
    clients = Clients([cleanup.enter_context(peer.connect(gateway=it)) for it in range(instances)], workload)
    return Subject(grid, admin, clients, idle, check)


def measure(arguments: argparse.Namespace, name: str) -> dict[int, Result]:
    """Returns a result for each number of instances."""
    with contextlib.ExitStack() as cleanup:
        subjects = [start(arguments, name, it, cleanup) for it in arguments.instances]
        at_home = costs(subjects, PAUSE_SECONDS)
        mode = "on" if arguments.no_duplicate else "duplicate"
        during_moves = [await_moves(it.admin, it.clients, mode) for it in subjects]
        moved = costs(subjects, arguments.seconds)
        have_moved_slots = [move_slots(it.grid) for it in subjects]
        balanced = costs(subjects, arguments.seconds) if any(have_moved_slots) else moved
        if not all(it.check(it.clients.committed) for it in subjects):
            raise BenchmarkError(f"the tables of {name} are inconsistent")
        return dict(zip(arguments.instances, map(Result, at_home, moved, balanced, during_moves), strict=True))


def table_line(name: str, instances: int, result: Result) -> list[str]:
    costs, during = (result.at_home, result.moved, result.balanced), result.during_moves
    return [
        name,
        str(instances),
        " → ".join(f"{it.busiest:.3f}" for it in costs),
        " → ".join(f"{it.total:.2f}" for it in costs),
        " → ".join(f"{it.messages:.1f}" for it in costs),
        f"{1000 * result.at_home.slowest:.0f}",
        f"{1000 * during.slowest:.0f}",
        str(during.retries.total()),
    ]


def benchmark() -> bool:
    arguments = parse_arguments()
    results = {(name, size): it for name in arguments.workloads for size, it in measure(arguments, name).items()}
    header = ["Workload", "Instances", "Busiest, ms", "All, ms", "Messages"]
    header += ["Slowest at home, ms", "Slowest in moves, ms", "Retries in moves"]
    print("\nPer transaction, at home → after the table moves → after the slot moves:\n")
    print(report.markdown(header, [table_line(*key, result) for key, result in results.items()]), end="\n\n")
    fewest, most, is_met = min(arguments.instances), max(arguments.instances), True
    for name in arguments.workloads if most > fewest else []:
        target = TARGETS[name] * most / fewest / 4
        speedup = results[name, fewest].moved.busiest / results[name, most].moved.busiest
        verdict = peers.verdict(speedup >= target)
        print(
            f"{name}: projected speedup, {fewest} to {most} instances: {speedup:.2f} (at least {target:g}: {verdict}); "
            f"after the slot moves: {results[name, fewest].balanced.busiest / results[name, most].balanced.busiest:.2f}"
        )
        is_met &= speedup >= target
    return is_met


if __name__ == "__main__":
    peers.run(benchmark)
