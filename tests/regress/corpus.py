"""The selection of PostgreSQL's regression files, and their download from Debian's source package."""

import hashlib
import re
import sys
from dataclasses import dataclass
from pathlib import Path

from harness.apt import private_apt
from harness.cache import cached
from harness.process import HarnessError, run

from .script import Statement, split

PACKAGE = "postgresql-15"
VERSION = "15.18"

_TYPES = """
    boolean char name varchar text int2 int4 int8 oid float4 float8 bit numeric numerology uuid enum strings regex
    date time timetz timestamp timestamptz interval horology inet arrays rowtypes domain json jsonb
"""
_QUERIES = """
    comments expressions select select_distinct select_distinct_on select_implicit select_having subselect union case
    join aggregates groupingsets window with limit tsrf rangefuncs functional_deps portals prepare errors
"""
_DML = "insert insert_conflict update delete returning merge copy2 copyselect copydml truncate transactions"
_DDL = """
    create_table create_table_like select_into create_view alter_table constraints foreign_key identity generated
    sequence drop_if_exists temp
"""
_ROUTINES = "updatable_views matview create_function_sql create_procedure plpgsql triggers rowsecurity"
FILES = f"{_TYPES} {_QUERIES} {_DML} {_DDL} {_ROUTINES}".split()

# Files that query the tables of other files, besides those of test_setup.
_DEPENDENCIES = {"horology": ("time", "timetz", "date", "timestamp", "timestamptz", "interval")}

# Some queries are quadratic without indexes, which PostgreSQL's own schedule creates in a file that is not run here.
_INDEXES = "".join(
    f"CREATE INDEX ON {table} ({column});" for table in ("onek", "tenk1") for column in ("unique1", "unique2")
)

_SETUP_SUBJECT = re.compile(r"(?:create (?:index on|operator class|\w+)|insert into|copy|vacuum(?: analyze)?) (\w+)")


@dataclass(frozen=True)
class RegressionFile:
    name: str
    digest: str
    setup: list[Statement]
    """Statements that run first and are not counted."""
    statements: list[Statement]


def download() -> Path:
    """Returns the cache folder that holds sql/ and data/."""
    members = ["*/src/test/regress/sql", "*/src/test/regress/data"]
    return cached("regress/files", f"{PACKAGE} {VERSION}", lambda target: _unpack_source(target, members))


def download_specs() -> Path:
    """Returns the cache folder that holds the isolation specs."""
    members = ["*/src/test/isolation/specs"]
    return cached("regress/specs", f"{PACKAGE} {VERSION}", lambda target: _unpack_source(target, members)) / "specs"


def load(folder: Path, name: str) -> RegressionFile:
    def path(file: str) -> Path:
        return folder / "sql" / f"{file}.sql"

    def read(file: str) -> list[Statement]:
        try:
            return split(path(file).read_text(encoding="utf-8"), {"PG_ABS_SRCDIR": str(folder)})
        except HarnessError as error:
            raise HarnessError(f"{path(file)}: {error}") from None

    statements = read(name)
    dependencies = [statement for file in _DEPENDENCIES.get(name, ()) for statement in read(file)]
    setup = _needed_setup(read("test_setup") + split(_INDEXES), dependencies + statements) + dependencies
    return RegressionFile(name, hashlib.sha256(path(name).read_bytes()).hexdigest()[:12], setup, statements)


def _needed_setup(setup: list[Statement], statements: list[Statement]) -> list[Statement]:
    """Leaves out the objects that no statement names. Loading all tables for each file would dominate the run time."""
    names = {token for statement in statements for token in statement.tokens}
    needed = []
    for statement in reversed(setup):
        subject = _SETUP_SUBJECT.match(" ".join(statement.tokens))
        if not subject or subject[1] in names:
            needed.append(statement)
            names.update(statement.tokens)
    return needed[::-1]


def _unpack_source(target: Path, patterns: list[str]) -> None:
    with private_apt("deb-src") as apt:
        offered = re.findall(r"(?m)^Version: (\S+)", apt.cache("showsrc", "--only-source", PACKAGE))
        if not offered:
            raise HarnessError(f"no apt source offers {PACKAGE}: this download needs Debian 12{apt.update_errors}")
        # Debian drops old minor versions. Most files are the same in the next one, and their digests tell which.
        version = min(offered, key=lambda candidate: not candidate.startswith(f"{VERSION}-"))
        if not version.startswith(f"{VERSION}-"):
            print(f"Debian no longer offers {PACKAGE} {VERSION}; using {version}.", file=sys.stderr)
        apt.get("source", "--download-only", "--only-source", f"{PACKAGE}={version}")
        (archive,) = apt.folder.glob("*.orig.tar.*[!c]")
        members = ["--wildcards", *patterns]
        run(["tar", "--extract", "--no-same-owner", "--strip-components=4", "--file", archive, *members], cwd=target)
