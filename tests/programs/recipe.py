"""The interface between the runner and a program's recipe.

A recipe is a package in recipes/ that defines `RECIPE` and registers checks with it. The checks of a program run in
the order of their definition, in one empty database and one scratch folder. The scratch folder starts as a copy of
the recipe's folder `project`, if there is one. A check fails by raising HarnessError.
"""

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from harness import process
from harness.ports import Ports, is_listening
from harness.process import HarnessError
from harness.servers import Database

from .installers import Installer

T = TypeVar("T")


class Context:
    """The database, installation, scratch folder and environment that the checks of one program share."""

    def __init__(
        self, database: Database, installation: Path, folder: Path, ports: Ports, cleanup: contextlib.ExitStack
    ) -> None:
        self.database = database
        self.installation = installation
        self.folder = folder
        self.ports = ports
        self._cleanup = cleanup
        binaries = [str(installation / part) for part in ("bin", "usr/bin", "usr/sbin", "node_modules/.bin")]
        libraries = [path for part in ("lib", "usr/lib") for path in installation.glob(f"{part}/*-linux-gnu*")]
        # Only PATH is inherited, so the user's settings cannot change a result.
        self.environment = database.variables | {
            "PATH": os.pathsep.join([*binaries, os.environ["PATH"]]),
            "LD_LIBRARY_PATH": os.pathsep.join(map(str, libraries)),
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "TZ": "UTC",
        }
        if (installation / "node_modules").exists():
            (folder / "node_modules").symlink_to(installation / "node_modules")

    def run(self, *command: str | Path, timeout: float = 300) -> str:
        """Runs a command in the scratch folder and returns its standard output."""
        return process.run(command, cwd=self.folder, env=self.environment, timeout=timeout)

    def use_perl_libraries(self) -> None:
        """Makes Perl find the modules of the installation's Debian packages."""
        patterns = ("usr/share/perl5", "usr/share/perl/5.*", "usr/lib/*/perl5/5.*", "usr/lib/*/perl/5.*")
        folders = [str(path) for pattern in patterns for path in sorted(self.installation.glob(pattern))]
        self.environment["PERL5LIB"] = os.pathsep.join(folders)

    def serve(self, port: int, *command: str | Path) -> None:
        """Starts a server that runs until the program's last check, and waits until it listens on `port`."""
        log = self.folder / f"server-{port}.log"
        self._cleanup.enter_context(
            process.service(command, log=log, ready=lambda: is_listening(port), env=self.environment)
        )

    def follow(self, source: Database, *command: str | Path) -> contextlib.AbstractContextManager[int]:
        """Runs a client of another database for the duration of a block."""
        environment = self.environment | source.variables
        return process.service(command, log=self.folder / "follow.log", ready=lambda: True, env=environment)

    def keep(self, resource: contextlib.AbstractContextManager[T]) -> T:
        """Enters a context manager, and leaves it after the program's last check."""
        return self._cleanup.enter_context(resource)

    def expect_sql(self, query: str, expected: str) -> None:
        """Checks the database's content through psql, independently of the program."""
        expect_equal(self.database.sql(query), expected, query)


Step = Callable[[Context], None]


@dataclass(frozen=True)
class Check:
    """A named step. It is skipped, and does not pass, if the step `after` has not passed."""

    name: str
    step: Step
    after: Step | None
    needs_grid: bool


@dataclass
class Recipe:
    installer: Installer
    checks: list[Check] = field(default_factory=list)

    def check(self, name: str, *, after: Step | None = None, needs_grid: bool = False) -> Callable[[Step], Step]:
        """A decorator that registers a check. passing.txt refers to the check by `name`.

        A check that `needs_grid` is left out on PostgreSQL.
        """

        def register(step: Step) -> Step:
            self.checks.append(Check(name, step, after, needs_grid))
            return step

        return register


def expect_equal(actual: object, expected: object, subject: str) -> None:
    if actual != expected:
        raise HarnessError(f"{subject}: expected {expected!r}, got {actual!r}")


def expect_in(part: str, text: str, subject: str) -> None:
    if part not in text:
        raise HarnessError(f"{subject}: {part!r} is missing from\n{text}")
