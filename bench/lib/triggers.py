"""Updates every row of a table with no trigger, a BEFORE trigger and an AFTER trigger, on PostgreSQL and Quorate.

The figures are CPU seconds for one copy of the rows: of one instance, and of PostgreSQL's primary. They include the
background work that follows the statement.
"""

import argparse
import contextlib
import os
import statistics
import tempfile
import time

import peers
import servers

RATIO_MAX = 2.5
FUNCTIONS = """
    CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.at := now(); RETURN new; END';
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN INSERT INTO audit VALUES (new.id, now()); RETURN NULL; END'
"""
TABLES = """
    DROP TABLE IF EXISTS items, audit;
    CREATE TABLE items (id int PRIMARY KEY, n int, name text, at timestamptz);
    CREATE TABLE audit (id int, at timestamptz)
"""
BEFORE = "BEFORE ROW, sets a timestamp"
TRIGGERS = {
    "None": None,
    BEFORE: "CREATE TRIGGER t BEFORE UPDATE ON items FOR EACH ROW EXECUTE FUNCTION touch()",
    "AFTER ROW, inserts an audit row": "CREATE TRIGGER t AFTER UPDATE ON items FOR EACH ROW EXECUTE FUNCTION record()",
}


def idle_cpu(server: servers.Server) -> float:
    """The server's CPU time, once it has finished its background work."""
    deadline, used = time.monotonic() + peers.SETTLE_SECONDS_MAX, server.cpu()
    while time.monotonic() < deadline:
        time.sleep(1)
        before, used = used, server.cpu()
        if used - before < peers.QUIET_CORES:
            return float(used)
    raise peers.BenchmarkError(f"{server.name} does not become idle")


def update_cost(server: servers.Server, trigger: str | None, rows: int) -> float:
    server.sql(TABLES)
    server.sql(f"INSERT INTO items SELECT id, 0, 'item ' || id, now() FROM generate_series(1, {rows}) AS id")
    if trigger:
        server.sql(trigger)
    before = idle_cpu(server)
    server.sql("UPDATE items SET n = n + 1")
    return idle_cpu(server) - before


def main() -> bool:
    parser = argparse.ArgumentParser(prog="bench/triggers", description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="start a grid with this binary")
    parser.add_argument("--rows", type=peers.positive, default=1_000_000, metavar="N", help="default: 1,000,000")
    parser.add_argument("--runs", type=peers.positive, default=3, metavar="N", help="of each statement (default: 3)")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder, contextlib.ExitStack() as cleanup:
        # Under root, PostgreSQL runs as another user.
        os.chmod(folder, 0o755)
        postgres = servers.Postgres(f"{folder}/postgres")
        quorate = servers.Quorate(arguments.quorate, f"{folder}/quorate", 1, 1, memory_limit_mib=2048)
        for server in (postgres, quorate):
            cleanup.callback(server.stop)
            server.start()
            server.sql(FUNCTIONS)
        postgres.roots = postgres.roots[:1]
        print("\n| Trigger | PostgreSQL, CPU seconds | Quorate, CPU seconds | Ratio |\n|---|--:|--:|--:|")
        ratios: dict[str, float] = {}
        for name, trigger in TRIGGERS.items():
            pairs = [(postgres, quorate)] * arguments.runs
            runs = [[update_cost(server, trigger, arguments.rows) for server in pair] for pair in pairs]
            theirs, ours = (statistics.median(costs) for costs in zip(*runs, strict=True))
            ratios[name] = ours / theirs
            print(f"| {name} | {theirs:.1f} | {ours:.1f} | {ratios[name]:.1f} |", flush=True)
    is_met = ratios[BEFORE] <= RATIO_MAX
    print(f"\nA BEFORE trigger within {RATIO_MAX} times PostgreSQL's CPU time: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(main)
