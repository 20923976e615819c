"""known_differences.txt: for each seed whose schedule differs, the signature of its first difference.

An entry excuses one outcome of one schedule. A list of kinds would also excuse every new fault of a listed kind.
"""

from collections.abc import Mapping
from pathlib import Path

_HEADER = """\
# The generated schedules in which Quorate differs from PostgreSQL: seed, digest of the steps and outcomes, and kind.
# `make schedules ARGS="--seed N --seeds 1 --shrink-known"` shows one, and `ARGS=--update` rewrites the entries of the
# seeds that it runs. A change of the generator changes the schedules of all seeds.
"""


def read(path: Path) -> dict[int, str]:
    lines = (line.partition(" ") for line in path.read_text().splitlines() if line and not line.startswith("#"))
    return {int(seed): signature for seed, _, signature in lines}


def write(path: Path, signatures: Mapping[int, str]) -> None:
    path.write_text(_HEADER + "".join(f"{seed} {signature}\n" for seed, signature in sorted(signatures.items())))
