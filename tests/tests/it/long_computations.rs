//! Statements in which one function call computes for long or generates endless rows. They can be cancelled, and block
//! no other session.

use std::time::Duration;

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

/// Takes hours.
const LIKE: &str = "SELECT repeat('a', 2000000) LIKE '%' || repeat('a', 500000) || 'b'";

async fn one_instance() -> Grid {
    let grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 1, ..Options::default() }).await;
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (1, repeat('a', 500000))";
    grid.session(1).batch(table).await.unwrap();
    grid
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn long_computations_end_at_the_statement_timeout_or_finish_quickly() {
    let mut grid = one_instance().await;
    let mut session = grid.session(1);
    let frame =
        "OVER (ORDER BY g ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) AS s FROM generate_series(1, 100000) g";
    for sql in [
        LIKE,
        // Where the rows are read.
        "SELECT id FROM t WHERE v ILIKE '%' || repeat('a', 50000) || 'b'",
        "SELECT regexp_replace(v, 'a*b|a', 'x', 'g') FROM t",
        "SELECT regexp_count(repeat('a', 500000), 'a*b|a')",
        &format!("SELECT max(s) FROM (SELECT sum(g::float8) {frame}) w"),
        // In the threads for long joins.
        &format!("SELECT max(s) FROM (SELECT sum(g::float8) {frame} JOIN generate_series(1, 100000) h ON g = h) w"),
        "SELECT count(*) FROM (SELECT id + generate_series(1, 10000000000) FROM t) s",
        "SELECT * FROM t, LATERAL generate_series(id, 10000000000) g WHERE g < 0",
    ] {
        let before = grid.instance(1).cpu_time();
        let ended = tokio::time::timeout(SETTLE, session.batch(&format!("SET statement_timeout = 300; {sql}"))).await;
        assert_eq!(ended.expect(sql).unwrap_err().code(), Some("57014"), "{sql}");
        let taken = grid.instance(1).cpu_time() - before;
        assert!(taken < Duration::from_secs(2), "{sql} has taken {taken:?}");
    }
    session.batch("SET statement_timeout = '20s'").await.unwrap();
    for (sql, wanted) in [
        ("SELECT sum(a + b) FROM (SELECT generate_series(1, 10000000000) a, generate_series(1, 2) b LIMIT 3) s", 6),
        ("SELECT sum(g) FROM (SELECT generate_series(1, 10000000000) + id AS g FROM t LIMIT 3) s", 9),
        (&format!("SELECT max(s) FROM (SELECT sum(g::numeric) {frame}) w"), 5_000_050_000),
        ("SELECT sum(g) FROM (SELECT g FROM t, generate_series(id, 10000000000) g LIMIT 3) s", 6),
        ("SELECT count(x) FROM (SELECT array_agg(g) a FROM generate_series(1, 200000) g) s, unnest(a) x", 200_000),
        ("SELECT length(translate(v, repeat('b', 500000), 'c')) FROM t", 500_000),
        ("SELECT length(btrim(v, repeat('b', 500000) || 'a')) FROM t", 0),
        ("SELECT position(decode(v || 'b', 'escape') IN decode(repeat(v, 8), 'escape')) FROM t", 0),
    ] {
        assert_eq!(session.number(sql).await.unwrap(), wanted, "{sql}");
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn more_long_computations_than_cpus_can_still_be_watched_and_cancelled() {
    let grid = one_instance().await;
    let count = std::thread::available_parallelism().unwrap().get() + 1;
    let long = futures::future::join_all((0..count).map(async |_| grid.session(1).batch(LIKE).await));
    let watch = async {
        let busy = "FROM pg_stat_activity WHERE query LIKE 'SELECT repeat%' AND cpu_time > 100";
        eventually("all are seen to compute", SETTLE, async || {
            let seen = grid.session(1).number(&format!("SELECT count(*) {busy}")).await?;
            ensure!(seen == count as i64, "{seen} of {count}");
            Ok(())
        })
        .await;
        grid.session(1).rows(&format!("SELECT pg_cancel_backend(pid) {busy}")).await.unwrap();
    };
    let (ended, ()) = tokio::time::timeout(2 * SETTLE, async { tokio::join!(long, watch) }).await.unwrap();
    assert!(
        ended.iter().all(|ended| ended.as_ref().is_err_and(|failure| failure.code() == Some("57014"))),
        "{ended:?}"
    );
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn a_wide_constant_costs_about_as_much_as_a_column_of_its_width() {
    let mut grid = one_instance().await;
    let mut session = grid.session(1);
    let mut taken = Vec::new();
    for wide in ["repeat('m', 2000000 + id)", "repeat('m', 2000000)"] {
        let sql = format!(
            "SELECT count(*) OVER (PARTITION BY {wide}) FROM t; SELECT DISTINCT ON ({wide}) id FROM t; SELECT 1 FROM t GROUP BY ROLLUP ({wide});"
        );
        let before = grid.instance(1).cpu_time();
        session.batch(&sql.repeat(5)).await.unwrap();
        taken.push(grid.instance(1).cpu_time() - before);
    }
    assert!(taken[1] < taken[0] * 4 + Duration::from_millis(200), "{taken:?}");
    grid.finish().await;
}
