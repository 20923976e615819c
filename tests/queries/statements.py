"""Random queries, UPDATEs and DELETEs whose answers do not depend on the plan.

LIMIT, DISTINCT ON, ARRAY and position-dependent window functions always get a total order. A scalar subquery returns at
most one row. UPDATE takes values from a joined row only if there is at most one. All aliases in a statement differ, so
a column reference never changes its meaning when shrinking removes a join.
"""

import itertools
import random
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from .expressions import COMPARISONS, Expressions, Field, Relation, Scope
from .schema import TABLES, Kind, Table
from .tree import Ordered, Parameter, Part, Setup, Sql, TableName, optional, render, sql


@dataclass(frozen=True)
class Statement:
    """`target` names the table that an UPDATE or DELETE changes."""

    tree: Part
    target: str | None = None


@dataclass(frozen=True)
class Source:
    """An item of FROM. No two of its rows agree in all fields of `identity`, unless that is empty."""

    tree: Part
    fields: tuple[Field, ...]
    keys: tuple[tuple[Field, ...], ...] = ()
    identity: tuple[Field, ...] = ()


@dataclass(frozen=True)
class Query:
    """A query without ORDER BY, unless `closed`. Its columns are c1, c2, …; ORDER BY may also use `source`."""

    tree: Part
    fields: tuple[Field, ...]
    source: Source | None = None
    closed: bool = False


def generate(seed: int, case: int) -> Statement:
    """The statement depends on nothing but the two numbers."""
    return _Generator(random.Random(f"{seed} {case}")).statement()


def _relation(table: Table) -> Relation:
    names = [column.name for column in table.columns]
    keys = [table.key] if table.key else []
    keys += [tuple(it for it in re.findall(r"\w+", index.split(")")[0]) if it in names) for index in table.indexes]
    leading = {key[0] for key in keys} | {it.name for it in table.columns if it.unique}
    fields = tuple(Field(it.name, it.kind, it.span, it.name in leading) for it in table.columns)
    return Relation(TableName(table.name), fields, table.key, tuple(key for key in keys if len(key) > 1))


_RELATIONS = {table.name: _relation(table) for table in TABLES}


def _columns(fields: Sequence[Field]) -> tuple[Field, ...]:
    return tuple(Field(f"c{number}", it.kind, it.span, it.indexed) for number, it in enumerate(fields, 1))


def _qualified(alias: str, fields: Sequence[Field]) -> tuple[Field, ...]:
    return tuple(replace(it, text=f"{alias}.{it.text}") for it in fields)


def _names(fields: Sequence[Field]) -> str:
    return ", ".join(it.text for it in fields)


def _extremes(kind: Kind) -> tuple[str, str]:
    return ("bool_and", "bool_or") if kind == Kind.BOOLEAN else ("min", "max")


class _Generator(Expressions):
    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self._numbers = itertools.count(1)

    def statement(self) -> Statement:
        if self.chance(0.15):
            return self._write()
        if self.chance(0.07):
            return self._stored_query()
        if self.chance(0.05):
            return self._shared_cte()
        prefix, scope = self._with(Scope(), 0.15)
        if self.spend(scope, 0.04):
            source = self._table(scope)
            array = self._array_subquery(scope.having(source.fields), self.one_of(Kind.INTEGER, Kind.TEXT))
            items = [self.pick(source.fields).text, array]
            return Statement(sql(prefix, self._select(source, items, self._where(scope, source))))
        query = self._query(scope, None)
        if query.closed or self.chance(0.5):
            return Statement(sql(prefix, query.tree))
        limit = self._limit() if self.chance(0.65) else ""
        return Statement(sql(prefix, query.tree, optional(Ordered(), self._total_order(query), limit)))

    def _stored_query(self) -> Statement:
        """Defines a view or a function, changes the tables below it, and uses it."""
        self.parameter_share = 0
        query, fields = self._subquery(Scope(), None)
        if self.chance(0.5):
            definition, use = sql("CREATE VIEW stored AS ", query), "SELECT * FROM stored"
        else:
            result = ", ".join(f"{it.text} {it.kind.type}" for it in fields)
            values = ", ".join(f"{it.text}::{it.kind.type}" for it in fields)
            head = f"CREATE FUNCTION stored() RETURNS TABLE ({result}) BEGIN ATOMIC SELECT {values} FROM ("
            definition, use = sql(head, query, ") q; END"), "SELECT * FROM stored()"
        text = render(query, "").text
        used = [it for it in TABLES if f" _{it.name} " in text or f"(_{it.name} " in text]
        return Statement(sql(definition, Setup(), *map(self._change, used), use))

    def _change(self, table: Table) -> Part:
        first, second = (it.name for it in self.rng.sample(table.columns, 2))
        actions = self.one_of(
            [f"RENAME {first} TO renamed", f"ADD {first} int"],
            [f"RENAME {first} TO renamed", f"RENAME {second} TO {first}", f"RENAME renamed TO {second}"],
            ["ADD c1 int", "ADD c2 text"],
            [f"RENAME TO renamed_{table.name}"],
        )
        return optional(*(sql("ALTER TABLE ", TableName(table.name), f" {it}", Setup()) for it in actions))

    def _shared_cte(self) -> Statement:
        """The references of a CTE must see the same rows, even if it may choose any."""
        query, fields = self._subquery(Scope(nesting=1), None)
        if self.chance(0.4):
            body = sql("SELECT * FROM (", query, f") q LIMIT {self.one_of(1, 5, 20)}")
            return Statement(sql("WITH w AS (", body, ") SELECT c1 FROM w EXCEPT ALL SELECT c1 FROM w"))
        cte = Relation("w", fields)
        left, right = self._aliased(cte), self._aliased(cte)
        link = self._link(right, left.fields) or "true"
        both = Source(sql(left.tree, " LEFT JOIN ", right.tree, " ON ", link), left.fields + right.fields)
        scope = Scope(ctes=(cte,))
        items, _ = self._items(scope.having(both.fields), None)
        return Statement(sql("WITH w AS (", query, ") ", self._select(both, items, self._where(scope, both))))

    def _alias(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    # FROM

    def _aliased(self, relation: Relation) -> Source:
        alias = self._alias("t")
        fields = _qualified(alias, relation.fields)
        by_name = {it.text: field for it, field in zip(relation.fields, fields, strict=True)}
        keys = tuple(tuple(by_name[name] for name in key) for key in relation.keys)
        return Source(sql(relation.name, f" {alias}"), fields, keys, tuple(by_name[it] for it in relation.primary_key))

    def _table(self, scope: Scope) -> Source:
        use_cte = scope.ctes and self.chance(0.55)
        return self._aliased(self.rng.choice(scope.ctes if use_cte else list(_RELATIONS.values())))

    def _source(self, scope: Scope) -> Source:
        if self.spend(scope, 0.15):
            return self._derived(replace(scope, nesting=scope.nesting + 1), "")
        return self._inline_rows() if self.chance(0.1) else self._table(scope)

    def _derived(self, scope: Scope, keyword: str) -> Source:
        tree, fields = self._subquery(scope, None, limits=0.5 if keyword else 0.25)
        alias = self._alias("s")
        return Source(sql(f"{keyword}(", tree, f") {alias}"), _qualified(alias, fields))

    def _inline_rows(self) -> Source:
        alias = self._alias("v")
        fields = _columns([Field("", Kind.INTEGER, 40), Field("", self.one_of(*Kind))])
        if self.chance(0.5):
            rows = [f"({', '.join(self.literal(it, 0.1) for it in fields)})" for _ in range(self.rng.randint(1, 6))]
            return Source(sql("(VALUES ", self.shrinkable_list(rows), f") {alias}(c1, c2)"), _qualified(alias, fields))
        element = Field("", self.one_of(Kind.INTEGER, *Kind))
        if self.chance(0.5):
            return Source(sql("unnest(", self.array(element), f") {alias}(c1)"), _qualified(alias, _columns([element])))
        fields = _qualified(alias, _columns([element, Field("", Kind.INTEGER, 5)]))
        return Source(sql("unnest(", self.array(element), f") WITH ORDINALITY {alias}(c1, c2)"), fields, (), fields[1:])

    def _link(self, inner: Source, others: Sequence[Field], *, equality: bool = False) -> Part | None:
        """A condition that relates the rows of `inner` to other fields, as a join or a correlation does."""
        if inner.keys and self.chance(0.2):
            pairs = [self.pair([it], others) for it in self.rng.choice(inner.keys)]
            if all(pairs):
                return self.shrinkable_list([f"{it[0].text} = {it[1].text}" for it in pairs if it], " AND ")
        pair, second = self.pair(inner.fields, others), self.pair(inner.fields, others)
        if not pair or not second:
            return None
        left, right = self.operand(pair[0]), pair[1].text
        plain = self.one_of(f"{left} = {right}", f"{right} = {left}")
        if equality or self.chance(0.8):
            return plain
        variants = [
            f"({plain} OR {second[0].text} = {second[1].text})",
            f"{left} IS NOT DISTINCT FROM {right}",
            f"{left} {self.one_of('<', '>=')} {right}",
            f"{left} IN ({right}, {self.literal(pair[0])})",
            f"{left} = coalesce({right}, {self.literal(pair[1])})",
        ]
        if pair[1].kind == Kind.INTEGER:
            variants += [f"{left} = {right} + 1", f"{left} BETWEEN {right} AND {right} + 2"]
        return sql(self.rng.choice(variants), simpler=[plain])

    def _join(self, scope: Scope, left: Source) -> Source:
        kind = self.rng.choices(("JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN"), (8, 7, 2, 2, 1))[0]
        lateral = kind not in ("RIGHT JOIN", "FULL JOIN") and self.chance(0.2)
        right = self._derived(scope.having(left.fields).nested(), "LATERAL ") if lateral else self._source(scope)
        if not lateral and self.spend(scope, 0.1):
            right = self._join(scope, right)
            right = replace(right, tree=sql("(", right.tree, ")"))
        fields, keys = left.fields + right.fields, left.keys + right.keys
        # PostgreSQL runs a full join only with an equality.
        link = None if lateral else self._link(right, left.fields, equality=kind == "FULL JOIN")
        on: Part = ""
        if kind != "CROSS JOIN":
            conditions = [link or "true"]
            if self.chance(0.35) and (link or kind != "FULL JOIN"):
                conditions.append(self.condition(scope.having(fields, keys), 1, subqueries=0.25))
            on = sql(" ON ", self.shrinkable_list(conditions, " AND "))
        tree = sql(left.tree, f" {kind} ", right.tree, on, simpler=[left.tree, right.tree])
        return Source(tree, fields, keys, left.identity + right.identity if left.identity and right.identity else ())

    def _from(self, scope: Scope) -> Source:
        source = self._source(scope)
        while self.spend(scope, 0.2 if scope.nesting else 0.5):
            source = self._join(scope, source)
        return source

    def _where(self, scope: Scope, source: Source, required: Sequence[Part] = ()) -> Part:
        inner = scope.having(source.fields, source.keys)
        conditions = list(required)
        for distance, fields in enumerate(scope.outer):
            if self.chance(0.3 if distance else 0.8) and (link := self._link(source, fields)):
                conditions.append(link)
        if self.chance(0.1 if scope.nesting else 0.5):
            conditions.append(self.selective_condition(inner))
        if self.spend(scope, 0.55):
            conditions.append(self.subquery_condition(inner))
        if self.chance(0.2 if conditions else 0.6):
            conditions.append(self.condition(inner))
        self.rng.shuffle(conditions)
        return optional(" WHERE ", self.shrinkable_list(conditions, " AND ")) if conditions else ""

    # SELECT

    def _with(self, scope: Scope, probability: float) -> tuple[Part, Scope]:
        definitions: list[Part] = []
        recursive = False
        while self.spend(scope, probability):
            name = self._alias("w")
            if self.chance(0.35):
                recursive, option = True, ""
                tree, fields = self._recursion(scope, name)
            else:
                option = self.one_of("", "", "MATERIALIZED ", "NOT MATERIALIZED ")
                tree, fields = self._subquery(replace(scope, nesting=scope.nesting + 1), None)
            definitions.append(sql(f"{name} AS {option}(", tree, ")"))
            scope = replace(scope, ctes=(*scope.ctes, Relation(name, fields)))
        if not definitions:
            return "", scope
        return optional("WITH RECURSIVE " if recursive else "WITH ", self.shrinkable_list(definitions), " "), scope

    def _recursion(self, scope: Scope, name: str) -> tuple[Part, tuple[Field, ...]]:
        start, step = (self._aliased(_RELATIONS[self.one_of("item", "category", "account", "tag")]) for _ in range(2))
        first, link, following = (
            self.pick([it for it in source.fields if it.kind == Kind.INTEGER]) for source in (start, step, step)
        )
        # UNION ends without a depth limit, because the table has only so many values.
        union, depth, stop = self.one_of(("UNION ALL", " + 1", 3), ("UNION", " + 1", 4), ("UNION", "", 1))
        extra = optional(" AND ", self.condition(scope.having(step.fields), 1, 0.1)) if self.chance(0.3) else ""
        tree = sql(
            *(f"SELECT {first.text}::bigint AS c1, 0 AS c2 FROM ", start.tree, " WHERE "),
            self.selective_condition(scope.having(start.fields, start.keys)),
            *(f" {union} SELECT {following.text}::bigint, {name}.c2{depth} FROM {name} JOIN ", step.tree),
            *(f" ON {link.text} = {name}.c1 WHERE {name}.c2 < {stop}", extra),
        )
        return tree, _columns([following, Field("", Kind.INTEGER, 3)])

    def _subquery(
        self, scope: Scope, kinds: Sequence[Kind] | None, limits: float = 0.12
    ) -> tuple[Part, tuple[Field, ...]]:
        prefix, scope = self._with(scope, 0.04)
        query = self._query(scope, kinds)
        tail: Part = ""
        if not query.closed and self.chance(limits):
            tail = optional(self._total_order(query), self._limit())
        elif not query.closed and self.chance(0.15):
            tail = optional(self._total_order(query))
        return sql(prefix, query.tree, tail), query.fields

    def _query(self, scope: Scope, kinds: Sequence[Kind] | None) -> Query:
        if not self.spend(scope, 0.08):
            return self._block(scope, kinds)
        left = self._block(scope, kinds)
        right, _ = self._subquery(scope, [it.kind for it in left.fields])
        operator = self.one_of("UNION", "UNION ALL", "UNION ALL", "INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL")
        operands = (sql("(", left.tree, ")"), sql("(", right, ")"))
        return Query(sql(operands[0], f" {operator} ", operands[1], simpler=operands), left.fields)

    def _block(self, scope: Scope, kinds: Sequence[Kind] | None) -> Query:
        source = self._from(scope)
        required = []
        if self.spend(scope, 0.06):
            other = self._table(scope)
            required.append(self._link(other, source.fields) or "true")
            tree = sql(source.tree, optional(", ", other.tree))
            source = Source(tree, source.fields + other.fields, source.keys + other.keys)
        where = self._where(scope, source, required)
        if self.chance(0.22):
            return self._grouped(scope, source, where, kinds)
        windows = [self._window(source) for _ in range(self.one_of(1, 1, 2))] if self.chance(0.1) else []
        items, fields = self._items(scope.having([*source.fields, *windows], source.keys), kinds, windows)
        form = self.rng.random()
        if form < 0.1:
            return Query(self._select(source, items, where, optional("DISTINCT ")), fields)
        if form < 0.16:
            key = self.pick(source.fields).text
            order = self._order([key, *(it.text for it in fields)])
            return Query(self._select(source, items, sql(where, order), f"DISTINCT ON ({key}) "), fields, closed=True)
        if form < 0.18:
            ties = f"{self._order([self.pick(source.fields).text])} FETCH FIRST {self.one_of(1, 3, 9)} ROWS WITH TIES"
            return Query(self._select(source, items, sql(where, optional(ties))), fields, closed=True)
        return Query(self._select(source, items, where), fields, source)

    @staticmethod
    def _select(source: Source, items: Sequence[Part], rest: Part, distinct: Part = "") -> Part:
        named = [sql(item, f" AS c{number}") for number, item in enumerate(items, 1)]
        return sql("SELECT ", distinct, Expressions.shrinkable_list(named), " FROM ", source.tree, rest)

    def _items(
        self, scope: Scope, kinds: Sequence[Kind] | None, wanted: Sequence[Field] = ()
    ) -> tuple[list[Part], tuple[Field, ...]]:
        """A select list of these kinds. Without kinds, it includes the `wanted` fields."""
        if kinds is None:
            models = [*wanted, *(self.pick(scope.fields) for _ in range(self.rng.randint(0 if wanted else 2, 3)))]
            models = list(dict.fromkeys(models))
        else:
            matching = [[it for it in wanted or scope.fields if it.kind == kind] for kind in kinds]
            models = [self.pick(it) if it else Field("", kind) for it, kind in zip(matching, kinds, strict=True)]
        items: list[Part] = []
        for model in models:
            keep = model.text and self.chance(0.9 if model in wanted else 0.55)
            item = model.text if keep else self.expression(scope, model.kind, subqueries=0.5)
            items.append(sql(item, simpler=[model.kind.literal(None)]))
        return items, _columns(models)

    def _grouped(self, scope: Scope, source: Source, where: Part, kinds: Sequence[Kind] | None) -> Query:
        keys = list(dict.fromkeys(self.pick(source.fields) for _ in range(self.one_of(0, 1, 1, 1, 2))))
        aggregates = [self._aggregate(source, kind) for kind in kinds or (Kind.INTEGER, self.one_of(*Kind))]
        grouped = scope.having([*keys, *aggregates])
        windows = [self._window(Source("", grouped.fields))] if self.chance(0.15) else []
        visible = (*grouped.fields, *windows)
        items, fields = self._items(scope.having(visible), kinds, visible)
        form = self.one_of(*("{}",) * 9, "ROLLUP ({})", "CUBE ({})", "GROUPING SETS ({}, (), ())")
        if form != "{}" and isinstance(where, Sql):
            # After `key = constant`, PostgreSQL 15 wrongly skips sorting by the key, which other sets leave NULL.
            where = optional(" WHERE (", where.parts[1], ") IS TRUE")
        group_by = f" GROUP BY {form.format(_names(keys))}" if keys else ""
        having = optional(" HAVING ", self.condition(grouped, 1)) if self.chance(0.4) else ""
        return Query(self._select(source, items, sql(where, group_by, having)), fields)

    def _aggregate(self, source: Source, kind: Kind) -> Field:
        """The arguments are columns of `source`, so the aggregate never belongs to an outer query."""
        other = self.pick(source.fields)
        only = f" FILTER (WHERE {other.text} > {self.literal(other)})" if self.chance(0.12) else ""
        matching = [it for it in source.fields if it.kind == kind]
        if kind == Kind.INTEGER and (not matching or self.chance(0.55)):
            argument = self.one_of("*", "*", other.text, f"DISTINCT {other.text}")
            return Field(f"count({argument}){only}", kind, 5, computed=True)
        if not matching:
            return Field(f"CASE WHEN count(*) > 1 THEN {self.typed_literal(kind)} END", kind, computed=True)
        field = self.rng.choice(matching)
        if self.chance(0.2):
            field = replace(field, text=f"coalesce({self.operation(Scope(source.fields), kind)}, {field.text})")
        calls = [f"{name}({field.text}){only}" for name in _extremes(kind)]
        if kind == Kind.INTEGER:
            calls.append(f"(sum({field.text}){only})::bigint")
        elif kind == Kind.NUMERIC:
            number = self.pick([it for it in source.fields if it.kind.comparable(kind)]).text
            calls += [f"sum({field.text}){only}", f"round(avg({number}){only}, 2)"]
        elif kind == Kind.TEXT:
            calls.append(f"string_agg({self.one_of('', 'DISTINCT ')}{field.text}, ',' ORDER BY {field.text}){only}")
        return Field(self.rng.choice(calls), kind, field.span, computed=True)

    def _window(self, source: Source) -> Field:
        field, key = self.pick(source.fields), self.pick(source.fields)
        partition = f"PARTITION BY {self.pick(source.fields).text}" if self.chance(0.7) else ""
        calls = [("count(*)", Kind.INTEGER), (f"{self.one_of(*_extremes(field.kind))}({field.text})", field.kind)]
        if field.kind.comparable(Kind.NUMERIC):
            calls.append((f"sum({field.text})", Kind.NUMERIC))
        if source.identity and self.chance(0.5):
            order = self._order([it.text for it in (key, *source.identity)])
            calls += [("row_number()", Kind.INTEGER)] * 2
            calls += [(f"{name}({field.text})", field.kind) for name in ("lag", "lead", "first_value")]
            frames = ["", " ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING", " ROWS UNBOUNDED PRECEDING"]
        elif self.chance(0.25):
            order, frames = "", [""]
        else:
            order = self._order([key.text])
            calls += [("rank()", Kind.INTEGER), ("dense_rank()", Kind.INTEGER)]
            exclude = self.one_of("", "", "", " EXCLUDE CURRENT ROW", " EXCLUDE GROUP", " EXCLUDE TIES")
            frames = ["", "", f" GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW{exclude}"]
            if key.kind not in (Kind.TEXT, Kind.BOOLEAN):
                offset = "2" if key.kind.comparable(Kind.NUMERIC) else "interval '1 day'"
                frames.append(f" RANGE BETWEEN {offset} PRECEDING AND {offset} FOLLOWING{exclude}")
        call, kind = self.rng.choice(calls)
        return Field(f"{call} OVER ({(partition + order).strip()}{self.rng.choice(frames)})", kind, 6, computed=True)

    def _order(self, keys: Sequence[str]) -> str:
        directions = ("", "", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST")
        return " ORDER BY " + ", ".join(key + self.rng.choice(directions) for key in dict.fromkeys(keys))

    def _total_order(self, query: Query) -> str:
        """Rows that this order does not tell apart are equal in every column."""
        columns = self.rng.sample([it.text for it in query.fields], len(query.fields))
        if not (source := query.source) or self.chance(0.25):
            return self._order([it.removeprefix("c") for it in columns] if self.chance(0.3) else columns)
        leading = self.one_of((), (self.pick(source.fields),), (self.pick(source.fields),), *source.keys[:1])
        return self._order([it.text for it in (*leading, *source.identity)] + ([] if source.identity else columns))

    def _limit(self) -> Part:
        def count(*choices: str) -> Part:
            values = (self.one_of(*choices), self.one_of(*choices, None))
            return sql(Parameter(20, values), simpler=[values[0]]) if self.chance(self.parameter_share) else values[0]

        limit = optional(" LIMIT ", count("0", *("1", "1", "2", "3", "5", "10", "25") * 3))
        return sql(limit, optional(" OFFSET ", count("0", "1", "2", "7")) if self.chance(0.25) else "")

    # Subqueries in expressions

    def scalar_subquery(self, scope: Scope, kind: Kind) -> Part:
        inner = scope.nested()
        form = self.rng.random()
        if form < 0.1 and kind in (Kind.INTEGER, Kind.TEXT):
            array = self._array_subquery(scope, kind)
            return sql("cardinality(", array, ")") if kind == Kind.INTEGER else sql("array_to_string(", array, ", ',')")
        if form < 0.3:
            source = self._aliased(self.rng.choice([it for it in _RELATIONS.values() if it.primary_key]))
            pairs = [(key, self.pair([key], inner.outer[0] if inner.outer else ())) for key in source.identity]
            by_key = " AND ".join(f"{key.text} = {pair[1].text if pair else self.literal(key)}" for key, pair in pairs)
            items, _ = self._items(inner.having(source.fields), [kind])
            return sql("(", self._select(source, items, f" WHERE {by_key}"), ")")
        source = self._from(inner)
        where = self._where(inner, source)
        if form < 0.7:
            return sql("(", self._select(source, [self._aggregate(source, kind).text], where), ")")
        items, fields = self._items(inner.having(source.fields), [kind])
        query = Query(self._select(source, items, where), fields, source)
        return sql("(", query.tree, self._total_order(query), " LIMIT 1", self.one_of("", "", "", " OFFSET 1"), ")")

    def _array_subquery(self, scope: Scope, kind: Kind) -> Part:
        query = self._query(scope.nested(), [kind])
        if query.closed:
            query = Query(sql("SELECT c1 FROM (", query.tree, f") {self._alias('s')}"), query.fields)
        return sql("ARRAY(", query.tree, self._total_order(query), self._limit() if self.chance(0.3) else "", ")")

    def subquery_condition(self, scope: Scope) -> Part:
        field, other = self.pick(scope.fields), self.pick(scope.fields)
        operator = self.one_of(*COMPARISONS)

        def over(prefix: str, *fields: Field) -> Part:
            inner = scope.nested()
            if fields and self.chance(0.35):
                inner = replace(inner, outer=())
            mixed = [
                self.one_of(it.kind, it.kind, Kind.INTEGER) if it.kind == Kind.NUMERIC else it.kind for it in fields
            ]
            return sql(f"{prefix} (", self._subquery(inner, mixed or [Kind.INTEGER])[0], ")")

        condition = self.weighted(
            (4, lambda: over("EXISTS")),
            (3, lambda: over("NOT EXISTS")),
            (3, lambda: over(f"{self.operand(field)} IN", field)),
            (2, lambda: over(f"{self.operand(field)} NOT IN", field)),
            (1, lambda: over(f"({field.text}, {other.text}) {self.one_of('IN', 'NOT IN')}", field, other)),
            (1, lambda: over(f"{field.text} {operator} ANY", field)),
            (1.5, lambda: over(f"{field.text} {operator} ALL", field)),
            (2.5, lambda: sql(f"{field.text} {operator} ", self.scalar_subquery(scope, field.kind))),
            (0.5, lambda: sql(f"{field.text} = ANY (", self._array_subquery(scope, field.kind), ")")),
        )
        if self.chance(0.1):
            return sql("((", condition, f") IS {self.one_of('NULL', 'NOT TRUE', 'NOT FALSE')})", simpler=[condition])
        return condition

    # UPDATE and DELETE

    def _write(self) -> Statement:
        table = self.rng.choice(TABLES)
        prefix, scope = self._with(Scope(), 0.08)
        target = self._aliased(_RELATIONS[table.name])
        usable = target.fields
        other: Source | None = None
        link: Part = ""
        if self.chance(0.25):
            other, link = self._unique_match(scope, target)
            usable += other.fields
        elif self.chance(0.35):
            other = self._from(scope)
            link = self._link(other, target.fields) or "true"
        if other:
            visible = scope.having(target.fields + other.fields, target.keys + other.keys)
            # Shrinking must keep the link, or several rows could supply a value.
            rest = self.selective_condition if self.chance(0.4) else self.condition
            where: Part = sql(" WHERE ", link, optional(" AND ", rest(visible)))
        else:
            where = self._where(scope, target)
        returning = optional(f" RETURNING {_names(self.rng.sample(usable, 2))}") if self.chance(0.4) else ""
        if self.chance(0.4):
            using = sql(" USING ", other.tree) if other else ""
            return Statement(sql(prefix, "DELETE FROM ", target.tree, using, where, returning), table.name)
        assignments = self._assignments(scope.having(usable), table, target)
        joins = sql(" FROM ", other.tree) if other else ""
        return Statement(sql(prefix, "UPDATE ", target.tree, " SET ", assignments, joins, where, returning), table.name)

    def _unique_match(self, scope: Scope, target: Source) -> tuple[Source, str]:
        """A source and a condition under which each target row matches at most one of its rows."""
        column = self.pick([it for it in target.fields if it.kind == Kind.INTEGER]).text
        form = self.rng.random()
        if form < 0.35:
            source = self._aliased(_RELATIONS[self.one_of("account", "item", "category")])
            return source, f"{source.identity[0].text} = {column}"
        alias, value = self._alias("s"), Field("", self.one_of(*Kind))
        if form < 0.65:
            rows = [f"({key}, {self.literal(value, 0.1)})" for key in self.rng.sample(range(20), 4)]
            tree = sql("(VALUES ", self.shrinkable_list(rows), f") {alias}(c1, c2)")
        else:
            source = self._table(replace(scope, ctes=()))
            key = self.pick([it for it in source.fields if it.kind == Kind.INTEGER]).text
            rest = sql(self._where(replace(scope, nesting=1), source), f" GROUP BY {key}")
            tree = sql("(", self._select(source, [key, self._aggregate(source, value.kind).text], rest), f") {alias}")
        return Source(tree, _qualified(alias, _columns([Field("", Kind.INTEGER), value]))), f"{alias}.c1 = {column}"

    def _assignments(self, scope: Scope, table: Table, target: Source) -> Part:
        free = [it for it in table.columns if it.name not in table.key and not it.unique]
        assignments: list[Part] = [
            sql(f"{it.name} = (", self.expression(scope, it.kind, subqueries=0.6), f")::{it.type}")
            for it in self.rng.sample(free, min(len(free), self.one_of(1, 1, 2)))
        ]
        if target.identity and target.identity[0].kind == Kind.INTEGER and self.chance(0.15):
            # The new keys lie above all old ones, so the order of the changes cannot cause a duplicate.
            assignments.append(f"{table.key[0]} = {target.identity[0].text} + 1000")
        return self.shrinkable_list(assignments)
