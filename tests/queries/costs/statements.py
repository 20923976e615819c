"""Turns a case into SQL: the statement, and the definitions of the objects that it uses.

A table has the ids 1001 to 3000. Its column k is unique and ascends with the id; g and s are skewed. The rows do not
depend on the seed, so the features of a case are enough to repeat it.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from string import Formatter

from ..tree import Ordered, Parameter, Part, Rendered, joined, render, sql
from .cases import Case
from .choices import DIMENSIONS, FAMILIES, Choice

CALLS_SETTING = "costs.calls"
# PostgreSQL considers a generic plan from the sixth execution on.
_EARLIER_EXECUTIONS = 6
_EXTENSIONS = {"citext": "citext", "ltree": "ltree", "int4range": "btree_gist"}
_CLOCKS = {"date": "current_date", "timestamp": "localtimestamp", "timestamptz": "now()"}
_PLAIN_TABLE = next(it for it in DIMENSIONS if it.name == "table").choices[0]
# A setting counts the calls, because a function of any volatility may change it.
_COUNTING_BODY = (
    f"$$ BEGIN PERFORM set_config('{CALLS_SETTING}', (current_setting('{CALLS_SETTING}')::int + 1)::text, true); "
    "RETURN v; END $$"
)


@dataclass(frozen=True)
class Statement:
    """`definitions` are the statements that create the objects, in order. `target` is the table that is changed.

    The query runs `earlier_executions` times with the first value of each parameter. The measured execution has the
    second value.
    """

    definitions: tuple[str, ...]
    query: Rendered
    earlier_executions: int
    target: str | None

    @property
    def checksum_query(self) -> str | None:
        """Summarizes the changed table, whose other columns no statement changes."""
        return self.target and f"SELECT count(*), sum(id), sum(id * n) FROM {self.target}"

    def execute_command(self, name: str, execution: int) -> str:
        values = ", ".join(f"'{it.values[execution]}'" for it in self.query.parameters)
        return f"EXECUTE {name}({values})" if values else f"EXECUTE {name}"

    def script(self, *, explain: bool) -> list[str]:
        """The lines that repeat the measured execution in an empty database. They show the cost, or else the answer."""
        lines, query = list(self.definitions), self.query.text
        if counts := any(CALLS_SETTING in it for it in lines):
            lines.append(f"SET {CALLS_SETTING} = 0")
        if self.query.parameters:
            lines.append(f"PREPARE q AS {query}")
            if self.earlier_executions:
                earlier = self.execute_command("q", 0)
                earlier = f"BEGIN; {earlier}; ROLLBACK" if self.target or counts else earlier
                lines.append("; ".join([earlier] * self.earlier_executions))
            query = self.execute_command("q", 1)
        steps = [f"EXPLAIN ANALYZE {query}" if explain else query]
        if counts:
            steps.append(f"SHOW {CALLS_SETTING}")
        if self.checksum_query and not explain:
            steps.append(self.checksum_query)
        return [*lines, f"BEGIN; {'; '.join(steps)}; ROLLBACK" if self.target or counts else steps[0]]


def build(case: Case) -> Statement:
    return _Builder(case).statement()


class _Builder:
    """Fills the fields of templates. A field that names an object also adds the object's definition."""

    def __init__(self, case: Case) -> None:
        self._case = case
        self._type = case["type"].name
        self._other = case["other"].name if case.has("mixed") else self._type
        self._family = next(it for it in FAMILIES if self._type in it.types)
        self._definitions: dict[str, None] = {}
        self._fields: dict[str, Callable[[], Part]] = {
            "table": self._table,
            "twin": lambda: self._define_table(self._type, "partner", _PLAIN_TABLE),
            "partner": lambda: self._define_table(self._other, "partner", _PLAIN_TABLE),
            "view": self._view_name,
            "counted": self._counting_function,
            "source": lambda: self._use(case["source"]),
            "from": lambda: self._fill("{source} t" + case["link"].join),
            "outputs": lambda: self._fill(", ".join(["t.id, t.n", *(it.output for it in case.choices if it.output)])),
            "where": lambda: self._conditions(" WHERE "),
            "and": lambda: self._conditions(" AND "),
            "ordered": Ordered,
            "new_rows": lambda: self._rows(self._type, 3001, 3020),
            "other": lambda: self._other,
            "now": lambda: _CLOCKS[self._other],
            "low": lambda: self._operand(1005, 1020),
            "high": lambda: self._operand(2995, 2980),
            "higher": lambda: self._operand(2997, 2990),
            "array": lambda: self._constant(f"{self._other}[]", self._array(2995, 2997), self._array(2980)),
            "prefix": lambda: self._constant("text", "r299", "r298"),
            "like": lambda: self._constant("text", "r299%", "r298%"),
            "regex": lambda: self._constant("text", "^r299", "^r298"),
            "common_g": lambda: self._constant("int", "0", "195"),
            "rare_g": lambda: self._constant("int", "195", "0"),
            "ready": lambda: self._constant("text", "ready", "done"),
            "done": lambda: self._constant("text", "done", "ready"),
            "true": lambda: self._constant("boolean", "true", "false"),
            "false": lambda: self._constant("boolean", "false", "true"),
            "limit": lambda: self._constant("bigint", "5", "50"),
        }

    def statement(self) -> Statement:
        query = render(self._use(self._case["shape"]), "")
        target = self._table() if self._case.has("write") else None
        repeats = query.parameters and self._case["constants"].name in ("prepared", "reused")
        return Statement(tuple(self._definitions), query, _EARLIER_EXECUTIONS if repeats else 0, target)

    def _fill(self, template: str, given: Mapping[str, Part] | None = None) -> Part:
        parts: list[Part] = []
        for text, field, _, _ in Formatter().parse(template):
            parts.append(text)
            if field:
                parts.append(given[field] if given and field in given else self._fields[field]())
        return sql(*parts)

    def _use(self, choice: Choice, given: Mapping[str, Part] | None = None) -> Part:
        for template in choice.setup:
            self._define(render(self._fill(template), "").text)
        return self._fill(choice.sql, given)

    def _define(self, statement: str) -> None:
        self._definitions[statement] = None

    def _conditions(self, keyword: str) -> Part:
        choices = [self._case[it] for it in ("gate", "predicate", "filter", "link", "call")]
        conditions = [self._use(it) for it in choices if it.sql]
        return sql(keyword, joined(" AND ", conditions)) if conditions else ""

    def _value(self, number: int) -> str:
        return self._family.pattern.replace("#", str(number))

    def _array(self, *numbers: int) -> str:
        return "{" + ",".join(f'"{self._value(it)}"' for it in numbers) + "}"

    def _operand(self, number: int, earlier: int) -> Part:
        value = self._constant(self._other, self._value(number), self._value(earlier))
        return self._use(self._case["operand"], {"value": value})

    def _constant(self, type_name: str, value: str, earlier: str) -> Part:
        """`earlier` is the value in the earlier executions of a reused statement."""
        self._define_extension(type_name.removesuffix("[]"))
        form = self._case["constants"].name
        # The cast gives the parameter its type, because the OIDs of an extension's types differ between servers.
        constant = f"'{value}'" if form == "literal" else Parameter(0, (earlier if form == "reused" else value, value))
        return constant if self._case.has("untyped") else sql(constant, f"::{type_name}")

    def _define_extension(self, type_name: str) -> None:
        if type_name in _EXTENSIONS:
            self._define(f"CREATE EXTENSION IF NOT EXISTS {_EXTENSIONS[type_name]} SCHEMA public")

    def _counting_function(self) -> str:
        volatility = self._case["volatility"].name
        name = f"counted_{volatility}"
        self._define(
            f"CREATE FUNCTION {name}(v int) RETURNS int {volatility.upper()} LANGUAGE plpgsql AS {_COUNTING_BODY}"
        )
        return name

    def _view_name(self) -> str:
        source = self._case["source"]
        variant = self._case["volatility"].name if "{counted}" in source.setup[0] else ""
        return _identifier(self._table(), source.name, variant)

    def _table(self) -> str:
        return self._define_table(self._type, self._case["table"].name, self._case["table"])

    def _define_table(self, type_name: str, suffix: str, layout: Choice) -> str:
        self._define_extension(type_name)
        name, column_type = _identifier(type_name, suffix), type_name
        if "domain" in layout.gives.split():
            column_type = _identifier("checked", type_name)
            self._define(f"CREATE DOMAIN {column_type} AS {type_name} CHECK (VALUE IS NOT NULL)")
        load = f"INSERT INTO {name} {self._rows(type_name, 1001, 3000)}"
        fields = {
            "name": name,
            "columns": f"k {column_type}, g int, s text, n int",
            "method": self._family.method,
            "boundary": f"'{self._value(2950)}'",
            "load": load,
        }
        for statement in (*(it.format_map(fields) for it in layout.setup), load, f"VACUUM ANALYZE {name}"):
            self._define(statement)
        return name

    def _rows(self, type_name: str, first: int, last: int) -> str:
        value = "i" if self._family.pattern == "#" else f"replace('{self._family.pattern}', '#', i::text)"
        return (
            f"SELECT i, {value}::{type_name}, i % 2 * (i % 400), "
            f"CASE i % 400 WHEN 195 THEN 'ready' ELSE 'done' END, i % 7 FROM generate_series({first}, {last}) i"
        )


def _identifier(*words: str) -> str:
    return re.sub(r"\W", "_", "_".join(filter(None, words)).replace("[]", "s"))
