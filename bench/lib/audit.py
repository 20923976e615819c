"""Counts the instructions of pgbench's transactions, with and without the audit log's entries for logins.

Logins are the only events of pgbench that the audit log records, and the only ones that can be turned off. So the last
workload connects for every transaction. Rates vary by more than the effect, so one instance runs under callgrind. The
counts include all its threads, but not the kernel.
"""

import argparse
import os
import re
import signal
import tempfile
import time
from pathlib import Path

import peers
import servers
from local_grid import LocalGrid

COST_MAX = 0.03
ROUNDS = 3
WORKLOADS = {
    "TPC-B": ["-b", "tpcb-like"],
    "Key reads": ["-b", "select-only"],
    "Key reads, a connection each": ["-b", "select-only", "--connect"],
}


def record_logins(grid: LocalGrid, is_on: bool) -> None:
    """Returns once the instance that pgbench connects to follows the setting."""
    Path(grid.options["config"]).write_text(f"audit_logins = {str(is_on).lower()}\n", encoding="utf-8")
    os.kill(grid.roots[0], signal.SIGHUP)
    log, deadline = Path(f"{grid.folder}/1/audit.log"), time.monotonic() + 30
    while time.monotonic() < deadline:
        time.sleep(0.5)
        before = log.stat().st_size
        grid.sql("SELECT 1")
        time.sleep(0.5)
        if (log.stat().st_size > before) == is_on:
            return
    raise peers.BenchmarkError("the instance has not reloaded audit_logins")


def instructions(grid: LocalGrid, workload: list[str], transactions: int) -> float:
    """For one transaction."""
    instance = str(grid.roots[0])
    options = ["-n", "-t", str(transactions), "--random-seed=1", *workload]
    servers.run(["callgrind_control", "--zero", instance])
    servers.run(["pgbench", *grid.pgbench_address(grid.ports[0]), *options, grid.database])
    servers.run(["callgrind_control", "--dump", instance])
    (dump,) = Path(grid.folder).glob("counts.*")
    total = int(re.findall(r"(?m)^totals: (\d+)", dump.read_text(encoding="utf-8"))[0])
    dump.unlink()
    return total / transactions


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/audit", description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="start a grid with this binary")
    parser.add_argument("--transactions", type=peers.positive, default=200, metavar="N", help="default: 200")
    arguments = parser.parse_args()
    counts: dict[tuple[str, bool], list[float]] = {(name, is_on): [] for name in WORKLOADS for is_on in (False, True)}
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
        grid = LocalGrid(arguments.quorate, folder, 15000, 1)
        grid.options["config"] = f"{folder}/quorate.toml"
        Path(grid.options["config"]).touch()
        try:
            grid.start(replica_sets=1, copies=1)
            address = grid.pgbench_address(grid.ports[0])
            servers.run(["pgbench", *address, "-i", "-q", "-I", "dtpg", grid.database])
            grid.under = ["valgrind", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={folder}/counts"]
            grid.restart()
            grid.admin("dbStatus bench")
            servers.run(["callgrind_control", "--instr=on", str(grid.roots[0])])
            for is_on in (False, True) * ROUNDS:
                record_logins(grid, is_on)
                for name, workload in WORKLOADS.items():
                    counts[name, is_on].append(instructions(grid, workload, arguments.transactions))
        finally:
            grid.stop()
    print("| Instructions of a transaction | Without logins | With logins | Cost |\n|---|--:|--:|--:|")
    costs = []
    for name in WORKLOADS:
        # Background work and cold caches only add to a count.
        off, on = min(counts[name, False]), min(counts[name, True])
        costs.append(on / off - 1)
        print(f"| {name} | {off:,.0f} | {on:,.0f} | {costs[-1]:.1%} |")
    is_met = max(costs[:-1]) <= COST_MAX
    print(f"\nThe audit log costs sessions that stay connected at most {COST_MAX:.0%}: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(main)
