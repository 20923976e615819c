"""Lets the placement advisor move a benchmark's tables while its clients run."""

import json
import re
import time
from collections import Counter

from clients import Clients, Totals

from local_grid import LocalGrid
from peers import BenchmarkError, Connection

# The advisor needs two periods for a move, and reviews a little late.
PERIOD_SECONDS, QUIET_SECONDS = 3, 15
MOVE_SECONDS_MAX = 600
PLACEMENTS = "SELECT schemaname, tablename, distribution FROM quorate_tables ORDER BY 1, 2"


def await_moves(admin: Connection, clients: Clients, mode: str) -> Totals:
    """Runs the clients until no table has moved for a while, and then pauses the advisor."""
    alter = f"ALTER DATABASE {admin.info.dbname} SET quorate.placement_"
    for setting in (f"moves_period = {PERIOD_SECONDS}", "moves_rate = 1", f"moves = '{mode}'"):
        admin.execute(f"{alter}{setting}".encode())
    totals, placements = Totals(), admin.execute(PLACEMENTS).fetchall()
    start = changed = time.monotonic()
    # The first move may have to wait for enough samples.
    quiet = 4 * QUIET_SECONDS
    while time.monotonic() < changed + quiet:
        if time.monotonic() > start + MOVE_SECONDS_MAX:
            raise BenchmarkError(f"tables are still moving after {MOVE_SECONDS_MAX} s")
        clients.run(PERIOD_SECONDS, totals)
        before, placements = placements, admin.execute(PLACEMENTS).fetchall()
        if placements != before or admin.execute("SELECT 1 FROM pg_stat_progress_create_index").fetchall():
            changed, quiet = time.monotonic(), QUIET_SECONDS
    admin.execute(f"{alter}moves = off".encode())
    kinds = Counter(re.sub(r"HOME \(\d+\)", "another HOME", distribution) for *_, distribution in placements)
    summary = ", ".join(f"{count} {kind}" for kind, count in sorted(kinds.items()))
    print(f"  after {changed - start:.0f} s of moves: {summary}", flush=True)
    return totals


def move_slots(grid: LocalGrid) -> bool:
    """Applies the slot moves that the advisor proposes, as an operator would. Returns whether there were any."""
    advice = json.loads(grid.admin(f"--json dbAdvise {grid.database}")).get("slots")
    if advice:
        moves = ",".join(f"{it['slot']}={it['replica_set']}" for it in advice["moves"])
        grid.admin(f"dbDistribute {grid.database} -slots {moves} -apply")
        shares = f"{advice['busiest_set_now']:.0%} → {advice['busiest_set_after']:.0%}"
        print(f"  {len(advice['moves'])} slots have moved; predicted share of the busiest set: {shares}", flush=True)
    return bool(advice)
