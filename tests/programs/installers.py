"""Ways to install a program at a pinned version into an empty folder. None runs a package's install scripts."""

import re
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from harness.apt import private_apt
from harness.process import HarnessError, run


class Installer(Protocol):
    """`source` is the recipe's folder."""

    def key(self, source: Path) -> str:
        """Text that changes whenever the installation must be repeated."""

    def install(self, source: Path, target: Path) -> None: ...


class Preinstalled:
    """A program among the prerequisites, such as PostgreSQL's clients."""

    def key(self, source: Path) -> str:
        return ""

    def install(self, source: Path, target: Path) -> None:
        """There is nothing to install."""


@dataclass(frozen=True)
class Pip:
    """A virtual environment with the recipe's requirements.txt, which must pin every package."""

    # The packages that have no wheel.
    from_source: tuple[str, ...] = ()
    # Packages from conda-forge for the folder `runtime`, among them a newer Python than the machine's.
    runtime: str | None = None

    def key(self, source: Path) -> str:
        return f"{self.runtime or sys.version}\n{(source / 'requirements.txt').read_text()}"

    def install(self, source: Path, target: Path) -> None:
        if self.runtime:
            Conda(self.runtime).install(source, target / "runtime")
        run([target / "runtime/bin/python" if self.runtime else sys.executable, "-m", "venv", target])
        pip = [str(target / "bin/python"), "-m", "pip", "--disable-pip-version-check"]
        formats = ["--only-binary=:all:", *(f"--no-binary={name}" for name in self.from_source)]
        run([*pip, "install", "--no-deps", *formats, "--requirement", source / "requirements.txt"])
        run([*pip, "check"])


@dataclass(frozen=True)
class Conda:
    """Packages from conda-forge, separated by spaces, for versions that Debian lacks."""

    package: str

    def key(self, source: Path) -> str:
        return self.package

    def install(self, source: Path, target: Path) -> None:
        if not shutil.which("micromamba"):
            raise HarnessError(f"{source.name} needs micromamba to install {self.package}: install it")
        # micromamba refuses a folder that exists, even an empty one.
        if target.exists():
            target.rmdir()
        channel = ["--override-channels", "--channel=conda-forge"]
        run(["micromamba", "create", "--yes", "--prefix", target, *channel, *self.package.split()])


@dataclass(frozen=True)
class Npm:
    """node_modules for the recipe's package-lock.json. Write that with `--omit-lockfile-registry-resolved`.

    A program that needs an older Node.js than ours names the major version, which comes from conda-forge. One whose
    peer dependencies conflict passes `--legacy-peer-deps` in `flags`, and writes the lock file with it.
    """

    node: int | None = None
    flags: tuple[str, ...] = ()

    def key(self, source: Path) -> str:
        return f"{self.node or ''}{(source / 'package-lock.json').read_text()}"

    def install(self, source: Path, target: Path) -> None:
        for name in ("package.json", "package-lock.json"):
            shutil.copy(source / name, target)
        run(
            ["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier", *self.flags],
            cwd=target,
        )
        if self.node:
            Conda(f"nodejs={self.node}").install(source, target / "runtime")
            (target / "bin").mkdir()
            (target / "bin/node").symlink_to(target / "runtime/bin/node")


@dataclass(frozen=True)
class Debian:
    """Debian 12 packages and the dependencies that the machine lacks, unpacked. No service is set up or started.

    Pin the upstream version only (`name=1.2.3-*`), because the archive drops a revision when the next one appears.
    Packages whose names match `private` are unpacked even if the machine has them.
    """

    packages: tuple[str, ...]
    private: str

    def key(self, source: Path) -> str:
        return repr(self)

    def install(self, source: Path, target: Path) -> None:
        states = run(["dpkg-query", "--show", "--showformat=${Package} ${db:Status-Status}\n"])
        present = set(re.findall(r"(?m)^(\S+) installed$", states))
        with private_apt("deb") as apt:
            plan = apt.get("install", "--simulate", "--no-install-recommends", *self.packages)
            wanted = [
                f"{name}={version}"
                for name, version in re.findall(r"(?m)^Inst (\S+) \((\S+)", plan)
                if name not in present or re.search(self.private, name)
            ]
            apt.get("download", *wanted)
            for archive in sorted(apt.folder.glob("*.deb")):
                run(["dpkg-deb", "--extract", archive, target])
