//! `IN`, `ANY` and `ALL` give the same answers when the result of their subquery exceeds the work memory.

use std::sync::Arc;

use futures::executor::block_on;
use quorate_sql::error::SqlState;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::session::Session;

use super::rows_read::analyze;
use super::{YieldingTimer, run, scratch, session_with_memory};

/// `b` has about half of the values of `a`, some of them twice. `k` is NULL in one row of each table.
const TABLES: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
    CREATE TABLE a (id int PRIMARY KEY, k int, n numeric, f real, s varchar(40), c char(34), m mood, d date, ids int[]);
    INSERT INTO a SELECT i, nullif(i, 14), round(i, i % 3), i / 4.0, md5(i::text), md5(i::text),
        (enum_range(NULL::mood))[1 + i % 3], date '2020-01-01' + i, ARRAY[i, 1] FROM generate_series(1, 600) i;
    CREATE TABLE b AS SELECT a.* FROM a, generate_series(1, 2) g WHERE id % 2 = 0 AND (g = 1 OR id % 5 = 0);
    CREATE TABLE pairs (x int, y int, z int, PRIMARY KEY (x, y, z));
    INSERT INTO pairs SELECT i % 3, i, i % 4 FROM generate_series(1, 600) i;
    CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (300); CREATE TABLE high PARTITION OF parts DEFAULT;
    INSERT INTO parts SELECT id FROM a;
    CREATE INDEX ON a (k DESC); CREATE INDEX ON a (d); CREATE EXTENSION pg_trgm;
    CREATE INDEX ON a USING gin (s gin_trgm_ops);
    CREATE FUNCTION twice(x int) RETURNS int LANGUAGE plpgsql STABLE AS 'BEGIN RETURN 2 * x; END';
    SET TimeZone = 'Europe/Berlin'";

/// Runs the statements in order, with ample work memory and with little.
fn spilling_changes_nothing(statements: &[&str]) {
    let scratch = scratch();
    let mut sessions = [64 << 20, 8 << 10].map(|work_memory| {
        let timer = Arc::new(YieldingTimer);
        let mut session = session_with_memory(MemoryDatabase::new(), scratch.clone(), timer, work_memory);
        block_on(run(&mut session, TABLES)).unwrap();
        session
    });
    for sql in statements {
        let [resident, spilled] = sessions.each_mut().map(|session| {
            let mut rows = block_on(run(session, sql)).unwrap_or_else(|error| panic!("{sql}: {error:?}"));
            if !sql.contains("ORDER BY") {
                rows.sort();
            }
            rows
        });
        assert!(!resident.is_empty() && resident == spilled, "{sql}");
        assert_eq!(scratch.spilled(), 0, "{sql}");
    }
}

#[test]
fn comparisons_have_three_valued_results() {
    spilling_changes_nothing(&[
        "SELECT id, k IN (SELECT id FROM b), k NOT IN (SELECT id FROM b) FROM a",
        "SELECT id, k IN (SELECT k FROM b), k NOT IN (SELECT k FROM b) FROM a",
        "SELECT id, k = ANY (SELECT k FROM b), k <> ALL (SELECT k FROM b), k <> ALL (SELECT id FROM b) FROM a",
        "SELECT id, k IN (SELECT NULL::int FROM b), k IN (SELECT 7 FROM b) FROM a",
        "SELECT id, k > ALL (SELECT id - 50 FROM b), k < ANY (SELECT k FROM b), k >= ALL (SELECT k FROM b) FROM a",
        "SELECT id, k = ALL (SELECT 7 FROM b), k <> ANY (SELECT 7 FROM b) FROM a",
        "SELECT 2 IN (SELECT k FROM b), 3 IN (SELECT k FROM b), 3 IN (SELECT id FROM b), NULL IN (SELECT id FROM b)",
        "SELECT id FROM a WHERE k NOT IN (SELECT id FROM b)",
        "SELECT count(*) FROM a WHERE k NOT IN (SELECT k FROM b)",
        "SELECT count(*) FILTER (WHERE k IN (SELECT id FROM b)) FROM a GROUP BY id IN (SELECT k FROM b)",
        "SELECT a.id, parts.id FROM a LEFT JOIN parts ON a.id = parts.id AND a.k + parts.id NOT IN (SELECT id FROM b)",
    ]);
}

#[test]
fn values_are_converted_to_the_type_of_the_comparison() {
    spilling_changes_nothing(&[
        "SELECT id, k::bigint IN (SELECT id FROM b), k::smallint IN (SELECT id::bigint FROM b) FROM a",
        "SELECT id, n IN (SELECT id FROM b), k IN (SELECT n + 0.000 FROM b), f::float8 IN (SELECT n FROM b) FROM a",
        "SELECT id, f IN (SELECT f::float8 FROM b), f::float8 IN (SELECT f FROM b) FROM a",
        "SELECT id, s IN (SELECT s FROM b), s::text IN (SELECT c FROM b), c IN (SELECT s FROM b) FROM a",
        "SELECT id, s::name IN (SELECT s::text FROM b), s IN (SELECT s::name FROM b) FROM a",
        "SELECT id, m IN (SELECT m FROM b WHERE m <> 'sad'), ids IN (SELECT ids FROM b) FROM a",
        "SELECT id, d IN (SELECT d::timestamp FROM b), d NOT IN (SELECT d::timestamptz FROM b) FROM a",
        "SELECT id, s COLLATE \"en-x-icu\" > ALL (SELECT upper(s) FROM b WHERE s < 'c') FROM a",
        "SELECT id, s ~ ANY (SELECT '^' || left(s, 3) FROM b) FROM a WHERE id < 20",
    ]);
}

#[test]
fn every_access_path_finds_each_row_once() {
    spilling_changes_nothing(&[
        "SELECT id FROM a WHERE id IN (SELECT k FROM b) FOR UPDATE",
        "SELECT id FROM a WHERE id IN (SELECT k::bigint << id % 3 * 16 FROM b) AND k % 4 = 0 FOR UPDATE",
        "SELECT id FROM a WHERE id IN (SELECT k FROM b) ORDER BY id DESC LIMIT 7 FOR UPDATE",
        "SELECT count(*) FROM (SELECT FROM a WHERE id IN (SELECT NULL::int FROM b) FOR UPDATE) locked",
        "SELECT id FROM a WHERE id IN (SELECT g % 550 FROM generate_series(1, 3000) g WHERE random() < 2)",
        "SELECT * FROM pairs WHERE x IN (0, 2) AND y IN (SELECT k FROM b) AND z IN (2, 1, 2) FOR SHARE",
        "SELECT * FROM pairs WHERE x = 1 AND y IN (SELECT k FROM b) FOR SHARE",
        "SELECT id FROM a WHERE k IN (SELECT k FROM b) ORDER BY k DESC FOR UPDATE",
        "SELECT id FROM a WHERE k IN (SELECT k FROM b) OR id IN (SELECT k / 2 FROM b) OR id = 599",
        "SELECT id FROM a WHERE d IN (SELECT d::timestamptz FROM b) FOR UPDATE",
        "SELECT id FROM a WHERE s LIKE ANY (SELECT '%' || left(s, 8) || '%' FROM b)",
        "SELECT id FROM parts WHERE id IN (SELECT k FROM b) FOR UPDATE",
        "SELECT relname FROM pg_class WHERE relname IN (SELECT coalesce(k::text, 'a') FROM b) OR relname = 'b'",
    ]);
}

#[test]
fn subqueries_that_call_routines_spill() {
    spilling_changes_nothing(&[
        "SELECT id, k IN (SELECT twice(id) FROM b), n NOT IN (SELECT twice(k) FROM b) FROM a",
        "SELECT id FROM a WHERE k NOT IN (SELECT twice(id) FROM b)",
        "SELECT id FROM a WHERE id < 9 OR n IN (SELECT twice(id) FROM b)",
        "SELECT id FROM a WHERE id IN (SELECT twice(id) FROM b) FOR UPDATE",
        "SELECT id FROM a WHERE CASE WHEN id > 99 THEN twice(k) IN (SELECT twice(k) FROM b) END ORDER BY s",
    ]);
}

#[test]
fn changes_see_the_subquery_as_of_their_start() {
    spilling_changes_nothing(&[
        "UPDATE a SET f = CASE WHEN k IN (SELECT id FROM b) THEN 1 WHEN k NOT IN (SELECT id FROM b) THEN 2 END
         RETURNING id, f, id IN (SELECT k FROM b)",
        "UPDATE a SET k = k + 1 WHERE k IN (SELECT k FROM a WHERE k > 100) OR id = 1 RETURNING id, k",
        "UPDATE a SET n = 0 WHERE id IN (SELECT g FROM generate_series(-2000, 500) g WHERE random() < 2) AND k > 9
         RETURNING id",
        "MERGE INTO parts USING a ON parts.id = a.id WHEN MATCHED AND a.k NOT IN (SELECT id FROM b) THEN DELETE;
         SELECT id FROM parts",
        "DELETE FROM a WHERE id NOT IN (SELECT k FROM b); SELECT count(*) FROM a",
        "DELETE FROM a WHERE id NOT IN (SELECT id + 100 FROM a) RETURNING id",
        "WITH gone AS (DELETE FROM a WHERE id NOT IN (SELECT id FROM b) RETURNING id)
         SELECT y FROM pairs WHERE y NOT IN (SELECT id FROM gone)",
        "SELECT * FROM a",
    ]);
}

#[test]
fn the_result_is_on_disk_and_an_array_still_has_a_limit() {
    let scratch = scratch();
    let session: &mut Session =
        &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 8 << 10);
    let mut run = |sql| block_on(run(session, sql));
    run("BEGIN; DECLARE c CURSOR FOR SELECT g FROM generate_series(1, 5000) g
         WHERE g NOT IN (SELECT 2 * h FROM generate_series(1, 5000) h); FETCH c")
    .unwrap();
    assert!(scratch.spilled() > 0);
    run("COMMIT").unwrap();
    assert_eq!(scratch.spilled(), 0);
    let plan = run("EXPLAIN ANALYZE SELECT 1 NOT IN (SELECT generate_series(1, 5000))").unwrap();
    assert!(format!("{plan:?}").contains("Spilled: "), "{plan:?}");
    let array = run("SELECT 1 = ANY (array_remove(ARRAY(SELECT generate_series(1, 5000)), 1))");
    assert_eq!(array.unwrap_err().code, SqlState::OUT_OF_MEMORY);
}

#[test]
fn lists_may_combine_to_any_number_of_keys() {
    let constants = Vec::from_iter((0..1000).map(|number| number.to_string())).join(", ");
    let (many, all) = ("SELECT g FROM generate_series(0, 2000) g WHERE random() < 2", "ARRAY(SELECT id - 1 FROM a)");
    for work_memory in [64 << 20, 32 << 10] {
        let session = &mut session_with_memory(MemoryDatabase::new(), scratch(), Arc::new(YieldingTimer), work_memory);
        block_on(run(session, TABLES)).unwrap();
        for (condition, wanted) in [
            (format!("x IN ({constants}) AND y IN (SELECT k FROM b) AND z = 2"), 149),
            (format!("x IN ({constants}) AND y IN ({constants}) AND z IN ({constants})"), 600),
            (format!("x IN (1, 2) AND y IN ({many}) AND z IN ({many})"), 400),
            (format!("x = ANY ({all}) AND y = ANY ({all}) AND z = 0"), 149),
        ] {
            for statement in [
                "SELECT y FROM pairs WHERE …",
                "SELECT y FROM pairs WHERE … ORDER BY x, y, z FOR SHARE",
                "SELECT y FROM pairs JOIN a ON id = y WHERE … LIMIT 1000 FOR UPDATE",
                "UPDATE pairs SET y = y + 600 WHERE … RETURNING y",
                "DELETE FROM pairs WHERE … RETURNING y",
            ] {
                block_on(run(session, "BEGIN")).unwrap();
                let rows = block_on(run(session, &statement.replace('…', &condition))).unwrap();
                assert_eq!(rows.len(), wanted, "{statement}, {condition:.60}");
                block_on(run(session, "ROLLBACK")).unwrap();
            }
        }
    }
}

#[test]
fn repeated_values_of_combined_lists_cause_no_scan() {
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch(), Arc::new(YieldingTimer), 64 << 20);
    block_on(run(session, TABLES)).unwrap();
    let [ones, fours] = [1, 4].map(|value| format!("ARRAY(SELECT {value} FROM generate_series(1, 600))"));
    let sql = format!("DELETE FROM pairs WHERE x = ANY ({ones}) AND y = ANY ({fours}) AND z = 0");
    assert_eq!(block_on(analyze(session, &sql)).0, 1);
    // A filter would cost round trips when rows are locked.
    let (_, plan) = block_on(analyze(session, "DELETE FROM pairs WHERE x IN (1, 2) AND y IN (5, 7) AND z IN (1, 3)"));
    assert!(!plan.contains("Filter"), "{plan}");
}

#[test]
fn an_or_with_a_very_long_list_reads_each_row_once() {
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch(), Arc::new(YieldingTimer), 64 << 20);
    block_on(run(session, TABLES)).unwrap();
    let mut rows_read = |last: u32| {
        let sql = format!("SELECT s FROM a WHERE k = ANY (ARRAY(SELECT generate_series(591, {last}))) OR id = 1");
        assert_eq!(block_on(run(session, &sql)).unwrap().len(), 11);
        block_on(analyze(session, &sql)).0
    };
    assert!(rows_read(600) < 30);
    assert_eq!(rows_read(110_000), 600);
}

#[test]
fn a_result_in_memory_is_converted_only_once() {
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch(), Arc::new(YieldingTimer), 64 << 20);
    let mut time = |ty: &str| {
        let sql = format!(
            "SELECT count(*) FROM generate_series(1, 4000) g WHERE g::numeric NOT IN
             (SELECT (2 * h)::{ty} FROM generate_series(1, 4000) h)"
        );
        let began = std::time::Instant::now();
        assert_eq!(block_on(run(session, &sql)).unwrap()[0][0].as_i64(), Some(2000));
        began.elapsed()
    };
    // A conversion for each row takes a thousand times as long.
    let (plain, converted) = (time("numeric"), time("int"));
    assert!(converted < 100 * plain, "{converted:?}, {plain:?}");
}
