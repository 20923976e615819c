"""The check that a consumer of logical replication misses nothing when its gateway dies and rows move.

The consumer connects through a proxy, as it would through a load balancer. The proxy stalls the stream inside one
large transaction, so the gateway is killed there however fast the consumer is.
"""

import contextlib
import shutil
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import servers
from harness.ports import HOST
from harness.process import HarnessError
from harness.servers import Database

from .recipe import Context
from .subscriber import until

TABLE = "CREATE TABLE item (id int PRIMARY KEY, body text)"
SLOT = "feed"
# The large transaction has 20 times the bytes after which the proxy stalls.
LARGE_ROWS, ROW_BYTES, STALL_BYTES = 400, 10_000, 200_000

Received = Callable[[], set[int]]
"""Returns the ids of the rows that the consumer has received."""
Consumer = Callable[[Database], contextlib.AbstractContextManager[Received]]
"""Creates the slot SLOT and follows it. The publication `items` exists."""


class Proxy:
    """Forwards each new connection to the port `target`."""

    def __init__(self, port: int, target: int) -> None:
        self.target = target
        self.has_stalled = threading.Event()
        self._bytes_left: int | None = None
        self._listener = socket.create_server((HOST, port))
        threading.Thread(target=self._accept, daemon=True).start()

    def stall_after(self, size: int) -> None:
        """The connection that passes this many more bytes from the server loses the rest, until the server is gone."""
        self._bytes_left = size

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection((HOST, self.target)) as server:
            threading.Thread(target=self._upload, args=(client, server), daemon=True).start()
            is_stalled = False
            with contextlib.suppress(OSError):
                while data := server.recv(16384):
                    if self._bytes_left is not None:
                        self._bytes_left -= len(data)
                        if self._bytes_left < 0:
                            self._bytes_left, is_stalled = None, True
                            self.has_stalled.set()
                    if not is_stalled:
                        client.sendall(data)
            client.shutdown(socket.SHUT_RDWR)

    @staticmethod
    def _upload(client: socket.socket, server: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := client.recv(16384):
                server.sendall(data)
            server.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def subscription(replica: Database, source: Database) -> Iterator[Received]:
    """A PostgreSQL server as the consumer. Its primary key refuses a row that arrives twice."""
    replica.sql(TABLE)
    replica.sql(f"CREATE SUBSCRIPTION {SLOT} CONNECTION '{source.url}' PUBLICATION items WITH (copy_data = false)")
    yield lambda: set(map(int, replica.sql("SELECT id FROM item").split()))
    replica.sql(f"DROP SUBSCRIPTION {SLOT}")


@contextlib.contextmanager
def script(context: Context, source: Database) -> Iterator[Received]:
    """The recipe's follow.py as the consumer. It appends each row's id to ids.txt."""
    file = context.folder / "ids.txt"
    file.touch()
    with context.follow(source, "python", "follow.py"):
        yield lambda: set(map(int, file.read_text().split()))


@contextlib.contextmanager
def _writing(database: Database, first: int) -> Iterator[None]:
    """Commits small transactions during the block. Those that fail are left out: the table decides what must arrive."""
    has_ended = threading.Event()

    def write() -> None:
        number = first
        while not has_ended.wait(0.1):
            with contextlib.suppress(HarnessError):
                database.sql(f"INSERT INTO item SELECT generate_series({number}, {number + 4})")
            number += 5

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        has_ended.set()
        writer.join()


def check(context: Context, consumer: Consumer) -> None:
    """Kills the consumer's gateway inside a transaction, and goes from 3 to 5 to 2 replica sets under writes."""
    binary = shutil.which("quorate")
    if not binary:
        raise HarnessError("quorate is not on the PATH")
    with servers.quorate(Path(binary), context.ports, instances=3, replica_sets=3) as grid:
        direct = grid.maintenance
        direct.sql(f"{TABLE} DISTRIBUTE BY HASH (id); CREATE PUBLICATION items FOR TABLE item")
        port = context.ports.take()
        with contextlib.closing(Proxy(port, grid.sql_port(3))) as proxy, consumer(Database(port, "demo")) as received:

            def catch_up() -> None:
                stored = set(map(int, direct.sql("SELECT id FROM item").split()))
                until("the consumer has every row, and no other", lambda: received() == stored)

            is_streaming = f"SELECT count(confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = '{SLOT}'"
            until("the slot is in use", lambda: direct.sql(f"{is_streaming} AND active") == "1")
            direct.sql("INSERT INTO item VALUES (0)")
            catch_up()
            proxy.stall_after(STALL_BYTES)
            direct.sql(f"INSERT INTO item SELECT i, repeat('x', {ROW_BYTES}) FROM generate_series(1, {LARGE_ROWS}) i")
            until("the stream is inside the large transaction", proxy.has_stalled.is_set)
            proxy.target = grid.sql_port(2)
            with _writing(direct, LARGE_ROWS + 1):
                grid.kill(3)
                for sets in (5, 2):
                    grid.redistribute("demo", sets)
            direct.sql("INSERT INTO item VALUES (-1)")
            catch_up()
