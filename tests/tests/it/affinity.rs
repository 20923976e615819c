//! Leaders move to the source of their load without errors for its clients. They spread again when the load does, and
//! follow an operator's preference.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::future::join_all;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::proxy::Link;
use quorate_tests::wait::eventually;

/// Runs a client on each of these gateways that increments the same row until `until` completes, and returns the number
/// of increments. None may fail, as it would after a lost lock.
async fn count_during(grid: &Grid, gateways: &[usize], until: impl Future<Output = ()>) -> i64 {
    let (is_over, count) = (Cell::new(false), Cell::new(0));
    let client = async |gateway: &usize| {
        let mut session = grid.session(*gateway);
        while !is_over.get() {
            session.batch("BEGIN; UPDATE t SET n = n + 1 WHERE id = 1").await.unwrap();
            session.batch("COMMIT").await.unwrap();
            count.set(count.get() + 1);
        }
    };
    // They keep the set busy however slow the disk is.
    let reader = async |gateway: &usize| {
        let mut session = grid.session(*gateway);
        while !is_over.get() {
            session.number("SELECT n FROM t WHERE id = 2").await.unwrap();
        }
    };
    tokio::join!(join_all(gateways.iter().map(client)), join_all(gateways.iter().map(reader)), async {
        until.await;
        is_over.set(true);
    });
    count.get()
}

async fn await_leader(grid: &Grid, instance: usize) {
    eventually("the leader has moved", 2 * SETTLE, async || {
        ensure!(grid.leader(1).await == instance, "instance{instance} does not lead");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_moves_to_its_clients_under_load_and_loses_no_lock() {
    let config = "leaders_follow_load = true".to_owned();
    let grid = Grid::start_with(Options { replica_sets: 1, config, ..Options::default() }).await;
    grid.await_leaders_spread().await;
    let preferred = grid.leader(1).await;
    let (near, other) = (preferred % 3 + 1, (preferred + 1) % 3 + 1);
    let mut holder = grid.session(other);
    holder
        .batch("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)")
        .await
        .unwrap();

    holder.batch("BEGIN; UPDATE t SET n = 1 WHERE id = 3").await.unwrap();
    let moves_behind_the_holder = async {
        eventually("the move is put off", 2 * SETTLE, async || {
            ensure!(grid.log_text(preferred).contains("leadership transfer postponed"));
            Ok(())
        })
        .await;
        assert_eq!(grid.session(near).refused("SELECT n FROM t WHERE id = 3 FOR UPDATE NOWAIT").await, "55P03");
        holder.batch("COMMIT").await.unwrap();
        await_leader(&grid, near).await;
    };
    let mut counted = count_during(&grid, &[near; 2], moves_behind_the_holder).await;

    let name = format!("localhost.instance{preferred}");
    // The leader remembers its load for a minute, and would stay for that.
    let switch = format!("dbSwitch demo {name}");
    tokio::time::timeout(Duration::from_secs(45), grid.admin().must(&switch)).await.expect("the wish comes first");
    assert_eq!(grid.leader(1).await, preferred);
    grid.admin().must("gridBalance -start").await;
    counted += count_during(&grid, &[near; 2], await_leader(&grid, near)).await;

    counted += count_during(&grid, &[preferred, other], await_leader(&grid, preferred)).await;
    assert_eq!(holder.number("SELECT n FROM t WHERE id = 1").await.unwrap(), counted);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_in_a_read_committed_block_take_no_round_trip_beside_their_leader() {
    let grid = Grid::start_with(Options { proxied: true, replica_sets: 1, ..Options::default() }).await;
    grid.await_leaders_spread().await;
    let tables =
        "CREATE TABLE a (id int PRIMARY KEY, n int); CREATE TABLE b (id int PRIMARY KEY); CREATE TABLE c (n int)";
    grid.session(1).batch(&format!("{tables}; INSERT INTO a VALUES (1, 0)")).await.unwrap();
    let one_way = Duration::from_millis(50);
    (1..=3).for_each(|instance| grid.set_all_links(instance, Link::Open(one_way)));
    let block = "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE a SET n = 1 WHERE id = 1; INSERT INTO b VALUES (1); \
        INSERT INTO c VALUES (1)";
    // At another gateway, each statement sends one request to the leader. A slow machine only adds time, so one fast
    // attempt suffices.
    for (distance, round_trips) in [(0, 0), (1, 3)] {
        eventually("the catalog check takes no round trip", SETTLE, async || {
            let gateway = (grid.leader(1).await + distance - 1) % 3 + 1;
            let mut session = grid.session(gateway);
            session.batch(&format!("{block}; ROLLBACK")).await?;
            let began = Instant::now();
            session.batch(block).await?;
            let took = began.elapsed();
            session.batch("ROLLBACK").await?;
            ensure!(took < (round_trips + 1) * 2 * one_way, "{took:?} on instance{gateway}");
            Ok(())
        })
        .await;
    }
    (1..=3).for_each(|instance| grid.set_all_links(instance, Link::Open(Duration::ZERO)));
    grid.finish().await;
}
