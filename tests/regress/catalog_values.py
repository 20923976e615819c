"""Compares the rows that a schema with every kind of object adds to the catalogs of Quorate and of PostgreSQL.

OIDs are replaced by names, through the foreign keys that PostgreSQL declares between its catalogs. The rows of built-in
objects are only checked for OIDs that refer to nothing, and for NULLs where PostgreSQL has none.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import psycopg

from harness.process import client_environment, run
from harness.servers import Database

_DUMP_RECIPE = Path(__file__).parents[1] / "programs/recipes/pg_dump/project"
SCRIPTS = (_DUMP_RECIPE / "roles.sql", _DUMP_RECIPE / "schema.sql", Path(__file__).with_name("catalog_objects.sql"))
READER = "dump_owner"

Row = dict[str, str | None]
Tables = dict[str, list[Row]]
# For a table and a column: the catalog that its OIDs refer to.
References = dict[tuple[str, str], str]

_COLUMNS = """
    SELECT c.oid::regclass::text, array_agg(a.attname::text ORDER BY a.attnum),
        array_agg(a.attname::text) FILTER (WHERE a.attnotnull)
    FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
    WHERE c.relnamespace IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace) AND c.relkind IN ('r', 'v')
    GROUP BY 1"""
_FOREIGN_KEYS = """
    SELECT fktable::text, fkcols[1], pktable::text FROM pg_get_catalog_foreign_keys() JOIN pg_attribute a
        ON a.attrelid = fktable AND a.attname = fkcols[1] AND a.atttypid <> 'regproc'::regtype
    WHERE pkcols = '{oid}'"""
# The columns of views that hold OIDs.
_VIEW_REFERENCES = {
    "relid": "pg_class",
    "indexrelid": "pg_class",
    "datid": "pg_database",
    "usesysid": "pg_authid",
    "grosysid": "pg_authid",
    "grolist": "pg_authid",
}
# Columns with an OID of any catalog, and the column that says of which.
_CLASS_COLUMNS = {"objid": "classid", "refobjid": "refclassid", "objoid": "classoid"}
# The columns that name a row of each catalog that has OIDs.
_NAMES = {
    "pg_am": ("amname",),
    "pg_attrdef": ("adrelid", "adnum"),
    "pg_authid": ("rolname",),
    "pg_cast": ("castsource", "casttarget"),
    "pg_class": ("relname",),
    "pg_collation": ("collname",),
    "pg_constraint": ("conname", "conrelid"),
    "pg_database": ("datname",),
    "pg_default_acl": ("defaclobjtype", "defaclnamespace"),
    "pg_extension": ("extname",),
    "pg_language": ("lanname",),
    "pg_largeobject_metadata": ("oid",),
    "pg_namespace": ("nspname",),
    "pg_opclass": ("opcname", "opcmethod"),
    "pg_operator": ("oprname", "oprleft", "oprright"),
    "pg_opfamily": ("opfname", "opfmethod"),
    "pg_policy": ("polname",),
    "pg_proc": ("proname", "proargtypes"),
    "pg_publication": ("pubname",),
    "pg_publication_rel": ("prpubid", "prrelid"),
    "pg_rewrite": ("rulename", "ev_class"),
    "pg_tablespace": ("spcname",),
    "pg_trigger": ("tgname",),
    "pg_ts_config": ("cfgname",),
    "pg_ts_dict": ("dictname",),
    "pg_ts_parser": ("prsname",),
    "pg_ts_template": ("tmplname",),
    "pg_type": ("typname",),
}
# Only whether these are NULL is compared: they hold parse trees, estimates, counters or positions in storage.
_OPAQUE = re.compile(
    r"oid|adbin|conbin|ev_action|indexprs|indpred|partexprs|polqual|polwithcheck|proargdefaults|prosqlbody|prqual"
    r"|relpartbound|tgqual|typdefaultbin|rel(filenode|frozenxid|minmxid|pages|tuples|allvisible|allfrozen)|collversion"
)
# Their rows depend on the moment. They are checked like built-in rows.
_VOLATILE = re.compile(r"pg_(stat.*|locks|backend_memory_contexts|shmem_allocations.*|aios|cursors|settings)")
# PostgreSQL's own machinery, which Quorate lacks.
_INTERNAL = re.compile(r"pg_toast|RI_ConstraintTrigger")
_PRIVATE = re.compile(r"\.(_pg_|sql_parts|transforms)")
_SPECIFIC_NAME = re.compile(r"(specific_name|routine_name|object_name)$")
_NUMBERED_NAME = re.compile(r"(pg_toast|ConstraintTrigger)_\d+")
_NOT_NULL_NAME = re.compile(r"^\d+_\d+_(\d+_not_null)$")


@dataclass(frozen=True)
class Layout:
    """PostgreSQL's catalogs, as far as Quorate has them too."""

    columns: Mapping[str, Sequence[str]]
    required: Mapping[str, Sequence[str]]
    references: References


def layout(quorate: Database, postgres: Database) -> Layout:
    with psycopg.connect(quorate.url) as own, psycopg.connect(postgres.url) as theirs:
        present = {table: columns for table, columns, _ in own.execute(_COLUMNS)}
        described = [row for row in theirs.execute(_COLUMNS) if row[0] in present]
        references = {(table, column): target for table, column, target in theirs.execute(_FOREIGN_KEYS)}
    columns = {table: [name for name in names if name in present[table]] for table, names, _ in described}
    for table, names in columns.items():
        references |= {(table, name): _VIEW_REFERENCES[name] for name in names if name in _VIEW_REFERENCES}
    return Layout(columns, {table: required or [] for table, _, required in described}, references)


def read(database: Database, layout: Layout, role: str | None = None) -> Tables:
    """With a role, only `information_schema`, whose rows depend on privileges."""
    tables: Tables = {}
    with psycopg.connect(database.url, autocommit=True) as connection:
        connection.execute(f"SET ROLE {role or 'NONE'}".encode())
        for table, columns in layout.columns.items():
            if role is None or (table.startswith("information_schema.") and not _PRIVATE.search(table)):
                selected = ", ".join(f'"{column}"::text' for column in columns)
                rows = connection.execute(f"SELECT {selected} FROM {table}".encode())
                tables[table] = [dict(zip(columns, row, strict=True)) for row in rows]
    return tables


class Resolver:
    """Replaces the OIDs of one server by names. An OID that refers to nothing becomes `?`."""

    def __init__(self, tables: Tables, references: References) -> None:
        self._references = references
        self._rows = {table: {row["oid"]: row for row in tables[table]} for table in _NAMES}

    def name(self, catalog: str, oid: str) -> str:
        if oid == "0":
            return oid
        # Dependencies and comments give a large object the class of its pages.
        if catalog == "pg_largeobject":
            catalog = "pg_largeobject_metadata"
        row = self._rows.get(catalog, {}).get(oid)
        if row is None:
            return "?"
        return "/".join(self.value(catalog, column, row) or "" for column in _NAMES[catalog])

    def value(self, table: str, column: str, row: Row) -> str | None:
        text = row[column]
        if text is None:
            return None
        catalog = self._references.get((table, column))
        if _CLASS_COLUMNS.get(column) in row:
            catalog = self.name("pg_class", row[_CLASS_COLUMNS[column]] or "0")
        if catalog is not None:
            return re.sub(r"\d+", lambda oid: self.name(catalog, oid[0]), text)
        if _OPAQUE.fullmatch(column):
            return "…"
        if _SPECIFIC_NAME.search(column):
            return re.sub(r"_\d+$", "_OID", text)
        return _NUMBERED_NAME.sub(r"\1_OID", _NOT_NULL_NAME.sub(r"OID_\1", text))

    def rows(self, table: str, rows: Sequence[Row]) -> list[Row]:
        return [{column: self.value(table, column, row) for column in row} for row in rows]

    def extension_members(self, tables: Tables) -> set[str]:
        """PostgreSQL implements an extension with many functions that SQL never calls, so members are not compared."""
        members = [row for row in tables["pg_depend"] if row["deptype"] == "e"]
        return {self.value("pg_depend", "objid", row) or "" for row in members}


def _without(rows: Sequence[Row], others: Sequence[Row]) -> list[Row]:
    remaining = Counter(tuple(row.items()) for row in rows) - Counter(tuple(row.items()) for row in others)
    return [dict(row) for row in sorted(remaining.elements(), key=repr)]


def added_rows(before: Tables, after: Tables, resolver: Resolver, members: set[str]) -> Tables:
    """The rows of the user's objects."""
    functions = {member.partition("/")[0] + "_OID" for member in members}

    def is_users(table: str, row: Row) -> bool:
        own = "/".join(row[column] or "" for column in _NAMES.get(table, ()))
        names = {own, row.get("objid") or "", row.get("objoid") or ""}
        is_member = bool((names | {name.removeprefix("_") for name in names}) & members)
        is_member |= bool({row.get("specific_name"), row.get("object_name")} & functions)
        is_member |= table in {"pg_amop", "pg_amproc", "pg_cast"}
        is_member |= (row.get("aggfnoid") or "").removeprefix("public.") in {"min", "max"}
        is_member |= row.get("classid") in {"pg_amop", "pg_amproc", "pg_cast"}
        return not is_member and not any(_INTERNAL.search(row[it] or "") for it in row if it != "reltoastrelid")

    added = {}
    for table in filter(lambda table: not _VOLATILE.fullmatch(table), after):
        rows = _without(resolver.rows(table, after[table]), resolver.rows(table, before.get(table, [])))
        added[table] = [row for row in rows if is_users(table, row)]
    return added


def _label(row: Row) -> str:
    words = [value for column, value in row.items() if value and value != "…" and not column.endswith("_catalog")]
    return " ".join(words[:7])[:110]


def _short(value: str | None) -> str:
    return "NULL" if value is None else repr(" ".join(value.split())[:60])


def row_differences(own: Tables, theirs: Tables, *, is_verbose: bool) -> Iterator[str]:
    """One line for each column that differs and for missing and extra rows, with the number of cases and an example."""
    for table in sorted(theirs):
        extra, missing = _without(own[table], theirs[table]), _without(theirs[table], own[table])
        found: defaultdict[str, list[str]] = defaultdict(list)
        # Each column of a dependency is part of its identity.
        tolerance = 0 if table.endswith("depend") else len(missing[0]) // 4 if missing else 0
        pairs = sorted(
            (sum(ours[column] != row[column] for column in row), at, other)
            for at, row in enumerate(missing)
            for other, ours in enumerate(extra)
        )
        unmatched, surplus = set(range(len(missing))), set(range(len(extra)))
        for distance, at, other in pairs:
            if distance <= tolerance and at in unmatched and other in surplus:
                unmatched.remove(at)
                surplus.remove(other)
                for column, value in missing[at].items():
                    if (ours := extra[other][column]) != value:
                        found[f".{column}"].append(f"{_short(ours)} <> {_short(value)} in {_label(missing[at])}")
        found[" lacks rows"] = [_label(missing[at]) for at in sorted(unmatched)]
        found[" has extra rows"] = [_label(extra[at]) for at in sorted(surplus)]
        for what, cases in sorted(found.items()):
            if cases:
                yield f"{table}{what} ({len(cases)}):"
                yield from (f"    {case}"[:120].rstrip() for case in (cases if is_verbose else cases[:1]))


def integrity_faults(own: Tables, theirs: Tables, layout: Layout) -> Iterator[str]:
    """Checks all of Quorate's rows, also those of built-in objects."""
    resolver = Resolver(own, layout.references)
    for table, rows in sorted(own.items()):
        for column in layout.columns[table]:
            is_reference = (table, column) in layout.references or column in _CLASS_COLUMNS
            if is_reference and any(
                re.search(r"(^|[ {,])\?($|[ ,}])", resolver.value(table, column, row) or "") for row in rows
            ):
                yield f"{table}.{column} has an OID that refers to nothing"
            never_null = bool(theirs[table]) and all(row[column] is not None for row in theirs[table])
            if (never_null or column in layout.required[table]) and any(row[column] is None for row in rows):
                yield f"{table}.{column} has a NULL"


def _load(databases: Sequence[Database], scripts: Sequence[Path]) -> None:
    for database in databases:
        files = [f"--file={script}" for script in scripts]
        run(["psql", "-Xq", "--set=ON_ERROR_STOP=1", *files, database.url], env=client_environment())


def compare(quorate: Database, postgres: Database, *, is_verbose: bool) -> Iterator[str]:
    shared = layout(quorate, postgres)
    databases = (quorate, postgres)
    before = [read(database, shared) for database in databases]
    _load(databases, SCRIPTS[:1])
    visible_before = [read(database, shared, READER) for database in databases]
    _load(databases, SCRIPTS[1:])
    after = [read(database, shared) for database in databases]
    resolvers = [Resolver(tables, shared.references) for tables in after]
    members = resolvers[0].extension_members(after[0]) | resolvers[1].extension_members(after[1])

    yield "\n## OIDs that refer to nothing, and NULLs where PostgreSQL has none\n"
    yield from integrity_faults(after[0], after[1], shared)
    yield "\n## Rows of the user's objects that differ (Quorate's <> PostgreSQL's), with their number and an example\n"
    added = [added_rows(*server, members) for server in zip(before, after, resolvers, strict=True)]
    yield from row_differences(added[0], added[1], is_verbose=is_verbose)
    yield "\n## Further differences for a role that is no superuser\n"
    differing = [(_without(added[0][it], added[1][it]), _without(added[1][it], added[0][it])) for it in added[0]]
    visible = [read(database, shared, READER) for database in databases]
    restricted = [added_rows(*server, members) for server in zip(visible_before, visible, resolvers, strict=True)]
    for table, known in zip(added[0], differing, strict=True):
        for rows, explained in zip(restricted, known, strict=True):
            if table in rows:
                rows[table] = _without(rows[table], explained)
    yield from row_differences(restricted[0], restricted[1], is_verbose=is_verbose)
