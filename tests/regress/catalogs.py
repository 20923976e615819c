"""The command line of `make catalogs`: compares how Quorate and PostgreSQL describe themselves.

It compares the catalogs and their columns, the settings, the signatures and volatility of functions, and the rows
that describe a sample schema. The result must equal `catalog_differences.txt`, so that a new difference is a decision.
Likewise `missing.txt` must list what Quorate lacks altogether.
With `--postgres-18`, only the rows are compared, for a database that reports that version.
"""

import argparse
import difflib
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

from harness import servers
from harness.ports import Ports
from harness.process import HarnessError, exit_on_signals
from harness.servers import Database
from regress import catalog_values, missing
from regress.missing import Described

KNOWN = Path(__file__).with_name("catalog_differences.txt")
MISSING = KNOWN.with_name("missing.txt")
KNOWN_18 = KNOWN.with_name("catalog_differences_18.txt")
HEADER = "# How Quorate's catalogs differ from PostgreSQL {}'s. `make catalogs ARGS=--update` writes this file.\n"
# Each query gives an object, one of its members, and what is compared of that member.
COLUMNS = """
    SELECT n.nspname || '.' || c.relname, a.attname, format_type(coalesce(nullif(t.typbasetype, 0), t.oid), NULL)
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
        JOIN pg_type t ON t.oid = a.atttypid
    WHERE n.nspname IN ('pg_catalog', 'information_schema') AND c.relkind IN ('r', 'v') AND a.attnum > 0"""
SETTINGS = "SELECT name, 'type', vartype FROM pg_settings"
# Functions that take or return PostgreSQL's internal types, or that implement an operator, are not called from SQL.
FUNCTIONS = """
    SELECT proname, '(' || coalesce((
        SELECT string_agg(format_type(type, NULL), ',' ORDER BY n)
        FROM unnest(proargtypes::oid[]) WITH ORDINALITY AS a (type, n)), '') || ')',
        format_type(prorettype, NULL) || '/' || provolatile::text
    FROM pg_proc p
    WHERE pronamespace = 'pg_catalog'::regnamespace
        AND NOT (proargtypes::oid[] || prorettype) && ARRAY[2275, 2281]::oid[]
        AND p.oid NOT IN (SELECT oprcode::oid FROM pg_operator WHERE obj_description(oprcode, 'pg_proc') ~ '^implem')
        AND p.oid NOT IN (SELECT typsend::oid FROM pg_type)"""
SUBJECTS = {"Catalogs": COLUMNS, "Settings": SETTINGS, "Functions": FUNCTIONS}


def describe(database: Database, query: str) -> Described:
    described: Described = {}
    for line in database.sql(query).splitlines():
        name, member, value = line.split("|")
        described.setdefault(name.removeprefix("pg_catalog."), {})[member] = value
    return described


def wrapped(words: list[str], first: str = "") -> str:
    return textwrap.fill(" ".join(words), 120, initial_indent=first, subsequent_indent="    " if first else "")


def differences(subject: str, own: Described, theirs: Described) -> Iterator[str]:
    yield f"\n## {subject} with missing (-) or different (Quorate's <> PostgreSQL's) parts\n"
    for name in sorted(theirs.keys() & own.keys()):
        parts = [
            f"{member}:{own[name][member]}<>{value}" if member in own[name] else f"-{member}"
            for member, value in sorted(theirs[name].items())
            if own[name].get(member) != value
        ]
        if parts:
            yield wrapped(parts, f"{name}: ")


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/regress/run catalogs", description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True, metavar="BINARY")
    parser.add_argument("--update", action="store_true", help=f"write the result to {KNOWN.name} and {MISSING.name}")
    parser.add_argument("--base-port", type=int, metavar="N", help="search for free ports from here (default: random)")
    parser.add_argument("--postgres-18", type=Path, metavar="DIRECTORY", help="the binaries of PostgreSQL 18")
    parser.add_argument("--verbose", action="store_true", help="show every row that differs")
    arguments = parser.parse_args()
    version, known_file = (18, KNOWN_18) if arguments.postgres_18 else (15, KNOWN)
    exit_on_signals()
    ports = Ports(arguments.base_port)
    lines: list[str] = []
    results: dict[Path, str] = {}
    with (
        servers.quorate(arguments.quorate, ports, instances=1, replica_sets=1) as grid,
        servers.postgres(ports, arguments.postgres_18) as reference,
        grid.database("catalogs") as quorate,
        reference.database("catalogs") as postgres,
    ):
        if arguments.postgres_18:
            quorate.sql("ALTER DATABASE catalogs SET quorate.postgres_version = 18")
        else:
            described = {name: (describe(quorate, it), describe(postgres, it)) for name, it in SUBJECTS.items()}
            for subject, (own, theirs) in described.items():
                lines.extend(differences(subject, own, theirs))
            results[MISSING] = missing.report(quorate, postgres, described)
        lines.extend(catalog_values.compare(quorate, postgres, is_verbose=arguments.verbose))
    results[known_file] = HEADER.format(version) + "\n".join(lines) + "\n"
    changes: list[str] = []
    for file, found in results.items():
        if arguments.update:
            file.write_text(found, encoding="utf-8")
        known = file.read_text(encoding="utf-8")
        changes.extend(difflib.unified_diff(known.splitlines(True), found.splitlines(True), file.name, "found"))
    if changes:
        sys.stdout.writelines(changes)
        sys.exit("The differences have changed. If that is intended, run again with --update.")
    print(f"The differences are those of {' and '.join(file.name for file in results)}.")


if __name__ == "__main__":
    try:
        main()
    except HarnessError as failure:
        sys.exit(f"error: {failure}")
    except KeyboardInterrupt:
        sys.exit(130)
