//! Statements in which one function call computes for long or generates endless rows. They can be cancelled, and block
//! no other session.

use std::time::Duration;

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::{Gateways, Session};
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

const JOIN: &str = "SELECT count(*) FROM generate_series(1, 100000) a, generate_series(1, 100000) b WHERE a + b < 0";

/// Statements of every kind that compute for hours.
fn endless_statements() -> Vec<String> {
    let simple =
        [JOIN, LIKE, "SELECT spin()", "SELECT spin_immutable()", "DO $$ BEGIN LOOP PERFORM 1; END LOOP; END $$"];
    let joins = [
        format!("INSERT INTO sink {JOIN}"),
        format!("PREPARE p AS {JOIN}; EXECUTE p"),
        format!("COPY ({JOIN}) TO STDOUT"),
    ];
    simple.into_iter().map(str::to_owned).chain(joins).collect()
}

fn session_in(grid: &Grid, database: &str) -> Session {
    Gateways { database: database.to_owned(), ..grid.gateways() }.only(0)
}

/// Creates the database `other`, in which the [`endless_statements`] can run.
async fn create_neighbor(grid: &Grid) {
    grid.session(1).batch("CREATE DATABASE other").await.unwrap();
    let body = "RETURNS int LANGUAGE plpgsql AS 'DECLARE n int; BEGIN LOOP n := 1; END LOOP; END'";
    let schema = format!(
        "CREATE TABLE sink (n bigint); CREATE FUNCTION spin() {body}; CREATE FUNCTION spin_immutable() {body} IMMUTABLE"
    );
    session_in(grid, "other").batch(&schema).await.unwrap();
}

/// The result of `measure` while `count` sessions of `database` run `sql`.
async fn beside<T>(grid: &Grid, (database, count): (&str, usize), sql: &str, measure: impl Future<Output = T>) -> T {
    let long = futures::future::join_all((0..count).map(async |_| {
        let mut session = session_in(grid, database);
        session.batch("SET application_name = 'endless'").await.unwrap();
        session.batch(sql).await
    }));
    let measure = async {
        let busy = format!("FROM pg_stat_activity WHERE application_name = 'endless' AND datname = '{database}'");
        eventually("all compute", SETTLE, async || {
            ensure!(
                grid.session(1).number(&format!("SELECT count(*) {busy} AND cpu_time > 60")).await? == count as i64
            );
            Ok(())
        })
        .await;
        let measured = measure.await;
        grid.session(1).rows(&format!("SELECT pg_terminate_backend(pid) {busy}")).await.unwrap();
        measured
    };
    tokio::join!(long, measure).1
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn key_reads_keep_a_third_of_their_rate_beside_endless_statements_of_any_kind() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    create_neighbor(&grid).await;
    let mut reader = grid.session(1);
    reader.batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    let mut reads = async || {
        let (began, mut count) = (std::time::Instant::now(), 0);
        while began.elapsed() < Duration::from_secs(1) {
            reader.number("SELECT id FROM t WHERE id = 1").await.unwrap();
            count += 1;
        }
        count
    };
    for sql in endless_statements() {
        // Other work on the machine can slow one round, but starvation slows all of them.
        let mut rounds = Vec::new();
        while rounds.last().is_none_or(|(alone, shared)| shared * 3 < *alone) {
            assert!(rounds.len() < 5, "reads alone and beside {sql}: {rounds:?}");
            rounds.push((reads().await, beside(&grid, ("other", 4), &sql, reads()).await));
        }
        eprintln!("reads alone and beside {sql}: {rounds:?}");
    }
    let events = grid.admin().must("gridEvents").await;
    assert!(!events.contains(" is down"), "{events}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn a_database_with_many_long_statements_of_any_kind_gets_no_more_cpu_than_one_with_few() {
    let grid = one_instance().await;
    create_neighbor(&grid).await;
    let cores = std::thread::available_parallelism().unwrap().get();
    let used = async |database: &str| {
        let sessions = format!("pg_stat_activity WHERE application_name = 'endless' AND datname = '{database}'");
        grid.session(1).number(&format!("SELECT sum(cpu_time)::bigint FROM {sessions}")).await
    };
    let measure = async || {
        let before = (used("demo").await.unwrap(), used("other").await.unwrap());
        eventually("each core has worked for a second", 2 * SETTLE, async || {
            let (few, many) = (used("demo").await? - before.0, used("other").await? - before.1);
            ensure!(few + many >= 1000 * cores as i64);
            Ok((few, many))
        })
        .await
    };
    for sql in endless_statements() {
        // Equal shares for statements would give a sixth in every round. The shares count elapsed time, so other work
        // on the machine takes more CPU time from the side with the lower priority.
        let mut rounds = Vec::<(i64, i64)>::new();
        while rounds.last().is_none_or(|(few, many)| few.min(many) * 3 < *few.max(many)) {
            assert!(rounds.len() < 5, "CPU times of few joins and of many {sql}: {rounds:?}");
            let crowded = beside(&grid, ("other", 6 * cores), &sql, measure());
            rounds.push(beside(&grid, ("demo", cores), JOIN, crowded).await);
        }
        eprintln!("CPU times of few joins and of many {sql}: {rounds:?}");
    }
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
