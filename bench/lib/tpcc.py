"""Runs a workload derived from TPC-C on PostgreSQL and Quorate in alternating rounds, and checks their consistency.

The clients have no think time, so the figures are not comparable with published TPC-C results. Both servers get the
same schema, and Quorate gets no ANALYZE. On running servers, the tables tpcc_* are replaced, and stay after the run.
The targets apply to `--placement auto`, and those with `--leader-lease` to the packaged programs.
"""

import argparse
import contextlib
import statistics
import time
from dataclasses import dataclass, field

from clients import Clients, Totals
from moves import await_moves

import peers
import report
import tpcc_data
from peers import BenchmarkError, Peer
from tpcc_data import Size
from tpcc_transactions import MIX, workload

# For clients on all instances and on one, by whether the leader's lease is on.
TARGETS = {False: (0.5, 0.65), True: (0.65, 0.9)}


@dataclass
class Subject:
    """One set of tables on one server."""

    name: str
    peer: Peer
    prefix: str = "tpcc_"
    distributed: bool = False
    totals: Totals = field(default_factory=Totals)
    log_entries: int = 0
    server_cpu: float = 0

    @property
    def throughput(self) -> float:
        return self.totals.transactions / self.totals.seconds


def parse_arguments() -> argparse.Namespace:
    parser = peers.argument_parser("tpcc", __doc__)
    parser.add_argument("--warehouses", type=peers.positive, default=2, metavar="N", help="default: 2")
    parser.add_argument(
        "--percent", type=peers.positive, default=100, metavar="N", help="of the standard items and customers"
    )
    parser.add_argument("--clients", type=peers.positive, default=8, metavar="N", help="default: 8")
    parser.add_argument("--rounds", type=peers.positive, default=4, metavar="N", help="default: 4")
    parser.add_argument("--seconds", type=peers.positive, default=12, metavar="S", help="of a round (default: 12)")
    parser.add_argument("--warm-up", type=float, default=10, metavar="S", help="for each server (default: 10)")
    parser.add_argument(
        "--isolation",
        choices=("read committed", "repeatable read", "serializable"),
        default="read committed",
        help="default: read committed",
    )
    gateways = parser.add_mutually_exclusive_group()
    gateways.add_argument(
        "--all-gateways", action="store_true", default=True, help="spread the clients over all instances (default)"
    )
    gateways.add_argument(
        "--one-gateway", action="store_false", dest="all_gateways", help="connect all clients to the first instance"
    )
    parser.add_argument("--distribute", action="store_true", help="also run Quorate with tables hashed by warehouse")
    parser.add_argument(
        "--moves", choices=("on", "duplicate"), help="with --placement auto, let the advisor move the tables first"
    )
    parser.add_argument("--analyze", action="store_true", help="run ANALYZE on Quorate too")
    return parser.parse_args()


def load(subject: Subject, size: Size, maintenance: str | None) -> None:
    start = time.monotonic()
    with subject.peer.connect() as connection:
        tpcc_data.load(connection, subject.prefix, size, distributed=subject.distributed)
        for table in tpcc_data.table_names(subject.prefix) if maintenance else []:
            connection.execute(f"{maintenance} {table}")
    print(f"{subject.name}: loaded in {time.monotonic() - start:.0f} s", flush=True)


def check(subject: Subject, size: Size, clients: Clients) -> None:
    start, committed = time.monotonic(), clients.committed
    with subject.peer.connect() as connection:
        found = tpcc_data.inconsistencies(
            connection, subject.prefix, size, orders=committed["new-order"], payments=committed["payment"]
        )
    if found:
        raise BenchmarkError(f"{subject.name} is inconsistent: {'; '.join(found)}")
    print(f"{subject.name}: consistent, checked in {time.monotonic() - start:.0f} s", flush=True)


def print_results(subjects: list[Subject]) -> None:
    lines = []
    for name in MIX:
        for subject in subjects:
            if times := sorted(subject.totals.latencies[name]):
                latencies = [f"{it * 1000:.1f}" for it in (statistics.median(times), times[len(times) * 99 // 100])]
                lines.append([name, subject.name, str(len(times)), str(subject.totals.retries[name]), *latencies])
    print(f"\n{report.markdown(['Transaction', 'Server', 'Count', 'Retries', 'p50 ms', 'p99 ms'], lines)}")
    lines = [
        [
            it.name,
            f"{it.throughput:.0f}",
            f"{len(it.totals.latencies['new-order']) * 60 / it.totals.seconds:.0f}",
            f"{it.throughput / subjects[0].throughput:.2f}",
            f"{it.totals.client_cpu / it.totals.seconds:.2f}",
            f"{it.log_entries / it.totals.transactions:.2f}" if it.log_entries else "-",
            f"{1000 * it.server_cpu / it.totals.transactions:.2f}" if it.server_cpu else "-",
        ]
        for it in subjects
    ]
    header = ["Server", "tps", "New orders a minute", "Ratio", "Client cores", "Log entries a transaction", "CPU ms"]
    print(f"\n{report.markdown(header, lines)}\n")


def run_round(subject: Subject, clients: Clients, seconds: float) -> float:
    """Returns the transactions per second."""
    grid, before = subject.peer.grid, subject.totals.transactions
    entries = grid.log_entries() if grid else 0
    server = subject.peer.server
    cpu = server.cpu() if server else 0
    clients.run(seconds, subject.totals)
    subject.server_cpu += server.cpu() - cpu if server else 0
    subject.log_entries += grid.log_entries() - entries if grid else 0
    return (subject.totals.transactions - before) / seconds


def main() -> bool:
    arguments = parse_arguments()
    size = Size(arguments.warehouses, items=1000 * arguments.percent, customers=30 * arguments.percent)
    with peers.started(arguments) as (postgres, quorate), contextlib.ExitStack() as cleanup:
        subjects = [Subject(postgres.name, postgres), Subject(quorate.name, quorate)]
        if arguments.distribute:
            subjects.append(Subject("Quorate, by warehouse", quorate, "tpcc_distributed_", distributed=True))
        # Quorate is loaded first, so that its compactions have ended when the rounds begin.
        for subject in subjects[1:]:
            load(subject, size, "ANALYZE" if arguments.analyze else None)
        load(subjects[0], size, "VACUUM ANALYZE")
        runs = []
        for subject in subjects:
            gateways = range(arguments.clients) if arguments.all_gateways else [0] * arguments.clients
            connections = [cleanup.enter_context(subject.peer.connect(arguments.isolation, it)) for it in gateways]
            clients = Clients(connections, workload(subject.prefix, size))
            if arguments.moves and subject is subjects[1]:
                with quorate.connect() as admin:
                    admin.execute("SELECT pg_stat_statements_reset()")
                    await_moves(admin, clients, arguments.moves)
            clients.run(arguments.warm_up, Totals())
            runs.append((subject, clients))
        for number in range(1, arguments.rounds + 1):
            for subject, clients in runs:
                rate = run_round(subject, clients, arguments.seconds)
                print(f"Round {number}, {subject.name}: {rate:.0f} tps", flush=True)
        print_results(subjects)
        for subject, clients in runs:
            check(subject, size, clients)
    if subjects[0].server_cpu and subjects[1].server_cpu:
        theirs, ours = (it.server_cpu / it.totals.transactions for it in subjects[:2])
        print(f"CPU time of a transaction, relative to PostgreSQL's: {ours / theirs:.2f}")
    ratio = subjects[1].throughput / subjects[0].throughput
    is_spread = arguments.all_gateways and len(quorate.urls) > 1
    on_all, on_one = TARGETS[arguments.leader_lease]
    clients_on, target = ("all instances", on_all) if is_spread else ("one instance", on_one)
    verdict = peers.verdict(ratio >= target)
    print(f"Throughput with the unmodified schema, clients on {clients_on}: {ratio:.2f} (at least {target}: {verdict})")
    return ratio >= target


if __name__ == "__main__":
    peers.run(main)
