"""The servers under comparison: each is started, loaded, and stopped here, and knows its processes and its gateways."""
import contextlib
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

sys.path.append(str(Path(__file__).absolute().parents[2] / "tests"))
from harness import process
from harness.ports import Ports
from harness.servers import POSTGRES_ACCOUNT, demo, initdb, postgres_binaries, postmaster

DEMO_PEER_PORT_OFFSET = 10
SMALL_MEMORY_LIMIT_MIB = 512
# The memory_limit at which the block cache is as large as PostgreSQL's shared_buffers.
EQUAL_CACHE_MEMORY_LIMIT_MIB = 1856


def free_ports(count, lowest=15000):
    """First of `count` consecutive ports that nobody listens on, below the range that the system hands out."""
    return Ports(lowest).take(count)


def processes():
    """Process id -> (parent, CPU seconds used, those of children waited for included)."""
    found, tick = {}, os.sysconf("SC_CLK_TCK")
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            try:
                with open(f"/proc/{entry}/stat", encoding="latin-1") as file:
                    text = file.read()
            except OSError:
                continue
            fields = text[text.rindex(")") + 2:].split()
            found[int(entry)] = (int(fields[1]), sum(map(int, fields[11:15])) / tick)
    return found


class Server:
    """What all have in common. `ports` are the gateways; `roots` the processes whose trees make up the server."""

    name, user, database, ports, roots = "", "", "", [], []
    first_port = 15000

    @property
    def urls(self) -> list[str]:
        return [f"postgresql://{self.user}@127.0.0.1:{port}/{self.database}" for port in self.ports]

    @property
    def url(self) -> str:
        return self.urls[0]

    def tree(self) -> dict[int, float]:
        """The processes of all roots and what descends from them, with their CPU seconds."""
        found = processes()
        children = {}
        for pid, (parent, _) in found.items():
            children.setdefault(parent, []).append(pid)
        todo, tree = [root for root in self.roots if root in found], {}
        while todo:
            pid = todo.pop()
            if pid not in tree:
                tree[pid] = found[pid][1]
                todo += children.get(pid, [])
        return tree

    def cpu(self) -> float:
        """CPU seconds used so far by all processes, ended ones included."""
        return sum(self.tree().values())

    def resident_mib(self):
        """Largest resident memory of one process, in MiB. PostgreSQL's shared memory counts in each process that touched it."""
        largest = 0
        for pid in self.tree():
            try:
                with open(f"/proc/{pid}/status", encoding="utf-8") as file:
                    largest = max(largest, int(re.search(r"VmHWM:\s+(\d+)", file.read())[1]))
            except (OSError, TypeError):
                continue
        return largest / 1024

    def pgbench_address(self, port: int) -> list[str]:
        return ["-h", "127.0.0.1", "-p", str(port), "-U", self.user]

    def load(self, scale):
        """Fills pgbench's tables, and says how many seconds it took."""
        start = time.time()
        run(["pgbench", *self.pgbench_address(self.ports[0]), "-i", "-q", "-I", self.steps, "-s", str(scale), self.database])
        return time.time() - start

    def sql(self, text: str, database: str | None = None) -> str:
        return str(self.psql("-c", text, database=database))

    def psql(self, *arguments, database=None, **options):
        address = ["-h", "127.0.0.1", "-p", str(self.ports[0]), "-U", self.user, "-d", database or self.database]
        return run(["psql", "-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", *address, *arguments], **options).strip()

    def before_run(self):
        """Puts the server into the same state before each run."""


def run(command, **options):
    return process.run(command, timeout=None, **options)


def optimized(program: str) -> str:
    """Returns `program`, unless it is the quick build, whose figures would mean nothing."""
    if "(unoptimized)" in run([program, "--version"]):
        sys.exit(f"{program} is unoptimized, so it cannot be benchmarked: use the program of `make build`")
    return program


class Quorate(Server):
    """A grid as `quorate demo` makes it."""

    name, user, database, steps = "quorate", "quorate", "demo", "dtpg"
    placement = "hash"

    def __init__(self, program, folder, instances, replica_sets, options=(), memory_limit_mib=SMALL_MEMORY_LIMIT_MIB):
        self.options, self.memory_limit_mib = options, memory_limit_mib
        self.program, self.folder, self.instances, self.replica_sets = optimized(program), folder, instances, replica_sets
        self.running = contextlib.ExitStack()

    def start(self, under: Sequence[str] = ()) -> None:
        """`under` is a command that runs the program."""
        base = self.ports[0] if self.ports else free_ports(20 + self.instances, self.first_port)
        self.ports = list(range(base, base + self.instances))
        command = [*under, os.path.abspath(shutil.which(self.program)), "demo", "--data", os.path.abspath(self.folder), "--base-port", str(base),
                   "--instances", str(self.instances), "--replica-sets", str(self.replica_sets), *self.options]
        if "--memory-limit" in run([self.program, "demo", "--help"]):
            command.append(f"--memory-limit={self.memory_limit_mib}MiB")
        else:
            # The demos of earlier releases always use this limit.
            self.memory_limit_mib = SMALL_MEMORY_LIMIT_MIB
        os.makedirs(os.path.dirname(self.folder), exist_ok=True)
        self.roots = [self.running.enter_context(demo(command, Path(f"{self.folder}.log"), is_measured=True))]
        if self.placement != "hash":
            self.sql(f"ALTER DATABASE {self.database} PLACEMENT {self.placement}")

    def use_read_committed(self) -> None:
        """Applies to new sessions."""
        self.sql(f"ALTER DATABASE {self.database} SET default_transaction_isolation = 'read committed'")

    def use_leader_lease(self) -> None:
        """Applies to new sessions. The lease serves only the levels below SERIALIZABLE."""
        self.use_read_committed()
        self.sql(f"ALTER DATABASE {self.database} SET quorate.leader_lease = on")

    def log_entries(self) -> int:
        """The number of entries that the Raft logs of all replica sets have had."""
        address = f"127.0.0.1:{self.ports[0] + DEMO_PEER_PORT_OFFSET}"
        status = run([f"{self.program}-admin", "--at", address, "--json", "dbStatus", self.database, "-details"])
        document = json.loads(status)
        last = {int(it["number"]): int(it["last"]) for it in document["details"][0]["elements"]}
        sets = document["databases"][0]["replica_sets"]
        return sum(max(last[int(element)] for element in it["elements"]) for it in sets)

    def describe_memory(self) -> str:
        with open(f"{self.folder}/instance1/instance.log", encoding="utf-8") as log:
            logged = re.search(r"memory_limit is .*", log.read())
        return logged[0] if logged else f"memory_limit is {self.memory_limit_mib} MiB"

    def stop(self):
        self.running.close()


class Postgres(Server):
    """A primary and two streaming standbys; a commit waits for the flush on the primary and on one of the two."""

    name, user, database, steps = "postgres", "postgres", "bench", "dtgvp"
    # Durability is never loosened; sizes are such that no checkpoint falls into a run.
    settings = """
max_connections = 200
shared_buffers = 512MB
min_wal_size = 1GB
max_wal_size = 4GB
checkpoint_timeout = 15min
wal_keep_size = 1GB
wal_level = replica
max_wal_senders = 10
hot_standby = on
fsync = on
full_page_writes = on
synchronous_commit = on
"""

    def __init__(self, folder):
        self.folder = folder
        self.nodes = [os.path.join(folder, name) for name in ("primary", "s1", "s2")]
        self.programs = postgres_binaries()
        self.running = contextlib.ExitStack()

    def start(self) -> None:
        first = free_ports(3, self.first_port)
        os.makedirs(self.folder, exist_ok=True)
        primary, *standbys = self.nodes
        initdb(self.programs, Path(primary), "--locale=C.UTF-8")
        self.configure(primary, self.settings)
        self.ports, self.roots = [first], []
        self.start_node(primary, first)
        for number, standby in enumerate(standbys, 1):
            upstream = f"host=127.0.0.1 port={first} user=postgres application_name=s{number}"
            run([f"{self.programs}/pg_basebackup", "-D", f"s{number}", "-X", "stream", "-c", "fast", "-d", upstream],
                cwd=self.folder, user=POSTGRES_ACCOUNT)
            self.configure(standby, f"primary_conninfo = '{upstream}'\n")
            open(os.path.join(standby, "standby.signal"), "w", encoding="utf-8").close()
            self.start_node(standby, first + number)
        self.sql("alter system set synchronous_standby_names = 'ANY 1 (s1,s2)'", "postgres")
        self.sql("select pg_reload_conf()", "postgres")
        self.wait_streaming()
        self.sql("create database bench", "postgres")

    def configure(self, node, text):
        with open(os.path.join(node, "postgresql.conf"), "a", encoding="utf-8") as file:
            file.write(text)

    def start_node(self, node, port):
        self.roots.append(self.running.enter_context(postmaster(self.programs, Path(node), port)))

    def wait_streaming(self):
        question = "select count(*) from pg_stat_replication where state = 'streaming' and sync_state = 'quorum'"
        until = time.time() + 60
        while self.sql(question, "postgres") != "2":
            if time.time() > until:
                raise RuntimeError("PostgreSQL's standbys do not stream")
            time.sleep(0.2)

    def before_run(self):
        self.sql("checkpoint")

    def stop(self):
        self.running.close()


class Etcd(Server):
    """Three members with their defaults. The first port is the leader's."""

    name = "etcd"

    def __init__(self, folder, loader):
        self.folder, self.loader, self.members = folder, loader, []

    def start(self):
        first = free_ports(6, self.first_port)
        self.ports = list(range(first, first + 3))
        url = "http://127.0.0.1:{}".format
        cluster = ",".join(f"m{port}={url(port + 3)}" for port in self.ports)
        os.makedirs(self.folder)
        for port in self.ports:
            flags = {"name": f"m{port}", "data-dir": f"{self.folder}/{port}", "listen-client-urls": url(port), "advertise-client-urls": url(port),
                     "listen-peer-urls": url(port + 3), "initial-advertise-peer-urls": url(port + 3), "initial-cluster": cluster}
            with open(f"{self.folder}/{port}.log", "w", encoding="utf-8") as log:
                self.members.append(subprocess.Popen(["etcd", *(f"--{name}={value}" for name, value in flags.items())], stdout=log, stderr=log))
        self.roots = [member.pid for member in self.members]
        self.before_run()

    def before_run(self):
        until = time.time() + 60
        while not (leaders := list(filter(self.leads, self.ports))):
            if time.time() > until:
                raise RuntimeError("etcd has no leader")
            time.sleep(0.2)
        self.ports.sort(key=lambda port: port not in leaders)

    @staticmethod
    def leads(port):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
        try:
            connection.request("POST", "/v3/maintenance/status", "{}")
            status = json.load(connection.getresponse())
            return status["leader"] == status["header"]["member_id"]
        except (OSError, ValueError, KeyError):
            return False
        finally:
            connection.close()

    def stop(self):
        for member in self.members:
            member.kill()
            member.wait()
        self.members = []
