//! The shortcuts of large queries change no result: kernels, key filters, derived conditions and ordered grouping.
//!
//! A transaction that has written into a table reads it without pushdown, so it serves as the reference.

use quorate_sql::error::SqlState;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::rows_read::analyze;
use super::{run, seeds, session};

pub(super) fn in_session(test: impl AsyncFnOnce(&mut Session)) {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        test(&mut session(MemoryDatabase::default())).await;
    });
}

/// The rows of a query with the scales of their numbers, or its error.
pub(super) async fn answer(session: &mut Session, sql: &str) -> Result<String, SqlState> {
    run(session, sql).await.map(|rows| format!("{rows:?}")).map_err(|error| error.code)
}

/// The answer, which must be the same after `writes` have switched pushdown off.
async fn checked_answer(session: &mut Session, writes: &str, sql: &str) -> Result<String, SqlState> {
    let pushed = answer(session, sql).await;
    run(session, &format!("BEGIN; {writes}")).await.unwrap();
    let reference = answer(session, sql).await;
    run(session, "ROLLBACK").await.unwrap();
    assert_eq!(pushed, reference, "{sql}");
    pushed
}

/// Columns that can be compared with each other: their names and types, usual values, and values at the edges.
type Family = (&'static [(&'static str, &'static str)], &'static [&'static str], &'static [&'static str]);

const INTEGERS: Family = (&[("i2", "int2"), ("i4", "int4"), ("i8", "int8")], &["0", "1", "-1", "2", "7"], &["32767"]);
const NUMBERS: Family = (
    &[("n", "numeric"), ("m", "numeric")],
    &["0", "1", "1.0", "-1.50", "127", "128", "-128", "-129", "0.001", "2147483647", "-2147483648"],
    &["'NaN'::numeric", "'-Infinity'::numeric", "9223372036854775807", "9223372036854775808", "1e-30", "1e40"],
);
const INSTANTS: Family = (
    &[("d", "date"), ("ts", "timestamp")],
    &["date '2020-01-01'", "timestamp '2020-01-01'", "timestamp '2020-01-01 00:00:01'", "date '1999-12-31'"],
    &["date 'infinity'", "timestamp '-infinity'", "date '4713-01-01 BC'"],
);
const STRINGS: Family = (
    &[("t", "text"), ("v", "varchar(80)"), ("c", "char(70)"), ("s", "char(70)")],
    &["''", "'a'", "'a '", "'ab'", "'aab'", "'abab'", "'b'", "'é'", "'aéb'", "'a%'"],
    &["repeat('ab', 30)"],
);
const FAMILIES: [Family; 4] = [INTEGERS, NUMBERS, INSTANTS, STRINGS];
const PATTERNS: &[&str] =
    &["", "%", "a", "a%", "%b", "%ab%", "%a%b%", "a%%b", "ab%ab", "%ab%ab", "%é%", "a_", "a\\%", "%aab%", "a%a"];

struct Generator(StdRng);

impl Generator {
    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        *from.choose(&mut self.0).unwrap()
    }

    fn constant(&mut self, (_, usual, edges): Family) -> &'static str {
        match self.0.random_range(0..20) {
            0 => "NULL",
            1 => self.pick(edges),
            _ => self.pick(usual),
        }
    }

    fn number(&mut self, depth: u32) -> String {
        let family = self.pick(&[INTEGERS, NUMBERS]);
        match self.0.random_range(0..if depth == 0 { 4 } else { 7 }) {
            0 => format!("({})", self.pick(family.1)),
            1..=3 => self.pick(family.0).0.to_owned(),
            _ => {
                let op = self.pick(&["+", "-", "*", "+", "-", "*", "*", "/", "%"]);
                format!("({} {op} {})", self.number(depth - 1), self.number(depth - 1))
            }
        }
    }

    fn condition(&mut self, depth: u32) -> String {
        let (family, not) = (self.pick(&FAMILIES), self.pick(&["", "NOT "]));
        let (column, op) = (self.pick(family.0).0, self.pick(&["=", "<>", "<", "<=", ">", ">="]));
        match self.0.random_range(0..if depth == 0 { 8 } else { 12 }) {
            0 => format!("{column} {op} {}", self.constant(family)),
            1 => format!("{column} {op} {}", self.pick(family.0).0),
            2 => format!("{} {op} {}", self.number(2), self.number(1)),
            3 => format!("{column} {not}IN ({}, {})", self.constant(family), self.constant(family)),
            4 => format!("{column} {op} ANY (ARRAY[{}, {}])", self.pick(family.1), self.constant(family)),
            5 => format!("{} {not}LIKE '{}'", self.pick(STRINGS.0).0, self.pick(PATTERNS)),
            6 => format!("{column} IS {not}NULL"),
            7 => format!("{not}flag"),
            _ => {
                let op = self.pick(&["AND", "OR"]);
                format!("{not}({} {op} {})", self.condition(depth - 1), self.condition(depth - 1))
            }
        }
    }

    fn rows(&mut self, ids: std::ops::Range<u32>, columns: &[(&str, Family)]) -> String {
        let row = |id| {
            let values: Vec<_> = columns.iter().map(|(_, family)| self.constant(*family)).collect();
            format!("({id}, {}, {})", self.pick(&["true", "false", "NULL"]), values.join(", "))
        };
        let names: Vec<_> = columns.iter().map(|(name, _)| *name).collect();
        format!("INSERT INTO t (id, flag, {}) VALUES {}", names.join(", "), ids.map(row).collect::<Vec<_>>().join(", "))
    }
}

#[test]
fn kernels_agree_with_the_general_evaluation() {
    for seed in seeds(3) {
        in_session(async |session| {
            let mut random = Generator(StdRng::seed_from_u64(seed));
            let typed = FAMILIES.iter().flat_map(|family| family.0.iter().map(move |column| (column, *family)));
            let definitions: Vec<_> = typed.clone().map(|((name, ty), _)| format!("{name} {ty}")).collect();
            let columns: Vec<_> = typed.map(|((name, _), family)| (*name, family)).collect();
            let (last, first) = definitions.split_last().unwrap();
            let setup = [
                format!("CREATE TABLE t (id int PRIMARY KEY, flag bool, {})", first.join(", ")),
                random.rows(0..20, &columns[..first.len()]),
                format!("ALTER TABLE t ADD {last} DEFAULT 'a'"),
                random.rows(20..300, &columns),
            ];
            for statement in setup {
                run(session, &statement).await.unwrap();
            }
            let (write, mut answered) = ("UPDATE t SET flag = flag WHERE id = 150", 0);
            for _ in 0..300 {
                let (key, number) = (random.pick(&columns).0, random.number(2));
                let sql = match random.0.random_range(0..4) {
                    0 => format!(
                        "SELECT {key}, flag, sum({number}), avg({number}), min({number}), count({number}), count(*) \
                         FILTER (WHERE {}) FROM t GROUP BY 1, 2",
                        random.condition(1)
                    ),
                    _ => format!("SELECT id, {key} FROM t WHERE {}", random.condition(2)),
                };
                answered += usize::from(checked_answer(session, write, &sql).await.is_ok());
            }
            assert!(answered > 200, "only {answered} queries of seed {seed} have a result");
        });
    }
}

const SALES: &str = "
    CREATE TABLE shop (id int PRIMARY KEY, wide bigint, code varchar(9), tag char(9), token uuid,
        opened date, size int);
    CREATE TABLE sale (id int PRIMARY KEY, shop int, wide bigint, code varchar(9), tag char(12), token uuid, day date);
    INSERT INTO shop SELECT g, g * 1000003::bigint - 9000000, 'c' || g, 't' || g, md5(g::text)::uuid,
        date '2020-01-01' + g, g % 50 FROM generate_series(1, 200) g;
    INSERT INTO sale SELECT g, s.id, wide, code, tag, token, opened
        FROM generate_series(1, 12000) g LEFT JOIN shop s ON s.id = g % 203;
    ANALYZE";

/// The rows that the scan of `table` has returned.
fn returned(plan: &str, table: &str) -> u64 {
    let line = plan.lines().find(|line| line.contains(&format!("Scan on {table} "))).expect(plan);
    let (_, rows) = line.rsplit_once("rows=").unwrap();
    rows.split([' ', ')']).next().unwrap().parse().unwrap()
}

#[test]
fn the_keys_of_a_join_filter_the_scan_of_its_other_side() {
    in_session(async |session| {
        run(session, SALES).await.unwrap();
        let write = "UPDATE sale SET day = day WHERE id = 1";
        for (own, other) in
            [("shop", "id"), ("wide", "wide"), ("code", "code"), ("tag", "tag"), ("token", "token"), ("day", "opened")]
        {
            let on = format!("sale.{own} = shop.{other}");
            for from in [
                format!("shop JOIN sale ON {on} WHERE size = 7"),
                format!("shop LEFT JOIN sale ON {on} WHERE size = 7"),
                format!("shop WHERE size = 7 AND NOT EXISTS (SELECT FROM sale WHERE {on} AND sale.id > 11900)"),
                format!("shop JOIN (SELECT {own}, count(*) FROM sale GROUP BY 1) sale ON {on} WHERE size = 7"),
            ] {
                let sql = format!("SELECT count(*), sum(shop.id) FROM {from}");
                checked_answer(session, write, &sql).await.unwrap();
            }
            let sql = format!("SELECT sale.id FROM shop JOIN sale ON {on} WHERE size = 7");
            let (_, plan) = analyze(session, &sql).await;
            assert!(plan.contains("Key Filter: "), "{plan}");
            assert!((236..400).contains(&returned(&plan, "sale")), "four shops have 59 or 60 sales each:\n{plan}");
        }
        // Rows without a match must not be dropped from a side that returns them, or before a LIMIT.
        for from in [
            "sale LEFT JOIN shop ON sale.shop = shop.id AND size = 7",
            "sale FULL JOIN (SELECT * FROM shop WHERE size = 7) shop ON sale.shop = shop.id",
            "sale WHERE NOT EXISTS (SELECT FROM shop WHERE sale.shop = shop.id AND size = 7)",
            "(SELECT * FROM sale ORDER BY day, id LIMIT 9000) sale JOIN shop ON sale.shop = shop.id WHERE size = 7",
            "sale JOIN shop ON sale.shop = shop.id WHERE size = 70",
        ] {
            checked_answer(session, write, &format!("SELECT count(*), sum(sale.id) FROM {from}")).await.unwrap();
        }
    });
}

#[test]
fn an_or_across_tables_restricts_each_of_them() {
    in_session(async |session| {
        run(session, SALES).await.unwrap();
        let sql = "SELECT count(*) FROM sale JOIN shop ON sale.shop = shop.id \
            WHERE (size = 7 AND sale.id < 1000 AND 1 / size = 0) OR (size = 8 AND sale.id > 11000)";
        let (_, plan) = analyze(session, sql).await;
        assert_eq!(returned(&plan, "shop"), 8, "{plan}");
        assert_eq!(answer(session, sql).await, answer(session, "SELECT 40::bigint").await);
        let guarded = "SELECT count(*) FROM sale JOIN shop ON sale.shop = shop.id \
            WHERE (sale.id < 0 AND size = 1 / (SELECT 0)) OR (size = 8 AND sale.id > 11000)";
        assert_eq!(answer(session, guarded).await, answer(session, "SELECT 20::bigint").await);
    });
}

#[test]
fn a_date_column_is_estimated_against_a_timestamp() {
    in_session(async |session| {
        run(session, SALES).await.unwrap();
        // Statistics have no values from uncommitted rows.
        run(session, "ANALYZE").await.unwrap();
        let sql =
            "EXPLAIN SELECT * FROM sale WHERE day >= date '2020-03-01' AND day < date '2020-03-01' + interval '10d'";
        let plan = run(session, sql).await.unwrap();
        let estimate = returned(plan[0][0].as_str().unwrap(), "sale");
        assert!((300..1200).contains(&estimate), "590 rows match, not {estimate}");
    });
}

#[test]
fn a_join_on_a_composite_primary_key_is_expected_to_find_its_references() {
    in_session(async |session| {
        let setup = "CREATE TABLE offer (product int, seller int, price int, PRIMARY KEY (product, seller));
            CREATE TABLE bought (id int PRIMARY KEY, product int, seller int);
            INSERT INTO offer SELECT g, g * 7 % 2000, g % 10 FROM generate_series(1, 2000) g;
            INSERT INTO bought SELECT g, 1 + g % 2000, (1 + g % 2000) * 7 % 2000 FROM generate_series(1, 20000) g;
            CREATE TABLE watched (product int, seller int, PRIMARY KEY (product, seller));
            INSERT INTO watched SELECT g, g * 7 FROM generate_series(1, 10) g";
        run(session, setup).await.unwrap();
        run(session, "ANALYZE").await.unwrap();
        // The first join has 2,000 rows. The large tables do not reference the small one, so the others have few.
        for (join, expected) in [
            ("offer JOIN bought USING (product, seller) WHERE price = 3", 1000..4000),
            ("watched JOIN bought USING (product, seller)", 0..200),
            ("watched JOIN offer USING (product, seller)", 0..20),
        ] {
            let plan = run(session, &format!("EXPLAIN SELECT * FROM {join}")).await.unwrap();
            let (_, rest) = plan[0][0].as_str().unwrap().split_once("rows=").unwrap();
            let estimate: u64 = rest.split(' ').next().unwrap().parse().unwrap();
            assert!(expected.contains(&estimate), "{join}: {plan:?}");
        }
    });
}

#[test]
fn many_groups_in_key_order_need_no_hash_table() {
    in_session(async |session| {
        let setup = "CREATE TABLE line (purchase int, number int, quantity int, PRIMARY KEY (purchase, number));
            INSERT INTO line SELECT g, n, g % 1000 + n
                FROM generate_series(1, 60000) g, generate_series(1, 1 + g % 2) n;
            ANALYZE";
        run(session, setup).await.unwrap();
        let sql = "SELECT count(*), sum(purchase * total) \
            FROM (SELECT purchase, sum(quantity) total FROM line GROUP BY 1) p";
        let plan = answer(session, &format!("EXPLAIN {sql}")).await.unwrap();
        assert!(plan.contains("Presorted Key"), "{plan}");
        let weighted: i64 = (1..=60_000).flat_map(|g| (1..=1 + g % 2).map(move |n| g * (g % 1000 + n))).sum();
        let expected = answer(session, &format!("SELECT 60000::int8, {weighted}::numeric")).await.unwrap();
        assert_eq!(answer(session, sql).await.unwrap(), expected);
    });
}

#[test]
fn a_join_takes_thousands_of_alternatives() {
    in_session(async |session| {
        run(session, "CREATE TABLE k (id int PRIMARY KEY, n int); INSERT INTO k VALUES (1, 1), (2, 3)").await.unwrap();
        let alternatives = Vec::from_iter((0..3000).map(|n| format!("(a.id = {n} AND b.n = {n})"))).join(" OR ");
        let sql = format!("SELECT a.id FROM k a JOIN k b USING (id) WHERE {alternatives}");
        assert_eq!(answer(session, &sql).await.unwrap(), "[[Int32(1)]]");
    });
}
