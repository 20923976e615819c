//! `dbVerify` right after rows have moved, when the gateway that runs it still has the old distribution map.

use quorate_tests::grid::{DATABASE, Grid, Options};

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
