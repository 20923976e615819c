//! Whichever way the planner takes, the answer is the same: a table with random indexes beside one with no key at all.

use quorate_sql::memory::MemoryDatabase;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{run, seeds, session};

const COLUMNS: &str = "id int, part int, a bigint, b text, c numeric, d bool";
/// What is indexed and compared, with values for it.
const KEYS: &[(&str, &[&str])] = &[
    ("part", &["0", "1", "3"]),
    ("id", &["7", "100", "250"]),
    ("a", &["-2", "0", "3", "2.5", "NULL"]),
    ("(a + part)", &["0", "2"]),
    ("b", &["''", "'a'", "'aB'", "'a%'", "NULL"]),
    ("lower(b)", &["'ab'", "'b'"]),
    ("c", &["0", "1.50", "2"]),
    ("d", &["true", "false"]),
];
const PREDICATES: &[&str] = &[
    "d",
    "NOT d",
    "a IS NOT NULL",
    "NOT (a IS NULL)",
    "a > 0",
    "0 <= a",
    "c <> 1.5",
    "part < 3",
    "b >= 'a'",
    "b LIKE 'a%'",
    "b LIKE 'a\\%_'",
    "lower(b) LIKE 'a!b%' ESCAPE '!'",
];
const ORDERS: &[&str] = &["", "", " DESC", " NULLS FIRST", " DESC NULLS LAST"];

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

fn some(rng: &mut StdRng, most: usize, one: impl Fn(&mut StdRng) -> String) -> Vec<String> {
    (0..rng.random_range(1..=most)).map(|_| one(rng)).collect()
}

fn comparison(rng: &mut StdRng) -> String {
    let (key, values) = pick(rng, KEYS);
    let (x, y) = (pick(rng, values), pick(rng, values));
    match rng.random_range(0..9) {
        0 => pick(rng, PREDICATES).to_owned(),
        1 => format!("{key} IS {}NULL", pick(rng, &["", "NOT "])),
        2 => format!("{key} IN ({x}, {y})"),
        3 => format!("{key} BETWEEN {x} AND {y}"),
        4 => format!("{x} {} {key}", pick(rng, &["<", ">=", "<>"])),
        _ => format!("{key} {} {x}", pick(rng, &["=", "=", "=", "<", "<=", ">", ">="])),
    }
}

fn index(rng: &mut StdRng) -> String {
    let keys = some(rng, 3, |rng| format!("{}{}", pick(rng, KEYS).0, pick(rng, ORDERS))).join(", ");
    let (kind, last) = pick(rng, &[("", ""), ("", ""), ("GLOBAL", ""), ("UNIQUE", ", id")]);
    let predicate = if rng.random_ratio(1, 4) { format!("WHERE {}", pick(rng, PREDICATES)) } else { String::new() };
    format!("CREATE {kind} INDEX ON indexed ({keys}{last}) {} {predicate}", pick(rng, &["", "INCLUDE (c, b)"]))
}

/// About the table `@`.
fn statement(rng: &mut StdRng) -> String {
    let (filter, key) = (some(rng, 3, comparison).join(" AND "), pick(rng, &KEYS[..7]).0);
    match rng.random_range(0..12) {
        0 => format!(
            "UPDATE @ SET {} WHERE {filter} RETURNING *",
            pick(rng, &["a = a + 1", "a = -a, d = NOT d", "part = 3 - part", "b = upper(b), c = c * 1.0"])
        ),
        1 => format!("DELETE FROM @ WHERE {filter} AND id % 17 = 0 RETURNING *"),
        2 => format!("SELECT {}({key}) FROM @ WHERE {filter}", pick(rng, &["min", "max"])),
        3 => {
            let (kind, on) = (
                pick(rng, &["", "LEFT", "RIGHT", "FULL"]),
                pick(rng, &["x.a = y.a", "x.part = y.id", "y.part = x.a", "x.b = y.b"]),
            );
            let (word, few) = (
                pick(rng, &["AND", "WHERE"]),
                pick(rng, &["x.id = 7", "y.a = 3", "x.part = 1 AND y.d", "x.id IN (1, 2) AND y.part > 1"]),
            );
            format!("SELECT count(*), sum(x.id), sum(y.id) FROM @ x {kind} JOIN @ y ON {on} {word} {few}")
        }
        4..8 => {
            let keys = some(rng, 2, |rng| pick(rng, KEYS).0.to_owned());
            let order: Vec<_> = keys.iter().map(|key| format!("{key}{}", pick(rng, ORDERS))).collect();
            let (filter, end) = (
                pick(rng, &[filter.as_str(), "true"]),
                pick(rng, &["LIMIT 3", "LIMIT 150 OFFSET 2", "LIMIT 2 FOR UPDATE"]),
            );
            format!("SELECT {} FROM @ WHERE {filter} ORDER BY {} {end}", keys.join(", "), order.join(", "))
        }
        _ => format!("SELECT {key}::text FROM @ WHERE {filter}"),
    }
}

#[tokio::test]
async fn indexes_change_no_answer() {
    let (mut asked, mut by_index) = (0, 0);
    for seed in seeds(40) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let memory = MemoryDatabase::new();
        memory.set_auto_placement(seed % 3 == 0);
        let mut session = session(memory);
        let end = pick(
            rng,
            &[
                ")",
                ", PRIMARY KEY (id))",
                ", PRIMARY KEY (id)) DUPLICATE",
                ", PRIMARY KEY (part, id)) DISTRIBUTE BY HASH (part)",
            ],
        );
        let mut setup = vec![
            format!("CREATE TABLE plain ({COLUMNS}); CREATE TABLE indexed ({COLUMNS}{end}"),
            "INSERT INTO plain SELECT i, i % 4, nullif(i % 9 - 3, 5), (ARRAY['', 'a', 'aB', 'ab', 'a%x', 'b'])[i % 7], nullif(i % 5, 1) * 0.50, \
             nullif(i % 11, 0) > 4 FROM generate_series(1, 260) i; INSERT INTO indexed SELECT * FROM plain".to_owned(),
        ];
        setup.extend((0..8).map(|_| index(rng)));
        setup.push(pick(rng, &["", "ANALYZE", "BEGIN"]).to_owned());
        for sql in &setup {
            run(&mut session, sql).await.expect(sql);
        }
        for _ in 0..150 {
            let sql = statement(rng);
            let plan = format!("{:?}", run(&mut session, &format!("EXPLAIN {}", sql.replace('@', "indexed"))).await);
            (asked, by_index) = (asked + 1, by_index + usize::from(plan.contains("Index")));
            let mut answers = Vec::new();
            for table in ["plain", "indexed"] {
                answers.push(run(&mut session, &sql.replace('@', table)).await.expect(&sql));
            }
            answers.iter_mut().filter(|_| !sql.contains("ORDER BY")).for_each(|rows| rows.sort());
            assert!(answers[0] == answers[1], "seed {seed}: {sql}\n{plan}\n{setup:#?}");
        }
        run(&mut session, "COMMIT").await.unwrap();
        let reports = session.verify_indexes(&drop).await.unwrap();
        assert!(reports.iter().all(|report| report.missing + report.surplus == 0), "seed {seed}: {reports:?}");
    }
    assert!(by_index * 4 > asked, "{by_index} of {asked} statements used an index: that proves little");
}
