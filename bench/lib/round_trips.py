"""Counts the sequential round trips of six statements, and the CPU time of an index read with 3 and 48 replica sets.

Three instances are connected through proxies that delay every byte. One client sends literal values, without
contention. A count is the median latency with the delay, less the median without it, divided by the time that the
delay adds to one round trip through such a proxy. That time is measured, because the proxies' timers run late.
"""

import argparse
import contextlib
import itertools
import statistics
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass

import peers
import servers
from delayed_grid import DelayedGrid
from peers import BenchmarkError, Connection

LEVELS = ("serializable", "read committed")
PARENTS = 2000
SCHEMA = f"""
CREATE TABLE parent (id integer PRIMARY KEY, name text NOT NULL UNIQUE, visits integer NOT NULL DEFAULT 0);
CREATE TABLE child (id integer PRIMARY KEY, parent integer NOT NULL REFERENCES parent ON DELETE CASCADE, note text);
CREATE INDEX ON child (parent);
CREATE TABLE event (id integer PRIMARY KEY, note text);
INSERT INTO parent SELECT i, 'name ' || i FROM generate_series(1, {PARENTS}) i;
INSERT INTO child SELECT i, (i + 2) / 3, 'note' FROM generate_series(1, {3 * PARENTS}) i;
ANALYZE
"""
# Medians of a few runs vary, and work that overlaps a delay does not count.
TOLERANCE = 0.4
FEW_SETS, MANY_SETS, TARGET_CPU_RATIO = 3, 48, 4


@dataclass(frozen=True)
class Workload:
    """`{k}` stands for a parent that no earlier run has used."""

    name: str
    target: int
    statements: tuple[str, ...]

    def run(self, connection: Connection, key: int) -> float:
        """Returns the latency in seconds."""
        start = time.perf_counter()
        for statement in self.statements:
            if connection.execute(statement.format(k=key).encode(), prepare=False).rowcount == 0:
                raise BenchmarkError(f"no row for: {statement.format(k=key)}")
        return time.perf_counter() - start


INDEX_READ = Workload("read by an ordinary index", 2, ("SELECT * FROM child WHERE parent = {k}",))
UPSERT = "INSERT INTO parent VALUES (-{k}, 'name {k}') ON CONFLICT (name) DO UPDATE SET visits = parent.visits + 1"
READ = "SELECT * FROM parent WHERE id = {k}"
UPDATE = "UPDATE parent SET visits = visits + 1 WHERE id = {k}"
WORKLOADS = (
    Workload("read by primary key", 1, (READ,)),
    INDEX_READ,
    Workload("update by key", 2, (UPDATE,)),
    Workload("upsert on a unique column", 4, (UPSERT,)),
    Workload("delete a parent with three cascading children", 5, ("DELETE FROM parent WHERE id = {k}",)),
    Workload(
        "BEGIN, read, insert, update, COMMIT",
        5,
        ("BEGIN", READ, "INSERT INTO event VALUES ({k}, 'visit')", UPDATE, "COMMIT"),
    ),
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/round-trips", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--only", choices=("trips", "cpu"), help="run one of the two parts")
    parser.add_argument("--rtt", type=peers.positive, default=20, metavar="MS", help="round-trip time (default: 20)")
    parser.add_argument("--runs", type=int, choices=range(1, 81), default=21, metavar="N", help="default: 21")
    parser.add_argument("--replica-sets", type=peers.positive, default=3, metavar="N", help="for trips (default: 3)")
    parser.add_argument("--placement", choices=("hash", "auto"), help="for trips (default: hash)")
    parser.add_argument("--leader-lease", action="store_true", help="for trips: turn quorate.leader_lease on")
    parser.add_argument("--seconds", type=float, default=5, metavar="S", help="of each CPU measurement (default: 5)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    parser.add_argument("--data", metavar="DIR", help="where to create the servers' temporary directory")
    return parser.parse_args()


@contextlib.contextmanager
def directory(arguments: argparse.Namespace) -> Iterator[str]:
    with tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=arguments.data) as folder:
        yield folder


def load(server: servers.Server) -> peers.Peer:
    peer = peers.Peer(server.name, [server.url])
    with peer.connect("serializable") as connection:
        for statement in SCHEMA.split(";"):
            connection.execute(statement.encode())
    return peer


def count_round_trips(arguments: argparse.Namespace) -> bool:
    with directory(arguments) as folder, contextlib.ExitStack() as cleanup:
        grid = DelayedGrid(arguments.quorate, folder, arguments.base_port)
        cleanup.callback(grid.stop)
        grid.start(arguments.replica_sets, arguments.placement)
        if arguments.leader_lease:
            grid.sql(f"ALTER DATABASE {grid.database} SET quorate.leader_lease = on")
        peer, keys, rtt, met = load(grid), itertools.count(1), arguments.rtt / 1000, True
        added = grid.proxies.echo_time(rtt / 2) - grid.proxies.echo_time(0)
        connections = [cleanup.enter_context(peer.connect(level)) for level in LEVELS]

        def latency(workload: Workload, connection: Connection, one_way: float) -> float:
            grid.proxies.one_way = one_way
            return statistics.median(workload.run(connection, next(keys)) for _ in range(arguments.runs))

        print(f"A delay of {arguments.rtt} ms adds {added * 1000:.1f} ms to a round trip.\n")
        print("| Round trips | SERIALIZABLE | READ COMMITTED | Target |\n|---|--:|--:|--:|")
        for workload in WORKLOADS:
            counts = [(latency(workload, it, rtt / 2) - latency(workload, it, 0)) / added for it in connections]
            is_met = max(counts) <= workload.target + TOLERANCE
            met &= is_met
            columns = " | ".join(f"{count:.1f}" for count in counts)
            print(f"| {workload.name} | {columns} | {workload.target}, {peers.verdict(is_met)} |", flush=True)
        return met


def cpu_per_index_read(arguments: argparse.Namespace, replica_sets: int) -> float:
    """CPU seconds of all instances for one prepared read."""
    with directory(arguments) as folder, contextlib.ExitStack() as cleanup:
        grid = servers.Quorate(arguments.quorate, f"{folder}/grid", 3, replica_sets)
        grid.first_port = arguments.base_port
        cleanup.callback(grid.stop)
        grid.start()
        connection = cleanup.enter_context(load(grid).connect())

        def measure(seconds: float) -> float:
            reads, cpu, end = 0, grid.cpu(), time.time() + seconds
            while time.time() < end:
                connection.execute("SELECT * FROM child WHERE parent = %s", [reads % PARENTS + 1], prepare=True)
                reads += 1
            return float(grid.cpu() - cpu) / reads

        measure(arguments.seconds / 2)
        return measure(arguments.seconds)


def compare_cpu(arguments: argparse.Namespace) -> bool:
    few, many = (cpu_per_index_read(arguments, sets) for sets in (FEW_SETS, MANY_SETS))
    met = many / few <= TARGET_CPU_RATIO
    print(
        f"\nCPU per index read: {few * 1e6:.0f} µs with {FEW_SETS} replica sets, {many * 1e6:.0f} µs with {MANY_SETS}."
        f" Ratio {many / few:.1f}, target {TARGET_CPU_RATIO}: {peers.verdict(met)}"
    )
    return met


def benchmark() -> bool:
    arguments = parse_arguments()
    parts = {"trips": count_round_trips, "cpu": compare_cpu}
    met = [part(arguments) for name, part in parts.items() if arguments.only in (None, name)]
    return all(met)


if __name__ == "__main__":
    peers.run(benchmark)
