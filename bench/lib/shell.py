"""Compares the memory and CPU time that `quorate sql` and psql need to write a large result as CSV."""

import argparse
import filecmp
import os
import re
import subprocess
import tempfile
import time
from pathlib import Path

import peers
from local_grid import LocalGrid

MEMORY_MIB_MAX = 50
QUERY = "SELECT n, 'name ' || n AS name, n % 7 = 0 AS flag, 'a, b' AS quoted FROM generate_series(1, {}) n"


def measure(name: str, command: list[str], file: Path) -> tuple[float, float]:
    """Returns the client's CPU seconds and its peak memory in MiB."""
    before, kib = os.times(), 0
    with subprocess.Popen([*command, f"--output={file}"]) as client:
        while client.poll() is None:
            # The peak in getrusage would include this process's memory at the fork.
            status = Path(f"/proc/{client.pid}/status").read_text(encoding="utf-8")
            kib = max([kib, *map(int, re.findall(r"VmHWM:\s+(\d+)", status))])
            time.sleep(0.02)
    if client.returncode != 0:
        raise peers.BenchmarkError(f"{name} ended with code {client.returncode}")
    after = os.times()
    seconds = after.children_user + after.children_system - before.children_user - before.children_system
    print(f"{name}: {seconds:.2f} s of CPU time, {kib / 1024:.0f} MiB", flush=True)
    return seconds, kib / 1024


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/shell", description=__doc__)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--rows", type=peers.positive, default=10_000_000, metavar="N")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
        grid = LocalGrid(arguments.quorate, folder, arguments.base_port, 3)
        ours, theirs = Path(folder, "shell.csv"), Path(folder, "psql.csv")
        try:
            grid.start(3)
            options = ["--csv", "-c", QUERY.format(arguments.rows), grid.url]
            psql_seconds, _ = measure("psql", ["psql", "-X", *options], theirs)
            seconds, mib = measure("quorate sql", [arguments.quorate, "sql", *options], ours)
        finally:
            grid.stop()
        if not filecmp.cmp(ours, theirs, shallow=False):
            raise peers.BenchmarkError("the two clients wrote different files")
    print(f"{arguments.rows:,} rows in under {MEMORY_MIB_MAX} MiB: {peers.verdict(mib < MEMORY_MIB_MAX)}")
    print(f"At most psql's CPU time: {peers.verdict(seconds <= psql_seconds)}")
    return mib < MEMORY_MIB_MAX and seconds <= psql_seconds


if __name__ == "__main__":
    peers.run(main)
