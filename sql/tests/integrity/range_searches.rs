//! Indexes on ranges change no result and miss no conflict, and their searches read about as much as they find.

use quorate_sql::memory::MemoryDatabase;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::reports::in_session;
use super::rows_read::analyze;
use super::{run, seeds, session};

/// A range type, the type of its elements, and an expression that makes one of a number `N`.
const TYPES: &[[&str; 3]] = &[
    ["int4range", "int", "N"],
    ["int8range", "bigint", "N * 1000003::bigint"],
    ["numrange", "numeric", "N / 70.0"],
    ["daterange", "date", "date '2000-01-01' + N / 9"],
    ["tsrange", "timestamp", "timestamp '2000-01-01' + N * interval '1 second'"],
    ["tstzrange", "timestamptz", "timestamptz '2000-01-01 00:00Z' + N * interval '17 minutes'"],
];
const INDEXES: &[&str] = &["gist (a)", "gist (b, a)", "gist (a, room)", "gist (room, a)", "gist (room, a, b)"];

/// Numbers near the powers of 16, where the length classes meet.
fn number(rng: &mut StdRng) -> i32 {
    (1 << (4 * rng.random_range(0..6))) * rng.random_range(-2..3) + rng.random_range(-2..3)
}

fn element([_, ty, of_number]: [&str; 3], number: i32) -> String {
    format!("({})::{ty}", of_number.replace('N', &format!("({number})")))
}

fn range(rng: &mut StdRng, ty: [&str; 3]) -> String {
    let lower = number(rng);
    let [lower, upper] = [lower, lower + number(rng).abs()]
        .map(|bound| if rng.random_ratio(1, 15) { "NULL".to_owned() } else { element(ty, bound) });
    match rng.random_range(0..20) {
        0 => format!("NULL::{}", ty[0]),
        1 => format!("'empty'::{}", ty[0]),
        _ => format!("{}({lower}, {upper}, '{}')", ty[0], ["[)", "[]", "()", "(]"].choose(rng).unwrap()),
    }
}

fn condition(rng: &mut StdRng, ty: [&str; 3]) -> String {
    let operator = ["&&", "@>", "<@", "=", "<", "-|-"].choose(rng).unwrap();
    let on_range = match rng.random_range(0..9) {
        0 => format!("a @> {}", element(ty, number(rng))),
        1 => format!("{} <@ a", element(ty, number(rng))),
        2 => format!("a = ANY (ARRAY[{}, {}])", range(rng, ty), range(rng, ty)),
        6 => "a IS NULL".to_owned(),
        3 => format!("(a, b) > ({}, {})", range(rng, ty), range(rng, ty)),
        4 | 5 => format!("{} {operator} a", range(rng, ty)),
        _ => format!("a {operator} {}", range(rng, ty)),
    };
    format!("{} {on_range}", ["", "room = 1 AND", "room IN (0, 2) AND", "room IS NULL AND"].choose(rng).unwrap())
}

#[tokio::test]
async fn a_range_search_finds_the_same_rows_as_a_scan() {
    let (mut asked, mut searched) = (0, 0);
    for seed in seeds(30) {
        let (rng, session) = (&mut StdRng::seed_from_u64(seed), &mut session(MemoryDatabase::new()));
        let (ty, index) = (TYPES[seed as usize % TYPES.len()], INDEXES[seed as usize % INDEXES.len()]);
        let rows = (0..80).map(|id| format!("({id}, nullif({id} % 4, 3), {}, {})", range(rng, ty), range(rng, ty)));
        let setup = format!(
            "CREATE EXTENSION btree_gist; CREATE TABLE plain (id int PRIMARY KEY, room int, a {0}, b {0});
             CREATE TABLE indexed (LIKE plain INCLUDING ALL); CREATE INDEX ON indexed USING {index};
             INSERT INTO plain VALUES {1}; INSERT INTO indexed TABLE plain",
            ty[0],
            Vec::from_iter(rows).join(", ")
        );
        run(session, &setup).await.unwrap();
        for _ in 0..40 {
            let filter = condition(rng, ty);
            let sql = match rng.random_range(0..6) {
                0 => format!("WITH u AS (UPDATE T SET a = b, b = a WHERE {filter} RETURNING id) TABLE u ORDER BY id"),
                1 => format!("SELECT a FROM T WHERE {filter} ORDER BY room, a LIMIT 5"),
                _ => format!("SELECT id FROM T WHERE {filter} ORDER BY id + 0"),
            };
            let [plain, indexed] = [" plain ", " indexed "].map(|table| sql.replace(" T ", table));
            let plan = format!("{:?}", run(session, &format!("EXPLAIN {indexed}")).await);
            let expected = run(session, &plain).await.expect(&plain);
            assert_eq!(run(session, &indexed).await, Ok(expected), "seed {seed}: {indexed}\n{plan}");
            (asked, searched) = (asked + 1, searched + usize::from(plan.contains("_idx")));
        }
        let reports = session.verify_indexes(&drop).await.unwrap();
        assert!(reports.iter().all(|report| report.missing + report.surplus == 0), "seed {seed}: {reports:?}");
    }
    assert!(searched * 2 > asked, "{searched} of {asked} used the index");
}

#[tokio::test]
async fn an_exclusion_constraint_refuses_exactly_the_conflicting_rows() {
    for seed in seeds(12) {
        let (rng, session) = (&mut StdRng::seed_from_u64(seed), &mut session(MemoryDatabase::new()));
        let ty = TYPES[seed as usize % TYPES.len()];
        let (keys, conflict) = [
            ("a WITH &&, room WITH =", "t.room = n.room AND t.a && n.a"),
            ("room WITH <>, a WITH &&, b WITH &&", "t.room <> n.room AND t.a && n.a AND t.b && n.b"),
        ][seed as usize / TYPES.len() % 2];
        let constraint = format!("ALTER TABLE t ADD EXCLUDE USING gist ({keys})");
        let setup =
            format!("CREATE EXTENSION btree_gist; CREATE TABLE t (room int, a {0}, b {0}); {constraint}", ty[0]);
        run(session, &setup).await.unwrap();
        let mut refused = None;
        for _ in 0..60 {
            let row = format!("({}, {}, {})", rng.random_range(0..4), range(rng, ty), range(rng, ty));
            let conflicts = format!("SELECT FROM t, (VALUES {row}) n (room, a, b) WHERE ({conflict}) IS TRUE OFFSET 0");
            let is_free = run(session, &conflicts.replace("t.a", "(t.a * t.a)")).await.unwrap().is_empty();
            let skips = ["", "ON CONFLICT DO NOTHING"].choose(rng).unwrap();
            let insert = format!("INSERT INTO t VALUES {row} {skips} RETURNING 1");
            let inserted = run(session, &insert).await.map(|rows| rows.len()).map_err(|error| error.to_string());
            match inserted {
                Ok(count) => assert_eq!(count, usize::from(is_free), "seed {seed}: {insert}"),
                Err(error) => assert!(!is_free && error.contains("exclusion"), "seed {seed}: {insert}: {error}"),
            }
            refused = if is_free { refused } else { Some(row) };
        }
        let unconstrained = "CREATE TABLE u AS TABLE t; DROP TABLE t; ALTER TABLE u RENAME TO t";
        run(session, &format!("{unconstrained}; {constraint}; {unconstrained}")).await.unwrap();
        run(session, &format!("INSERT INTO t VALUES {}", refused.unwrap())).await.unwrap();
        let error = run(session, &constraint).await.unwrap_err().to_string();
        assert!(error.contains("could not create exclusion constraint"), "seed {seed}: {error}");
    }
}

#[test]
fn a_skip_scan_finds_the_rows_under_every_leading_value() {
    in_session(async |session| {
        let setup =
            "CREATE EXTENSION btree_gist; CREATE TABLE t (id int PRIMARY KEY, room int, floor text, a int4range);
            CREATE INDEX ON t USING gist (room, floor, a);
            INSERT INTO t SELECT g, nullif(g % 2, 0), nullif(repeat('x', g % 3), 'x'), int4range(g / 6, g / 6 + 1)
                FROM generate_series(1, 6000) g";
        run(session, setup).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        let correlated = "SELECT g FROM generate_series(998, 1002) g JOIN t ON a @> g";
        assert_eq!(run(session, correlated).await.unwrap().len(), 13);
        let (_, plan) = analyze(session, correlated).await;
        assert!(plan.contains("Index skip scan"), "{plan}");
        // The second batch has more rooms than the statistics know, and than a skip scan seeks.
        let rooms = "INSERT INTO t SELECT -g, g, 'y', '[7,8)' FROM generate_series(1, 1100) g";
        for (change, matches) in [("", 6), (rooms, 1106)] {
            run(session, change).await.unwrap();
            for (condition, matches) in
                [("a @> 7", matches), ("a = '[7,8)'", matches), ("a && (SELECT NULL::int4range)", 0)]
            {
                let sql = format!("SELECT id FROM t WHERE {condition}");
                assert_eq!(run(session, &sql).await.unwrap().len(), matches, "{sql}");
                let (_, plan) = analyze(session, &sql).await;
                assert!(plan.contains("Index skip scan"), "{plan}");
            }
        }
    });
}

#[test]
fn range_searches_and_exclusion_checks_read_few_entries() {
    in_session(async |session| {
        let setup = "CREATE EXTENSION btree_gist;
            CREATE TABLE booking (id int PRIMARY KEY, room int, during tstzrange, seats int4range, rows int4range,
                EXCLUDE USING gist (room WITH =, during WITH &&), EXCLUDE USING gist (seats WITH &&, rows WITH &&));
            CREATE INDEX ON booking USING gist (rows);
            INSERT INTO booking SELECT g, g % 2, tstzrange(at, at + interval '1 day'), span, span
                FROM generate_series(1, 1000) g,
                LATERAL (SELECT timestamptz '2020-01-01' + g * interval '1 day', int4range(g * 9, g * 9 + 9)) t (at, span)";
        run(session, setup).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        for sql in [
            "SELECT * FROM booking WHERE room = 1 AND during && '[2021-06-01,2021-06-08)'",
            "SELECT * FROM booking WHERE room IN (0, 1) AND during @> timestamptz '2021-06-01 12:00'",
            "SELECT * FROM booking WHERE seats <@ '[4000,4050)'",
            "SELECT * FROM booking WHERE rows && '[4000,4050)'",
            "SELECT * FROM booking WHERE rows IS NULL",
            "SELECT * FROM booking WHERE rows = '[900,909)'",
            "SELECT * FROM booking a JOIN booking b ON b.rows && a.seats WHERE a.id = 500",
            "INSERT INTO booking VALUES (0, 1, '[2021-06-02,2021-06-02 01:00)', '[4000,4001)', '[0,1)')
                ON CONFLICT DO NOTHING",
        ] {
            let (read, plan) = analyze(session, sql).await;
            assert!(read <= 50, "{sql} read {read} rows:\n{plan}");
        }
        // The in-memory storage answers the seek for each room with a page of 100 entries.
        for sql in [
            "SELECT * FROM booking WHERE during && '[2021-06-01,2021-06-08)'",
            "SELECT * FROM booking WHERE during = '[2021-06-01,2021-06-02)'",
        ] {
            let (read, plan) = analyze(session, sql).await;
            assert!(read <= 250, "{sql} read {read} rows:\n{plan}");
        }
    });
}
