"""A grid and a PostgreSQL for the benchmarks that are their own clients: started here, or given by URL."""

import argparse
import contextlib
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NoReturn

import psycopg
from psycopg.rows import TupleRow

import servers
from harness.process import exit_on_signals

Connection = psycopg.Connection[TupleRow]

# The grid has settled when it uses less than so many cores for so long.
QUIET_CORES, QUIET_SECONDS = 0.15, 2
SETTLE_SECONDS_MAX = 600


class BenchmarkError(Exception):
    """The benchmark has no valid result. The message is meant for the user."""


@dataclass(frozen=True)
class Peer:
    """`urls` has one URL for each gateway. `server` is set if it was started here."""

    name: str
    urls: list[str]
    server: servers.Server | None = None

    @property
    def grid(self) -> servers.Quorate | None:
        return self.server if isinstance(self.server, servers.Quorate) else None

    def connect(self, isolation: str = "read committed", gateway: int = 0) -> Connection:
        connection = psycopg.connect(self.urls[gateway % len(self.urls)], autocommit=True)
        connection.execute(f"SET default_transaction_isolation = '{isolation}'")
        return connection


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def argument_parser(name: str, description: str | None) -> argparse.ArgumentParser:
    """A parser with the options that `started` needs."""
    parser = argparse.ArgumentParser(
        prog=f"bench/{name}", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    group = parser.add_argument_group("servers")
    grid = group.add_mutually_exclusive_group(required=True)
    grid.add_argument("--quorate", metavar="BINARY", help="start a grid with this binary")
    grid.add_argument("--quorate-url", metavar="URL", action="append", help="use a running grid; once for each gateway")
    group.add_argument("--postgres-url", metavar="URL", help="use a running PostgreSQL")
    group.add_argument("--instances", type=positive, default=3, metavar="N", help="default: 3")
    group.add_argument("--replica-sets", type=positive, default=3, metavar="N", help="default: 3")
    group.add_argument("--placement", choices=("hash", "auto"), default="hash", help="of the database (default: hash)")
    group.add_argument("--leader-lease", action="store_true", help="turn quorate.leader_lease on for the database")
    group.add_argument("--base-port", type=int, default=15000, metavar="N", help="search for free ports from here")
    group.add_argument("--data", metavar="DIR", help="where to create the servers' temporary directory")
    return parser


def parse_with_load_options(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Adds the options of a benchmark that loads tables and compares statements, and parses the command line."""
    parser.add_argument("--settle", type=float, default=30, metavar="S", help="least wait after the load (default: 30)")
    parser.add_argument("--no-load", action="store_true", help="the running servers already have the tables")
    parser.add_argument("--analyze", action="store_true", help="run ANALYZE on Quorate too")
    parser.add_argument("--explain", action="store_true", help="print Quorate's plan for each statement")
    arguments = parser.parse_intermixed_args()
    if arguments.no_load and not (arguments.quorate_url and arguments.postgres_url):
        parser.error("--no-load needs --quorate-url and --postgres-url")
    return arguments


@contextlib.contextmanager
def started(arguments: argparse.Namespace) -> Iterator[tuple[Peer, Peer]]:
    """Yields PostgreSQL and Quorate. Started here, they have equal caches, and PostgreSQL two synchronous standbys."""
    with contextlib.ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-bench-", dir=arguments.data))
        # Under root, PostgreSQL runs as another user.
        os.chmod(folder, 0o755)

        def start(server: servers.Postgres | servers.Quorate) -> list[str]:
            server.first_port = arguments.base_port
            cleanup.callback(server.stop)
            server.start()
            return server.urls

        if arguments.postgres_url:
            postgres = Peer("PostgreSQL", [arguments.postgres_url])
        else:
            primary = servers.Postgres(f"{folder}/postgres")
            postgres = Peer("PostgreSQL", start(primary), primary)
        if arguments.quorate_url:
            quorate = Peer("Quorate", arguments.quorate_url)
        else:
            shape, limit = (arguments.instances, arguments.replica_sets), servers.EQUAL_CACHE_MEMORY_LIMIT_MIB
            grid = servers.Quorate(arguments.quorate, f"{folder}/quorate", *shape, memory_limit_mib=limit)
            quorate = Peer("Quorate", start(grid), grid)
        if arguments.placement == "auto":
            with quorate.connect() as connection:
                connection.execute(f"ALTER DATABASE {connection.info.dbname} PLACEMENT auto".encode())
        if arguments.leader_lease:
            with quorate.connect() as connection:
                connection.execute(f"ALTER DATABASE {connection.info.dbname} SET quorate.leader_lease = on".encode())
        yield postgres, quorate


def settle(quorate: Peer, seconds: float) -> None:
    """Pauses after a load, and longer while the grid is still installing rows and compacting."""
    start = time.monotonic()
    time.sleep(seconds)
    while quorate.grid and time.monotonic() < start + SETTLE_SECONDS_MAX:
        before = quorate.grid.cpu()
        time.sleep(QUIET_SECONDS)
        if quorate.grid.cpu() - before < QUIET_CORES * QUIET_SECONDS:
            break
    else:
        print("The grid may still be busy")
    print(f"Paused for {time.monotonic() - start:.0f} s after the load", flush=True)


def run(benchmark: Callable[[], bool]) -> NoReturn:
    """Exits with 0 if the benchmark meets its target, 1 if it misses it, and 2 if it has no result."""
    exit_on_signals()
    try:
        sys.exit(0 if benchmark() else 1)
    except (BenchmarkError, psycopg.Error, OSError, RuntimeError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        sys.exit(130)


def verdict(met: bool) -> str:
    return "met" if met else "MISSED"
