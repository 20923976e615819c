//! `dbVerify` after rows have moved, and after it was interrupted.

use std::collections::BTreeSet;

use anyhow::ensure;
use quorate_proto::admin::DbVerifyReply;
use quorate_tests::grid::{DATABASE, Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

/// The gateway that runs it still has the old distribution map.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_verification_after_a_redistribution_succeeds() {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE); INSERT INTO t SELECT g, g FROM generate_series(1, 50) g";
    grid.session(1).batch(table).await.unwrap();
    for sets in [2, 1] {
        grid.admin().must(&format!("dbDistribute {DATABASE} -replicaSets {sets} -apply")).await;
        let verified = grid.admin().verify(DATABASE).await.unwrap();
        assert!(verified.indexes_message.is_empty() && !verified.indexes.is_empty(), "{verified:?}");
    }
    grid.finish().await;
}

/// The rows of [`grid_with_rows`]. Each has about 1 kB.
const ROWS: u64 = 4000;

async fn grid_with_rows() -> Grid {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let table = format!(
        "CREATE TABLE t (id int PRIMARY KEY, v text) DISTRIBUTE BY HOME (0);
         INSERT INTO t SELECT i, repeat('x', 1000) FROM generate_series(1, {ROWS}) i"
    );
    grid.session(1).batch(&table).await.unwrap();
    grid
}

/// Runs `dbVerify` until it has saved a position, and kills `victim`, whose hash pauses after its first MiB. That
/// instance has `failpoints` both before and after its death.
async fn interrupt_verification(grid: &mut Grid, victim: usize, failpoints: &[String]) {
    grid.kill(victim);
    grid.restart_with(victim, &[failpoints, &["element.hashing=hold".to_owned()]].concat());
    grid.settled().await;
    let saves = |grid: &Grid| (1..=3).map(|it| grid.log_text(it).matches("has saved a position").count()).sum();
    let (admin, saved_before): (_, usize) = (grid.admin().clone(), saves(grid));
    let interrupted = tokio::spawn(async move { admin.run(&["dbVerify", DATABASE]).await });
    eventually("a saved position", SETTLE, || async {
        ensure!(saves(grid) > saved_before, "none is saved");
        Ok(())
    })
    .await;
    grid.kill(victim);
    assert_ne!(interrupted.await.unwrap().code, 0);
    grid.restart_with(victim, failpoints);
    grid.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_resumes_after_the_death_of_any_instance() {
    let mut grid = grid_with_rows().await;
    for victim in 1..=3 {
        interrupt_verification(&mut grid, victim, &[]).await;
        let resumed = grid.admin().must(&format!("--json dbVerify {DATABASE} -resume")).await;
        let resumed: DbVerifyReply = serde_json::from_str(&resumed).unwrap();
        let (skipped, hash) = (resumed.replica_sets[0].resumed_rows, &resumed.replica_sets[0].elements[0].hash);
        assert!(resumed.identical && (1..ROWS / 2).contains(&skipped), "{resumed:?}");
        // A finished run leaves nothing to resume.
        let whole = grid.admin().must(&format!("--json dbVerify {DATABASE} -resume")).await;
        let whole: DbVerifyReply = serde_json::from_str(&whole).unwrap();
        assert!(whole.identical && whole.replica_sets[0].resumed_rows == 0, "{whole:?}");
        assert_ne!(whole.replica_sets[0].elements[0].hash, *hash, "the resumed run has hashed all rows");
    }
    grid.finish().await;
}

/// The interrupted run has hashed the first of these rows on all copies, and has not reached the second.
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_verification_finds_a_copy_that_differs() {
    let mut grid = grid_with_rows().await;
    for id in [400, ROWS] {
        let mark =
            format!("UPDATE t SET v = repeat('x', 1000) || CASE id WHEN {id} THEN 'this row differs' ELSE '' END");
        grid.session(1).batch(&mark).await.unwrap();
        interrupt_verification(&mut grid, 3, &["element.hashed_row=fail".to_owned()]).await;
        let output = grid.admin().run(&["--json", "dbVerify", DATABASE, "-resume"]).await;
        let resumed: DbVerifyReply = serde_json::from_str(&output.out).unwrap();
        let set = &resumed.replica_sets[0];
        assert!(output.code == 1 && !resumed.identical && (1..id).contains(&set.resumed_rows), "{resumed:?}");
        let hashes = BTreeSet::from_iter(set.elements.iter().map(|element| element.hash.as_str()));
        assert!(hashes.len() == 2 && !hashes.contains(""), "{resumed:?}");
    }
    grid.session(1).batch("UPDATE t SET v = NULL WHERE length(v) > 1000").await.unwrap();
    grid.finish().await;
}
