"""Moves a database from PostgreSQL to Quorate and back with pg_dump, and compares schemas and rows."""

import difflib
import re
import tempfile
from pathlib import Path

from harness.process import HarnessError, client_environment, run
from harness.servers import Database, Server

COPY_BLOCK = re.compile(r"(?ms)^(COPY [^\n]* FROM stdin;\n)(.*?)^\\\.\n")
# The server's version, and a key that pg_dump draws for each run.
VARYING_LINE = re.compile(r"(?m)^(-- Dumped from database version|\\restrict|\\unrestrict) .*\n")


def check(source: Database, grid: Server, postgres: Server) -> None:
    """Raises HarnessError if a restore fails, or if the database comes back changed."""
    original = dump(source)
    with (
        grid.database(f"{source.name}_moved") as moved,
        postgres.database(f"{source.name}_returned") as returned,
        postgres.database(f"{source.name}_control") as control,
    ):
        restore(original, moved)
        restore(dump(moved), returned)
        # A restore changes how PostgreSQL itself prints some expressions, so the control is restored too.
        restore(original, control)
        expect_same(dump(returned), dump(control), "the database that came back")


def expect_same(actual: str, expected: str, subject: str) -> None:
    if difference := "".join(difflib.unified_diff(normalize(expected), normalize(actual), "expected", "actual")):
        raise HarnessError(f"{subject} differs\n{difference}")


def dump(database: Database) -> str:
    return run(["pg_dump", database.url], env=client_environment())


def restore(script: str, database: Database) -> None:
    with tempfile.TemporaryDirectory(prefix="quorate-dump-") as folder:
        file = Path(folder, "dump.sql")
        file.write_text(script)
        run(["psql", "-Xq", "-v", "ON_ERROR_STOP=1", "-f", file, database.url], env=client_environment())


def normalize(script: str) -> list[str]:
    """The lines of a dump, with each table's rows sorted."""
    ordered = COPY_BLOCK.sub(lambda block: block[1] + "\n".join(sorted(block[2].split("\n"))) + "\n", script)
    return VARYING_LINE.sub("", ordered).splitlines(keepends=True)
