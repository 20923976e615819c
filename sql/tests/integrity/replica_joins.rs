//! Joins give the same answers at the replicas as at the gateway, and go there when they are large.

use futures::executor::block_on;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{run, seeds, session};

/// Every table has the same columns, so any can take any role in a join. `a` and `b` have few values, `c` has NULLs.
const TABLES: [(&str, &str); 9] = [
    ("parent", ", PRIMARY KEY (a)) DISTRIBUTE BY HASH (a)"),
    ("child", ", PRIMARY KEY (a, b)) DISTRIBUTE BY HASH (a)"),
    ("sibling", ", PRIMARY KEY (b, a)) DISTRIBUTE BY HASH (a)"),
    ("other", ", PRIMARY KEY (a, b)) DISTRIBUTE BY HASH (b)"),
    ("named", ", PRIMARY KEY (s)) DISTRIBUTE BY HASH (s)"),
    ("copied", ", PRIMARY KEY (a)) DUPLICATE"),
    ("at_home", ", PRIMARY KEY (a, b)) DISTRIBUTE BY HOME (1)"),
    ("also_home", ", PRIMARY KEY (a)) DISTRIBUTE BY HOME (1)"),
    ("keyless", ")"),
];

fn tables(seed: u64) -> Session {
    let mut session = session(MemoryDatabase::new());
    for (number, (name, rest)) in (0..).zip(TABLES) {
        let ty = ["int", "bigint", "smallint"][(seed as usize + number) % 3];
        let hash = |salt: usize| format!("abs(hashtext((i * 100 + {})::text || '{seed}'))", number * 10 + salt);
        let (a, b, c, s) = (hash(0), hash(1), hash(2), hash(3));
        let sql = format!(
            "CREATE TABLE {name} (a {ty}, b int, c int, s varchar(9), n numeric{rest};
             INSERT INTO {name} SELECT {a} % 40, {b} % 8, nullif({c} % 12, 3), 's' || {s} % 30, i / 4.0
             FROM generate_series(1, {}) i ON CONFLICT DO NOTHING",
            if number % 4 == 1 { 260 } else { 45 }
        );
        block_on(run(&mut session, &sql)).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        if seed.is_multiple_of(2) {
            block_on(run(&mut session, &format!("ANALYZE {name}"))).unwrap();
        }
    }
    session
}

fn condition(rng: &mut StdRng, alias: &str) -> String {
    let forms =
        ["@.c < 8", "@.a > 5", "@.a = 7", "@.b = 2", "@.s LIKE 's1%'", "@.c IS NULL", "@.n * 2 > @.b", "@.a < 30"];
    forms.choose(rng).unwrap().replace('@', alias)
}

fn join_condition(rng: &mut StdRng, own: &str, earlier: &[String]) -> String {
    let forms =
        ["@.a = #.a", "@.a = #.a", "@.a = #.a AND @.b = #.b", "@.b = #.b AND @.a = #.c", "@.a = #.c", "@.s = #.s"];
    let extras = ["@.c = #.c", "@.n < #.n", "@.b = #.b", "#.c > 2", "@.c = #.b"];
    let mut text = forms.choose(rng).unwrap().replace('#', earlier.choose(rng).unwrap());
    if rng.random_ratio(1, 3) {
        text += &format!(" AND {}", extras.choose(rng).unwrap().replace('#', earlier.choose(rng).unwrap()));
    }
    if rng.random_ratio(1, 4) {
        text += &format!(" AND {}", condition(rng, "@"));
    }
    text.replace('@', own)
}

fn relation(rng: &mut StdRng) -> String {
    let table = TABLES.choose(rng).unwrap().0;
    match rng.random_range(0..14) {
        0 => format!("(SELECT a, b, 1 AS c, s, n + 1 AS n FROM {table})"),
        1 => format!("(SELECT a, min(b) b, max(c) c, min(s) s, sum(n) n FROM {table} GROUP BY a)"),
        2 => format!("(SELECT x.a, y.b, y.c + 1 AS c, x.s, y.n FROM parent x JOIN {table} y ON x.a = y.a)"),
        _ => table.to_owned(),
    }
}

fn query(rng: &mut StdRng) -> String {
    let (mut from, mut aliases, mut filter) = (format!("{} t0", relation(rng)), vec!["t0".to_owned()], Vec::new());
    for number in 1..rng.random_range(2..5) {
        let (alias, table) = (format!("t{number}"), relation(rng));
        let on = join_condition(rng, &alias, &aliases);
        match *["JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "EXISTS", "NOT EXISTS"].choose(rng).unwrap() {
            test if test.ends_with("EXISTS") => filter.push(format!("{test} (SELECT FROM {table} {alias} WHERE {on})")),
            join => {
                from += &format!(" {join} {table} {alias} ON {on}");
                aliases.push(alias);
            }
        }
    }
    for _ in 0..rng.random_range(0..3) {
        let alias = aliases.choose(rng).unwrap();
        filter.push(condition(rng, alias));
    }
    let filter = if filter.is_empty() { String::new() } else { format!("WHERE {}", filter.join(" AND ")) };
    let [x, y, z] = [(); 3].map(|()| aliases.choose(rng).unwrap());
    match rng.random_range(0..7) {
        0 => format!("SELECT count(*) FROM {from} {filter}"),
        1 | 2 => format!("SELECT {x}.b, {y}.s, count({z}.c), sum({z}.n * {x}.a) FROM {from} {filter} GROUP BY 1, 2"),
        3 => format!("SELECT k, max(v) FROM (SELECT {x}.c + {y}.b k, {z}.n v FROM {from} {filter}) u GROUP BY k"),
        4 => format!("SELECT {x}.n, {y}.a, {z}.s FROM {from} {filter} ORDER BY 1 DESC, 2, 3 LIMIT 5"),
        5 => format!("SELECT count(DISTINCT {x}.s), count({y}.a) FROM {from} {filter}"),
        _ => format!("SELECT {x}.a, {y}.c, {z}.s, {z}.n FROM {from} {filter}"),
    }
}

fn answer(session: &mut Session, mode: &str, sql: &str) -> Vec<String> {
    let rows = block_on(run(session, &format!("SET quorate.join_pushdown = {mode}; {sql}")));
    let mut rows =
        Vec::from_iter(rows.unwrap_or_else(|error| panic!("{sql}: {error:?}")).iter().map(|it| format!("{it:?}")));
    rows.sort();
    rows
}

/// The steps of the joins that ran at the replicas.
fn steps(session: &mut Session, mode: &str, sql: &str) -> String {
    let plan = answer(session, mode, &format!("EXPLAIN ANALYZE {sql}"));
    let steps = plan.iter().filter_map(|line| line.split_once("Join (at the replicas): ")?.1.split('"').next());
    Vec::from_iter(steps).join("; ")
}

#[test]
fn random_joins_give_the_same_answers_at_the_replicas() {
    let (mut queries, mut lookups, mut broadcasts) = (0, 0, 0);
    for seed in seeds(4) {
        let (mut session, mut rng) = (tables(seed), StdRng::seed_from_u64(seed));
        for _ in 0..100 {
            let sql = query(&mut rng);
            let (wanted, steps) = (answer(&mut session, "off", &sql), steps(&mut session, "always", &sql));
            assert!(answer(&mut session, "always", &sql) == wanted, "seed {seed}: {sql}\n{steps}");
            queries += 1;
            lookups += usize::from(steps.contains("look up"));
            broadcasts += usize::from(steps.contains("broadcast"));
        }
    }
    assert!(lookups * 8 > queries && broadcasts * 8 > queries, "{lookups} and {broadcasts} of {queries}");
}

fn orders() -> Session {
    let mut session = session(MemoryDatabase::new());
    let sql = "
        CREATE TABLE orders (id int PRIMARY KEY, region int, total int);
        CREATE TABLE items (id int, line int, product int, price int, PRIMARY KEY (id, line)) DISTRIBUTE BY HASH (id);
        CREATE TABLE regions (id int PRIMARY KEY, name text);
        INSERT INTO orders SELECT i, i % 5, i % 100 FROM generate_series(1, 5000) i;
        INSERT INTO items SELECT i / 2, i % 2, i, i % 10 FROM generate_series(2, 10001) i;
        INSERT INTO regions SELECT i, 'r' || i FROM generate_series(0, 4) i;
        ANALYZE";
    block_on(run(&mut session, sql)).unwrap();
    session
}

#[test]
fn large_joins_run_at_the_replicas_if_their_rows_are_together() {
    let session = &mut orders();
    for (sql, wanted) in [
        ("SELECT region, sum(price) FROM orders JOIN items USING (id) GROUP BY 1", "scan items, look up orders"),
        (
            "SELECT name, sum(price) FROM orders JOIN items USING (id) JOIN regions r ON r.id = region GROUP BY 1",
            "scan items, look up orders, broadcast regions",
        ),
        (
            "SELECT count(*) FROM orders o WHERE NOT EXISTS (SELECT FROM items i WHERE i.id = o.id AND price > total)",
            "scan orders, look up items",
        ),
        // Each item would search all items of its order again.
        ("SELECT count(*) FROM items a WHERE NOT EXISTS (SELECT FROM items b WHERE b.id = a.id AND b.price < 9)", ""),
        // The subquery would fail, but no order needs it.
        (
            "SELECT count(r.x) FROM orders LEFT JOIN (SELECT id, 1 / id x FROM regions) r ON r.id = region
             WHERE total + 0 < 0",
            "",
        ),
        ("SELECT count(*) FROM orders o JOIN items ON o.id = product", ""),
        ("SELECT count(price) FROM orders LEFT JOIN items USING (id)", ""),
        ("SELECT sum(price) FROM orders JOIN items USING (id) WHERE id = 50", ""),
        ("SELECT price, total FROM orders JOIN items USING (id) ORDER BY id, line LIMIT 3", ""),
    ] {
        assert_eq!(steps(session, "auto", sql), wanted, "{sql}");
        assert_eq!(answer(session, "auto", sql), answer(session, "off", sql), "{sql}");
    }
}

#[test]
fn a_join_sees_earlier_writes_of_its_transaction_and_no_later_ones() {
    let session = &mut orders();
    let joined = "SELECT total + price AS v FROM orders JOIN items USING (id)";
    let sum = |session: &mut Session, sql: &str| -> i64 {
        block_on(run(session, sql)).unwrap().iter().map(|row| row[0].as_i64().unwrap()).sum()
    };
    let before = sum(session, joined);
    let first =
        sum(session, &format!("SET quorate.join_pushdown = always; BEGIN; DECLARE c CURSOR FOR {joined}; FETCH c"));
    assert_eq!(first + sum(session, "UPDATE orders SET total = total + 1; FETCH ALL c"), before);
    assert_eq!((sum(session, joined), steps(session, "always", joined)), (before + 10_000, String::new()));
}

#[test]
fn no_condition_sees_a_row_that_a_policy_or_a_barrier_hides() {
    let session = &mut orders();
    let sql = "
        CREATE VIEW cheap WITH (security_barrier) AS
            SELECT id, price FROM orders JOIN items USING (id) WHERE total < price;
        CREATE ROLE reader; GRANT SELECT ON orders, items, cheap TO reader;
        ALTER TABLE orders ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON orders USING (total > 0);
        SET ROLE reader";
    block_on(run(session, sql)).unwrap();
    for sql in [
        "SELECT count(*) FROM orders JOIN items USING (id) WHERE 100 / total > price",
        "SELECT count(*) FROM cheap WHERE 100 / price > 1",
    ] {
        assert_eq!(steps(session, "always", sql), "scan items, look up orders", "{sql}");
        assert_eq!(answer(session, "always", sql), answer(session, "off", sql), "{sql}");
    }
}
