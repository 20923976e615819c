"""A grid of three instances that reach each other only through proxies, which can delay every byte."""

import asyncio
import contextlib
import socket
import statistics
import threading
import time

from local_grid import LocalGrid
from servers import free_ports

ECHOES = 41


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

    def echo_time(self, one_way: float) -> float:
        """Sets the delay, and returns the median seconds that a byte takes through a proxy and back."""
        self.one_way = one_way
        with socket.create_server(("127.0.0.1", 0)) as server:
            proxy = asyncio.run_coroutine_threadsafe(self.listen(0, server.getsockname()[1]), self.loop).result()
            self.listeners.append(proxy)
            with socket.create_connection(proxy.sockets[0].getsockname()) as near, server.accept()[0] as far:
                times = []
                for _ in range(ECHOES):
                    start = time.perf_counter()
                    near.sendall(b"x")
                    far.sendall(far.recv(1))
                    near.recv(1)
                    times.append(time.perf_counter() - start)
        return statistics.median(times)

    def close(self) -> None:
        for listener in self.listeners:
            self.loop.call_soon_threadsafe(listener.close)


class DelayedGrid(LocalGrid):
    """Clients connect directly, without a delay."""

    def __init__(self, program: str, folder: str, first_port: int) -> None:
        super().__init__(program, folder, first_port, instances=3)
        base = free_ports(3, self.http_ports[-1] + 1)
        self.advertised_ports = [*range(base, base + 3)]
        self.proxies = DelayProxies(dict(zip(self.advertised_ports, self.peer_ports, strict=True)))

    def stop(self) -> None:
        super().stop()
        self.proxies.close()
