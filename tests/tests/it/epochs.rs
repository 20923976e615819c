//! An epoch is a snapshot of the whole database, which stays readable for the configured time.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use futures::future::join_all;
use quorate_proto::admin::DbEpochsReply;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::sql::Session;
use quorate_tests::wait::eventually;

async fn list_epochs(session: &mut Session) -> Vec<i64> {
    let rows = session.rows("SELECT epoch FROM quorate_epochs ORDER BY 1").await.unwrap();
    rows.iter().map(|row| row[0].as_ref().unwrap().parse().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_epoch_is_consistent_and_can_repair_a_table_after_all_instances_are_killed() {
    let mut grid =
        Grid::start_with(Options { config: "epoch_interval = \"100ms\"".into(), ..Options::default() }).await;
    let mut session = grid.session(1);
    let accounts = "CREATE TABLE account (id int PRIMARY KEY, balance int, owner text UNIQUE);
        INSERT INTO account SELECT i, 100, 'owner ' || i FROM generate_series(0, 49) AS g(i)";
    session.batch(accounts).await.unwrap();
    let first = session.number("CALL epoch_create()").await.unwrap();

    let ended = AtomicBool::new(false);
    let client = async |number: usize| {
        let mut session = grid.session(number);
        for turn in (number..).step_by(3).take_while(|_| !ended.load(Ordering::Relaxed)) {
            let (from, to) = (turn % 50, (turn + 1 + turn % 7) % 50);
            let change = format!("CASE id WHEN {from} THEN -{turn} ELSE {turn} END");
            let moved = session
                .batch(&format!("UPDATE account SET balance = balance + {change} WHERE id IN ({from}, {to})"))
                .await;
            assert!(moved.as_ref().is_ok() || moved.as_ref().is_err_and(|failure| failure.is_retryable()), "{moved:?}");
        }
    };
    let watcher = async {
        eventually("epochs come by themselves", SETTLE, async || {
            ensure!(list_epochs(&mut grid.session(2)).await.iter().filter(|epoch| **epoch > first).count() >= 10);
            Ok(())
        })
        .await;
        ended.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all((1..=3).map(client)), watcher);
    for epoch in list_epochs(&mut session).await.into_iter().filter(|epoch| *epoch >= first) {
        let sum = format!("SELECT sum(balance) FROM account AS OF SYSTEM TIME {epoch}");
        assert_eq!(grid.session(epoch as usize % 3 + 1).number(&sum).await.unwrap(), 5000, "epoch {epoch}");
    }

    let all = "SELECT * FROM account ORDER BY id";
    let before = session.rows(all).await.unwrap();
    session.batch("SET create_epoch_at_commit = on; UPDATE account SET balance = balance WHERE id = 0").await.unwrap();
    let time = session.value("SELECT now()").await.unwrap();
    session.batch("DELETE FROM account WHERE id >= 10").await.unwrap();
    let last = *list_epochs(&mut session).await.last().unwrap();
    assert_eq!(session.number(&format!("SELECT count(*) FROM account AS OF SYSTEM TIME {last}")).await.unwrap(), 10);

    (1..=3).for_each(|number| grid.kill(number));
    (1..=3).for_each(|number| grid.restart(number));
    grid.settled().await;
    let mut session = grid.session(3);
    let printed: serde_json::Value = grid.admin().must("--json dbStatus demo -epochs").await.parse().unwrap();
    let status: DbEpochsReply = serde_json::from_value(printed["epochs"][0].clone()).unwrap();
    let newest = status.newest.unwrap().number;
    assert!(newest as i64 >= last && status.replica_sets.iter().all(|set| set.marked >= newest), "{status:?}");
    let repair = format!("INSERT INTO account SELECT * FROM account AS OF SYSTEM TIME '{time}' ON CONFLICT DO NOTHING");
    session.batch(&repair).await.unwrap();
    assert_eq!(session.rows(all).await.unwrap(), before);

    session.batch("DROP TABLE account").await.unwrap();
    session.batch(&format!("BEGIN AS OF SYSTEM TIME {first}")).await.unwrap();
    assert_eq!(session.number("SELECT balance FROM account WHERE owner = 'owner 7'").await.unwrap(), 100);
    assert_eq!(session.refused("DELETE FROM account").await, "25006");
    session.batch("ROLLBACK").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_two_epochs_outlive_retention_and_an_idle_database_creates_none() {
    let config = "epoch_interval = \"100ms\"\nhistory_retention = \"0s\"".into();
    let grid = Grid::start_with(Options { config, ..Options::default() }).await;
    let mut session = grid.session(1);
    session
        .batch("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(1, 20), 0")
        .await
        .unwrap();
    let mut made = Vec::new();
    for _ in 0..4 {
        session.batch("UPDATE t SET v = v + 1").await.unwrap();
        made.push(session.number("CALL epoch_create()").await.unwrap());
    }
    let sum = |epoch: i64| format!("SELECT sum(v) FROM t AS OF SYSTEM TIME {epoch}");
    let kept = eventually("old epochs go", 2 * SETTLE, async || {
        let kept = list_epochs(&mut grid.session(1)).await;
        ensure!(kept.len() == 2, "{kept:?}");
        Ok(kept)
    })
    .await;
    // Many intervals have passed. A periodic epoch may have been in progress beside the last explicit one.
    assert!(kept[1] <= made[3] + 2, "{kept:?} after {made:?}");
    assert_eq!(session.refused(&sum(made[0])).await, "72000");
    assert_eq!(session.number(&sum(kept[1])).await.unwrap(), 80);
    assert!([60, 80].contains(&session.number(&sum(kept[0])).await.unwrap()));
    grid.finish().await;
}
