"""The workloads, and the programs that make them: how each fills its table, is started, and tells what it got done."""
import glob
import os
import re

from servers import run

HERE = os.path.dirname(os.path.abspath(__file__))
PGBENCH = {"select-only": "-S", "simple-update": "-N", "tpcb-like": "TPC-B"}
# One row is updated, and with it its entries in so many indexes.
INDEXED = {"update-0": 0, "update-1": 1, "update-3": 3}
# What a store of keys and values does too.
PAIRS = ["upsert", "get"]
SYSBENCH = ["point_select", "write_only", "read_write"]
# All, with their names in tables.
WORKLOADS = PGBENCH | {name: name for name in [*INDEXED, *PAIRS, *SYSBENCH]}
# Of each table but pgbench's own.
ROWS = 100_000
# Latencies of this share of the transactions are logged: all would cost a fast client more than its work.
SAMPLING = {"select-only": 0.1, "get": 0.1}


def fill(server, workloads, rows=ROWS):
    """Makes what the workloads need beside pgbench's tables."""
    if server.name == "etcd":
        run([server.loader, "fill", str(server.ports[0]), "256", "0", str(rows)])
        return
    for count in (INDEXED[workload] for workload in workloads if workload in INDEXED):
        server.sql(f"CREATE TABLE indexed{count} (id int PRIMARY KEY, a int, b int, c int)")
        server.sql(f"INSERT INTO indexed{count} SELECT i, i, i, i FROM generate_series(1, {rows}) i")
        for column in "abc"[:count]:
            server.sql(f"CREATE INDEX ON indexed{count} ({column})")
    if set(workloads) & set(PAIRS):
        server.sql("CREATE TABLE pair (id bigint PRIMARY KEY, value text)")
        server.sql(f"INSERT INTO pair SELECT i, repeat('x', 100) FROM generate_series(1, {rows}) i")
    if set(workloads) & set(SYSBENCH):
        # With keys that it chooses itself: those that a grid gives have gaps.
        run([*sysbench(server, server.ports[0], "read_write", rows), "--auto-inc=off", "prepare"])


def sysbench(server, port, workload, rows=ROWS):
    return ["sysbench", f"oltp_{workload}", "--db-driver=pgsql", "--pgsql-host=127.0.0.1", f"--pgsql-port={port}", f"--pgsql-user={server.user}",
            f"--pgsql-db={server.database}", f"--table-size={rows}", "--rand-type=uniform"]


def script(workload, rows=ROWS):
    """The arguments that name a workload to pgbench."""
    if workload in PGBENCH:
        return ["-b", workload]
    if workload in PAIRS:
        return ["-f", os.path.join(HERE, f"{workload}.pgbench"), "-D", f"rows={rows}"]
    return ["-f", os.path.join(HERE, "indexed.pgbench"), "-D", f"indexes={INDEXED[workload]}", "-D", f"rows={rows}"]


def total(said, pattern, kind=int):
    return sum(kind(match[1]) for text in said if (match := re.search(pattern, text)))


class Pgbench:
    """`logs` is an empty directory."""

    def __init__(self, server, workload, seconds, protocol, logs):
        self.server, self.workload, self.seconds, self.protocol, self.logs = server, workload, seconds, protocol, logs

    def command(self, port, clients):
        return ["pgbench", *self.server.pgbench_address(port), "-n", "-M", self.protocol, "-c", str(clients), "-j", str(min(clients, 2)),
                "-T", str(self.seconds), *script(self.workload), "--max-tries", "1000", "-l", "--log-prefix", f"{self.logs}/{port}",
                f"--sampling-rate={SAMPLING.get(self.workload, 1)}", self.server.database]

    def results(self, said):
        """By what its commands have printed: counts, and latencies in milliseconds."""
        counts = {"transactions": total(said, r"actually processed: (\d+)"), "tps": total(said, r"tps = ([\d.]+) \(without", float),
                  "failed_transactions": total(said, r"failed transactions: (\d+)"), "retried_transactions": total(said, r"transactions retried: (\d+)")}
        return counts, [latency for path in glob.glob(f"{self.logs}/*") for latency in logged(path)]


class Sysbench:
    """It repeats a transaction that has lost a race."""

    def __init__(self, server, workload, seconds):
        self.server, self.workload, self.seconds = server, workload, seconds

    def command(self, port, clients):
        return [*sysbench(self.server, port, self.workload), f"--threads={clients}", f"--time={self.seconds}", "--histogram=on", "run"]

    def results(self, said):
        counts = {"transactions": total(said, r"transactions: +(\d+)"), "tps": total(said, r"transactions: +\d+ +\(([\d.]+)", float),
                  "failed_transactions": 0, "retried_transactions": total(said, r"ignored errors: +(\d+)")}
        bars = re.findall(r"^ *([\d.]+) \|\** *(\d+)$", "\n".join(said), re.MULTILINE)
        return counts, [float(latency) for latency, count in bars for _ in range(int(count))]


class EtcdLoad:
    """tests/examples/etcd_load.rs."""

    def __init__(self, server, workload, seconds):
        self.server, self.workload, self.seconds = server, workload, seconds

    def command(self, port, clients):
        return [self.server.loader, self.workload, *map(str, (port, clients, self.seconds, ROWS))]

    def results(self, said):
        latencies = [int(line) / 1000 for text in said for line in text.split()]
        return {"transactions": len(latencies), "tps": len(latencies) / self.seconds, "failed_transactions": 0, "retried_transactions": 0}, latencies


def maker(server, workload, seconds, protocol, logs):
    if server.name == "etcd":
        return EtcdLoad(server, workload, seconds)
    return Sysbench(server, workload, seconds) if workload in SYSBENCH else Pgbench(server, workload, seconds, protocol, logs)


def logged(path, throttled=False, scripts=None):
    """Latencies in milliseconds of a log of pgbench, of all its `scripts` or those with these numbers; a failed transaction has a word in its place. If it was
    `throttled`, without the wait to begin."""
    with open(path, encoding="utf-8") as file:
        for line in file:
            fields = line.split()
            if len(fields) > 2 and fields[2].isdigit() and (scripts is None or int(fields[3]) in scripts):
                yield (int(fields[2]) - (int(fields[6]) if throttled else 0)) / 1000
