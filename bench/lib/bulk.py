"""Measures bulk work beside PostgreSQL with two synchronous standbys, in CPU seconds of all servers until idle.

An order has about 145 bytes of text and an item 24. The tables are hashed alike. PostgreSQL's time includes a
checkpoint, and that of a load its first VACUUM, as Quorate's includes its flushes and compactions.
"""

import argparse
import contextlib
import hashlib
import os
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

import peers
import servers

ITEMS_PER_ORDER = 4
# The stores flush every 30 seconds, and merge their files afterwards.
FLUSH_SECONDS = 35
IDLE_SAMPLE_SECONDS = 5
JOIN = "SELECT status, count(*), sum(price) FROM orders JOIN items USING (id) GROUP BY status ORDER BY status"
INDEX = "CREATE INDEX ON orders (customer)"


@dataclass(frozen=True)
class Step:
    """`limit` is the most that Quorate may take, as a multiple of PostgreSQL's time."""

    name: str
    sql: str
    limit: float | None = None
    writes: bool = True


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="bench/bulk", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--quorate", metavar="BINARY", required=True, help="quorate-admin must be next to it")
    parser.add_argument("--baseline", metavar="BINARY", help="measure this program too")
    parser.add_argument("--rows", type=peers.positive, default=2_000_000, metavar="N", help="of each table")
    parser.add_argument("--short", action="store_true", help="a tenth of the rows")
    parser.add_argument("--keyless", action="store_true", help="only the COPY without a key, and ADD PRIMARY KEY")
    parser.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    return parser.parse_args()


def write_rows(folder: Path, rows: int, item_rows: int | None = None) -> None:
    with (folder / "orders").open("w", encoding="utf-8") as orders:
        for row in range(1, rows + 1):
            note = hashlib.sha256(str(row).encode()).hexdigest()
            date = f"2024-{row % 12 + 1:02}-{row % 28 + 1:02} 12:00:00"
            orders.write(
                f"{row}\t{row * 7919 % 100_003}\t{date}\t{row % 9973}.50\tstatus {row % 5}\t{note}{note[:32]}\n"
            )
    with (folder / "items").open("w", encoding="utf-8") as items:
        for row in range(item_rows or rows):
            items.write(f"{row // ITEMS_PER_ORDER + 1}\t{row % ITEMS_PER_ORDER}\t{row % 50_021}\t{row % 977}.25\n")


def schema(is_grid: bool) -> str:
    return f"""
        CREATE TABLE orders (id int8 PRIMARY KEY, customer int, at timestamp, total numeric, status text, note text);
        CREATE TABLE items (id int8, line int, product int, price numeric, PRIMARY KEY (id, line))
            {"DISTRIBUTE BY HASH (id)" if is_grid else ""};
        CREATE TABLE keyless (LIKE orders)"""


def steps(folder: Path, only_keyless: bool) -> list[Step]:
    keyed = [
        Step("COPY of orders", f"\\copy orders FROM '{folder}/orders'", 1.3),
        Step("COPY of items", f"\\copy items FROM '{folder}/items'", 1.3),
        Step("Co-located join", JOIN, 1, writes=False),
        Step("CREATE INDEX", INDEX, 2),
    ]
    keyless = [
        Step("COPY without a key", f"\\copy keyless FROM '{folder}/orders'"),
        Step("ADD PRIMARY KEY", "ALTER TABLE keyless ADD PRIMARY KEY (id)"),
    ]
    return keyless if only_keyless else keyed + keyless


def settle(server: servers.Server, step: Step) -> None:
    """Lets the server finish the work that a step has left."""
    if not step.writes:
        # PostgreSQL's processes are counted once they have ended.
        time.sleep(0.5)
        return
    if isinstance(server, servers.Postgres):
        server.psql("-c", "VACUUM ANALYZE", "-c", "CHECKPOINT")
    else:
        time.sleep(FLUSH_SECONDS)
    deadline, before = time.time() + peers.SETTLE_SECONDS_MAX, -1.0
    while (now := server.cpu()) - before > peers.QUIET_CORES * peers.QUIET_SECONDS:
        if time.time() > deadline:
            raise peers.BenchmarkError(f"{server.name} does not become idle after {step.name}")
        before = now
        time.sleep(peers.QUIET_SECONDS)


def measure(server: servers.Postgres | servers.Quorate, work: list[Step]) -> list[tuple[float, str]]:
    """Each step's CPU seconds beyond those of the idle server, and its result."""
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(server.stop)
        server.start()
        server.sql(schema(isinstance(server, servers.Quorate)))
        time.sleep(IDLE_SAMPLE_SECONDS)
        before = server.cpu()
        time.sleep(IDLE_SAMPLE_SECONDS)
        idle_cores, results = (server.cpu() - before) / IDLE_SAMPLE_SECONDS, []
        for step in work:
            before, began = server.cpu(), time.time()
            result = server.sql(step.sql)
            settle(server, step)
            results.append((server.cpu() - before - idle_cores * (time.time() - began), result))
        return results


def benchmark() -> bool:
    arguments = parse_arguments()
    rows = arguments.rows // 10 if arguments.short else arguments.rows
    with tempfile.TemporaryDirectory(prefix="quorate-bench-") as folder:
        # Under root, PostgreSQL runs as another user.
        os.chmod(folder, 0o755)
        write_rows(Path(folder), rows)
        work, memory = steps(Path(folder), arguments.keyless), servers.EQUAL_CACHE_MEMORY_LIMIT_MIB
        measured: dict[str, servers.Postgres | servers.Quorate] = {"PostgreSQL": servers.Postgres(f"{folder}/postgres")}
        for name, program in (("Quorate", arguments.quorate), ("Baseline", arguments.baseline)):
            if program:
                measured[name] = servers.Quorate(program, f"{folder}/{name}", 3, 3, memory_limit_mib=memory)
        for server in measured.values():
            server.first_port = arguments.base_port
        results = [measure(server, work) for server in measured.values()]
    print(f"| CPU seconds, {rows:,} rows | {' | '.join(measured)} | Quorate / PostgreSQL | Limit |")
    print("|---" + "|--:" * (len(measured) + 2) + "|")
    is_met = True
    for step, *figures in zip(work, *results, strict=True):
        if len({result for _, result in figures}) > 1:
            raise peers.BenchmarkError(f"the servers disagree on {step.name}")
        ratio = figures[1][0] / max(figures[0][0], 0.01)
        is_met &= step.limit is None or ratio <= step.limit
        print(f"| {step.name} | {' | '.join(f'{cpu:.1f}' for cpu, _ in figures)} | {ratio:.1f} | {step.limit or ''} |")
    print(f"\nAll limits: {peers.verdict(is_met)}")
    return is_met


if __name__ == "__main__":
    peers.run(benchmark)
