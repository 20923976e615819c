"""Finds the statements, types, catalogs, settings and functions of PostgreSQL that Quorate lacks altogether.

The lists come from PostgreSQL's catalogs and from psql's help. Whatever Quorate's own catalogs do not list is tried,
because the binder implements some functions and type names itself.
"""

import re
import textwrap
from collections.abc import Iterable, Mapping

import psycopg

from harness.servers import Database

# For each object, its members and what is compared of each.
Described = dict[str, dict[str, str]]

HEADER = """\
# What PostgreSQL 15 has and Quorate lacks. `make catalogs ARGS=--update` writes this file, and tests/tests/manual.rs
# checks docs/sql/differences.md against it.
"""
TYPES = """
    SELECT typname FROM pg_type
    WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype IN ('b', 'r', 'm') AND typname !~ '^_'"""
UNDEFINED = ("42883", "42704", "0A000")


def failure(connection: psycopg.Connection, statement: str) -> psycopg.Error | None:
    """Runs a statement in a transaction that is rolled back."""
    try:
        connection.execute(statement.encode())
    except psycopg.Error as error:
        return error
    finally:
        connection.rollback()
    return None


def lacks_statement(connection: psycopg.Connection, name: str) -> bool:
    """The first words alone are refused as unsupported, or else the parser asks for the rest."""
    # MAPPING alone would be the name of a role.
    error = failure(connection, name + " FOR anyone SERVER remote" if name.endswith("USER MAPPING") else name)
    return error is not None and error.sqlstate == "0A000"


def lacks_function(connection: psycopg.Connection, name: str, signatures: Iterable[str]) -> bool:
    def is_undefined(signature: str) -> bool:
        types = re.sub(r"any\w*array", "int[]", signature.strip("()"))
        types = re.sub(r'any\w+|"any"', "int", types)
        error = failure(connection, f'SELECT "{name}"({", ".join(f"NULL::{it}" for it in types.split(",") if it)})')
        return error is not None and error.sqlstate in UNDEFINED

    trigger = f'CREATE TEMP TABLE t (); CREATE TRIGGER t BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION "{name}"()'
    return all(map(is_undefined, signatures)) and failure(connection, trigger) is not None


def section(subject: str, names: Iterable[str], total: int) -> str:
    listed = sorted(names)
    # The name of a statement must stay on one line.
    text = textwrap.fill(", ".join(name.replace(" ", "\0") for name in listed), 120).replace("\0", " ")
    return f"\n## {subject}: {len(listed)} of {total}\n\n{text}\n"


def report(quorate: Database, postgres: Database, described: Mapping[str, tuple[Described, Described]]) -> str:
    """The content of missing.txt. `described` has Quorate's and PostgreSQL's catalogs, settings and functions."""
    text, types = HEADER, postgres.sql(TYPES).split()
    statements = re.findall(r"[A-Z]{2,}(?: [A-Z]+)*", postgres.sql("\\help"))
    with psycopg.connect(quorate.url) as connection:
        text += section("Statements", (it for it in statements if lacks_statement(connection, it)), len(statements))
        text += section("Types", (it for it in types if failure(connection, f'SELECT NULL::"{it}"')), len(types))
        for subject, (own, theirs) in described.items():
            unlisted = theirs.keys() - own.keys()
            if subject == "Functions":
                unlisted = {name for name in unlisted if lacks_function(connection, name, theirs[name])}
            text += section(subject, unlisted, len(theirs))
    return text
