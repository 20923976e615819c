"""Runs a mix of transactions from several clients, without think time.

The clients share the machine with the servers, so they must be cheap: one thread drives all connections through libpq's
asynchronous calls. Each prepared statement is one round trip, as in an ordinary application.
"""

import random
import select
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field

from psycopg import pq
from psycopg.pq.abc import PGconn, PGresult

from peers import BenchmarkError, Connection

# The name of a prepared statement, and its parameters.
Request = tuple[object, ...]
# The generator's result says whether the transaction committed.
Transaction = Generator[Request, PGresult, bool]

_RETRYABLE = (b"40001", b"40P01")
_STALL_SECONDS = 60


@dataclass(frozen=True)
class Workload:
    """`mix` has each transaction with its share. A transaction gets its client's index and a random generator."""

    statements: dict[str, str]
    mix: dict[str, tuple[Callable[[int, random.Random], Transaction], int]]


@dataclass
class Totals:
    """The transactions that ended within the measured time. Latencies are in seconds and include retries.

    `slowest` and `retries` also cover those that ended later, which tend to be the long ones.
    """

    seconds: float = 0
    client_cpu: float = 0
    slowest: float = 0
    latencies: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    retries: Counter[str] = field(default_factory=Counter)

    @property
    def transactions(self) -> int:
        return sum(map(len, self.latencies.values()))


class _Conflict(Exception):
    """The server rolled back the transaction, and a retry may succeed."""


class Clients:
    """`committed` counts all commits, including those outside the measured time."""

    def __init__(self, connections: list[Connection], workload: Workload) -> None:
        self.committed: Counter[str] = Counter()
        self._connections = connections
        self._mix = workload.mix
        self._rng = random.Random(1)
        self._deck = self._shuffled_mix()
        for connection in connections:
            for name, text in workload.statements.items():
                _check(connection.pgconn.prepare(name.encode(), text.encode()), name)

    def run(self, seconds: float, totals: Totals) -> None:
        """Adds to `totals`. Transactions that are in progress at the end are completed."""
        end, cpu_before = time.monotonic() + seconds, time.process_time()
        poll = select.poll()
        active: dict[int, tuple[PGconn, Generator[Request, PGresult, None]]] = {}
        last_sent: dict[int, str] = {}

        def send(socket: int, request: Request) -> None:
            last_sent[socket] = name = str(request[0])
            active[socket][0].send_query_prepared(name.encode(), [str(it).encode() for it in request[1:]])

        for client, connection in enumerate(self._connections):
            socket, work = connection.pgconn.socket, self._work(client, end, totals)
            active[socket] = (connection.pgconn, work)
            poll.register(socket, select.POLLIN)
            send(socket, next(work))
        results: dict[int, PGresult] = {}
        while active:
            if not (events := poll.poll(_STALL_SECONDS * 1000)):
                raise BenchmarkError(f"no response for {_STALL_SECONDS} s to {[last_sent[it] for it in active]}")
            for socket, _ in events:
                pgconn, work = active[socket]
                pgconn.consume_input()
                while not (busy := pgconn.is_busy()) and (result := pgconn.get_result()) is not None:
                    results[socket] = result
                if busy:
                    continue
                try:
                    try:
                        _check(results[socket], last_sent[socket])
                    except _Conflict as conflict:
                        send(socket, work.throw(conflict))
                    else:
                        send(socket, work.send(results[socket]))
                except StopIteration:
                    poll.unregister(socket)
                    del active[socket]
        totals.seconds += seconds
        totals.client_cpu += time.process_time() - cpu_before

    def _work(self, client: int, end: float, totals: Totals) -> Generator[Request, PGresult, None]:
        while True:
            name, seed, start = next(self._deck), self._rng.getrandbits(32), time.monotonic()
            retries = 0
            while True:
                try:
                    committed = yield from self._mix[name][0](client, random.Random(seed))
                    break
                except _Conflict:
                    retries += 1
                    yield ("rollback",)
            self.committed[name] += committed
            now = time.monotonic()
            totals.retries[name] += retries
            totals.slowest = max(totals.slowest, now - start)
            if now > end:
                return
            totals.latencies[name].append(now - start)

    def _shuffled_mix(self) -> Iterator[str]:
        """Each pass through the deck has exactly the shares of the mix."""
        deck = [name for name, (_, share) in self._mix.items() for _ in range(share)]
        while True:
            self._rng.shuffle(deck)
            yield from deck


def _check(result: PGresult, statement: str) -> None:
    if result.status == pq.ExecStatus.FATAL_ERROR:
        state = result.error_field(pq.DiagnosticField.SQLSTATE) or b""
        if state in _RETRYABLE:
            raise _Conflict
        raise BenchmarkError(f"statement {statement} failed: {state.decode()} {result.get_error_message()}")
