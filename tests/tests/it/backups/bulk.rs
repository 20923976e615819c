//! The work of a large backup is spread over the instances, and its restore loads sorted batches.

use quorate_tests::grid::{Grid, Options};

use super::{destroy, open, take_backup};
use crate::probes::{listen, metric};
use crate::topology::fill;

const ROWS: u32 = 12_000;

#[tokio::test(flavor = "multi_thread")]
async fn each_leader_uploads_its_rows_and_a_restore_loads_them_in_sorted_batches() {
    let (mut grid, folder) = (Grid::start_with(Options::slow_elections()).await, tempfile::tempdir().unwrap());
    let (addresses, location) = (listen(&mut grid).await, folder.path().display());
    fill(&grid, "t", ROWS).await;
    grid.await_leaders_spread().await;
    let backup = format!("dbBackup demo -to {location} -incremental");
    let full = take_backup(&grid, &backup).await;
    let uploaded = metric(&addresses, "quorate_backup_uploaded_bytes_total").await.unwrap();
    // The manager uploads the first chunk, which has about half of these rows.
    assert!(uploaded.iter().all(|bytes| *bytes > full.bytes / 12), "{uploaded:?} of {} bytes", full.bytes);

    let changes = "DELETE FROM t WHERE id % 10 = 0; UPDATE t SET v = 'new' WHERE id % 10 = 1";
    grid.session(1).batch(changes).await.unwrap();
    assert_eq!(take_backup(&grid, &backup).await.rows, u64::from(ROWS / 5));
    let compared = async || metric(&addresses, "quorate_compared_rows_total").await.unwrap().iter().sum::<u64>();
    let earlier = compared().await;
    grid.session(1).batch("UPDATE t SET v = 'newer' WHERE id = 1").await.unwrap();
    assert_eq!(take_backup(&grid, &backup).await.rows, 1);
    let read = compared().await - earlier;
    assert!(earlier >= ROWS.into() && (1..1000).contains(&read), "{earlier} rows, and then {read}");
    let digest = "SELECT count(*), sum(id * length(v)), min(v), max(v) FROM t";
    let before = grid.session(1).rows(digest).await.unwrap();
    destroy(&grid).await;
    grid.admin().must(&format!("dbRestore demo -from {location} -replicaSets 2")).await;
    open(&grid).await;
    assert_eq!(grid.session(2).rows(digest).await.unwrap(), before);
    let loaded: u64 = metric(&addresses, "quorate_bulk_loaded_rows_total").await.unwrap().iter().sum();
    // A last chunk may have too few rows.
    assert!(loaded >= u64::from(ROWS) * 9 / 10, "{loaded} rows");
    grid.finish().await;
}
