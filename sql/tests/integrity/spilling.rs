//! Every operator that holds rows gives the same answer when it spills, and cleans up after itself.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::executor::block_on;
use quorate_sql::error::SqlState;
use quorate_sql::memory::MemoryDatabase;
use quorate_sql::scratch::Scratch;
use quorate_sql::session::Session;

use super::{YieldingTimer, run, scratch, session_with_memory};

/// `k` has many values and some NULLs. In `hot`, one value fills most rows.
const TABLES: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
    CREATE TYPE pair AS (x int, m mood);
    CREATE TABLE a (id int PRIMARY KEY, k int, hot int, few int, n numeric, s text, m mood);
    CREATE TABLE b (LIKE a INCLUDING ALL);
    INSERT INTO a SELECT i, nullif(i * 7 % 1700, 14), CASE WHEN i % 10 = 0 THEN i ELSE 1 END, i % 3,
        round(i % 50, i % 3), md5((i % 900)::text), (enum_range(NULL::mood))[1 + i % 3] FROM generate_series(1, 2400) i;
    INSERT INTO b SELECT id + 600, nullif(k + 500, 535), hot, few, n, s, m FROM a WHERE id % 4 > 0;
    CREATE INDEX ON a (hot); ANALYZE a; ANALYZE b";

fn session_on(scratch: &Arc<Scratch>) -> Session {
    let mut session = session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 64 << 20);
    block_on(run(&mut session, TABLES)).unwrap();
    session
}

/// The rows as text, so that 1.0 and 1.00 differ.
fn shown(session: &mut Session, kb: usize, sql: &str) -> Vec<String> {
    let rows = block_on(run(session, &format!("SET quorate.work_memory = {kb}; {sql}")));
    rows.unwrap_or_else(|error| panic!("{sql}: {error:?}")).iter().map(|row| format!("{row:?}")).collect()
}

/// Each query comes with a word of the plan that it is meant to test. A query with ORDER BY at its top must keep its
/// order.
fn spilling_changes_nothing(queries: &[(&str, &str)]) {
    let scratch = scratch();
    let session = &mut session_on(&scratch);
    for (operator, sql) in queries {
        let is_ordered = sql.rsplit(')').next().unwrap().contains("ORDER BY");
        let [resident, spilled, tiny] = [0, 16, 1].map(|kb| {
            let mut rows = shown(session, kb, sql);
            if !is_ordered {
                rows.sort();
            }
            rows
        });
        assert!(!resident.is_empty() && resident == spilled && resident == tiny, "{sql}");
        let plan = shown(session, 16, &format!("EXPLAIN ANALYZE {sql}")).join("\n");
        assert!(plan.contains(operator) && plan.contains("Spilled: "), "{sql}\n{plan}");
        assert_eq!(scratch.spilled(), 0, "{sql}");
    }
}

#[test]
fn sorts_are_stable_and_keep_every_kind_of_value() {
    spilling_changes_nothing(&[
        ("Sort", "SELECT id, n FROM a ORDER BY n DESC"),
        ("Sort", "SELECT id FROM a ORDER BY k DESC NULLS LAST, s"),
        ("Sort", "SELECT id FROM a ORDER BY s LIMIT 700 OFFSET 30"),
        ("Sort", "SELECT DISTINCT ON (s) s, id FROM a ORDER BY s, id DESC"),
        (
            "Sort",
            "SELECT m, (id, m)::pair, ARRAY[m, NULL], ARRAY[[k], [id]], jsonb_build_object(s, n), -0.0::float8, \
             1e40 + n, '10.0.0.1'::inet + id FROM a WHERE id < 300 ORDER BY m, s",
        ),
        ("Incremental sort", "SELECT hot, id FROM a ORDER BY hot, s, id LIMIT 5"),
    ]);
}

#[test]
fn groupings_see_each_row_once_and_in_order() {
    spilling_changes_nothing(&[
        ("Group by", "SELECT k, count(*), sum(n), min(s), avg(id) FILTER (WHERE few = 1) FROM a GROUP BY k"),
        ("Group by", "SELECT k, sum(id::float8), count(*) FROM a GROUP BY k HAVING count(*) > 1 ORDER BY 2, k"),
        ("Group by", "SELECT hot, count(DISTINCT s), string_agg(DISTINCT s, ',' ORDER BY s DESC) FROM a GROUP BY hot"),
        ("Group by", "SELECT few, array_agg(id), string_agg(s, ''), json_agg(k ORDER BY s, id) FROM a GROUP BY few"),
        (
            "Aggregate",
            "SELECT count(DISTINCT s), sum(DISTINCT k), percentile_disc(0.5) WITHIN GROUP (ORDER BY s) FROM a",
        ),
        ("sets of", "SELECT k, few, grouping(k, few), count(DISTINCT s), sum(id) FROM a GROUP BY CUBE (k, few)"),
        ("Distinct", "SELECT DISTINCT s, few FROM a"),
        ("Distinct", "SELECT DISTINCT k, n FROM a ORDER BY n, k"),
    ]);
}

#[test]
fn joins_of_every_type_find_each_match_once() {
    spilling_changes_nothing(&[
        ("Hash join", "SELECT a.id, b.id FROM a JOIN b USING (k)"),
        ("Hash", "SELECT a.id, b.id FROM a LEFT JOIN b ON a.k = b.k AND a.s < b.s"),
        ("Hash", "SELECT a.id, b.id FROM b LEFT JOIN a ON a.k = b.k AND a.s < b.s"),
        ("Hash full", "SELECT a.id, b.id FROM a FULL JOIN b ON a.k = b.k AND a.few <> b.few"),
        ("Hash", "SELECT id FROM a WHERE EXISTS (SELECT FROM b WHERE b.k = a.k AND b.s > a.s)"),
        ("Hash anti", "SELECT id FROM a WHERE NOT EXISTS (SELECT FROM b WHERE b.k = a.k AND b.s > a.s)"),
        ("Hash", "SELECT a.id, b.id FROM a JOIN b USING (s) ORDER BY a.id, b.id LIMIT 1500"),
    ]);
}

#[test]
fn one_frequent_key_or_no_key_is_joined_in_chunks() {
    let few = "(SELECT * FROM a WHERE id % 60 = 1 OR id % 300 = 0) x";
    let full = |on: &str| format!("SELECT x.id, b.id FROM {few} FULL JOIN b ON {on}");
    spilling_changes_nothing(&[
        ("Hash full", &full("x.hot = b.hot AND x.k = b.k + 0 * x.id")),
        ("Hash full", &full("x.k > b.k + 1000")),
        ("Hash", "SELECT id FROM b WHERE EXISTS (SELECT FROM b o WHERE o.few = b.few AND o.id <> b.id)"),
        (
            "Hash anti",
            "SELECT id FROM a WHERE id % 20 < 2 AND NOT EXISTS (SELECT FROM b WHERE b.hot = a.hot AND b.k - a.k = 1)",
        ),
    ]);
}

#[test]
fn set_operations_count_duplicates() {
    let queries = ["INTERSECT", "INTERSECT ALL", "EXCEPT", "EXCEPT ALL", "UNION"]
        .map(|operator| format!("SELECT k, few FROM a {operator} SELECT k, few FROM b"));
    spilling_changes_nothing(&queries.each_ref().map(|sql| ("", sql.as_str())));
    spilling_changes_nothing(&[("Except", "SELECT s FROM a EXCEPT SELECT s FROM b WHERE id = 601")]);
}

#[test]
fn windows_subqueries_and_recursion_spill() {
    spilling_changes_nothing(&[
        (
            "Window",
            "SELECT id, count(*) OVER (), lag(s, 1500) OVER w, cume_dist() OVER w FROM a WINDOW w AS (ORDER BY n, id)",
        ),
        ("Window", "SELECT id, sum(id) OVER (PARTITION BY hot ORDER BY k RANGE 20 PRECEDING EXCLUDE GROUP) FROM a"),
        ("Materialize", "SELECT id, (SELECT string_agg(b.id::text, ',') FROM b WHERE b.k = a.k) FROM a"),
        (
            "SubPlan",
            "SELECT id, (id, few) IN (SELECT k, few FROM b), (id, few) NOT IN (SELECT id, few FROM b) FROM a WHERE id % 9 = 0",
        ),
        (
            "Recursive",
            "WITH RECURSIVE r (i, s) AS (SELECT 0, s FROM a UNION ALL SELECT i + 1, s FROM r WHERE i < 2) TABLE r",
        ),
    ]);
}

#[test]
fn not_in_stops_at_the_first_row_that_makes_it_unknown() {
    let session = &mut session_on(&scratch());
    // Comparing each row with every NULL would take 900 million steps.
    let sql = "SELECT count(*) FROM generate_series(1, 30000) i
        WHERE (i, i) NOT IN (SELECT NULL::int, nullif(j % 2, 0) FROM generate_series(1, 30000) j)";
    for kb in [0, 16] {
        assert_eq!(shown(session, kb, sql), ["[Int64(0)]"]);
    }
}

#[test]
fn a_spilled_query_evaluates_volatile_functions_once() {
    let session = &mut session_on(&scratch());
    let numbered = "(SELECT nextval('q') n, k FROM a) x";
    for sql in [
        format!("SELECT count(*) FROM {numbered} FULL JOIN b USING (k)"),
        format!("SELECT n FROM {numbered} ORDER BY k"),
        "SELECT count(*) FROM a GROUP BY nextval('q') % 1000".to_owned(),
        "SELECT sum(nextval('q')) FROM a GROUP BY ROLLUP (k)".to_owned(),
    ] {
        shown(session, 4, &format!("DROP SEQUENCE IF EXISTS q; CREATE SEQUENCE q; {sql}"));
        assert_eq!(shown(session, 0, "SELECT currval('q')"), ["[Int64(2400)]"], "{sql}");
    }
}

#[test]
fn a_full_disk_or_a_cancel_request_ends_the_query_and_frees_its_files() {
    let scratch = scratch();
    let session = &mut session_on(&scratch);
    let endless = "(SELECT i, md5(i::text) s FROM generate_series(1, 1e12::int8) i)";
    shown(session, 64, "SELECT 1");
    for sql in [
        format!("SELECT * FROM {endless} x ORDER BY s"),
        format!("SELECT s, count(*) FROM {endless} x GROUP BY s"),
        format!("SELECT count(DISTINCT s) FROM {endless} x"),
        format!("SELECT * FROM {endless} x JOIN {endless} y USING (s)"),
        format!("{endless} INTERSECT {endless}"),
        format!("SELECT s, count(*) OVER () FROM {endless} x"),
    ] {
        scratch.limit_spill(200 << 10);
        assert_eq!(block_on(run(session, &sql)).unwrap_err().code, SqlState::DISK_FULL, "{sql}");
        assert_eq!(scratch.spilled(), 0, "{sql}");

        scratch.limit_spill(u64::MAX);
        let (cancel, mut running) = (session.cancel_handle(), Box::pin(run(session, &sql)));
        while scratch.spilled() == 0 {
            assert!(running.as_mut().now_or_never().is_none(), "{sql}");
        }
        cancel.cancel();
        assert_eq!((block_on(running).unwrap_err().code, scratch.spilled()), (SqlState::QUERY_CANCELED, 0), "{sql}");
    }
}

#[test]
fn a_cursor_that_finds_the_disk_full_loses_no_row() {
    let scratch = scratch();
    let session = &mut session_with_memory(MemoryDatabase::new(), scratch.clone(), Arc::new(YieldingTimer), 256 << 10);
    let mut sql = |sql: &str| block_on(run(session, sql)).map_err(|error| error.code);
    sql("CREATE TABLE t (a int)").unwrap();
    sql("BEGIN; DECLARE c CURSOR WITH HOLD FOR SELECT i, repeat('x', 500) FROM generate_series(1, 9000) i").unwrap();
    let mut rows = sql("SAVEPOINT s; FETCH 10 c").unwrap();
    for limit in [100 << 10, 1 << 20] {
        scratch.limit_spill(limit);
        assert_eq!(sql("INSERT INTO t VALUES (1)"), Err(SqlState::DISK_FULL));
        rows.extend(sql("ROLLBACK TO s; FETCH 7 c").unwrap());
    }
    scratch.limit_spill(u64::MAX);
    sql("INSERT INTO t VALUES (1); COMMIT").unwrap();
    assert!(scratch.spilled() > 0);
    rows.extend(sql("FETCH ALL c").unwrap());
    assert!(rows.iter().map(|row| row[0].as_i64().unwrap()).eq(1..=9000));
    assert_eq!(scratch.spilled(), 0);
}

#[test]
fn statements_that_read_what_they_change_spool_their_input() {
    let session = &mut session_on(&scratch());
    let changes = "INSERT INTO b SELECT id + 5000, k, hot, few, n, s, m FROM b; \
        UPDATE a SET k = b.id FROM b WHERE b.id = a.id + 5000; \
        SELECT (SELECT count(*) FROM b), sum(k) FROM a";
    let [resident, spilled] = [0, 8].map(|kb| shown(session, kb, &format!("BEGIN; {changes}; ROLLBACK")));
    assert_eq!(resident, spilled);
}
