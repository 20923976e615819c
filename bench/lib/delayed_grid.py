"""A grid of three instances that reach each other only through proxies, which can delay every byte."""

import asyncio
import contextlib
import subprocess
import threading
import time

from servers import Server, free_ports, run

START_SECONDS = 120


class DelayProxies:
    """Forwards ports on a thread of its own. Each byte is passed on `one_way` seconds after it arrived."""

    def __init__(self, targets: dict[int, int]) -> None:
        self.one_way = 0.0
        self.loop = asyncio.new_event_loop()
        # The loop keeps only weak references to tasks.
        self.connections: set[asyncio.Task[object] | None] = set()
        self.listeners = [self.loop.run_until_complete(self.listen(port, target)) for port, target in targets.items()]
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    async def listen(self, port: int, target: int) -> asyncio.Server:
        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.connections.add(asyncio.current_task())
            with contextlib.suppress(OSError), contextlib.closing(writer):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target)
                await asyncio.gather(self.forward(reader, far_writer), self.forward(far_reader, writer))
            self.connections.discard(asyncio.current_task())

        return await asyncio.start_server(connect, "127.0.0.1", port)

    async def forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        pending: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def receive() -> None:
            with contextlib.suppress(OSError):
                while data := await reader.read(1 << 16):
                    pending.put_nowait((self.loop.time() + self.one_way, data))
            pending.put_nowait((0, b""))

        async def send() -> None:
            with contextlib.closing(writer):
                while (item := await pending.get())[1]:
                    await asyncio.sleep(item[0] - self.loop.time())
                    writer.write(item[1])
                    await writer.drain()

        await asyncio.gather(receive(), send())

    def close(self) -> None:
        for listener in self.listeners:
            self.loop.call_soon_threadsafe(listener.close)


class DelayedGrid(Server):
    """Clients connect directly, without a delay."""

    name, user, database = "quorate", "quorate", "bench"

    def __init__(self, program: str, folder: str, first_port: int) -> None:
        self.program, self.folder = program, folder
        base = free_ports(9, first_port)
        self.ports, self.peer_ports, self.proxy_ports = ([*range(base + at, base + at + 3)] for at in (0, 3, 6))
        self.proxies = DelayProxies(dict(zip(self.proxy_ports, self.peer_ports)))
        self.managers = ",".join(f"127.0.0.1:{port}" for port in self.proxy_ports)
        self.instances: list[subprocess.Popen[bytes]] = []

    def start(self, replica_sets: int) -> None:
        for number, (sql, peer, proxy) in enumerate(zip(self.ports, self.peer_ports, self.proxy_ports), 1):
            options = {
                "host": f"host{number}",
                "data": f"{self.folder}/{number}",
                "roles": "data,management",
                "sql-listen": f"127.0.0.1:{sql}",
                "peer-listen": f"127.0.0.1:{peer}",
                "peer-address": f"127.0.0.1:{proxy}",
                "management-peers": self.managers,
            }
            command = [self.program, "start", "--exit-with-parent", "--single-host"]
            command += [f"--{name}={value}" for name, value in options.items()]
            with open(f"{self.folder}/{number}.log", "w", encoding="utf-8") as log:
                self.instances.append(subprocess.Popen(command, stdin=subprocess.PIPE, stderr=log))
        self.roots = [instance.pid for instance in self.instances]
        self.admin("gridCreate bench")
        self.admin(f"dbCreate bench --replica-sets {replica_sets} -wait")
        self.admin("dbOpen bench -wait")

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
        self.proxies.close()
