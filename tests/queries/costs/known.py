"""known.txt: the kinds of faults that Quorate is known to have, one on each line."""

from collections.abc import Iterable
from pathlib import Path

from harness.process import HarnessError

from .kinds import Kind

PATH = Path(__file__).with_name("known.txt")
_HEADER = """\
# The faults that `make costs` accepts: the fault, and the features of the smallest case that has it. To see a case as
# SQL, run `make costs ARGS="--features '…'"`. Rewrite this file with `make costs ARGS=--update`.
"""


def read(path: Path) -> set[Kind]:
    kinds = set()
    for number, line in enumerate(path.read_text().splitlines(), 1):
        if line and not line.startswith("#"):
            try:
                kinds.add(Kind.parse(line))
            except ValueError as error:
                raise HarnessError(f"{path}:{number}: {error}") from None
    return kinds


def write(path: Path, kinds: Iterable[Kind]) -> None:
    path.write_text(_HEADER + "".join(f"{line}\n" for line in sorted(map(str, kinds))))
