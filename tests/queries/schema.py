"""The tables and their seeded rows.

Quorate gets each table twice with the same rows: `plain_NAME` has no secondary index, and `indexed_NAME` has several.
Every value is derived from a small integer, so that any two columns of comparable types have values in common.
"""

import datetime
import random
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum

VARIANTS = ("plain", "indexed")


class Kind(Enum):
    """A group of SQL types that the generator treats alike. `type` is the widest of them."""

    INTEGER = "bigint"
    NUMERIC = "numeric"
    TEXT = "text"
    TIMESTAMP = "timestamp"
    DATE = "date"
    BOOLEAN = "boolean"

    @property
    def type(self) -> str:
        return self.value

    def comparable(self, other: "Kind") -> bool:
        return self == other or {self, other} == {Kind.INTEGER, Kind.NUMERIC}

    def text(self, number: int) -> str:
        """The text form of this kind's value for an integer. Only booleans repeat their values."""
        if self == Kind.NUMERIC:
            return f"{number}.5" if number % 4 == 3 else f"{number}.0" if number % 4 == 2 else str(number)
        if self == Kind.TEXT:
            # Includes the empty string, values that are prefixes of others, and values that differ only in case.
            return "" if number == 2 else "aAbé"[number % 4] + (str(number // 4) if number // 4 else "")
        if self == Kind.TIMESTAMP:
            return str(datetime.datetime(2026, 1, 1) + datetime.timedelta(hours=6 * number))
        if self == Kind.DATE:
            return str(datetime.date(2025, 12, 28) + datetime.timedelta(days=number))
        if self == Kind.BOOLEAN:
            return "true" if number % 2 else "false"
        return str(number)

    def literal(self, value: str | None) -> str:
        if value is None:
            return f"NULL::{self.type}"
        if self in (Kind.TIMESTAMP, Kind.DATE):
            return f"{self.type} '{value}'"
        return f"'{value}'" if self == Kind.TEXT else f"({value})" if value.startswith("-") else value


@dataclass(frozen=True)
class Column:
    """A column whose values come from the integers below `span`."""

    name: str
    type: str
    span: int
    nulls: float = 0.0
    skewed: bool = False
    unique: bool = False

    @property
    def kind(self) -> Kind:
        if "int" in self.type:
            return Kind.INTEGER
        return Kind.TEXT if self.type.startswith("varchar") else Kind(self.type.split("(")[0])


@dataclass(frozen=True)
class Table:
    """`indexes` holds the text that follows `ON table`. `distribution` applies to Quorate only."""

    name: str
    rows: int
    key: tuple[str, ...]
    columns: tuple[Column, ...]
    indexes: tuple[str, ...]
    distribution: str = ""


TABLES = (
    Table(
        "account",
        60,
        ("id",),
        (
            Column("id", "int", 70),
            Column("team", "int", 12, nulls=0.15, skewed=True),
            Column("code", "varchar(8)", 70, nulls=0.1, unique=True),
            Column("name", "text", 20, nulls=0.1),
            Column("balance", "numeric(8,2)", 40, nulls=0.2),
            Column("seen", "timestamp", 40, nulls=0.2),
            Column("active", "boolean", 2, nulls=0.2),
        ),
        ("(team)", "(lower(name))", "(seen DESC NULLS LAST)", "(balance) WHERE team IS NOT NULL", "(name, team DESC)"),
    ),
    Table(
        "item",
        300,
        ("id",),
        (
            Column("id", "bigint", 330),
            Column("account", "int", 75, nulls=0.1, skewed=True),
            Column("parent", "bigint", 120, nulls=0.3),
            Column("quantity", "smallint", 8, nulls=0.1),
            Column("label", "text", 70, nulls=0.1, skewed=True),
            Column("price", "numeric", 70, nulls=0.1),
            Column("made", "timestamp", 100, nulls=0.05),
        ),
        ("(account, made DESC)", "(parent)", "(made)", "(label) INCLUDE (price)", "(price) WHERE quantity > 3"),
    ),
    Table(
        "line",
        160,
        ("item", "position"),
        (
            Column("item", "int", 80),
            Column("position", "int", 4),
            Column("category", "bigint", 25, nulls=0.2, skewed=True),
            Column("amount", "numeric(8,1)", 30, nulls=0.1),
            Column("note", "varchar(12)", 20, nulls=0.4),
            Column("due", "date", 40, nulls=0.1),
        ),
        ("(category DESC, amount)", "(item, note NULLS FIRST)", "((category + 1))", "(due)"),
        "DISTRIBUTE BY HASH (item)",
    ),
    Table(
        "tag",
        100,
        ("name", "item"),
        (
            Column("name", "varchar(8)", 16, skewed=True),
            Column("item", "bigint", 90),
            Column("serial", "int", 120, nulls=0.2, unique=True),
            Column("weight", "int", 6, nulls=0.3),
        ),
        ("(item)", "(weight, item) WHERE weight IS NOT NULL"),
    ),
    Table(
        "event",
        80,
        (),
        (
            Column("account", "bigint", 60, nulls=0.2, skewed=True),
            Column("item", "numeric", 60, nulls=0.1),
            Column("action", "text", 8, nulls=0.2, skewed=True),
            Column("logged", "timestamp", 40, nulls=0.1),
            Column("day", "date", 20, nulls=0.2),
            Column("handled", "boolean", 2, nulls=0.2),
        ),
        ("(account)", "(item DESC)", "(action, logged)", "(handled, day)"),
    ),
    Table(
        "category",
        20,
        ("id",),
        (
            Column("id", "int", 24),
            Column("parent", "int", 10, nulls=0.25),
            Column("name", "text", 24, unique=True),
        ),
        ("(parent)",),
        "DUPLICATE",
    ),
    Table(
        "rate",
        40,
        ("level", "since"),
        (
            Column("level", "numeric(6,1)", 16),
            Column("since", "timestamp", 20),
            Column("account", "smallint", 30, nulls=0.1),
        ),
        ("(since DESC, account DESC)",),
    ),
)


def rows(table: Table, seed: int) -> list[tuple[str | None, ...]]:
    """The table's rows in text form. Without a primary key, some rows occur several times."""
    rng = random.Random(f"{seed} {table.name}")
    names = [column.name for column in table.columns]
    unused = {it.name: rng.sample(range(it.span), it.span) for it in table.columns if it.unique}

    def draw(column: Column) -> str | None:
        if rng.random() < column.nulls:
            return None
        if column.unique:
            return column.kind.text(unused[column.name][-1])
        return column.kind.text(int(column.span * rng.random() ** (3 if column.skewed else 1)))

    found: list[tuple[str | None, ...]] = []
    keys = set()
    while len(found) < table.rows:
        row = rng.choice(found) if found and not table.key and rng.random() < 0.2 else tuple(map(draw, table.columns))
        key = tuple(row[names.index(name)] for name in table.key)
        if not key or key not in keys:
            keys.add(key)
            found.append(row)
            for remaining in unused.values():
                remaining.pop()
    return found


def create(variant: str, seed: int, *, distributed: bool) -> Iterator[str]:
    """The statements that create and fill the tables of one variant."""
    for table in TABLES:
        name = f"{variant}_{table.name}"
        definitions = [f"{column.name} {column.type}" for column in table.columns]
        if table.key:
            definitions.append(f"PRIMARY KEY ({', '.join(table.key)})")
        yield f"CREATE TABLE {name} ({', '.join(definitions)}) {table.distribution if distributed else ''}"
        if variant == "indexed":
            yield from (f"CREATE INDEX ON {name} {index}" for index in table.indexes)
            yield from (f"CREATE UNIQUE INDEX ON {name} ({it.name})" for it in table.columns if it.unique)
        values = (", ".join("NULL" if it is None else f"'{it}'" for it in row) for row in rows(table, seed))
        yield f"INSERT INTO {name} VALUES ({'), ('.join(values)})"


def table_names(variant: str) -> list[str]:
    return [f"{variant}_{table.name}" for table in TABLES]
