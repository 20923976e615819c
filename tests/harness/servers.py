"""A temporary Quorate grid or PostgreSQL server, and empty databases in it."""

import contextlib
import os
import re
import shutil
import signal
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from .ports import HOST, Ports
from .process import Command, HarnessError, client_environment, run, service

USER = "postgres"
# PostgreSQL refuses to run as root.
POSTGRES_ACCOUNT = "nobody" if os.geteuid() == 0 else None


@dataclass(frozen=True)
class Database:
    """The address of a database that accepts the superuser without a password."""

    port: int
    name: str

    @property
    def url(self) -> str:
        return f"postgresql://{USER}@{HOST}:{self.port}/{self.name}"

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables that direct a client to this database."""
        libpq = {"PGHOST": HOST, "PGPORT": str(self.port), "PGUSER": USER, "PGDATABASE": self.name}
        return libpq | {"DATABASE_URL": self.url}

    def sql(self, statement: str, **variables: str) -> str:
        """Runs a statement in a new session. Returns one line per row, with `|` between the columns."""
        command = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-c", statement, self.url]
        return run(command, env=client_environment() | variables, timeout=120).strip()


class Server(ABC):
    """A running server. `maintenance` is a database that always exists."""

    def __init__(self, maintenance: Database) -> None:
        self.maintenance = maintenance

    @contextlib.contextmanager
    def database(self, name: str) -> Iterator[Database]:
        """An empty database at READ COMMITTED. It is dropped after the block, unless the block raises."""
        self._create(name)
        yield Database(self.maintenance.port, name)
        self._drop(name)

    @abstractmethod
    def _create(self, name: str) -> None: ...

    @abstractmethod
    def _drop(self, name: str) -> None: ...


class Grid(Server):
    """A grid of `quorate demo`, whose output is in `log`."""

    def __init__(self, admin: Path, base_port: int, replica_sets: int, placement: str, log: Path) -> None:
        super().__init__(Database(base_port, "demo"))
        self._admin = [str(admin), "--at", f"{HOST}:{base_port + 10}"]
        # A number of replica sets implies hashing, also for binaries that lack the option.
        self._layout = [
            f"--replica-sets={replica_sets}",
            *([] if placement == "hash" else [f"--placement={placement}"]),
        ]
        self._log = log

    def sql_port(self, instance: int) -> int:
        return self.maintenance.port + instance - 1

    def kill(self, instance: int) -> None:
        """Ends an instance with SIGKILL. The demo starts it again."""
        pids = re.findall(rf"^instance{instance} .*?pid (\d+)", self._log.read_text(), re.MULTILINE)
        os.kill(int(pids[-1]), signal.SIGKILL)

    def redistribute(self, name: str, replica_sets: int) -> None:
        """Returns when the rows have moved. The grid refuses the change while an instance is down."""
        self._administer_with_retries("dbDistribute", name, f"--replica-sets={replica_sets}", "--apply")

    def move_leaders(self, name: str, instance: int) -> None:
        """Returns when the instance leads all replica sets of a database. The grid refuses while the instance lags."""
        self._administer_with_retries("dbSwitch", name, f"localhost.instance{instance}")

    def _administer_with_retries(self, *arguments: str) -> None:
        deadline = time.monotonic() + 60
        while True:
            try:
                return self._administer(*arguments)
            except HarnessError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.5)

    def _create(self, name: str) -> None:
        self._administer("dbCreate", name, "--isolation=readCommitted", *self._layout)
        self._administer("dbOpen", name)

    def _drop(self, name: str) -> None:
        self._administer("dbClose", name)
        self._administer("dbDisconnect", name, "--immediate")
        self._administer("dbUnload", name)
        self._administer("dbDestroy", name)

    def _administer(self, *arguments: str) -> None:
        run([*self._admin, *arguments, "--wait=120"], env=client_environment())


class _Postgres(Server):
    def _create(self, name: str) -> None:
        self.maintenance.sql(f'CREATE DATABASE "{name}"')

    def _drop(self, name: str) -> None:
        self.maintenance.sql(f'DROP DATABASE "{name}" WITH (FORCE)')


def demo(command: Command, log: Path, *, is_measured: bool = False) -> contextlib.AbstractContextManager[int]:
    """Runs a `quorate demo` command, and yields its pid once it is ready.

    A measured grid keeps the caller's environment, and its session too, because Linux may divide the CPU by session.
    It may also start slowly, under valgrind.
    """
    log.unlink(missing_ok=True)
    return service(
        [*command, "--no-shell"],
        log=log,
        ready=lambda: "ready" in log.read_text().splitlines(),
        env=None if is_measured else client_environment(),
        is_detached=not is_measured,
        start_timeout=1800 if is_measured else 120,
    )


@contextlib.contextmanager
def quorate(
    binary: Path, ports: Ports, *, instances: int, replica_sets: int, placement: str = "hash"
) -> Iterator[Grid]:
    """Runs `quorate demo`. Each new database gets `replica_sets` replica sets."""
    binary = binary.absolute()
    admin = binary.with_name("quorate-admin")
    for needed in (binary, admin):
        if not needed.is_file():
            raise HarnessError(f"{needed} does not exist: run `make build`, or correct --quorate")
    # The demo uses the ports from the base port up for SQL, from +10 for peers and from +20 for the console.
    base_port = ports.take(20 + instances)
    with tempfile.TemporaryDirectory(prefix="quorate-grid-") as folder:
        log = Path(folder, "demo.log")
        options = [f"--data={folder}/data", f"--base-port={base_port}", f"--instances={instances}"]
        with demo([binary, "demo", *options, "--memory-limit=512MiB"], log):
            yield Grid(admin, base_port, replica_sets, placement, log)


@contextlib.contextmanager
def postgres(ports: Ports, binaries: Path | None = None) -> Iterator[Server]:
    """Runs a private PostgreSQL server with Quorate's locale."""
    binaries = binaries or postgres_binaries()
    port = ports.take()
    with tempfile.TemporaryDirectory(prefix="quorate-postgres-") as folder:
        data = Path(folder, "data")
        initdb(binaries, data, "--no-sync", "--locale=C", "--lc-ctype=C.UTF-8")
        # Without autovacuum, plans and row order do not depend on timing.
        with postmaster(binaries, data, port, "--timezone=UTC", "--fsync=off", "--autovacuum=off", "--jit=off"):
            yield _Postgres(Database(port, "postgres"))


def initdb(binaries: Path, data: Path, *options: str) -> None:
    """Creates a data directory, and gives its parent to PostgreSQL's account."""
    if POSTGRES_ACCOUNT:
        shutil.chown(data.parent, POSTGRES_ACCOUNT)
    command: Command = [binaries / "initdb", "-D", data.name, "-U", USER, "--auth=trust", "--encoding=UTF8", *options]
    run(command, cwd=data.parent, env=client_environment(), user=POSTGRES_ACCOUNT)


def postmaster(binaries: Path, data: Path, port: int, *settings: str) -> contextlib.AbstractContextManager[int]:
    """Runs PostgreSQL on a data directory, and yields its pid once it accepts connections."""
    log = data.with_suffix(".log")
    address = [f"--port={port}", f"--listen_addresses={HOST}", "--unix_socket_directories="]
    return service(
        [binaries / "postgres", "-D", data.name, *address, *settings],
        log=log,
        ready=lambda: "ready to accept" in log.read_text(),
        env=client_environment(),
        user=POSTGRES_ACCOUNT,
        stop_signal=signal.SIGQUIT,
    )


def postgres_binaries() -> Path:
    """Prefers version 15, which Quorate follows. Debian keeps the server's binaries off the PATH."""
    for initdb in sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), key=lambda path: "15" not in path.parts):
        return initdb.parent
    if on_path := shutil.which("initdb"):
        return Path(on_path).parent
    raise HarnessError("the PostgreSQL server is not installed: run scripts/install-prerequisites programs")
