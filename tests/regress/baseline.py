"""equal.txt: per file, its digest and the numbers of the statements that are equal."""

import itertools
import textwrap
from dataclasses import dataclass
from pathlib import Path

_HEADER = """\
# The statements of PostgreSQL's regression files that Quorate answers as PostgreSQL does: file, start of its SHA-256,
# and statement numbers. Rewrite this file with `make regress ARGS=--update`.
"""


@dataclass(frozen=True)
class Entry:
    digest: str
    equal: frozenset[int]


def read(path: Path) -> dict[str, Entry]:
    entries = {}
    # An indented line continues the line before it.
    for line in path.read_text().replace("\n ", " ").splitlines():
        if line and not line.startswith("#"):
            name, digest, *ranges = line.split()
            entries[name] = Entry(digest, frozenset(number for text in ranges for number in _parse_range(text)))
    return entries


def write(path: Path, entries: dict[str, Entry]) -> None:
    lines = (f"{name} {entry.digest} {format_ranges(entry.equal)}" for name, entry in sorted(entries.items()))
    wrapped = (textwrap.fill(line, 120, subsequent_indent="  ", break_on_hyphens=False) for line in lines)
    path.write_text(_HEADER + "".join(f"{text}\n" for text in wrapped))


def format_ranges(numbers: frozenset[int]) -> str:
    """For example `1-3 5 7-8`."""
    ranges = []
    for _, group in itertools.groupby(enumerate(sorted(numbers)), lambda pair: pair[1] - pair[0]):
        first, *rest = (number for _, number in group)
        ranges.append(f"{first}-{rest[-1]}" if rest else str(first))
    return " ".join(ranges)


def _parse_range(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)
