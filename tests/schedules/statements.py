"""Generates single statements. Most name the same table and the same row, so that sessions meet.

No statement's result depends on the order of rows: keys change one row at a time, joins are on the primary key, and a
LIMIT or a cursor of several rows has a total order.
"""

import itertools
from dataclasses import dataclass
from random import Random

from .schema import SPARE_PARTITION, Schema

ROW_LOCK_MODES = ("UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE")
_TABLE_LOCK_MODES = (
    "ACCESS SHARE",
    "ROW SHARE",
    "ROW EXCLUSIVE",
    "SHARE UPDATE EXCLUSIVE",
    "SHARE",
    "SHARE ROW EXCLUSIVE",
    "EXCLUSIVE",
)
# More rows than Quorate checks in one batch.
_BULK_ROWS = 1200


@dataclass(frozen=True)
class Sql:
    text: str
    is_unordered: bool = False
    """See `Step.is_unordered`."""


class Statements:
    """With `spares_readers`, no statement takes ACCESS EXCLUSIVE, which is the only mode that blocks readers."""

    def __init__(self, random: Random, schema: Schema, *, spares_readers: bool) -> None:
        self._random, self._schema, self._spares_readers = random, schema, spares_readers
        self._others = ["t", "m", *["c", "c", "t"] * schema.has_child, *["v"] * schema.has_view]
        self.focus = random.choice("tc") if schema.has_child else "t"
        self._hot_key, self._free_key = random.randint(1, 3), random.randint(4, 5)
        # Each write has its own value, so that a result shows which writes it includes.
        self._values = itertools.count(10, 10)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _pick(self, *choices: str) -> str:
        return self._random.choice(choices)

    def table(self, *, allows_view: bool = True) -> str:
        name = self.focus if self._chance(0.65) else self._random.choice(self._others)
        return "t" if name == "v" and not allows_view else name

    def _key(self) -> int:
        return self._hot_key if self._chance(0.6) else self._random.choice((1, 2, 3, self._free_key))

    def _new_key(self) -> int:
        return self._free_key if self._chance(0.55) else self._random.choice((self._hot_key, self._hot_key, 4, 5))

    def _new_row(self, table: str) -> tuple[int, int, int]:
        return self._new_key(), self._key() if table == "c" else self._new_key(), next(self._values)

    def _is_k_unique(self, table: str) -> bool:
        return table in "tv" and self._schema.has_unique_k

    def _one_row(self, table: str) -> str:
        key = self._key()
        condition = f"{table}.id = {key}"
        if self._is_k_unique(table) and self._chance(0.5):
            # The same row, unless its keys have changed.
            condition = f"{table}.k = {4 - key if key < 4 else key}"
        return condition + (f" AND {table}.n {self._pick('=', '=', '>')} 0" if self._chance(0.1) else "")

    def _several_rows(self, table: str) -> str:
        key = self._key()
        return f"{table}." + self._pick(f"id IN ({key}, {key % 3 + 1})", "id < 9", f"k = {key}", "k <= 3", "n = 0")

    def _rows(self, table: str) -> Sql:
        return Sql(self._several_rows(table), True) if self._chance(0.25) else Sql(self._one_row(table))

    def _order(self, table: str) -> str:
        by_k = f"{table}.k" if self._is_k_unique(table) else f"{table}.k, {table}.id"
        return "ORDER BY " + self._pick(f"{table}.id", f"{table}.id", f"{table}.id DESC", by_k)

    def _join(self, table: str) -> tuple[str, str]:
        """A second table under the name `o`, and the condition that joins it."""
        return f"{'t' if table == 'm' else 'm'} o", f"o.id = {table}.id"

    def _cascades(self, table: str) -> bool:
        return table in "tv" and self._schema.has_child

    def _locking_clause(self) -> str:
        return f"FOR {self._random.choices(ROW_LOCK_MODES, (4, 1, 2, 1))[0]}"

    def read(self) -> Sql:
        table = self.table()
        condition = self._pick(self._one_row(table), self._several_rows(table), "n = 0", "true")
        return Sql(f"SELECT * FROM {table} WHERE {condition}")

    def update(self) -> Sql:
        table = self.table()
        rows = self._rows(table)
        return Sql(f"UPDATE {table} SET n = n + {next(self._values)} WHERE {rows.text}", rows.is_unordered)

    def change_key(self) -> Sql:
        table = self.table()
        column = self._pick("id", "id", "k")
        key = self._key() if (table, column) == ("c", "k") else self._new_key()
        return Sql(f"UPDATE {table} SET {column} = {key} WHERE {self._one_row(table)}", self._cascades(table))

    def insert(self) -> Sql:
        table = self.table()
        return Sql(f"INSERT INTO {table} (id, k, n) VALUES {self._new_row(table)}")

    def delete(self) -> Sql:
        table = self.table()
        rows = self._rows(table)
        return Sql(f"DELETE FROM {table} WHERE {rows.text}", rows.is_unordered or self._cascades(table))

    def replace_row(self) -> list[Sql]:
        """Frees a primary key, and gives it to a new row or to another one."""
        table, key = self.table(), self._hot_key
        free = self._pick(f"DELETE FROM {table}", f"UPDATE {table} SET id = {self._free_key}")
        reuse = self._pick(
            f"INSERT INTO {table} (id, k, n) VALUES {(key, *self._new_row(table)[1:])}",
            f"UPDATE {table} SET id = {key} WHERE id = {key % 3 + 1}",
        )
        return [Sql(text, self._cascades(table)) for text in (f"{free} WHERE id = {key}", reuse)]

    def upsert(self) -> Sql:
        table = self.table(allows_view=False)
        target = self._pick("id", "id", "k") if self._is_k_unique(table) else "id"
        update = f"({target}) DO UPDATE SET n = {table}.n + excluded.n"
        action = self._pick(f"({target}) DO NOTHING", update, update, f"{update} WHERE {table}.n > 0")
        return Sql(f"INSERT INTO {table} (id, k, n) VALUES {self._new_row(table)} ON CONFLICT {action}")

    def merge(self) -> Sql:
        table = self.table(allows_view=False)
        _, k, n = self._new_row(table)
        matched = self._pick(f"UPDATE SET n = n + {n}", f"UPDATE SET n = n + {n}", "DELETE")
        return Sql(
            f"MERGE INTO {table} USING (VALUES ({self._key()})) s (id) ON {table}.id = s.id "
            f"WHEN MATCHED THEN {matched} WHEN NOT MATCHED THEN INSERT (id, k, n) VALUES (s.id, {k}, {n})",
            self._cascades(table),
        )

    def joined_write(self) -> Sql:
        table = self.table()
        rows, (other, join) = self._rows(table), self._join(table)
        update = f"UPDATE {table} SET n = {table}.n + o.n + {next(self._values)} FROM"
        verb = self._pick(update, update, f"DELETE FROM {table} USING")
        return Sql(f"{verb} {other} WHERE {join} AND {rows.text}", rows.is_unordered or self._cascades(table))

    def copy(self) -> Sql:
        table = self.table(allows_view=False)
        line = ",".join(map(str, self._new_row(table)))
        return Sql(f"COPY {table} (id, k, n) FROM STDIN (FORMAT csv) /* {line} */")

    def bulk_insert(self) -> Sql:
        """The keys that other statements use come last."""
        table = self.table()
        source = f"SELECT i, {1 if table == 'c' else 'i'}, 0 FROM generate_series({_BULK_ROWS}, 4, -1) i"
        return Sql(f"INSERT INTO {table} (id, k, n) {source}", True)

    def set_constraints(self) -> Sql:
        return Sql(f"SET CONSTRAINTS ALL {self._pick('DEFERRED', 'IMMEDIATE')}", True)

    def lock_row(self) -> Sql:
        table = self.table()
        policy = self._pick("", "", "", "", " NOWAIT", " SKIP LOCKED")
        return Sql(f"SELECT * FROM {table} WHERE {self._one_row(table)} {self._locking_clause()}{policy}")

    def _ordered_query(self, table: str) -> str:
        return f"SELECT * FROM {table} WHERE {self._several_rows(table)} {self._order(table)}"

    def _locking_join(self, table: str) -> str:
        other, join = self._join(table)
        query = f"SELECT * FROM {table} JOIN {other} ON {join} WHERE {self._rows(table).text} {self._order(table)}"
        return f"{query} {self._locking_clause()} OF {table}"

    def lock_rows(self) -> Sql:
        table = self.table(allows_view=False)
        query, clause = self._ordered_query(table), self._locking_clause()
        first = f"{query} LIMIT 1 {clause}{self._pick('', ' SKIP LOCKED')}"
        whole = f"{query} {clause}"
        text = self._pick(
            whole,
            whole,
            whole,
            first,
            self._locking_join(table),
            f"SELECT * FROM (SELECT * FROM {table} {clause}) s WHERE id = {self._key()}",
            f"WITH s AS ({first}) UPDATE {table} SET n = s.n + {next(self._values)} FROM s WHERE {table}.id = s.id",
        )
        # Without a LIMIT, Quorate locks in the order of `k` only if it scans its index, which depends on statistics.
        return Sql(text, text == whole and f"ORDER BY {table}.k" in query)

    def cursor_query(self, table: str) -> str:
        """PostgreSQL supports CURRENT OF on a sorted query only if it locks, so the others read one row."""
        locking = f"{self._ordered_query(table)} {self._locking_clause()}"
        plain = f"SELECT * FROM {table} WHERE id = {self._hot_key}"
        return self._pick(locking, locking, self._locking_join(table), plain, plain)

    def write_current(self, table: str, cursor: str) -> Sql:
        update = f"UPDATE {table} SET n = n + {next(self._values)}"
        verb = self._pick(update, update, f"UPDATE {table} SET id = {self._free_key}", f"DELETE FROM {table}")
        return Sql(f"{verb} WHERE CURRENT OF {cursor}", self._cascades(table))

    def probe(self) -> Sql:
        """Shows which rows other sessions have locked, without waiting for them."""
        mode = self._random.choices(ROW_LOCK_MODES, (4, 1, 1, 1))[0]
        return Sql(f"SELECT id FROM {self.focus} ORDER BY id FOR {mode} SKIP LOCKED")

    def lock_table(self) -> Sql:
        strongest = () if self._spares_readers else ("ACCESS EXCLUSIVE",) * 2
        mode = self._pick(*_TABLE_LOCK_MODES, "SHARE", "EXCLUSIVE", *strongest)
        table = "v" if self._schema.has_view and self._chance(0.5) else self.table()
        return Sql(f"LOCK TABLE {table} IN {mode} MODE{self._pick('', '', '', ' NOWAIT')}")

    def advisory_lock(self) -> Sql:
        function = self._pick(
            "advisory_xact_lock", "advisory_xact_lock", "advisory_xact_lock_shared", "try_advisory_xact_lock"
        )
        return Sql(f"SELECT pg_{function}({self._pick('1', '1', '2')})")

    def ddl(self) -> list[Sql]:
        """A change, and a query of the column that it affects.

        The change counts as unordered: it may lock several tables, and online DDL lets writers pass while it waits.
        """
        table = self.table(allows_view=False)
        choices = [f"CREATE INDEX ON {table} (n)"] * 2 + [f"COMMENT ON TABLE {table} IS 'x'"]
        if self._schema.is_partitioned:
            choices += [f"ALTER TABLE t ATTACH PARTITION t3 {SPARE_PARTITION}"] * (1 if self._spares_readers else 5)
        if not self._spares_readers:
            actions = (
                f"ADD COLUMN x{next(self._values)} int DEFAULT 7",
                "ALTER n SET DEFAULT 1" if self._schema.has_view else "ALTER n TYPE bigint",
                "ALTER n SET NOT NULL",
                "ADD CHECK (n < 30)",
                "ADD UNIQUE (id, n)",
            )
            choices += [f"ALTER TABLE {table} {action}" for action in actions]
            choices += [f"TRUNCATE {table} CASCADE"]
            choices += ["ALTER TABLE t DETACH PARTITION t2"] * 2 * self._schema.is_partitioned
        return [Sql(self._pick(*choices), True), Sql(f"SELECT * FROM {table} WHERE n = 0")]
