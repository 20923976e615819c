"""A grid of any number of instances on this machine, each started by `quorate start`."""

import re
import subprocess
import time
import urllib.request
from collections import Counter
from pathlib import Path

from servers import Server, free_ports, optimized, run

START_SECONDS = 120
MANAGERS = 3


class LocalGrid(Server):
    """Instances listen on `peer_ports`, and reach each other at `advertised_ports`."""

    name, user, database = "quorate", "quorate", "bench"

    def __init__(self, program: str, folder: str, first_port: int, instances: int) -> None:
        self.program, self.folder = optimized(program), folder
        base = free_ports(3 * instances, first_port)
        self.ports = [*range(base, base + instances)]
        self.peer_ports = self.advertised_ports = [port + instances for port in self.ports]
        self.http_ports = [port + instances for port in self.peer_ports]
        self.options: dict[str, str] = {}
        # A command that runs each instance.
        self.under: list[str] = []
        self.instances: list[subprocess.Popen[bytes]] = []

    @property
    def managers(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.advertised_ports[:MANAGERS])

    def anonymous_mib(self) -> list[float]:
        """The resident memory of each instance, without the program's own pages."""
        statuses = (Path(f"/proc/{pid}/status").read_text(encoding="utf-8") for pid in self.roots)
        return [int(re.findall(r"RssAnon:\s+(\d+)", status)[0]) / 1024 for status in statuses]

    def metric(self, name: str) -> list[float]:
        """The value of a metric without labels on each instance."""
        opener, values = urllib.request.build_opener(urllib.request.ProxyHandler({})), []
        for port in self.http_ports:
            with opener.open(f"http://127.0.0.1:{port}/metrics", timeout=10) as response:
                values.append(float(re.findall(rf"(?m)^{name} (\S+)", response.read().decode())[0]))
        return values

    def segments(self) -> Counter[str]:
        """The TCP segments with data that each socket between two instances has sent."""
        ports = " or ".join(f"sport = :{port} or dport = :{port}" for port in self.peer_ports)
        listing = run(["ss", "--tcp", "--info", "--numeric", "--oneline", "--no-header", ports])
        found = re.findall(r"(\S+:\d+\s+\S+:\d+) .*\bdata_segs_out:(\d+)", listing)
        return Counter({" ".join(socket.split()): int(count) for socket, count in found})

    def _launch(self, count: int) -> None:
        """Starts instances until `count` are running."""
        ports = zip(self.ports, self.peer_ports, self.advertised_ports, self.http_ports, strict=True)
        for number, (sql, peer, advertised, http) in [*enumerate(ports, 1)][len(self.instances) : count]:
            options = {
                "host": f"host{number}",
                "data": f"{self.folder}/{number}",
                "roles": "data,management" if number <= MANAGERS else "data",
                "sql-listen": f"127.0.0.1:{sql}",
                "peer-listen": f"127.0.0.1:{peer}",
                "peer-address": f"127.0.0.1:{advertised}",
                "http-listen": f"127.0.0.1:{http}",
                "management-peers": self.managers,
                "memory-limit": "512MiB",
            }
            command = [*self.under, self.program, "start", "--exit-with-parent", "--single-host"]
            command += [f"--{name}={value}" for name, value in (options | self.options).items()]
            with open(f"{self.folder}/{number}.log", "w", encoding="utf-8") as log:
                self.instances.append(subprocess.Popen(command, stdin=subprocess.PIPE, stderr=log))
        self.roots = [instance.pid for instance in self.instances]

    def restart(self) -> None:
        """Kills all instances, starts them again, and gives them time to recover."""
        self.stop()
        count, self.instances = len(self.instances), []
        self._launch(count)
        time.sleep(10)

    def start(self, replica_sets: int, placement: str | None = None, spares: int = 0, copies: int = 3) -> None:
        """Creates the database. The last `spares` instances wait for `add_spares`."""
        self._launch(len(self.ports) - spares)
        self.admin(f"gridCreate bench -k {copies}")
        self._await_joins()
        option = f"--placement {placement}" if placement else ""
        self.admin(f"dbCreate bench --replica-sets {replica_sets} {option} -wait")
        self.admin("dbOpen bench -wait")

    def add_spares(self) -> None:
        self._launch(len(self.ports))
        self._await_joins()

    def _await_joins(self) -> None:
        deadline = time.time() + START_SECONDS
        while len(set(re.findall(r"host\d+", self.admin("instanceList")))) < len(self.instances):
            if time.time() > deadline:
                raise RuntimeError("not all instances have joined")
            time.sleep(0.2)

    def admin(self, line: str) -> str:
        """Retries the command while the instances are starting."""
        deadline = time.time() + START_SECONDS
        while True:
            try:
                return str(run([f"{self.program}-admin", "--at", self.managers, *line.split()]))
            except RuntimeError:
                if time.time() > deadline:
                    raise
                time.sleep(0.2)

    def stop(self) -> None:
        for instance in self.instances:
            instance.kill()
            instance.wait()
