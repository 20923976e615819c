//! An idle grid.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;
use quorate_torture::grid::disk::Condition;

use super::probes::{get, listen, metric};
use super::troubleshooting::start_with_faulty_disk;
use super::witnesses::await_verdict;

/// Longer than the interval of a gateway's catalog checks.
const IDLE_TIME: Duration = Duration::from_secs(8);

async fn until_quiescent(addresses: &[String]) {
    eventually("all elements are quiescent", SETTLE, async || {
        let elements = metric(addresses, "quorate_quiescent_elements").await?;
        ensure!(elements == [1, 1, 1], "{elements:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiescent_replica_set_keeps_its_leader_until_that_hangs_or_ends() {
    // Without a table, no session reads the database. A read would write to its log for a while.
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let addresses = listen(&mut grid).await;
    grid.await_leaders_spread().await;
    let leader = grid.leader(1).await;
    let others = Vec::from_iter((1..=3).filter(|number| *number != leader).map(|it| addresses[it - 1].clone()));
    let led_elsewhere = async || {
        eventually("another instance leads", SETTLE, async || {
            ensure!(metric(&others, "quorate_element_leader").await?.contains(&1));
            Ok(())
        })
        .await;
    };

    until_quiescent(&addresses).await;
    grid.instance(leader).signal("STOP");
    led_elsewhere().await;
    grid.instance(leader).signal("CONT");
    grid.settled().await;
    grid.await_leaders_spread().await;

    until_quiescent(&addresses).await;
    grid.kill(leader);
    led_elsewhere().await;
    grid.restart(leader);
    grid.settled().await;
    grid.await_leaders_spread().await;

    until_quiescent(&addresses).await;
    for address in &addresses {
        assert_eq!(get(address, "/ready").await.unwrap().0, 200);
    }
    grid.session(1).batch("CREATE TABLE t (id int); INSERT INTO t VALUES (1)").await.unwrap();
    assert_eq!(grid.session(2).value("SELECT count(*) FROM t").await.unwrap(), "1");
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_idle_database_logs_nothing_and_detects_a_hung_disk() {
        let mut grid = Grid::start().await;
        let address = format!("127.0.0.1:{}", grid.port());
        grid.reconfigure(1, "http_listen", &address).await;
        grid.kill(3);
        start_with_faulty_disk(&mut grid).await;
        grid.await_leaders_spread().await;
        let mut open = grid.session(2);
        open.batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 30)").await.unwrap();

        let last_change = RefCell::new((Vec::new(), Instant::now()));
        eventually("the logs stand still", 15 * IDLE_TIME, async || {
            let metrics = get(&address, "/metrics").await?.1;
            let applied = metrics.lines().filter(|line| line.starts_with("quorate_element_applied_index"));
            let applied: Vec<String> = applied.map(str::to_owned).collect();
            let mut last_change = last_change.borrow_mut();
            if last_change.0 != applied {
                *last_change = (applied, Instant::now());
            }
            ensure!(last_change.0.len() == 3 && last_change.1.elapsed() > IDLE_TIME, "{:?}", last_change.0);
            Ok(())
        })
        .await;

        grid.instance(3).disk().set(Condition::Hangs).unwrap();
        await_verdict(&grid, "the disk of instance localhost.instance3 is not responding").await;
        grid.instance(3).disk().set(Condition::Healthy).unwrap();
        grid.settled().await;

        // Every horizon lies in the past by now.
        assert_eq!(grid.session(3).value("SELECT count(*) FROM t").await.unwrap(), "30");
        open.batch("INSERT INTO t VALUES (0)").await.unwrap();
        assert_eq!(grid.session(1).value("SELECT count(*) FROM t").await.unwrap(), "31");
        grid.finish().await;
    }
}
