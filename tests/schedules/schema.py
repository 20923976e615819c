"""Generates the tables of a schedule.

All tables have the columns `id`, `k` and `n`, so that any statement fits any table. `id` is the primary key. `k` may be
unique in `t`, and references `t` in the child table `c`. `m` is the other table of joins and the target of triggers.
`v` is a view of `t`.
"""

from dataclasses import dataclass
from random import Random

# Slots 0 and 2048 are in different replica sets.
DISTRIBUTIONS = ("DISTRIBUTE BY HASH (id)", "DISTRIBUTE BY HOME (0)", "DISTRIBUTE BY HOME (2048)")
BY_REFERENCE = "DISTRIBUTE BY REFERENCE"
# The bounds of `t3`, which is not attached at first.
SPARE_PARTITION = "FOR VALUES FROM (2000) TO (MAXVALUE)"

_COLUMNS = "id int PRIMARY KEY, k int{}, n int"
_DEFERRALS = ("", "", "", " DEFERRABLE", " DEFERRABLE INITIALLY DEFERRED")
# In `t`, `k` descends, so that its order is not that of the primary key.
_ROWS = {
    "t": "(1, 3, 0), (2, 2, 0), (3, 1, 0)",
    "c": "(1, 1, 0), (2, 1, 0), (3, 2, 0)",
    "m": "(1, 1, 0), (2, 2, 0), (3, 3, 0)",
}


@dataclass(frozen=True)
class Schema:
    setup: tuple[str, ...]
    is_partitioned: bool
    has_unique_k: bool
    """Whether `t.k` is unique at all times, which a deferrable constraint does not ensure."""
    has_child: bool
    has_view: bool


def generate(random: Random) -> Schema:
    is_partitioned, has_child, has_view = (random.random() < share for share in (0.2, 0.4, 0.2))
    # A unique constraint of a partitioned table would have to include `id`.
    unique = "" if is_partitioned or random.random() < 0.2 else f" UNIQUE{random.choice(_DEFERRALS)}"
    setup = _partitioned_table(random) if is_partitioned else _table("t", unique, _distribution(random))
    setup += _table("m", "", random.choice((*DISTRIBUTIONS, "DUPLICATE")))
    if has_child:
        by_reference = not is_partitioned and random.random() < 0.5
        setup += _table("c", _foreign_key(random), BY_REFERENCE if by_reference else _distribution(random))
    if has_view:
        setup.append("CREATE VIEW v AS SELECT id, k, n FROM t")
    if random.random() < 0.25:
        setup += _trigger(random, random.choice("tc") if has_child else "t")
    return Schema(tuple(setup), is_partitioned, unique == " UNIQUE", has_child, has_view)


def _distribution(random: Random) -> str:
    return random.choices(DISTRIBUTIONS, (3, 2, 1))[0]


def _table(name: str, constraint: str, distribution: str) -> list[str]:
    return [f"CREATE TABLE {name} ({_COLUMNS.format(constraint)}) {distribution}", _insert(name)]


def _insert(name: str) -> str:
    return f"INSERT INTO {name} VALUES {_ROWS[name]}"


def _partitioned_table(random: Random) -> list[str]:
    columns = _COLUMNS.format("")
    return [
        f"CREATE TABLE t ({columns}) PARTITION BY RANGE (id) {_distribution(random)}",
        "CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (MINVALUE) TO (3)",
        "CREATE TABLE t2 PARTITION OF t FOR VALUES FROM (3) TO (2000)",
        _insert("t"),
        f"CREATE TABLE t3 ({columns})",
        "INSERT INTO t3 VALUES (2000, 2000, 0)",
    ]


def _foreign_key(random: Random) -> str:
    actions = ("", " ON {} CASCADE", " ON {} CASCADE", " ON {} RESTRICT")
    on_delete, on_update = (random.choice(actions).format(event) for event in ("DELETE", "UPDATE"))
    return f" NOT NULL REFERENCES t{on_delete}{on_update}{random.choice(_DEFERRALS)}"


def _trigger(random: Random, table: str) -> list[str]:
    """The bodies commute, so that the order in which a statement reaches its rows does not change the result."""
    row = "coalesce(NEW.id, OLD.id)"
    body = random.choice(
        (
            "UPDATE m SET n = n + 1 WHERE id = 1",
            f"UPDATE m SET n = n + 1 WHERE id = {row}",
            "UPDATE m SET n = m.n + o.k FROM m o WHERE m.id = 1 AND o.id = m.id",
            f"INSERT INTO m (id, k, n) VALUES ({row}, 0, 1) ON CONFLICT (id) DO UPDATE SET n = m.n + 1",
            "PERFORM FROM m WHERE id = 1 FOR SHARE",
        )
    )
    timing = random.choice(("BEFORE", "AFTER", "AFTER"))
    return [
        f"CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {body}; RETURN coalesce(NEW, OLD); END'",
        f"CREATE TRIGGER g {timing} INSERT OR UPDATE OR DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION f()",
    ]
