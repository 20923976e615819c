"""Counts the instructions of one statement or transaction with callgrind, so other load does not affect the result.

One instance with one replica runs under valgrind, and one client sends the same statements in every run. The counts
include RocksDB, but not the kernel, memory stalls or messages between instances.

  session   the client's task: protocol, SQL, the coordinator, reads, and direct calls to the local leader
  leader    requests to the replica set; those that the client's task serves are in both columns
  append    writing the log
  apply     writing the store

TPC-C runs at READ COMMITTED with the leader's lease and PLACEMENT auto, and the rest at SERIALIZABLE.
A change that increases a count by more than 5% says so in its commit.
"""

import argparse
import contextlib
import re
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import forum
import loads
from clients import Clients, Totals

import peers
import report
import tpcc_data
import tpcc_transactions
from peers import BenchmarkError
from servers import EQUAL_CACHE_MEMORY_LIMIT_MIB, Quorate, run

DEFAULT_WORKLOADS = ["get", "upsert", "update-0", "update-3"]
# Short joins, by their names in forum.sql.
JOINS = {"join-2": "row with its parent", "join-4": "row with three parents, one optional"}
WORKLOADS = [*DEFAULT_WORKLOADS, "update-1", *JOINS, "tpcc"]
PARTS = {
    "session": "quorate_gateway::Gateway::connection::{{closure}}",
    "leader": "quorate_txn::element::ReplicaSet::serve::{{closure}}",
    "append": "quorate_raft::log::writer::run",
    "apply": "quorate_raft::machine::Adapter::apply_some",
}
# The compiler may inline `serve` into its caller. A gateway at the leader calls `serve_at_once` instead where it can.
DISPATCH = "quorate_txn::element::ReplicaSet::dispatch::{{closure}}"
AT_ONCE = "quorate_txn::element::ReplicaSet::serve_at_once"
# Fixed sizes, since valgrind would otherwise simulate the caches of this machine.
CACHES = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64"]
ROWS = 10_000
TPCC_SIZE = tpcc_data.Size(2, items=10_000, customers=300)
# Few, because a flush of the store would change where rows are found. A multiple of 100 has exactly TPC-C's mix.
TRANSACTIONS = 300


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/instructions", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="start a grid with this binary")
    parser.add_argument("--baseline", metavar="BINARY", help="another one to compare with")
    parser.add_argument(
        "--workloads", type=lambda text: text.split(","), default=DEFAULT_WORKLOADS, help=f"of {', '.join(WORKLOADS)}"
    )
    parser.add_argument(
        "--protocol",
        choices=("prepared", "simple"),
        default="prepared",
        help="simple sends values as literals, except in TPC-C (default: prepared)",
    )
    parser.add_argument(
        "--cache-misses", action="store_true", help="also count the misses of a 32 KiB instruction cache"
    )
    arguments = parser.parse_args()
    if unknown := set(arguments.workloads) - set(WORKLOADS):
        parser.error(f"unknown workload {min(unknown)}: choose from {', '.join(WORKLOADS)}")
    return arguments


def as_peer(grid: Quorate) -> peers.Peer:
    return peers.Peer(grid.name, [grid.url])


def load(grid: Quorate, workload: str, folder: Path) -> list[str]:
    """Returns the arguments that name the workload to pgbench, which does not run TPC-C."""
    if workload == "tpcc":
        grid.sql(f"ALTER DATABASE {grid.database} PLACEMENT auto")
        grid.use_leader_lease()
        with as_peer(grid).connect() as connection:
            tpcc_data.load(connection, "tpcc_", TPCC_SIZE, distributed=False)
        return []
    if workload not in JOINS:
        loads.fill(grid, [workload], ROWS)
        return list(loads.script(workload, ROWS))
    setup, statements = forum.read_workload()
    (statement,) = (it.text for it in statements if it.name == JOINS[workload])
    (folder / "setup.sql").write_text(setup, encoding="utf-8")
    grid.psql("-v", "scale=1", "-f", f"{folder}/setup.sql")
    script = "\\set k random(1, 1000)\n" + statement.replace("%(k)s", ":k")
    (folder / "join.pgbench").write_text(script, encoding="utf-8")
    return ["-f", f"{folder}/join.pgbench"]


@contextlib.contextmanager
def client(grid: Quorate, script: list[str], protocol: str) -> Iterator[Callable[[int], object]]:
    """Yields a function that runs TRANSACTIONS transactions from a seed."""
    if script:
        pgbench = ["pgbench", *grid.pgbench_address(grid.ports[0]), "-n", "-M", protocol, "-t", str(TRANSACTIONS)]
        yield lambda seed: run([*pgbench, f"--random-seed={seed}", *script, grid.database])
        return
    with as_peer(grid).connect() as connection:
        clients = Clients([connection], tpcc_transactions.workload("tpcc_", TPCC_SIZE))

        def run_tpcc(_seed: int) -> None:
            for _ in range(TRANSACTIONS):
                # A client always completes its first transaction.
                clients.run(0, Totals())

        yield run_tpcc


def inclusive(dump: str, event: str) -> dict[str, int]:
    """Counts a callgrind event in each of PARTS, with everything that it calls."""
    options = ["--inclusive=yes", "--threshold=100", "--auto=no", f"--show={event}", f"--sort={event}"]
    listing = run(["callgrind_annotate", *options, dump])
    # Released programs have Rust's older symbol names, so the newer ones are converted.
    listing = re.sub(r":<([\w:]+)>::", r":\1::", listing).replace("{closure#0}", "{{closure}}")

    def total(function: str) -> int:
        match = re.search(rf"^ *([\d,]+) .*:{re.escape(function)} ", listing, re.MULTILINE)
        return int(match[1].replace(",", "")) if match else 0

    counts = {name: total(function) for name, function in PARTS.items()}
    return counts | {"leader": (counts["leader"] or total(DISPATCH)) + total(AT_ONCE)}


def count(program: str, workload: str, arguments: argparse.Namespace) -> dict[str, float]:
    """Returns the counts of one transaction."""
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder, contextlib.ExitStack() as cleanup:
        grid = Quorate(program, f"{folder}/grid", 1, 1)
        if workload == "tpcc":
            grid.memory_limit_mib = EQUAL_CACHE_MEMORY_LIMIT_MIB
        cleanup.callback(grid.stop)
        grid.start()
        script = load(grid, workload, Path(folder))
        # After a restart, all rows are in files.
        grid.stop()
        # Valgrind runs one thread at a time. Without fair scheduling, a compaction can delay a commit until it fails.
        valgrind = ["valgrind", "--tool=callgrind", "--trace-children=yes", "--instr-atstart=no", "--fair-sched=yes"]
        valgrind += [f"--callgrind-out-file={folder}/counts.%p", f"--log-file={folder}/valgrind.%p"]
        grid.start(under=valgrind + CACHES * arguments.cache_misses)
        (instance,) = (str(pid) for pid in grid.tree() if pid not in grid.roots)
        with client(grid, script, arguments.protocol) as run_transactions:
            # The first runs fill the caches, and outlast the work that follows a restart.
            for seed, command in enumerate(["--instr=off", "--instr=on", "--zero"]):
                run(["callgrind_control", command, instance])
                run_transactions(seed)
            run(["callgrind_control", "--dump", instance])
        dump = f"{folder}/counts.{instance}.1"
        parts = ["session", "leader"] if workload in ("get", *JOINS) else list(PARTS)
        counts = {name: it for name, it in inclusive(dump, "Ir").items() if name in parts}
        if missing := [PARTS[name] for name in parts if not counts[name]]:
            raise BenchmarkError(f"{program} did not call {' and '.join(missing)}: renamed or inlined?")
        if arguments.cache_misses:
            misses = inclusive(dump, "I1mr")
            counts["cache misses"] = sum(misses[name] for name in parts if name != "leader")
    return {name: it / TRANSACTIONS for name, it in counts.items()}


def cell(column: str, ours: dict[str, float], baseline: dict[str, float] | None) -> str:
    if column not in ours:
        return "-"
    return f"{ours[column]:,.0f}" + (f" ({ours[column] / baseline[column] - 1:+.0%})" if baseline else "")


def main() -> bool:
    arguments = parse_arguments()
    columns, lines = [*PARTS, *["cache misses"] * arguments.cache_misses], []
    for workload in arguments.workloads:
        ours = count(arguments.quorate, workload, arguments)
        baseline = count(arguments.baseline, workload, arguments) if arguments.baseline else None
        lines.append([workload, *(cell(column, ours, baseline) for column in columns)])
    print(report.markdown(["workload", *columns], lines))
    return True


if __name__ == "__main__":
    peers.run(main)
