//! The elements of a dead host are rebuilt on a spare without a command, but not those of a drained one.

use std::time::{Duration, Instant};

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

/// The members of replica sets on the instances, in the order of their numbers.
async fn elements(grid: &Grid) -> anyhow::Result<Vec<u64>> {
    let reply = grid.admin().run(&["--json", "gridBalance"]).await.done()?;
    let reply: quorate_proto::admin::TopologyReply = serde_json::from_str(&reply)?;
    Ok(reply.instances.iter().map(|instance| instance.elements).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_host_is_rebuilt_on_a_spare_and_a_drained_one_is_not() {
    let mut grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
    assert!(grid.admin().must("gridOptions").await.contains("rebuilt after 300 s"));
    grid.add_until_up(&[1, 2, 3]).await;
    grid.admin().must("gridBalance -start -wait").await;
    let before = elements(&grid).await.unwrap();
    let victim = 1 + before.iter().rposition(|count| *count == 2).unwrap();
    let mut session = grid.session(if victim == 1 { 2 } else { 1 });
    session.batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 500)").await.unwrap();
    grid.admin().must("gridOptions -rebuildAfter 1").await;

    grid.instance(victim).signal("TERM");
    grid.instance(victim).await_exit(SETTLE).await;
    let (stopped, mut rows) = (Instant::now(), 500);
    let mut insert = async || {
        rows += 1;
        session.batch(&format!("INSERT INTO t VALUES ({rows})")).await.expect("no commit fails");
    };
    while stopped.elapsed() < Duration::from_secs(5) {
        insert().await;
        assert_eq!(elements(&grid).await.unwrap(), before, "a drained instance keeps its elements");
    }
    grid.restart(victim);
    grid.settled().await;
    grid.kill(victim);

    let killed = Instant::now();
    while elements(&grid).await.unwrap()[victim - 1] > 0 {
        assert!(killed.elapsed() < SETTLE, "{}", grid.admin().must("gridEvents").await);
        insert().await;
    }
    let path = grid.instance(if victim == 1 { 2 } else { 1 }).data().join("audit.log");
    eventually("the rebuild is recorded", SETTLE, async || {
        ensure!(std::fs::read_to_string(&path)?.contains("started automatically"));
        Ok(())
    })
    .await;
    assert_eq!(session.number("SELECT count(*) FROM t").await.unwrap(), rows);
    eventually("the database is healthy without the host", SETTLE, async || {
        let status = grid.status().await?;
        ensure!(status.health == "Normal" && status.next_steps.concat().contains("instanceDelete"), "{status:?}");
        Ok(())
    })
    .await;
    // The host returns, and gives up its old elements.
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_its_supervisor_stops_as_failed_is_rebuilt() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    grid.add_until_up(&[1]).await;
    grid.admin().must("gridOptions -rebuildAfter 1").await;
    grid.instance(3).signal("USR1");
    grid.instance(3).await_exit(SETTLE).await;
    eventually("the spare has its element", SETTLE, async || {
        let found = elements(&grid).await?;
        ensure!(found == [1, 1, 0, 1], "{found:?}");
        Ok(())
    })
    .await;
    grid.finish().await;
}
