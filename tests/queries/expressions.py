"""Random expressions and conditions. None of them can raise an error, because errors depend on evaluation order."""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from .schema import Kind
from .tree import Parameter, Part, Sql, joined, sql

T = TypeVar("T")

MAX_NESTING = 3
COMPARISONS = ("=", "<>", "<", "<=", ">", ">=")
# The OIDs of a type and of its array type.
_OIDS = {
    Kind.INTEGER: ((21, 1005), (23, 1007), (20, 1016)),
    Kind.NUMERIC: ((1700, 1231),),
    Kind.TEXT: ((25, 1009), (1043, 1015)),
    Kind.TIMESTAMP: ((1114, 1115),),
    Kind.DATE: ((1082, 1182),),
    Kind.BOOLEAN: ((16, 1000),),
}
# Other types that a value can be cast to and still be compared with its own kind, through a mixed operator.
_RELATED_TYPES = {
    Kind.INTEGER: ("float8", "float4", "numeric"),
    Kind.NUMERIC: ("float8", "float4", "bigint"),
    Kind.TEXT: ("varchar", "char(8)", "name"),
    Kind.TIMESTAMP: ("date", "timestamptz"),
    Kind.DATE: ("timestamp", "timestamptz"),
    Kind.BOOLEAN: ("boolean",),
}
# Expressions of each kind. {0} and {1} are values of that kind, and {INTEGER}, {TEXT} and {DATE} values of these.
# Some have no inner parentheses, so that the servers must agree on precedence.
_ARITHMETIC = ("({0} + 1)", "({0} - {1})", "({0} % 5)", "({0} * 2)", "(-{0})", "abs({0} - 7)", "(3 - {0} * {1} + 1)")
_OPERATIONS = {
    Kind.INTEGER: (
        *_ARITHMETIC,
        *("({0} / 3)", "(({0} - 9) / nullif({1}, 0))", "(({0} - 9) % nullif({1}, 0))", "({0} + 3000000000)"),
        *("length({TEXT})", "({DATE} - date '2026-01-01')"),
    ),
    Kind.NUMERIC: (
        *_ARITHMETIC,
        *("round({0})", "round({0}::numeric / nullif({1}, 0), 4)", "({0} + {INTEGER})", "({INTEGER})::numeric"),
    ),
    Kind.TEXT: (
        *("lower({0})", "({0} || {1})", "left({0}, 1)", "reverse({0})", "btrim({0}, 'a')", "substr({0}, 0, 3)"),
        *("upper({0})", "({INTEGER})::text", "concat({0}, {INTEGER})"),
    ),
    Kind.TIMESTAMP: ("({0} + interval '6 hours')", "date_trunc('day', {0})"),
    Kind.DATE: ("({0} + 1)", "({0} - 31)"),
    Kind.BOOLEAN: (
        *("(NOT {0})", "({0} IS TRUE)", "({0} OR NOT {1} AND {INTEGER} + 1 > 4)", "({INTEGER} < 5 IS NULL)"),
        *("({TEXT} || 'a' LIKE '_a')", "({TEXT} LIKE '%1')"),
    ),
}


@dataclass(frozen=True)
class Field:
    """A value in scope: a column, or an aggregate or window function (`computed`), which no subquery may use."""

    text: str
    kind: Kind
    span: int = 20
    indexed: bool = False
    computed: bool = False


@dataclass(frozen=True)
class Relation:
    """A table or CTE. The fields have unqualified names. `keys` lists column sets that an index may serve."""

    name: Part
    fields: tuple[Field, ...]
    primary_key: tuple[str, ...] = ()
    keys: tuple[tuple[str, ...], ...] = ()


@dataclass(frozen=True)
class Scope:
    """`outer` has the fields of each enclosing query, innermost first. `keys` are multi-column keys among `fields`."""

    fields: tuple[Field, ...] = ()
    keys: tuple[tuple[Field, ...], ...] = ()
    outer: tuple[tuple[Field, ...], ...] = ()
    ctes: tuple[Relation, ...] = ()
    nesting: int = 0

    def nested(self) -> "Scope":
        """The scope in which a subquery starts."""
        visible = tuple(it for it in self.fields if not it.computed)
        return Scope(outer=(visible, *self.outer) if visible else self.outer, ctes=self.ctes, nesting=self.nesting + 1)

    def having(self, fields: Sequence[Field], keys: Sequence[tuple[Field, ...]] = ()) -> "Scope":
        return replace(self, fields=tuple(fields), keys=tuple(keys))


class Expressions(ABC):
    """`budget` is the number of subqueries and joins that the statement may still get."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.budget = rng.choice((1, 1, 2, 2, 3, 3, 4, 5, 6))
        self.parameter_share = rng.choice((0, 0, 0, 0.7))

    @abstractmethod
    def scalar_subquery(self, scope: Scope, kind: Kind) -> Part: ...

    @abstractmethod
    def subquery_condition(self, scope: Scope) -> Part: ...

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def one_of(self, *choices: T) -> T:
        return self.rng.choice(choices)

    def weighted(self, *choices: tuple[float, Callable[[], T]]) -> T:
        return self.rng.choices([make for _, make in choices], [weight for weight, _ in choices])[0]()

    def spend(self, scope: Scope, probability: float) -> bool:
        """Decides whether to add a subquery or join, and charges the budget for it."""
        if self.budget <= 0 or scope.nesting >= MAX_NESTING or not self.chance(probability):
            return False
        self.budget -= 1
        return True

    def pick(self, fields: Sequence[Field]) -> Field:
        return self.rng.choices(fields, [3 if it.indexed else 1 for it in fields])[0]

    def pair(self, left: Sequence[Field], right: Sequence[Field]) -> tuple[Field, Field] | None:
        """Two different fields that can be compared, preferably indexed ones with similar values."""
        pairs = [(a, b) for a in left for b in right if a.kind.comparable(b.kind) and a != b]
        weights = [(1 + a.indexed) * (1 + b.indexed) * min(a.span, b.span) / max(a.span, b.span) for a, b in pairs]
        return self.rng.choices(pairs, weights)[0] if pairs else None

    def operand(self, field: Field) -> str:
        """The field as one side of a comparison, sometimes with another type."""
        return f"({field.text})::{self.rng.choice(_RELATED_TYPES[field.kind])}" if self.chance(0.12) else field.text

    def value(self, field: Field, nulls: float) -> str | None:
        return None if self.chance(nulls) else field.kind.text(int((field.span + 1) * self.rng.random() ** 1.5))

    def literal(self, field: Field, nulls: float = 0.02) -> str:
        return field.kind.literal(self.value(field, nulls))

    def typed_literal(self, kind: Kind) -> str:
        literal = self.literal(Field("", kind), nulls=0.1)
        return f"{literal}::text" if literal.startswith("'") else literal

    def constant(self, field: Field) -> Part:
        """A literal or parameter to compare the field with."""
        if field.kind == Kind.INTEGER and self.chance(0.06):
            # An index lookup must not round or truncate these to the column's type.
            return self.one_of("3.5", "4.0", "(-1)", "65537", "4294967297")
        values = (self.value(field, 0.02), self.value(field, 0.1))
        literal = field.kind.literal(values[0])
        if not self.chance(self.parameter_share):
            return literal
        oid = 0 if self.chance(0.4) else self.rng.choice(_OIDS[field.kind])[0]
        return sql(Parameter(oid, values), simpler=[literal])

    def array(self, field: Field) -> Part:
        def elements() -> str:
            values = [self.value(field, 0.08) for _ in range(self.one_of(0, 1, 2, 3, 3, 5, 8))]
            return "{" + ",".join("NULL" if it is None else f'"{it}"' for it in values) + "}"

        first = elements()
        literal = f"'{first}'::{field.kind.type}[]"
        if self.chance(self.parameter_share):
            return sql(Parameter(self.rng.choice(_OIDS[field.kind])[1], (first, elements())), simpler=[literal])
        if self.chance(0.5):
            return literal
        return f"ARRAY[{', '.join(self.literal(field, 0.08) for _ in range(self.rng.randint(1, 4)))}]"

    def leaf(self, scope: Scope, kind: Kind) -> str:
        fields = self.rng.choice(scope.outer) if scope.outer and self.chance(0.12) else scope.fields
        matching = [it for it in fields if it.kind == kind]
        return self.rng.choice(matching).text if matching and self.chance(0.95) else self.typed_literal(kind)

    def operation(self, scope: Scope, kind: Kind) -> str:
        others = {it.name: self.leaf(scope, it) for it in (Kind.INTEGER, Kind.TEXT, Kind.DATE)}
        return self.rng.choice(_OPERATIONS[kind]).format(self.leaf(scope, kind), self.leaf(scope, kind), **others)

    def expression(self, scope: Scope, kind: Kind, subqueries: float = 0.15) -> Part:
        first = self.leaf(scope, kind)
        if self.spend(scope, subqueries):
            subquery = self.scalar_subquery(scope, kind)
            wrapped = sql("coalesce(", subquery, f", {first})", simpler=[subquery])
            return sql(wrapped if self.chance(0.2) else subquery, simpler=[first])
        if self.chance(0.72):
            return first
        second = self.leaf(scope, kind)

        def case() -> Part:
            condition, result = self.condition(scope, 1), self.expression(scope, kind)
            otherwise = self.one_of("", f" ELSE {second}")
            return sql("CASE WHEN ", condition, " THEN ", result, otherwise, " END", simpler=[result])

        def function() -> Part:
            return f"{self.one_of('coalesce', 'coalesce', 'nullif', 'greatest', 'least')}({first}, {second})"

        if kind == Kind.BOOLEAN and self.chance(0.4):
            return sql("(", self.condition(scope, 1), ")", simpler=[first])
        return sql(self.weighted((2, case), (5, lambda: self.operation(scope, kind)), (2, function)), simpler=[first])

    def condition(self, scope: Scope, depth: int = 0, subqueries: float = 0.4) -> Part:
        if self.spend(scope, subqueries):
            return sql(self.subquery_condition(scope), simpler=["true"])
        if depth < 2 and self.chance(0.3):
            left, right = (self.condition(scope, depth + 1, subqueries) for _ in range(2))
            if self.chance(0.2):
                template = self.one_of(("NOT (", ")"), ("((", ") IS NOT TRUE)"), ("((", ") IS NOT FALSE)"))
                return sql(template[0], left, " AND ", right, template[1], simpler=[left, right])
            return sql("(", left, self.one_of(" OR ", " OR ", " AND "), right, ")", simpler=[left, right])
        return sql(self._simple_condition(scope), simpler=["true"])

    def _simple_condition(self, scope: Scope) -> Part:
        field = self.pick(scope.fields)
        name, operator = field.text, self.one_of(*COMPARISONS)

        def with_field() -> Part:
            others = self.rng.choice(scope.outer) if scope.outer and self.chance(0.5) else scope.fields
            pair = self.pair(scope.fields, others)
            comparison = self.one_of(*COMPARISONS, "IS DISTINCT FROM")
            return f"{self.operand(pair[0])} {comparison} {pair[1].text}" if pair else f"{name} IS NOT NULL"

        def with_expression() -> Part:
            return sql(self.expression(scope, field.kind), f" {operator} ", self.constant(field))

        def indexed_expression() -> Part:
            if field.kind == Kind.TEXT:
                return self.one_of(f"lower({name}) = {self.literal(field)}", f"{name} LIKE '{self.one_of(*'aAbé')}%'")
            return f"{name} + 1 = {self.literal(field)}" if field.kind == Kind.INTEGER else f"{name} IS NOT NULL"

        return self.weighted(
            (5, lambda: sql(f"{name} {operator} ", self.constant(field))),
            (4, with_field),
            (2, with_expression),
            (1, lambda: self.operation(scope, Kind.BOOLEAN)),
            (0.5, lambda: f"{name} BETWEEN {self.leaf(scope, field.kind)} AND {self.leaf(scope, field.kind)}"),
            (
                0.5,
                lambda: f"{name} {self.one_of('IN', 'NOT IN')} ({self.leaf(scope, field.kind)}, {self.literal(field)})",
            ),
            (1, indexed_expression),
            (2, lambda: f"{name} IS {self.one_of('', 'NOT ', 'NOT ')}NULL"),
            (0.5, lambda: sql(f"{name} IS {self.one_of('', 'NOT ')}DISTINCT FROM ", self.constant(field))),
            (1, lambda: sql(f"{name} NOT IN (", self._constants(field), ")")),
            (0.5, lambda: sql(f"{name} {operator} {self.one_of('ANY', 'ALL')} (", self.array(field), ")")),
            (1.5, lambda: self._row_comparison(scope)),
            (1, lambda: self.selective_condition(scope)),
            (0.2, lambda: self.one_of("false", "NULL::boolean", "1 = 1")),
        )

    def selective_condition(self, scope: Scope) -> Part:
        """A condition that few rows meet and that an index may serve, which makes lookup joins attractive."""
        candidates = [it for it in scope.fields if it.indexed] or scope.fields
        field, other = self.rng.choice(candidates), self.rng.choice(candidates)

        def equal(to: Field) -> Sql:
            return sql(f"{to.text} = ", self.constant(to))

        def either() -> Part:
            left, right = equal(field), self.one_of(equal(other), sql(f"{other.text} IS NULL"))
            return sql("(", left, " OR ", right, ")", simpler=[left, right])

        def between() -> Part:
            low = self.rng.randrange(field.span)
            bounds = [field.kind.literal(it) for it in (field.kind.text(low), field.kind.text(low + 4))]
            return f"{field.text} BETWEEN {bounds[0]} AND {bounds[1]}"

        def row_list() -> Part:
            row = self._row(scope)
            # Small values are the frequent ones, so some of these rows exist.
            dense = [replace(it, span=min(it.span, 8)) for it in row]
            rows = [sql("(", joined(", ", map(self.constant, dense)), ")") for _ in range(self.rng.randint(2, 8))]
            negation = " NOT" if self.chance(0.15) else ""
            return sql(f"({', '.join(it.text for it in row)}){negation} IN (", self.shrinkable_list(rows), ")")

        return self.weighted(
            (4, lambda: equal(field)),
            (3, lambda: sql(f"{field.text} IN (", self._constants(field), ")")),
            (2, lambda: sql(f"{field.text} = ANY (", self.array(field), ")")),
            (2, between),
            (2, either),
            (1.5, row_list),
        )

    def _constants(self, field: Field) -> Part:
        return self.shrinkable_list([self.constant(field) for _ in range(self.rng.randint(2, 6))])

    def _row(self, scope: Scope) -> tuple[Field, ...]:
        if scope.keys and self.chance(0.7):
            return self.rng.choice(scope.keys)
        return tuple(self.pick(scope.fields) for _ in range(self.one_of(2, 2, 3)))

    def _row_comparison(self, scope: Scope) -> Part:
        row = self._row(scope)
        left = f"({', '.join(it.text for it in row)}) {self.one_of(*COMPARISONS, '>', '<')} ("
        return sql(left, joined(", ", map(self.constant, row)), ")")

    @staticmethod
    def shrinkable_list(parts: Sequence[Part], separator: str = ", ") -> Part:
        """A list from which shrinking may remove any element but the last remaining one."""
        if len(parts) == 1:
            return parts[0]
        rest = Expressions.shrinkable_list(parts[1:], separator)
        return sql(parts[0], separator, rest, simpler=[parts[0], rest])
