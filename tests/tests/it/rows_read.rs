//! The statements of the forum benchmark cost what they return, not what their tables hold, without a manual ANALYZE.

use anyhow::ensure;
use quorate_tests::grid::Grid;
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;
use serde_json::Value;
use tokio_postgres::types::Type;

use crate::statistics::SAMPLE_TIMEOUT;

const FORUM: &str = include_str!("../../../bench/forum.sql");
/// The last statements read whole tables on purpose.
const REPORTS: usize = 2;
/// The numbers of members. There are 81 other rows for each.
const SIZES: [i64; 2] = [100, 1000];
/// A key that exists at both sizes.
const KEY: &str = "42";
const GROWTH_MAX: f64 = 1.5;
const QUERY_ROUND_TRIPS_MAX: u64 = 5;
/// Changes also lock rows and follow foreign keys.
const CHANGE_ROUND_TRIPS_MAX: u64 = 12;

struct Reads {
    rows: u64,
    round_trips: u64,
    plan: Value,
}

/// The setup, and the statements with their names.
fn workload() -> (&'static str, Vec<(&'static str, String)>) {
    let mut parts = FORUM.split("-- name: ");
    let setup = parts.next().unwrap();
    let named = parts.map(|part| part.split_once('\n').unwrap());
    let mut statements: Vec<_> = named.map(|(name, sql)| (name, sql.replace("%(k)s", KEY))).collect();
    statements.truncate(statements.len() - REPORTS);
    (setup, statements)
}

async fn load(session: &mut Session, setup: &str, members: i64) {
    for statement in setup.lines().filter(|line| !line.starts_with("--")) {
        session.batch(&statement.replace("* :scale", &format!("* {members} / 1000"))).await.unwrap();
    }
}

async fn await_statistics(grid: &Grid, members: i64) {
    for (table, each) in [("member", 1), ("tag", 1), ("post", 10), ("post_tag", 20), ("reply", 50)] {
        eventually(&format!("the statistics of {table} are refreshed"), SAMPLE_TIMEOUT, async || {
            let query = format!("SELECT reltuples::bigint FROM pg_class WHERE relname = '{table}'");
            let estimate = grid.session(1).number(&query).await?;
            ensure!(estimate * 2 >= members * each, "{estimate}");
            Ok(())
        })
        .await;
    }
}

async fn analyze(session: &mut Session, sql: &str) -> Reads {
    let json = session.value(&format!("EXPLAIN (ANALYZE, FORMAT JSON) {sql}")).await.unwrap();
    let plan = serde_json::from_str::<Value>(&json).unwrap()[0].take();
    assert!(!plan["Replica Sets"].as_array().unwrap().is_empty(), "{plan:#}");
    Reads { rows: plan["Rows Read"].as_u64().unwrap(), round_trips: plan["Round Trips"].as_u64().unwrap(), plan }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_times_the_data_reads_about_the_same_rows() {
    let grid = Grid::start().await;
    let (mut session, (setup, statements)) = (grid.session(1), workload());
    let mut measured = Vec::new();
    for members in SIZES {
        session.batch("DROP TABLE IF EXISTS post_tag, reply, post, tag, member").await.unwrap();
        load(&mut session, setup, members).await;
        await_statistics(&grid, members).await;
        let mut reads = Vec::new();
        for (_, sql) in &statements {
            reads.push(analyze(&mut session, sql).await);
        }
        measured.push(reads);
    }
    let mut failures = Vec::new();
    for (((name, sql), small), large) in statements.iter().zip(&measured[0]).zip(&measured[1]) {
        let summary = format!("{name}: {} then {} rows, {} round trips", small.rows, large.rows, large.round_trips);
        println!("{summary}");
        let has_grown = large.rows as f64 > GROWTH_MAX * small.rows as f64;
        let is_change = sql.starts_with("UPDATE") || sql.starts_with("DELETE");
        let most = if is_change { CHANGE_ROUND_TRIPS_MAX } else { QUERY_ROUND_TRIPS_MAX };
        if has_grown || large.rows == 0 || !(1..=most).contains(&large.round_trips) {
            failures.push(format!("{summary}\n{}", large.plan));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_analyze_reports_times_and_the_rows_that_replicas_filter() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, g FROM generate_series(1, 500) g";
    session.batch(setup).await.unwrap();
    let query = "SELECT * FROM t a JOIN t b ON b.id = a.n WHERE a.n % 100 = 0";

    let explain = format!("EXPLAIN (FORMAT JSON) {query}");
    let prepared = session.client().await.unwrap().prepare(&explain).await.unwrap();
    assert_eq!(*prepared.columns()[0].type_(), Type::JSON);

    let Reads { rows, plan, .. } = analyze(&mut session, "SELECT * FROM t WHERE n % 100 = 0").await;
    assert_eq!((rows, &plan["Plan"]["Rows Read"], &plan["Plan"]["Actual Rows"]), (500, &500.into(), &5.into()));

    let Reads { plan, .. } = analyze(&mut session, query).await;
    let spent = |node: &Value| node["Actual Total Time"].as_f64().unwrap() * node["Actual Loops"].as_f64().unwrap();
    assert!(0.0 < spent(&plan["Plan"]) && spent(&plan["Plan"]) <= plan["Execution Time"].as_f64().unwrap(), "{plan:#}");

    let lines = session.rows(&format!("EXPLAIN ANALYZE {query}")).await.unwrap();
    let lines: Vec<String> = lines.into_iter().flatten().flatten().collect();
    assert!(lines[0].contains("  (cost=") && lines[0].contains(") (actual time="), "{lines:#?}");
    assert!(lines[0].ends_with(" rows=5 loops=1)"), "{lines:#?}");
    assert!(lines[lines.len() - 2].starts_with("Planning Time: "), "{lines:#?}");
    assert!(lines[lines.len() - 1].starts_with("Execution Time: "), "{lines:#?}");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn distinct_with_a_limit_reads_pages_that_start_small() {
    let grid = Grid::start().await;
    let mut session = grid.session(1);
    let setup = "CREATE TABLE t (id int PRIMARY KEY, kind text, pad text);
        INSERT INTO t SELECT g, CASE g WHEN 1999 THEN 'rare' ELSE 'usual' END, md5(g::text)
        FROM generate_series(1, 2000) g";
    session.batch(setup).await.unwrap();
    for condition in ["true", "pad <> ''"] {
        let query = |limit| format!("SELECT DISTINCT kind FROM t WHERE {condition} LIMIT {limit}");
        let Reads { rows, plan, .. } = analyze(&mut session, &query(1)).await;
        assert!(rows <= 50, "{plan:#}");
        assert_eq!(session.rows(&query(3)).await.unwrap().len(), 2);
        let Reads { round_trips, plan, .. } = analyze(&mut session, &query(3)).await;
        assert!(round_trips <= 20, "{plan:#}");
    }
    grid.finish().await;
}
