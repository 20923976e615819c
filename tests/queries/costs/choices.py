"""The building blocks of a statement: its dimensions, and the choices in each.

A case takes one choice from every dimension. The first choice is the default, and the plainest. Every combination must
have only one right answer. The names are those in known.txt. `statements.py` fills the `{fields}` of the templates.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Choice:
    """`needs`, `excludes` and `gives` are tags, separated by spaces.

    A choice applies if earlier dimensions give all the tags that it needs, and none that it excludes. `simpler` names
    the choice that shrinking tries besides the default. `setup` creates the objects that `sql` uses. `join` is added to
    the FROM clause, and `output` to the select list.
    """

    name: str
    sql: str = ""
    needs: str = ""
    excludes: str = ""
    gives: str = ""
    simpler: str = ""
    weight: float = 1
    setup: tuple[str, ...] = ()
    join: str = ""
    output: str = ""


@dataclass(frozen=True)
class Dimension:
    """`share` is the probability that a case does not take the default."""

    name: str
    share: float
    choices: tuple[Choice, ...]


@dataclass(frozen=True)
class Family:
    """Types that can be compared with each other. `pattern` gives a value when a number of four digits replaces `#`."""

    name: str
    types: tuple[str, ...]
    pattern: str
    method: str = "btree"
    weight: float = 1


FAMILIES = (
    Family("number", ("int", "smallint", "bigint", "numeric", "float4", "float8"), "#"),
    Family("string", ("text", "varchar", "bpchar", "name", "citext"), "r#", weight=2),
    Family("time", ("timestamptz", "timestamp", "date"), "#-01-01", weight=3),
    Family("address", ("inet", "cidr"), "2001:db8::#", weight=0.5),
    Family("interval", ("interval",), "# hours", weight=0.5),
    Family("uuid", ("uuid",), "00000000-0000-0000-0000-00000000#", weight=0.5),
    Family("bytes", ("bytea",), "r#", weight=0.5),
    Family("range", ("int4range",), "[#,#]", "gist", weight=2),
    Family("path", ("ltree",), "top.n#", "gist"),
    Family("array", ("int[]",), "{#}", "gin"),
    Family("document", ("jsonb",), '{"n#": 1}', "gin"),
)

# The type of the column k.
_TYPES = tuple(
    Choice(
        name,
        gives=f"{family.name} {family.method} {name}-column",
        simpler=family.types[0] if name != family.types[0] else "",
        weight=family.weight,
    )
    for family in FAMILIES
    for name in family.types
)

# The type of the constants and of the joined column that k is compared with.
_OTHER_TYPES = (
    Choice("same"),
    Choice("untyped", gives="untyped"),
    *(
        Choice(name, needs=family.name, excludes=f"{name}-column", gives="mixed")
        for family in FAMILIES
        if len(family.types) > 1
        for name in family.types
    ),
)

_CREATE = "CREATE TABLE {name} (id int PRIMARY KEY, {columns})"
_CREATE_KEYLESS = "CREATE TABLE {name} (id int NOT NULL, {columns})"
_INDEX = "CREATE INDEX ON {name} USING {method} (k)"
_SKEWED_INDEXES = ("CREATE INDEX ON {name} (g)", "CREATE INDEX ON {name} (s)")

_TABLES = (
    Choice("plain", setup=(_CREATE, _INDEX, *_SKEWED_INDEXES)),
    Choice("domain", gives="domain", weight=2, setup=(_CREATE, _INDEX, *_SKEWED_INDEXES)),
    Choice("descending", needs="btree", setup=(_CREATE, "CREATE INDEX ON {name} (k DESC)", *_SKEWED_INDEXES)),
    # Without a condition on g, PostgreSQL may pass over the whole index, and counts only the entries that match.
    Choice("composite", needs="btree tests-g", weight=2, setup=(_CREATE, "CREATE INDEX ON {name} (g, k)")),
    Choice("partial", weight=2, setup=(_CREATE, _INDEX + " WHERE s = 'ready'")),
    Choice("keyless", gives="no-id-key", weight=2, setup=(_CREATE_KEYLESS, _INDEX, *_SKEWED_INDEXES)),
    Choice(
        "keyed",
        needs="btree",
        gives="no-id-key",
        setup=("CREATE TABLE {name} (id int, {columns}, PRIMARY KEY (k))", *_SKEWED_INDEXES),
    ),
    Choice(
        "referenced",
        weight=0.5,
        setup=(
            *(_CREATE, _INDEX, *_SKEWED_INDEXES),
            "CREATE TABLE {name}_child (id int REFERENCES {name} ON UPDATE CASCADE ON DELETE CASCADE)",
            "CREATE INDEX ON {name}_child (id)",
            "{load}",
            "INSERT INTO {name}_child SELECT id FROM {name}",
            "VACUUM ANALYZE {name}_child",
        ),
    ),
    # Without an index, only pruning keeps a statement out of the large partition.
    Choice(
        "pruned",
        needs="btree",
        gives="no-id-key partitions",
        weight=2,
        setup=(
            _CREATE_KEYLESS + " PARTITION BY RANGE (k)",
            "CREATE TABLE {name}_old PARTITION OF {name} FOR VALUES FROM (MINVALUE) TO ({boundary})",
            "CREATE TABLE {name}_new PARTITION OF {name} FOR VALUES FROM ({boundary}) TO (MAXVALUE)",
        ),
    ),
    Choice(
        "partitioned",
        gives="partitions",
        setup=(
            _CREATE + " PARTITION BY RANGE (id)",
            "CREATE TABLE {name}_old PARTITION OF {name} FOR VALUES FROM (MINVALUE) TO (2000)",
            "CREATE TABLE {name}_new PARTITION OF {name} FOR VALUES FROM (2000) TO (MAXVALUE)",
            *(_INDEX, *_SKEWED_INDEXES),
        ),
    ),
    Choice(
        "exclusive", needs="range", weight=3, setup=(_CREATE, "ALTER TABLE {name} ADD EXCLUDE USING gist (k WITH &&)")
    ),
    Choice(
        "exclusive-pair",
        needs="range",
        weight=3,
        setup=(_CREATE, "ALTER TABLE {name} ADD EXCLUDE USING gist (s WITH =, k WITH &&)"),
    ),
)


def _view(name: str, query: str, gives: str = "read-only", options: str = "", weight: float = 1) -> Choice:
    setup = f"CREATE VIEW {{view}}{options} AS {query}"
    return Choice(name, "{view}", gives=gives, simpler="view" if name != "view" else "", weight=weight, setup=(setup,))


# The relation that the statement reads as t. Each has the columns of the table.
_SOURCES = (
    Choice("table", "{table}", gives="base-table"),
    _view("view", "SELECT * FROM {table}", gives=""),
    _view("barrier", "SELECT * FROM {table} WHERE n >= 0", gives="", options=" WITH (security_barrier)"),
    _view("calling", "SELECT id, k, g, s, {counted}(n) AS n FROM {table}", gives="read-only call", weight=2),
    _view("union-all", "SELECT * FROM {table} UNION ALL SELECT * FROM {twin}", weight=2),
    _view("union", "SELECT * FROM {table} UNION SELECT * FROM {twin}"),
    _view("grouped", "SELECT min(id) AS id, k, g, s, max(n) AS n FROM {table} GROUP BY k, g, s"),
    _view("distinct-on", "SELECT DISTINCT ON (k) * FROM {table} ORDER BY k, id"),
    _view("windowed", "SELECT id, k, g, s, max(n) OVER (PARTITION BY k) AS n FROM {table}"),
    _view("joined", "SELECT a.id, a.k, a.g, a.s, b.n FROM {table} a LEFT JOIN {twin} b ON b.id = a.id"),
    Choice("cte", "(WITH w AS (SELECT * FROM {table}) SELECT * FROM w)", gives="read-only"),
    Choice(
        "function",
        "{view}()",
        gives="read-only",
        setup=("CREATE FUNCTION {view}() RETURNS SETOF {table} STABLE LANGUAGE sql AS 'SELECT * FROM {table}'",),
    ),
)


def _test(name: str, sql: str, needs: str = "btree", simpler: str = "equal", weight: float = 1) -> Choice:
    return Choice(name, sql, needs=needs, gives="constant operand", simpler=simpler, weight=weight)


_CTID = "(SELECT ctid FROM {table} WHERE id = 2995)"

# Conditions that select at most a few rows, most of them by k.
_PREDICATES = (
    Choice("none"),
    _test("equal", "t.k = {high}", needs="", simpler="", weight=3),
    _test("commuted", "{high} = t.k"),
    _test("above", "t.k >= {high}", weight=2),
    _test("below", "t.k < {low}", simpler="above"),
    _test("between", "t.k BETWEEN {high} AND {higher}", simpler="above"),
    _test("negated", "NOT (t.k < {high})", simpler="above"),
    _test("row", "(t.k, t.id) > ({high}, 0)", simpler="above"),
    _test("list", "t.k IN ({high}, {higher})"),
    _test("any", "t.k = ANY ({array})"),
    _test("either", "(t.k = {high} OR t.k > {higher})", simpler="above"),
    _test("either-column", "(t.k = {high} OR t.id = 1005)"),
    _test("optional", "({high} IS NULL OR t.k = {high})"),
    Choice("null", "t.k IS NULL", simpler="equal"),
    # The servers have different values of ctid, and PostgreSQL repeats them in each partition.
    Choice("ctid", f"t.ctid = {_CTID}", needs="base-table", excludes="partitions", weight=0.5),
    Choice("ctid-range", f"t.ctid BETWEEN {_CTID} AND {_CTID}", needs="base-table", excludes="partitions", weight=0.5),
    _test("like", "t.k LIKE {like}", "string", "", weight=2),
    _test("regex", "t.k ~ {regex}", "string", "", weight=2),
    _test("starts-with", "starts_with(t.k, {prefix})", "string", "", weight=2),
    _test("subnet", "t.k <<= {high}", "address", "", weight=4),
    *(
        Choice(name, f"t.k {operator} {{high}}", excludes=excludes, gives="constant operand", weight=3)
        for name, operator, excludes in (
            ("contains", "@>", "btree"),
            ("contained", "<@", "btree document"),
            ("overlaps", "&&", "btree document path"),
        )
    ),
)

_SAME = "CREATE FUNCTION same(v anyelement) RETURNS anyelement STABLE LANGUAGE plpgsql AS 'BEGIN RETURN v; END'"

# Expressions that have the value of a constant. Those with the clock do not depend on the time of the run.
_OPERANDS = (
    Choice("constant", "{value}"),
    Choice("stable", "same({value})", needs="operand", excludes="untyped", setup=(_SAME,)),
    Choice("subquery", "(SELECT {value})", needs="operand", excludes="untyped"),
    Choice("coalesce", "coalesce({value}, NULL)", needs="operand", excludes="untyped"),
    Choice("cast", "{value}::text::{other}", needs="operand"),
    Choice(
        "setting",
        "CASE WHEN current_setting('TimeZone') <> '' THEN {value} END",
        needs="operand",
        excludes="untyped",
        simpler="stable",
    ),
    Choice("sum", "({value} + 0)", needs="operand number"),
    Choice("clock", "({now} - ({now} - {value}))", needs="operand time", simpler="stable", weight=4),
)

# Conditions on the skewed columns. Half of the rows have g = 0, and one row in 400 is ready.
_FILTERS = (
    Choice("none"),
    Choice("common", "t.g = {common_g}", gives="constant tests-g", weight=2),
    Choice("rare", "t.g = {rare_g}", gives="constant tests-g"),
    Choice("ready", "t.s = {ready}", gives="constant", weight=2),
    Choice("done", "t.s = {done}", gives="constant"),
    Choice("ready-list", "t.s IN ({ready}, 'failed')", gives="constant", simpler="ready"),
)

# Conditions without columns.
_GATES = (
    Choice("none"),
    Choice("true", "{true}", gives="constant"),
    Choice("false", "{false}", gives="constant"),
    Choice("setting", "current_setting('TimeZone') = 'none'"),
    Choice("subquery", "EXISTS (SELECT FROM {twin} WHERE id = 0)"),
)

# Uses of a second table, o.
_LINKS = (
    Choice("none"),
    Choice("join", join=" JOIN {partner} o ON o.k = t.k", output="o.g", gives="read-only", weight=2),
    Choice("key-join", join=" JOIN {partner} o ON o.id = t.id", output="o.g", gives="read-only"),
    Choice("left-join", join=" LEFT JOIN {partner} o ON o.k = t.k", output="o.g", gives="read-only", simpler="join"),
    Choice("unused-join", join=" LEFT JOIN {partner} o ON o.id = t.id", gives="read-only"),
    Choice(
        "lateral",
        join=" CROSS JOIN LATERAL (SELECT g FROM {partner} WHERE k <= t.k ORDER BY k DESC LIMIT 1) o",
        output="o.g",
        needs="btree operand",
        gives="read-only",
        simpler="join",
    ),
    Choice("scalar", output="(SELECT o.g FROM {partner} o WHERE o.k = t.k)", needs="operand", simpler="join"),
    Choice("in", "t.k IN (SELECT k FROM {partner})", simpler="join"),
    Choice("in-few", "t.k IN (SELECT k FROM {partner} WHERE g = {rare_g})", gives="constant", simpler="in"),
    Choice("not-in", "t.k NOT IN (SELECT k FROM {partner})"),
    Choice("exists", "EXISTS (SELECT FROM {partner} o WHERE o.k = t.k)", simpler="join"),
    Choice("not-exists", "NOT EXISTS (SELECT FROM {partner} o WHERE o.k = t.k)", simpler="exists"),
)

# Uses of the counting function, which returns its argument.
_CALLS = (
    Choice("none"),
    Choice("output", output="{counted}(t.id)", gives="call"),
    Choice("condition", "{counted}(t.n) >= 0", gives="call"),
    Choice("key", "t.id = {counted}(2995)", gives="call"),
    Choice("subquery", "t.n >= (SELECT {counted}(0))", gives="call"),
)

_VOLATILITIES = (Choice("stable"), Choice("volatile", needs="call", weight=3), Choice("immutable", needs="call"))

_UPDATE_EACH = (
    "CREATE FUNCTION update_each(target text, query text) RETURNS void LANGUAGE plpgsql AS $$ "
    "DECLARE c refcursor := 'c'; r record; BEGIN OPEN c FOR EXECUTE query; FOR i IN 1..20 LOOP FETCH c INTO r; "
    "EXIT WHEN NOT FOUND; EXECUTE format('UPDATE %s SET n = n + 1 WHERE CURRENT OF c', target); END LOOP; END $$"
)
_QUERY = "SELECT {outputs} FROM {from}{where}"


def _write(name: str, sql: str, excludes: str = "read-only", simpler: str = "update", weight: float = 1) -> Choice:
    return Choice(name, sql, excludes=excludes, gives="write", simpler=simpler, weight=weight)


# A LIMIT without an order is counted, because any rows would be right.
_SHAPES = (
    Choice("rows", _QUERY),
    Choice("count", "SELECT count(*) FROM {from}{where}"),
    Choice("max", "SELECT max(t.k) FROM {from}{where}", needs="btree", excludes="uuid bytes", weight=2),
    Choice("extremes", "SELECT min(t.id), max(t.id) FROM {from}{where}", simpler="max"),
    Choice("first", _QUERY + " ORDER BY t.k LIMIT {limit}{ordered}", gives="constant", simpler="last"),
    Choice("last", _QUERY + " ORDER BY t.k DESC LIMIT {limit}{ordered}", gives="constant", weight=2),
    Choice(
        "page", _QUERY + " ORDER BY t.k DESC, t.id LIMIT 5 OFFSET {limit}{ordered}", gives="constant", simpler="last"
    ),
    Choice("some", f"SELECT count(*) FROM ({_QUERY} LIMIT {{limit}}) q", gives="constant"),
    Choice("exists", f"SELECT EXISTS ({_QUERY})", simpler="some"),
    Choice("distinct", "SELECT count(*) FROM (SELECT DISTINCT t.s FROM {from}{where} LIMIT 1) q"),
    Choice("groups", "SELECT t.k, count(*) FROM {from}{where} GROUP BY t.k ORDER BY t.k LIMIT 5{ordered}"),
    Choice(
        "ranked",
        "SELECT * FROM (SELECT t.id, row_number() OVER (ORDER BY t.k DESC) AS r FROM {from}{where}) q "
        "WHERE r <= {limit}",
        gives="constant",
    ),
    Choice("window", "SELECT t.id, sum(t.n) OVER (ORDER BY t.k) FROM {from}{where} ORDER BY t.k LIMIT 5{ordered}"),
    Choice(
        "aggregate",
        "SELECT id, sum_{counted}(n) OVER (ORDER BY id) "
        "FROM (SELECT t.id, t.n FROM {from}{where} ORDER BY t.id LIMIT 60) q",
        weight=0.5,
        setup=(
            "CREATE FUNCTION add_{counted}(int, int) RETURNS int LANGUAGE sql AS 'SELECT {counted}($1 + $2)'",
            "CREATE AGGREGATE sum_{counted}(int) (SFUNC = add_{counted}, STYPE = int, INITCOND = '0')",
        ),
    ),
    Choice("lock", _QUERY + " ORDER BY t.k DESC LIMIT 5 FOR UPDATE{ordered}", excludes="read-only", simpler="last"),
    _write("update", "UPDATE {source} t SET n = t.n + 1{where}", simpler=""),
    _write("update-key", "UPDATE {source} t SET id = t.id + 5000{where}", weight=0.5),
    _write("update-from", "UPDATE {source} t SET n = p.g FROM {partner} p WHERE p.k = t.k{and}"),
    _write("delete", "DELETE FROM {source} t{where}"),
    _write("delete-using", "DELETE FROM {source} t USING {partner} p WHERE p.k = t.k{and}", simpler="update-from"),
    _write(
        "merge",
        "MERGE INTO {table} m USING (SELECT DISTINCT t.id FROM {from}{where}) q ON m.id = q.id "
        "WHEN MATCHED THEN UPDATE SET n = 9",
        excludes="",
    ),
    _write("insert", "INSERT INTO {source} {new_rows}", simpler="", weight=2),
    _write(
        "upsert",
        "INSERT INTO {table} SELECT DISTINCT t.* FROM {from}{where} ON CONFLICT (id) DO UPDATE SET n = 9",
        excludes="no-id-key",
    ),
    Choice(
        "cursor",
        "SELECT update_each('{table}', $$SELECT t.id FROM {table} t{where} ORDER BY t.id FOR UPDATE$$)",
        needs="base-table",
        excludes="read-only",
        gives="write quoted",
        setup=(_UPDATE_EACH,),
    ),
)

# A prepared statement first runs six times, with the same values. A reused one runs with other values.
_CONSTANTS = (
    Choice("literal"),
    Choice("parameter", needs="constant", excludes="quoted", weight=2),
    Choice("prepared", needs="constant", excludes="quoted", simpler="parameter"),
    Choice("reused", needs="constant", excludes="quoted", simpler="parameter"),
)

DIMENSIONS = (
    Dimension("type", 0.9, _TYPES),
    Dimension("other", 0.35, _OTHER_TYPES),
    Dimension("filter", 0.3, _FILTERS),
    Dimension("table", 0.35, _TABLES),
    Dimension("source", 0.3, _SOURCES),
    Dimension("predicate", 0.5, _PREDICATES),
    Dimension("operand", 0.35, _OPERANDS),
    Dimension("gate", 0.06, _GATES),
    Dimension("link", 0.22, _LINKS),
    Dimension("call", 0.1, _CALLS),
    Dimension("volatility", 0.6, _VOLATILITIES),
    Dimension("shape", 0.6, _SHAPES),
    Dimension("constants", 0.45, _CONSTANTS),
)
