"""Counts the round trips of a TPC-C transaction and of an INSERT with a foreign key, at the leader and at a follower.

The layout is the default one, and the level READ COMMITTED. Counts are measured as in bench/round-trips, with
quorate.leader_lease off and on. TPC-C's count is the mean over its mix of the median of each kind of transaction.
Runs with and without the delay alternate, and each count is the median of several such pairs.
"""

import argparse
import contextlib
import itertools
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator

import psycopg
from clients import Clients, Totals

import peers
import tpcc_data
from delayed_grid import DelayedGrid
from peers import BenchmarkError, Connection
from tpcc_transactions import MIX, workload

SIZE = tpcc_data.Size(1, items=5000, customers=150)
SAMPLES = 5
INSERTS = 41
# No further pair of runs begins after this time. Counts that take so long are large, so noise matters less to them.
PAIRS_MAX, PAIRS_SECONDS = 9, 50
# Both with the lease.
TARGET_TPCC_AT_LEADER, TARGET_INSERT_AT_FOLLOWER = 1.1, 1.1
SCHEMA = (
    "CREATE TABLE parent (id integer PRIMARY KEY)",
    "CREATE TABLE child (id integer PRIMARY KEY, parent integer NOT NULL REFERENCES parent)",
    "INSERT INTO parent VALUES (1)",
)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/leader-trips", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--rtt", type=peers.positive, default=5, metavar="MS", help="round-trip time (default: 5)")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def find_leader(urls: list[str]) -> int:
    for index, url in enumerate(urls):
        with contextlib.suppress(psycopg.OperationalError):
            psycopg.connect(url, options="--quorate.connect_to=leader").close()
            return index
    raise BenchmarkError("no instance leads the database")


def tpcc_latency(connection: Connection) -> Callable[[], float]:
    clients = Clients([connection], workload("tpcc_", SIZE))
    clients.run(1, Totals())

    def measure() -> float:
        totals = Totals()
        while any(len(totals.latencies[name]) < SAMPLES for name in MIX):
            clients.run(3, totals)
        return sum(statistics.median(totals.latencies[name]) * share / 100 for name, (_, share) in MIX.items())

    return measure


def insert_latency(connection: Connection, keys: Iterator[int]) -> Callable[[], float]:
    def insert() -> float:
        start = time.perf_counter()
        connection.execute("INSERT INTO child VALUES (%s, 1)", [next(keys)], prepare=True)
        return time.perf_counter() - start

    def measure() -> float:
        times = []
        for _ in range(INSERTS):
            # The first statement of a block also begins its transaction.
            with connection.transaction():
                insert()
                times.append(insert())
        return statistics.median(times)

    return measure


def benchmark() -> bool:
    arguments, counts = parse_arguments(), {}
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder, contextlib.ExitStack() as cleanup:
        grid = DelayedGrid(arguments.quorate, folder, arguments.base_port)
        cleanup.callback(grid.stop)
        grid.options["leaders-follow-load"] = "off"
        grid.start(1, "auto")
        peer = peers.Peer(grid.name, grid.urls)
        with peer.connect() as connection:
            tpcc_data.load(connection, "tpcc_", SIZE, distributed=False)
            for statement in (*SCHEMA, "ANALYZE"):
                connection.execute(statement.encode())
        one_way, leader, keys = arguments.rtt / 2000, find_leader(peer.urls), itertools.count()
        added = grid.proxies.echo_time(one_way) - grid.proxies.echo_time(0)

        def round_trips(latency: Callable[[], float]) -> float:
            end = time.monotonic() + PAIRS_SECONDS
            differences: list[float] = []
            while len(differences) < PAIRS_MAX and time.monotonic() < end:
                grid.proxies.one_way = one_way
                delayed = latency()
                grid.proxies.one_way = 0
                differences.append(delayed - latency())
            return max(0, statistics.median(differences) / added)

        for gateway, lease in itertools.product(("leader", "follower"), ("off", "on")):
            with peer.connect(gateway=leader + (gateway == "follower")) as connection:
                connection.execute(f"SET quorate.leader_lease = {lease}".encode())
                counts[gateway, lease] = (
                    round_trips(tpcc_latency(connection)),
                    round_trips(insert_latency(connection, keys)),
                )
        if find_leader(peer.urls) != leader:
            raise BenchmarkError("the leader has changed")
    print("| Client at the | Lease | TPC-C transaction | INSERT with a foreign key |\n|---|---|--:|--:|")
    for (gateway, lease), (tpcc, insert) in counts.items():
        print(f"| {gateway} | {lease} | {tpcc:.1f} | {insert:.1f} |")
    results = (
        ("TPC-C at the leader", counts["leader", "on"][0], TARGET_TPCC_AT_LEADER),
        ("INSERT at a follower", counts["follower", "on"][1], TARGET_INSERT_AT_FOLLOWER),
    )
    print()
    for name, count, target in results:
        print(f"{name}, with the lease: {count:.2f} (at most {target}: {peers.verdict(count <= target)})")
    return all(count <= target for _, count, target in results)


if __name__ == "__main__":
    peers.run(benchmark)
