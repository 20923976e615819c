//! Indexes that store results which feature level 3 corrects stay consistent in a mixed grid, and are then rebuilt.

use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::released::Released;
use quorate_tests::wait::eventually;

use super::{RELEASE_LEVEL_2, await_finalizable, finalize, restart_with_binary};

const SCHEMA: &str = "
    CREATE TABLE t (
        id int PRIMARY KEY,
        v numeric CONSTRAINT not_negative CHECK (v >= 0),
        at timestamp,
        is_positive bool GENERATED ALWAYS AS (v > 0) STORED,
        due time DEFAULT '15:36:39 America/New_York'
    );
    CREATE INDEX zeros ON t (v) WHERE v = 0;
    CREATE UNIQUE INDEX instants ON t ((at AT TIME ZONE 'MSK'));
    CREATE INDEX late ON t (id) WHERE at > '2012-06-01 12:30' AND v > 1;
";
const OUTDATED: &str = "SELECT coalesce(string_agg(name::text, ' ' ORDER BY name), '') FROM quorate_outdated_objects";
const AT_AN_INSTANT: &str = "SELECT id FROM t WHERE at AT TIME ZONE 'MSK' = '2012-06-01 08:07+00'";

/// Inserts 30 rows from id `first` on, whose `v` is a zero that the released version takes for greater than 0.
async fn insert(grid: &Grid, gateway: usize, first: i32) {
    let rows = format!(
        "SELECT i, (0 / 100.0) * (5 / 100.0), timestamp '2012-06-01 12:00' + i * interval '1 minute'
         FROM generate_series({first}, {first} + 29) AS g(i)"
    );
    grid.session(gateway).batch(&format!("INSERT INTO t (id, v, at) {rows}")).await.unwrap();
}

/// The table has `rows` rows, and queries that could use an index or be pushed down get the corrected results.
async fn assert_corrected(grid: &Grid, gateway: usize, rows: i64) {
    let mut session = grid.session(gateway);
    assert_eq!(session.number("SELECT count(*) FROM t WHERE v = 0").await.unwrap(), rows);
    assert_eq!(session.number("SELECT count(*) FROM t WHERE v > 0").await.unwrap(), 0);
    assert_eq!(session.number(AT_AN_INSTANT).await.unwrap(), 7);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released binaries"]
async fn indexes_on_corrected_results_stay_consistent_and_are_rebuilt_after_finalizing() {
    let released = Released::unpack(RELEASE_LEVEL_2);
    let config = "leaders_follow_load = false".to_owned();
    let mut grid = Grid::start_with(Options { program: Some(released.server()), config, ..Options::default() }).await;
    grid.session(1).batch(SCHEMA).await.unwrap();
    insert(&grid, 1, 0).await;

    // Each version removes entries that the other wrote.
    restart_with_binary(&mut grid, 1, None).await;
    insert(&grid, 1, 30).await;
    grid.session(1).batch("DELETE FROM t WHERE id BETWEEN 20 AND 29").await.unwrap();
    grid.session(2).batch("DELETE FROM t WHERE id BETWEEN 30 AND 39").await.unwrap();
    grid.session(1).batch("CREATE INDEX positive ON t (id) WHERE v > 0").await.unwrap();
    insert(&grid, 2, 60).await;
    grid.verify().await;
    assert_corrected(&grid, 1, 70).await;
    assert_eq!(grid.session(1).value(OUTDATED).await.unwrap(), "instants is_positive not_negative positive zeros");

    for number in [2, 3] {
        restart_with_binary(&mut grid, number, None).await;
    }
    await_finalizable(&grid, 2).await;
    finalize(&mut grid).await;
    eventually("the indexes are rebuilt and the rest is logged", SETTLE, async || {
        let outdated = grid.session(2).value(OUTDATED).await?;
        anyhow::ensure!(outdated == "is_positive not_negative", "{outdated}");
        let log = grid.log_text(2);
        anyhow::ensure!(log.contains("not_negative") && log.contains("is_positive"), "nothing is logged yet");
        Ok(())
    })
    .await;
    insert(&grid, 3, 90).await;
    grid.verify().await;
    assert_corrected(&grid, 2, 100).await;
    let plan = grid.session(2).rows(&format!("EXPLAIN {AT_AN_INSTANT}")).await.unwrap();
    assert!(format!("{plan:?}").contains("instants"), "{plan:?}");
    grid.finish().await;
}
