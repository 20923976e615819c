//! Table statistics refresh themselves on every gateway, without ANALYZE.

use std::time::Duration;

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

use super::probes;

/// The sampler pauses for up to 50 times the elapsed time of each sample, which is long on a busy machine.
pub(super) const SAMPLE_TIMEOUT: Duration = Duration::from_secs(240);

async fn load(session: &mut Session, ids: std::ops::Range<i64>) {
    let (first, last) = (ids.start, ids.end - 1);
    let insert = format!("INSERT INTO t SELECT n, n % 50, n FROM generate_series({first}, {last}) n");
    session.batch(&insert).await.unwrap();
}

/// Waits until the session's gateway estimates about this many rows for a table.
async fn await_estimate(grid: &Grid, gateway: usize, table: &str, rows: i64) {
    eventually(&format!("gateway {gateway} estimates {rows} rows in {table}"), SAMPLE_TIMEOUT, async || {
        let query = format!("SELECT reltuples::bigint FROM pg_class WHERE relname = '{table}'");
        let estimate = grid.session(gateway).number(&query).await?;
        ensure!(estimate * 3 >= rows * 2 && estimate * 2 <= rows * 3, "{estimate}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn estimates_follow_changes_made_through_another_gateway() {
    // With one copy of two replica sets, one gateway holds no replica and the others hold one each.
    let grid = Grid::start_with(Options { k: 1, replica_sets: 2, ..Options::default() }).await;
    let mut writer = grid.session(1);
    writer.batch("CREATE TABLE t (id int PRIMARY KEY, kind int, n int)").await.unwrap();
    writer.batch("CREATE TABLE copied (id int PRIMARY KEY) DUPLICATE").await.unwrap();
    writer.batch("CREATE TABLE keyless (n int)").await.unwrap();
    for table in ["copied", "keyless"] {
        writer.batch(&format!("INSERT INTO {table} SELECT generate_series(1, 300)")).await.unwrap();
    }
    load(&mut writer, 0..1000).await;
    assert!(grid.session(2).number("SELECT pg_relation_size('t')").await.unwrap() > 8192, "sizes need no wait");
    for gateway in 1..=3 {
        for (table, rows) in [("t", 1000), ("copied", 300), ("keyless", 300)] {
            await_estimate(&grid, gateway, table, rows).await;
        }
    }

    load(&mut writer, 1000..40_000).await;
    for gateway in 1..=3 {
        await_estimate(&grid, gateway, "t", 40_000).await;
        let mut session = grid.session(gateway);
        let distinct = "SELECT n_distinct FROM pg_stats WHERE tablename = 't' ORDER BY attname";
        let distinct: Vec<String> = session.rows(distinct).await.unwrap().into_iter().flatten().flatten().collect();
        assert_eq!(distinct, ["-1", "50", "-1"]);
        let history = "SELECT count(*) FROM pg_stat_user_tables \
                       WHERE relname = 't' AND autoanalyze_count > 1 AND last_analyze IS NULL";
        assert_eq!(session.number(history).await.unwrap(), 1);
    }

    writer.batch("ANALYZE t").await.unwrap();
    let live = "SELECT n_live_tup FROM pg_stat_user_tables WHERE relname = 't' AND analyze_count = 1";
    assert!((30_000..50_000).contains(&writer.number(live).await.unwrap()));

    writer.batch("TRUNCATE t").await.unwrap();
    load(&mut writer, 0..100).await;
    await_estimate(&grid, 3, "t", 100).await;
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_sampled_after_a_bulk_load_and_before_its_first_query() {
    let mut grid = Grid::start().await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    let mut session = grid.session(1);
    session.batch("CREATE TABLE t (id int PRIMARY KEY, kind int, n int)").await.unwrap();
    load(&mut session, 0..30_000).await;
    // Reading the estimate would itself request a sample.
    eventually("the table is sampled", SAMPLE_TIMEOUT, async || {
        let (_, metrics) = probes::get(&address, "/metrics").await?;
        let samples = metrics.lines().find_map(|line| line.strip_prefix("quorate_table_samples_total "));
        ensure!(samples.is_some_and(|samples| samples != "0"), "{samples:?}");
        Ok(())
    })
    .await;
    await_estimate(&grid, 1, "t", 30_000).await;
    grid.finish().await;
}
