//! Draining an instance: clients finish their transactions, and leaderships move before the process ends.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_fails_no_transaction() {
    let mut grid = Grid::start().await;
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, v bigint); INSERT INTO t SELECT i, 0 FROM generate_series(0, 11) AS g(i)";
    grid.session(1).batch(table).await.unwrap();
    let (gateways, ended) = (grid.gateways(), AtomicBool::new(false));
    let client = async |own: usize| {
        let mut committed = 0;
        while !ended.load(Ordering::Relaxed) {
            let mut session = gateways.session(own % 3);
            // As a pool does, it replaces a connection that was closed between two transactions.
            for _ in 0..20 {
                if session.batch("BEGIN").await.is_err() {
                    break;
                }
                for id in [own, own + 6] {
                    session.batch(&format!("UPDATE t SET v = v + 1 WHERE id = {id}")).await.unwrap();
                }
                session.batch("COMMIT").await.unwrap();
                committed += 2;
            }
        }
        committed
    };
    let operator = async {
        for number in 1..=3 {
            match number {
                2 => grid.instance(number).signal("TERM"),
                _ => drop(
                    grid.admin_at(number).must(&format!("instanceStop localhost.instance{number} -drain -wait")).await,
                ),
            }
            assert!(grid.instance(number).await_exit(SETTLE).await.success());
            grid.restart(number);
            grid.settled().await;
        }
        ended.store(true, Ordering::Relaxed);
    };
    let committed: i64 = tokio::join!(join_all((0..6).map(client)), operator).0.iter().sum();
    assert!(committed > 0);
    assert_eq!(grid.session(1).number("SELECT sum(v) FROM t").await.unwrap(), committed);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_drains_leads_nothing_and_counts_as_gone() {
    let mut grid = Grid::start_with(Options { config: "drain_timeout = '5min'".into(), ..Options::default() }).await;
    grid.admin_at(1).must("mgmtActiveSwitch").await;
    let (mut finishing, mut lingering) = (grid.session(1), grid.session(1));
    finishing.batch("BEGIN; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    lingering.batch("BEGIN").await.unwrap();
    grid.instance(1).signal("TERM");
    eventually("others lead", SETTLE, async || {
        let status = grid.status().await?;
        ensure!(
            status.elements.iter().filter(|element| element.leader && element.instance != "instance1").count() == 3
        );
        ensure!(!grid.admin().display().await?.instances.iter().any(|it| it.active && it.name == "instance1"));
        Ok(())
    })
    .await;
    assert_eq!(grid.session(1).refused("SELECT 1").await, "57P03");
    let second = grid.admin().run(&["instanceStop", "localhost.instance2", "-drain"]).await;
    assert!(second.err.starts_with("Error 42: Without instance localhost.instance2, replica set 1"), "{second:?}");
    let back = grid.admin_at(1).run(&["mgmtActiveSwitch"]).await;
    assert!(back.err.contains("its instance is stopping"), "{back:?}");
    finishing.batch("COMMIT").await.unwrap();
    grid.instance(1).signal("TERM");
    assert!(grid.instance(1).await_exit(SETTLE).await.success());
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 1);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_waits_for_an_open_transaction_only_until_its_timeout() {
    let config = "drain_timeout = '200ms'".into();
    let mut grid = Grid::start_with(Options { instances: 1, k: 1, config, ..Options::default() }).await;
    let mut session = grid.session(1);
    session.batch("BEGIN").await.unwrap();
    grid.admin().must("instanceStop localhost -drain -force -wait").await;
    assert!(grid.instance(1).await_exit(SETTLE).await.success());
    assert!(grid.log_text(1).contains("drain_timeout has expired"));
    grid.finish().await;
}
