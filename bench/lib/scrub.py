"""Measures the CPU time of an idle grid without scrubs, and with scrubs that never pause.

The scrubs have their default share of a core. Their interval is one second instead of a week, so one is always running.
"""

import argparse
import tempfile
import time
from pathlib import Path

import bulk
from bulk_scaling import busy_cores

import peers
from local_grid import LocalGrid

COST_MAX = 0.03
# An instance checks this often whether a scrub is due.
START_SECONDS = 10


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/scrub", description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="start a grid with this binary")
    parser.add_argument("--rows", type=peers.positive, default=500_000, metavar="N", help="default: 500,000")
    parser.add_argument("--seconds", type=peers.positive, default=30, metavar="N", help="of each sample (default: 30)")
    arguments, cores = parser.parse_args(), []
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
        bulk.write_rows(Path(folder), arguments.rows)
        grid = LocalGrid(arguments.quorate, folder, 15000, 3)
        try:
            grid.start(replica_sets=3, placement="hash")
            grid.sql(bulk.schema(is_grid=True))
            grid.sql(f"\\copy orders FROM '{folder}/orders'")
            for interval in ("0s", "1s"):
                grid.options["scrub-interval"] = interval
                grid.restart()
                time.sleep(START_SECONDS)
                cores.append(busy_cores(grid, arguments.seconds))
        finally:
            grid.stop()
    print("| Instance | Idle, share of a core | While scrubbing | Cost |\n|--:|--:|--:|--:|")
    costs = [scrubbing - idle for idle, scrubbing in zip(*cores, strict=True)]
    for number, (idle, cost) in enumerate(zip(cores[0], costs, strict=True), 1):
        print(f"| {number} | {idle:.1%} | {idle + cost:.1%} | {cost:.1%} |")
    is_met: bool = max(costs) <= COST_MAX
    print(f"\nScrubs cost at most {COST_MAX:.0%} of a core: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(main)
