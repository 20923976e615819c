"""The parts that the commands for answers and for costs share: the choice of servers, and the exit status."""

import argparse
import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals

from .session import SqlError


def add_server_options(parser: argparse.ArgumentParser) -> None:
    tested = parser.add_mutually_exclusive_group(required=True)
    tested.add_argument("--quorate", type=Path, metavar="BINARY", help="quorate-admin must be in the same folder")
    tested.add_argument("--quorate-url", metavar="URL", help="use a running grid")
    tested.add_argument("--self-test", action="store_true", help="compare PostgreSQL with itself under other plans")
    parser.add_argument("--postgres-url", metavar="URL", help="use a running PostgreSQL")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--instances", type=int, default=1, metavar="N", help="the size of the grid (default: 1)")


@contextlib.contextmanager
def server_urls(arguments: argparse.Namespace) -> Iterator[tuple[str, str | None]]:
    """Starts the servers that are not running. Yields the URLs of PostgreSQL and, except in a self-test, of Quorate."""
    ports = Ports(arguments.base_port)
    with contextlib.ExitStack() as cleanup:
        postgres_url = arguments.postgres_url or cleanup.enter_context(servers.postgres(ports)).maintenance.url
        quorate_url = arguments.quorate_url
        if arguments.quorate:
            grid = servers.quorate(arguments.quorate, ports, instances=arguments.instances, replica_sets=3)
            quorate_url = cleanup.enter_context(cleanup.enter_context(grid).database("queries")).url
        yield postgres_url, quorate_url


def run(main: Callable[[], int]) -> None:
    exit_on_signals()
    try:
        sys.exit(main())
    except (HarnessError, SqlError) as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
