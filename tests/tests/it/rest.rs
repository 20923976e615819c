//! A grid that nobody uses.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::Grid;
use quorate_tests::wait::eventually;

use super::cures::with_ailing_disk;
use super::probes::get;
use super::witnesses::verdict;

/// Longer than between two looks of a gateway at the catalog.
const REST: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_nobody_uses_logs_nothing_and_finds_a_disk_that_hangs() {
    let mut grid = Grid::start().await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    grid.kill(3);
    let folder = with_ailing_disk(&mut grid).await;
    grid.leaders_spread().await;
    let mut open = grid.session(2);
    open.batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 30)").await.unwrap();

    let last_change = RefCell::new((Vec::new(), Instant::now()));
    eventually("the logs stand still", 15 * REST, async || {
        let metrics = get(&address, "/metrics").await?.1;
        let applied = metrics.lines().filter(|line| line.starts_with("quorate_element_applied_index"));
        let applied: Vec<String> = applied.map(str::to_owned).collect();
        let mut last_change = last_change.borrow_mut();
        if last_change.0 != applied {
            *last_change = (applied, Instant::now());
        }
        ensure!(last_change.0.len() == 3 && last_change.1.elapsed() > REST, "{:?}", last_change.0);
        Ok(())
    })
    .await;

    let hangs = folder.path().join("hangs");
    std::fs::write(&hangs, "").unwrap();
    verdict(&grid, "the disk of instance localhost.instance3 is not responding").await;
    std::fs::remove_file(hangs).unwrap();
    grid.settled().await;

    // Every horizon lies in the past by now.
    assert_eq!(grid.session(3).value("SELECT count(*) FROM t").await.unwrap(), "30");
    open.batch("INSERT INTO t VALUES (0)").await.unwrap();
    assert_eq!(grid.session(1).value("SELECT count(*) FROM t").await.unwrap(), "31");
    grid.finish().await;
}
