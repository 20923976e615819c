"""Downloads from the machine's own apt sources, without root and without changing the system.

Package lists and sources live in a temporary folder. Keys, proxies and credentials remain the system's.
"""

import contextlib
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from .process import HarnessError, run

_CONFIGURATION = """
Dir::Etc::SourceList "/dev/null";
Dir::Etc::SourceParts "{folder}/sources";
Dir::State::Lists "{folder}/lists";
Dir::State::status "{folder}/status";
Dir::Cache "{folder}/cache";
Acquire::Languages "none";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""


class Apt:
    """An apt that believes that no package is installed. Downloads go to `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.update_errors = ""

    def get(self, *arguments: str) -> str:
        return self._run("apt-get", "--quiet", *arguments)

    def cache(self, *arguments: str) -> str:
        return self._run("apt-cache", *arguments)

    def _run(self, program: str, *arguments: str) -> str:
        command = [program, "-c", str(self.folder / "apt.conf"), *arguments]
        try:
            return run(command, cwd=self.folder, env={**os.environ, "LC_ALL": "C"})
        except HarnessError as error:
            raise HarnessError(f"{error}{self.update_errors}") from None


@contextlib.contextmanager
def private_apt(kind: Literal["deb", "deb-src"]) -> Iterator[Apt]:
    """An apt with fresh lists of binary packages (`deb`) or source packages (`deb-src`)."""
    if not shutil.which("apt-get"):
        raise HarnessError("apt-get is missing: this download needs Debian 12")
    with tempfile.TemporaryDirectory(prefix="quorate-apt-") as name:
        folder = Path(name)
        # As root, apt downloads as the user _apt.
        folder.chmod(0o755)
        for part in ("sources", "lists/partial", "cache/archives/partial"):
            (folder / part).mkdir(parents=True)
        (folder / "status").touch()
        (folder / "apt.conf").write_text(_CONFIGURATION.format(folder=folder))
        for number, source in enumerate(_system_sources()):
            copy = folder / "sources" / f"{number}{source.suffix}"
            # A source's address can contain a password.
            copy.touch(0o600)
            copy.write_text(re.sub(r"(?m)^[ \t]*deb(?=\s)|(?<=^Types:).*", f" {kind}", source.read_text()))
        apt = Apt(folder)
        try:
            apt.get("update")
        except HarnessError as error:
            # An unrelated source may be down or have no source packages. This matters only if a later step fails.
            apt.update_errors = f"\nBefore that, {error}"
        yield apt


def _system_sources() -> list[Path]:
    main, parts = (
        Path(run(["apt-config", "shell", "VALUE", option]).strip().removeprefix("VALUE=").strip("'"))
        for option in ("Dir::Etc::SourceList/f", "Dir::Etc::SourceParts/d")
    )
    return [path for path in (main, *sorted(parts.glob("*.list")), *sorted(parts.glob("*.sources"))) if path.is_file()]
