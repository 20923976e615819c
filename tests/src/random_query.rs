//! Random queries that have one right answer, to ask two servers and compare, as in "Massive Stochastic Testing of SQL"
//! (Slutz, VLDB 1998).
//!
//! They go over the tables of [`SCHEMA`], whose values are few, so that joins find partners, and often NULL. A seed always
//! gives the same queries. What has no single answer is left out: order is by all columns of the result, limits count
//! whole rows only, aggregates that depend on an order have one, and floating point numbers do not occur.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

/// Statements that make the tables and their rows.
pub const SCHEMA: [&str; 6] = [
    "CREATE TABLE thing (id integer PRIMARY KEY, a integer, b integer, t text, n numeric(8,2), d date, f boolean)",
    "CREATE TABLE part (id integer PRIMARY KEY, a integer, b bigint, t varchar(5), n numeric, d date)",
    "CREATE TABLE pair (a integer, b integer, t text, n numeric(6,3), PRIMARY KEY (a, b))",
    "INSERT INTO thing VALUES (1, 1, 5, 'a', 1.50, '2026-01-01', true), (2, 1, NULL, 'b', 0.25, '2026-01-02', false), \
     (3, 2, 0, NULL, NULL, NULL, NULL), (4, NULL, -3, 'ab', 12.00, '2026-02-28', true), (5, 3, 5, '', -1.50, '2026-01-01', NULL), \
     (6, 0, 1, 'B', 1.50, '2025-12-31', false), (7, 2, 2, 'a', 100.00, NULL, true), (8, NULL, NULL, 'zz', 0.00, '2026-01-02', false)",
    "INSERT INTO part VALUES (1, 1, 1, 'a', 1.5, '2026-01-01'), (2, 1, 2, 'ab', 0.250, '2026-01-02'), (3, 5, NULL, NULL, 7, NULL), \
     (5, 2, 5, 'b', NULL, '2026-03-01'), (8, NULL, -3, '', -1.50, '2026-01-01'), (9, 0, 3000000000, 'x', 2, '2026-01-02')",
    "INSERT INTO pair VALUES (1, 1, 'a', 1.500), (1, 2, 'b', NULL), (2, 1, NULL, 0.125), (2, 5, 'ab', 12.000), (3, 0, 'a', -1.500), \
     (0, 0, 'q', 0.000), (-3, 5, '', 1.500)",
];

/// Tables of [`SCHEMA`] and their columns.
const TABLES: [(&str, &[(&str, Kind)]); 3] = [
    (
        "thing",
        &[
            ("id", Kind::Integer),
            ("a", Kind::Integer),
            ("b", Kind::Integer),
            ("t", Kind::Text),
            ("n", Kind::Numeric),
            ("d", Kind::Date),
            ("f", Kind::Boolean),
        ],
    ),
    (
        "part",
        &[
            ("id", Kind::Integer),
            ("a", Kind::Integer),
            ("b", Kind::Integer),
            ("t", Kind::Text),
            ("n", Kind::Numeric),
            ("d", Kind::Date),
        ],
    ),
    ("pair", &[("a", Kind::Integer), ("b", Kind::Integer), ("t", Kind::Text), ("n", Kind::Numeric)]),
];

/// What a value is like. Whole numbers of any width are one kind: which one comes out is for the servers to agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Integer,
    Numeric,
    Text,
    Boolean,
    Date,
}

const KINDS: [Kind; 5] = [Kind::Integer, Kind::Numeric, Kind::Text, Kind::Boolean, Kind::Date];

/// Something that an expression may refer to.
#[derive(Clone, Debug)]
struct Column {
    text: String,
    kind: Kind,
}

/// A source of FROM, or a name of WITH.
#[derive(Clone, Debug)]
struct Relation {
    name: String,
    columns: Vec<(String, Kind)>,
}

/// What is visible at one place of a query.
#[derive(Clone, Debug, Default)]
struct Scope {
    /// Columns and, above a grouping, its keys and aggregates.
    columns: Vec<Column>,
    /// Columns of this query itself: one has to be in each aggregate, which would else belong to a query further out.
    here: Vec<Column>,
    /// Columns that subqueries see: never aggregates.
    outer: Vec<Column>,
    /// Names of WITH.
    with: Vec<Relation>,
    /// Whether subqueries may stand here.
    subqueries: bool,
}

impl Scope {
    fn of(&self, kind: Kind) -> Vec<&Column> {
        self.columns.iter().filter(|column| column.kind == kind).collect()
    }

    /// What a subquery at this place sees around it.
    fn outer_scope(&self) -> Scope {
        Scope { outer: self.outer.clone(), with: self.with.clone(), subqueries: true, ..Scope::default() }
    }
}

/// An endless sequence of queries.
#[derive(Debug)]
pub struct Queries {
    random: StdRng,
    /// Names given so far in this query.
    names: usize,
    /// Expressions and subqueries that this query may still have.
    fuel: usize,
}

impl Queries {
    /// The sequence that belongs to a seed.
    pub fn new(seed: u64) -> Queries {
        Queries { random: StdRng::seed_from_u64(seed), names: 0, fuel: 0 }
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.random_range(0..end)
    }

    fn pick<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of.choose(&mut self.random).copied().unwrap_or_default()
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("x{}", self.names)
    }

    fn kinds(&mut self, most: usize) -> Vec<Kind> {
        (0..=self.below(most)).map(|_| KINDS[self.below(KINDS.len())]).collect()
    }

    /// A query without ORDER BY that gives columns `c1`, `c2`, … of these kinds.
    fn query(&mut self, kinds: &[Kind], enclosing: &Scope) -> String {
        if self.fuel > 0 && self.chance(12) {
            self.fuel -= 1;
            let operator = self.pick(&["UNION", "UNION ALL", "INTERSECT", "EXCEPT", "EXCEPT ALL", "INTERSECT ALL"]);
            return format!("({}) {operator} ({})", self.query(kinds, enclosing), self.query(kinds, enclosing));
        }
        self.select(kinds, enclosing)
    }

    fn select(&mut self, kinds: &[Kind], enclosing: &Scope) -> String {
        let (from, scope) = self.from(enclosing);
        let condition =
            if self.chance(60) { format!(" WHERE {}", self.value(Kind::Boolean, &scope, 3)) } else { String::new() };
        let (scope, grouping) = if self.chance(30) { self.group(&scope) } else { (scope, String::new()) };
        let windows = self.chance(12);
        let items: Vec<String> = (1..)
            .zip(kinds)
            .map(|(n, kind)| {
                let value = if windows && matches!(kind, Kind::Integer | Kind::Numeric) {
                    self.window(*kind, &scope)
                } else {
                    self.value(*kind, &scope, 3)
                };
                format!("{value} AS c{n}")
            })
            .collect();
        let distinct = if self.chance(15) { "DISTINCT " } else { "" };
        format!("SELECT {distinct}{} FROM {from}{condition}{grouping}", items.join(", "))
    }

    /// A FROM, and what is visible behind it.
    fn from(&mut self, enclosing: &Scope) -> (String, Scope) {
        let (mut text, first) = self.source(enclosing, &[]);
        let mut here = first;
        for _ in 0..[0, 0, 0, 1, 1, 2][self.below(6)] {
            let (join, lateral) = match self.below(7) {
                0 => ("CROSS JOIN", true),
                1 | 2 => ("JOIN", true),
                3 | 4 => ("LEFT JOIN", true),
                5 => ("RIGHT JOIN", false),
                _ => ("FULL JOIN", false),
            };
            let (source, columns) = self.source(enclosing, if lateral { &here } else { &[] });
            let condition = match join {
                "CROSS JOIN" => String::new(),
                // PostgreSQL wants conditions here that can be hashed or merged.
                "FULL JOIN" => format!(" ON {}", self.equality(&here, &columns)),
                _ if self.chance(60) => format!(" ON {}", self.equality(&here, &columns)),
                _ => {
                    let both = Scope { columns: [&here[..], &columns].concat(), ..Scope::default() };
                    format!(" ON {}", self.value(Kind::Boolean, &both, 2))
                }
            };
            text = format!("{text} {join} {source}{condition}");
            here.extend(columns);
        }
        let outer = [&here[..], &enclosing.outer].concat();
        // What is further out is referred to less often.
        let columns = if self.chance(50) { outer.clone() } else { here.clone() };
        (text, Scope { columns, here, outer, with: enclosing.with.clone(), subqueries: true })
    }

    /// One source with its columns. Subqueries that may be `LATERAL` see `left`.
    fn source(&mut self, enclosing: &Scope, left: &[Column]) -> (String, Vec<Column>) {
        let name = self.name();
        let visible = |columns: &[(String, Kind)]| {
            columns.iter().map(|(column, kind)| Column { text: format!("{name}.{column}"), kind: *kind }).collect()
        };
        if self.fuel > 0 && self.chance(20) {
            self.fuel -= 1;
            let kinds = self.kinds(3);
            let lateral = !left.is_empty() && self.chance(40);
            let mut seen = enclosing.outer_scope();
            if lateral {
                seen.outer.splice(0..0, left.iter().cloned());
            }
            let query = self.limited(&kinds, &seen);
            let columns: Vec<_> = (1..).zip(&kinds).map(|(n, kind)| (format!("c{n}"), *kind)).collect();
            return (format!("{}({query}) AS {name}", if lateral { "LATERAL " } else { "" }), visible(&columns));
        }
        if !enclosing.with.is_empty() && self.chance(50) {
            let relation = enclosing.with[self.below(enclosing.with.len())].clone();
            return (format!("{} AS {name}", relation.name), visible(&relation.columns));
        }
        let (table, columns) = TABLES[self.below(TABLES.len())];
        let columns: Vec<_> = columns.iter().map(|(column, kind)| ((*column).to_owned(), *kind)).collect();
        (format!("{table} AS {name}"), visible(&columns))
    }

    fn equality(&mut self, left: &[Column], right: &[Column]) -> String {
        let pairs: Vec<_> = left
            .iter()
            .flat_map(|a| right.iter().filter(|b| b.kind == a.kind).map(move |b| format!("{} = {}", a.text, b.text)))
            .collect();
        let first = pairs.choose(&mut self.random).cloned();
        match first {
            Some(first) if self.chance(20) => {
                format!("{first} AND {}", pairs.choose(&mut self.random).unwrap_or(&first))
            }
            Some(first) => first,
            None => "true".to_owned(),
        }
    }

    /// A query that may take its first rows only.
    fn limited(&mut self, kinds: &[Kind], enclosing: &Scope) -> String {
        let query = self.query(kinds, enclosing);
        // Equal numbers may look different, and which of them is first is open.
        if kinds.contains(&Kind::Numeric) || self.chance(70) {
            return query;
        }
        let order: Vec<String> = (1..=kinds.len())
            .map(|n| format!("{n}{}", self.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"])))
            .collect();
        let offset = if self.chance(30) { " OFFSET 1" } else { "" };
        format!("{query} ORDER BY {} LIMIT {}{offset}", order.join(", "), self.below(6))
    }

    /// GROUP BY and HAVING, and what is visible above them.
    fn group(&mut self, below: &Scope) -> (Scope, String) {
        let mut keys: Vec<Column> = Vec::new();
        for _ in 0..self.below(3) {
            // Equal numbers may look different, and which of them a group shows is open.
            let kind = [Kind::Integer, Kind::Text, Kind::Boolean, Kind::Date][self.below(4)];
            let columns = below.of(kind);
            let plain = columns.choose(&mut self.random).map(|column| (*column).clone());
            if let Some(key) = plain.filter(|key| keys.iter().all(|known| known.text != key.text)) {
                keys.push(key);
            }
        }
        let mut columns = keys.clone();
        for _ in 0..=self.below(3) {
            let aggregate = self.aggregate(below);
            columns.push(aggregate);
        }
        let mut text = String::new();
        if !keys.is_empty() {
            let names: Vec<&str> = keys.iter().map(|key| &*key.text).collect();
            text = match self.below(8) {
                0 => format!(" GROUP BY ROLLUP ({})", names.join(", ")),
                1 => format!(" GROUP BY CUBE ({})", names.join(", ")),
                2 => format!(" GROUP BY GROUPING SETS (({}), ())", names.join(", ")),
                _ => format!(" GROUP BY {}", names.join(", ")),
            };
        }
        let outer = keys;
        let scope =
            Scope { columns, outer, with: below.with.clone(), subqueries: below.subqueries, ..Scope::default() };
        if self.chance(30) {
            text = format!("{text} HAVING {}", self.value(Kind::Boolean, &scope, 2));
        }
        (scope, text)
    }

    fn aggregate(&mut self, below: &Scope) -> Column {
        let inside = Scope { columns: below.here.clone(), with: below.with.clone(), ..Scope::default() };
        let kind = KINDS[self.below(KINDS.len())];
        let value = self.value(kind, &inside, 1);
        let (text, kind) = match (self.below(6), kind) {
            (0, _) => ("count(*)".to_owned(), Kind::Integer),
            (1, _) => (format!("count({value})"), Kind::Integer),
            (2, _) => (format!("count(DISTINCT {value})"), Kind::Integer),
            (_, Kind::Integer) => {
                let function = self.pick(&["sum", "min", "max", "avg"]);
                // The sum of wide integers is numeric, as their average is.
                let kind = if matches!(function, "min" | "max") { Kind::Integer } else { Kind::Numeric };
                (format!("{function}({value})"), kind)
            }
            (_, Kind::Numeric) => (format!("{}({value})", self.pick(&["sum", "min", "max", "avg"])), Kind::Numeric),
            (3, Kind::Text) => (format!("string_agg({value}, ',' ORDER BY {value})"), Kind::Text),
            (_, Kind::Boolean) => (format!("{}({value})", self.pick(&["bool_and", "bool_or"])), Kind::Boolean),
            (_, kind) => (format!("{}({value})", self.pick(&["min", "max"])), kind),
        };
        let filter = if self.chance(15) {
            format!(" FILTER (WHERE {})", self.value(Kind::Boolean, &inside, 1))
        } else {
            String::new()
        };
        Column { text: format!("{text}{filter}"), kind }
    }

    /// A window function whose answer does not depend on the order of equals.
    fn window(&mut self, kind: Kind, scope: &Scope) -> String {
        let key = KINDS[self.below(KINDS.len())];
        let order = self.value(key, scope, 1);
        let partition = if self.chance(40) {
            let key = KINDS[self.below(KINDS.len())];
            format!("PARTITION BY {} ", self.value(key, scope, 1))
        } else {
            String::new()
        };
        let over = format!("OVER ({partition}ORDER BY {order}{})", self.pick(&["", " DESC", " NULLS FIRST"]));
        let function = match (kind, self.below(4)) {
            (Kind::Integer, 0) => "rank()".to_owned(),
            (Kind::Integer, 1) => "dense_rank()".to_owned(),
            (Kind::Integer, _) => format!("count({})", self.value(Kind::Text, scope, 1)),
            _ => format!("sum({})", self.value(Kind::Numeric, scope, 1)),
        };
        format!("{function} {over}")
    }

    fn column(&mut self, kind: Kind, scope: &Scope) -> Option<String> {
        scope.of(kind).choose(&mut self.random).map(|column| column.text.clone())
    }

    fn constant(&mut self, kind: Kind) -> String {
        if self.chance(6) {
            let name = match kind {
                Kind::Integer => "integer",
                Kind::Numeric => "numeric",
                Kind::Text => "text",
                Kind::Boolean => "boolean",
                Kind::Date => "date",
            };
            return format!("NULL::{name}");
        }
        self.pick(match kind {
            Kind::Integer => &["0", "1", "2", "3", "5", "(-3)"],
            Kind::Numeric => &["0.0", "1.5", "12.00", "0.25", "(-1.5)"],
            Kind::Text => &["''", "'a'", "'ab'", "'b'", "'B'", "'zz'"],
            Kind::Boolean => &["true", "false"],
            Kind::Date => &["date '2026-01-01'", "date '2026-01-02'", "date '2026-02-28'"],
        })
        .to_owned()
    }

    /// An expression of this kind, with `depth` levels at most.
    fn value(&mut self, kind: Kind, scope: &Scope, depth: usize) -> String {
        if depth == 0 || self.fuel == 0 || self.chance(if kind == Kind::Boolean { 10 } else { 45 }) {
            return match self.column(kind, scope) {
                Some(column) if self.chance(80) => column,
                _ => self.constant(kind),
            };
        }
        self.fuel -= 1;
        let less = depth - 1;
        if scope.subqueries && self.chance(12) {
            return self.scalar_subquery(kind, scope);
        }
        match self.below(10) {
            0 => {
                let condition = self.value(Kind::Boolean, scope, less);
                let (then, otherwise) = (self.value(kind, scope, less), self.value(kind, scope, less));
                return format!("CASE WHEN {condition} THEN {then} ELSE {otherwise} END");
            }
            1 => return format!("coalesce({}, {})", self.value(kind, scope, less), self.value(kind, scope, less)),
            2 => return format!("nullif({}, {})", self.value(kind, scope, less), self.value(kind, scope, less)),
            _ => {}
        }
        let text = match kind {
            Kind::Integer => self.integer(scope, less),
            Kind::Numeric => self.numeric(scope, less),
            Kind::Text => self.text(scope, less),
            Kind::Boolean => self.condition(scope, less),
            Kind::Date => {
                format!(
                    "{} {} {}",
                    self.value(Kind::Date, scope, less),
                    self.pick(&["+", "-"]),
                    self.pick(&["1", "31"])
                )
            }
        };
        // Without parentheses the servers have to agree on what binds tighter, and on what is wrong then.
        if self.chance(85) { format!("({text})") } else { text }
    }

    fn integer(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(Kind::Integer, scope, depth);
        match self.below(8) {
            0..=2 => format!("{a} {} {}", self.pick(&["+", "-", "*"]), self.value(Kind::Integer, scope, depth)),
            3 => format!("{a} {} nullif({}, 0)", self.pick(&["/", "%"]), self.value(Kind::Integer, scope, depth)),
            4 => format!("abs({a})"),
            5 => format!("length({})", self.value(Kind::Text, scope, depth)),
            6 => format!("{}({a}, {})", self.pick(&["greatest", "least"]), self.value(Kind::Integer, scope, depth)),
            _ => format!("{} - {}", self.value(Kind::Date, scope, depth), self.value(Kind::Date, scope, depth)),
        }
    }

    fn numeric(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(Kind::Numeric, scope, depth);
        match self.below(6) {
            0 | 1 => format!("{a} {} {}", self.pick(&["+", "-", "*"]), self.value(Kind::Numeric, scope, depth)),
            2 => format!("{a} / nullif({}, 0)", self.value(Kind::Numeric, scope, depth)),
            3 => format!("round({a}, {})", self.below(3)),
            4 => format!("{a} + {}", self.value(Kind::Integer, scope, depth)),
            _ => format!("{}::numeric", self.value(Kind::Integer, scope, depth)),
        }
    }

    fn text(&mut self, scope: &Scope, depth: usize) -> String {
        let a = self.value(Kind::Text, scope, depth);
        match self.below(6) {
            0 | 1 => format!("{a} || {}", self.value(Kind::Text, scope, depth)),
            2 => format!("{}({a})", self.pick(&["upper", "lower", "reverse", "btrim"])),
            3 => format!("substr({a}, {}, 2)", self.below(4)),
            4 => format!("{}::text", self.value(Kind::Integer, scope, depth)),
            _ => format!("concat({a}, {})", self.value(Kind::Integer, scope, depth)),
        }
    }

    fn condition(&mut self, scope: &Scope, depth: usize) -> String {
        let kind = KINDS[self.below(KINDS.len())];
        match self.below(16) {
            0..=4 => {
                let operator = self.pick(&["=", "=", "<>", "<", "<=", ">", ">="]);
                format!("{} {operator} {}", self.value(kind, scope, depth), self.value(kind, scope, depth))
            }
            5 | 6 => {
                let (a, b) = (self.value(Kind::Boolean, scope, depth), self.value(Kind::Boolean, scope, depth));
                format!("{a} {} {b}", self.pick(&["AND", "OR"]))
            }
            7 => format!("NOT {}", self.value(Kind::Boolean, scope, depth)),
            8 => format!("{} IS {}NULL", self.value(kind, scope, depth), self.pick(&["", "NOT "])),
            9 => {
                let (a, b) = (self.value(kind, scope, depth), self.value(kind, scope, depth));
                format!("{a} IS {}DISTINCT FROM {b}", self.pick(&["", "NOT "]))
            }
            10 => {
                let list: Vec<_> = (0..=self.below(3)).map(|_| self.value(kind, scope, 0)).collect();
                format!("{} {}IN ({})", self.value(kind, scope, depth), self.pick(&["", "NOT "]), list.join(", "))
            }
            11 => {
                format!("{} LIKE {}", self.value(Kind::Text, scope, depth), self.pick(&["'a%'", "'%b'", "'_'", "'%'"]))
            }
            12 => format!("{} IS {}TRUE", self.value(Kind::Boolean, scope, depth), self.pick(&["", "NOT "])),
            13 => {
                let (low, high) = (self.value(kind, scope, 0), self.value(kind, scope, 0));
                format!("{} BETWEEN {low} AND {high}", self.value(kind, scope, depth))
            }
            _ if !scope.subqueries => self.value(Kind::Boolean, scope, 0),
            14 => {
                let kinds = self.kinds(2);
                format!("{}EXISTS ({})", self.pick(&["", "NOT "]), self.limited(&kinds, &scope.outer_scope()))
            }
            _ => {
                let value = self.value(kind, scope, depth);
                let among = self.limited(&[kind], &scope.outer_scope());
                let operator = self.pick(&["IN", "IN", "NOT IN", "NOT IN", "= ANY", "< ANY", ">= ALL", "<> ALL"]);
                format!("({value} {operator} ({among}))")
            }
        }
    }

    /// A subquery that gives one row at most.
    fn scalar_subquery(&mut self, kind: Kind, scope: &Scope) -> String {
        let enclosing = scope.outer_scope();
        if kind != Kind::Numeric && self.chance(30) {
            let query = self.query(&[kind], &enclosing);
            return format!("({query} ORDER BY 1 LIMIT 1)");
        }
        let (from, inside) = self.from(&enclosing);
        let condition = self.value(Kind::Boolean, &inside, 2);
        let aggregate = loop {
            let aggregate = self.aggregate(&inside);
            if aggregate.kind == kind {
                break aggregate.text;
            }
        };
        format!("(SELECT {aggregate} FROM {from} WHERE {condition})")
    }
}

impl Iterator for Queries {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        self.names = 0;
        self.fuel = 4 + self.below(30);
        let mut enclosing = Scope::default();
        let mut with = Vec::new();
        for _ in 0..[0, 0, 0, 0, 1, 2][self.below(6)] {
            let kinds = self.kinds(3);
            let name = self.name();
            with.push(format!("{name} AS ({})", self.limited(&kinds, &enclosing)));
            let columns = (1..).zip(kinds).map(|(n, kind)| (format!("c{n}"), kind)).collect();
            enclosing.with.push(Relation { name, columns });
        }
        let kinds = self.kinds(4);
        let query = self.limited(&kinds, &enclosing);
        Some(if with.is_empty() { query } else { format!("WITH {} {query}", with.join(", ")) })
    }
}
