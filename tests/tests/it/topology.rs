//! Instances are added and removed under load: elements move, no acknowledged write is lost, and a deleted instance
//! cannot rejoin.

use anyhow::ensure;
use quorate_proto::admin::{InstanceLoad, TopologyReply};
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;

pub(super) async fn await_topology(grid: &Grid, what: &str, holds: impl Fn(&TopologyReply) -> bool) -> TopologyReply {
    eventually(what, SETTLE, async || {
        let reply = serde_json::from_str(&grid.admin().run(&["--json", "gridBalance"]).await.done()?)?;
        ensure!(holds(&reply), "{reply:?}");
        Ok(reply)
    })
    .await
}

/// The load of the instance with this number in the test. The grid's own numbers follow the order of joining.
pub(super) fn load_of(reply: &TopologyReply, number: usize) -> &InstanceLoad {
    let name = format!(".instance{number}");
    reply.instances.iter().find(|load| load.name.ends_with(&name)).expect("the grid has it")
}

/// The elements of each instance, once nothing moves any more.
pub(super) async fn await_element_counts(grid: &Grid) -> Vec<u64> {
    let done =
        await_topology(grid, "all is done", |reply| reply.done && reply.instances.iter().all(|is| is.status == "up"))
            .await;
    done.instances.iter().map(|instance| instance.elements).collect()
}

pub(super) async fn await_copying(grid: &Grid) {
    await_topology(grid, "a copy is under way", |reply| reply.state.contains("receiving a copy")).await;
}

/// Makes a table with rows of nearly a KiB that cannot be compressed.
pub(super) async fn fill(grid: &Grid, table: &str, rows: u32) {
    let noise = ["md5(random()::text)"; 30].join(" || ");
    let sql = format!(
        "CREATE TABLE {table} (id int PRIMARY KEY, v text); INSERT INTO {table} SELECT i, {noise} FROM generate_series(1, {rows}) AS g(i)"
    );
    grid.session(1).batch(&sql).await.unwrap();
}

/// The manual's remedy for an instance that cannot start on its directory any more.
pub(super) async fn replace_in_place(grid: &mut Grid, number: usize) {
    let name = format!("localhost.instance{number}");
    eventually("it is missed and replaced", SETTLE, async || {
        grid.admin().run(&["instanceReplace", &name, "-apply"]).await.done()
    })
    .await;
    std::fs::remove_dir_all(grid.instance(number).data()).unwrap();
    grid.restart(number);
    await_element_counts(grid).await;
}

/// Waits until a deleted instance has ended by itself.
pub(super) async fn await_deleted_exit(grid: &mut Grid, number: usize) {
    grid.instance(number).await_exit(SETTLE).await;
    assert!(grid.log_text(number).contains("was deleted from its grid"));
    grid.lose(number);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_lost_its_directory_is_repaired_by_the_advised_command() {
    let mut grid = Grid::start().await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await.unwrap();
    grid.kill(2);
    std::fs::remove_dir_all(grid.instance(2).data()).unwrap();
    grid.restart(2);
    assert!(!grid.instance(2).await_exit(SETTLE).await.success());
    let log = grid.log_text(2);
    let advised_command: Vec<&str> = log.rsplit_once("quorate-admin ").unwrap().1.split_whitespace().collect();
    await_topology(&grid, "it is missed", |reply| load_of(reply, 2).status == "down").await;
    grid.admin().run(&advised_command).await.done().unwrap();
    grid.restart(2);
    assert_eq!(await_element_counts(&grid).await, [3; 3]);
    assert_eq!(grid.admin().run(&advised_command).await.code, 1, "the successor is not replaced in its turn");
    grid.kill(1);
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 3);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_instance_of_a_grid_is_replaced_while_it_runs() {
    let mut grid = Grid::start_with(Options { instances: 1, k: 1, replica_sets: 2, ..Options::default() }).await;
    grid.session(1).batch("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)").await.unwrap();
    let operator = grid.admin_at(1);
    tokio::join!(operator.must("instanceReplace localhost.instance1 -instance instance2 -apply -wait"), grid.add(&[1]));
    await_deleted_exit(&mut grid, 1).await;
    assert_eq!(grid.session(2).number("SELECT count(*) FROM t").await.unwrap(), 3);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn t54_a_move_is_limited_paused_and_cancelled_and_survives_kills() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    fill(&grid, "t", 16000).await;
    grid.admin().must("gridBalance -bandwidth 1").await;
    grid.add(&[1]).await;
    let replace = "instanceReplace localhost.instance1 -instance instance4 -apply";
    grid.admin().must(replace).await;
    await_copying(&grid).await;
    let outside = grid.status().await.unwrap().elements.pop().unwrap();
    assert_eq!((outside.instance.as_str(), outside.replica_set), ("instance4", 0));
    eventually("it is paused", SETTLE, async || grid.admin().run(&["gridBalance", "-pause"]).await.done()).await;
    grid.admin().must("gridBalance -bandwidth 0").await;
    let waited = grid.admin().run(&["gridBalance", "--wait=2"]).await;
    assert!(waited.code == 4 && waited.err.contains("paused"), "{waited:?}");
    grid.admin().must("gridBalance -cancel -bandwidth 1").await;
    assert_eq!(await_element_counts(&grid).await, [1, 1, 1, 0]);

    grid.admin().must("gridBalance -start").await;
    grid.admin().must(replace).await;
    // The target, the source, the other managers, and all of them.
    for victims in [&[4][..], &[1], &[2], &[3], &[1, 2, 3, 4]] {
        await_copying(&grid).await;
        victims.iter().for_each(|victim| grid.kill(*victim));
        for victim in victims {
            grid.restart(*victim);
            eventually("it runs", SETTLE, async || Ok(grid.session(*victim).batch("").await?)).await;
        }
    }
    await_copying(&grid).await;
    grid.admin().must("gridBalance -bandwidth 0").await;
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    await_deleted_exit(&mut grid, 1).await;
    assert_eq!(grid.session(4).number("SELECT count(*) FROM t").await.unwrap(), 16000);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_whose_known_peers_are_gone_finds_the_grid_by_its_configuration() {
    let mut grid =
        Grid::start_with(Options { instances: 2, managers: Some(1), k: 1, replica_sets: 1, ..Options::default() })
            .await;
    grid.kill(2);
    replace_first_while_second_is_down(grid).await;
}

/// Replaces the first of two instances while the second is down, which then has to find its successor.
pub(super) async fn replace_first_while_second_is_down(mut grid: Grid) {
    grid.admin().must("instanceReplace localhost.instance1 -instance instance3 -apply").await;
    grid.add(&[1]).await;
    await_deleted_exit(&mut grid, 1).await;
    let mut command = grid.instance(2).command();
    command.arg(format!("--management-peers=127.0.0.1:{}", grid.instance(3).peer_port));
    grid.instance(2).start_as(command);
    assert_eq!(await_element_counts(&grid).await, [0, 1]);
    grid.session(2).batch("CREATE TABLE t (id int)").await.unwrap();
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_set_ends_the_transactions_of_a_deleted_instance() {
    // Only the news of its end can resolve them.
    let config = "in_doubt_patience = '1h'".to_owned();
    let failpoints = vec![(4, "gateway.after_prepares=exit".to_owned())];
    let mut grid =
        Grid::start_with(Options { managers: Some(1), k: 1, config, failpoints, ..Options::default() }).await;
    fill(&grid, "t", 60).await;
    grid.add(&[1]).await;
    grid.settled().await;
    let mut open = grid.session(4);
    open.batch("BEGIN").await.unwrap();
    let status = format!("SELECT txid_status({})", open.number("SELECT txid_current()").await.unwrap());
    grid.session(4).batch("DELETE FROM t").await.unwrap_err();
    grid.lose(4);
    let prepared = async |count: u64| {
        eventually("all sets have so many prepared", SETTLE, async || {
            let shown: serde_json::Value =
                serde_json::from_str(&grid.admin().must("--json dbStatus demo -details").await)?;
            ensure!((0..3).all(|set| shown["details"][0]["elements"][set]["prepared"] == count), "{shown}");
            Ok(())
        })
        .await;
    };
    prepared(1).await;
    grid.admin().must("instanceDelete localhost.instance4 -apply -wait").await;
    prepared(0).await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 0);
    assert_eq!(grid.session(1).value(&status).await.unwrap(), "aborted");
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_died_during_an_element_rebuild_is_replaced() {
    let mut grid = Grid::start_with(Options { replica_sets: 1, managers: Some(1), ..Options::default() }).await;
    grid.expect_error("load failed");
    grid.kill(3);
    std::fs::remove_dir_all(grid.instance(3).data().join("elements")).unwrap();
    grid.restart_with(3, &["element.while_creating=exit".to_owned()]);
    grid.instance(3).await_exit(SETTLE).await;
    eventually("the leader waits for the successor", SETTLE, async || {
        ensure!(grid.log_text(1).contains("replacing a member"), "not yet");
        Ok(())
    })
    .await;
    grid.lose(3);
    grid.admin().must("instanceReplace localhost.instance3 -instance instance4 -apply").await;
    grid.add(&[1]).await;
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_concurrent_deletions_gets_the_spare_instance() {
    let mut grid =
        Grid::start_with(Options { instances: 4, managers: Some(1), replica_sets: 1, ..Options::default() }).await;
    let delete = async |number| {
        grid.admin_at(1).run(&["instanceDelete", &format!("localhost.instance{number}"), "-apply"]).await
    };
    let (second, third) = tokio::join!(delete(2), delete(3));
    let (gone, refused) = if second.code == 0 { (2, third) } else { (3, second) };
    assert!(refused.err.starts_with("Error 43"), "{refused:?}");
    await_deleted_exit(&mut grid, gone).await;
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    grid.finish().await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_grid_grows_shrinks_and_loses_a_host_under_load() {
        let mut grid = Grid::start_with(Options { replica_sets: 2, ..Options::default() }).await;
        let mut gateways = grid.gateways();
        gateways.ports.truncate(2);
        Bank::create(&gateways, 500).await.unwrap();
        let bank = Bank::start_retrying(&gateways, 500, 16, 1, 17);
        for _ in 4..=6 {
            grid.add(&[1]).await;
        }
        grid.await_all_joined().await;
        assert_eq!(await_element_counts(&grid).await, [1; 6]);
        grid.verify().await;

        for number in 4..=6 {
            grid.admin().must(&format!("instanceDelete localhost.instance{number}")).await;
        }
        let too_many = grid.admin().run(&["instanceDelete", "localhost.instance3", "-apply"]).await;
        assert!(too_many.err.starts_with("Error 43"), "{too_many:?}");
        assert_eq!(grid.admin().must("modelApply -dryRun").await.matches("move replica set").count(), 3);
        assert_eq!(await_element_counts(&grid).await, [1; 6]);
        grid.admin().must("modelApply").await;
        assert_eq!(await_element_counts(&grid).await, [2; 3]);
        for number in 4..=6 {
            await_deleted_exit(&mut grid, number).await;
            assert_eq!(std::fs::read_dir(grid.instance(number).data().join("elements")).unwrap().count(), 0);
        }

        grid.admin_at(1).must("mgmtActiveSwitch").await;
        grid.kill(3);
        let replace = "instanceReplace localhost.instance3 -instance instance7 -apply";
        grid.admin().must(replace).await;
        grid.add(&[1]).await;
        assert_eq!(await_element_counts(&grid).await, [2; 3]);
        assert!(grid.admin().display().await.unwrap().instances.iter().all(|instance| instance.management));
        assert!(grid.admin().must(replace).await.contains("is already deleted"));
        // It was not lost after all.
        grid.restart(3);
        await_deleted_exit(&mut grid, 3).await;
        grid.restart(3);
        assert_eq!(grid.instance(3).await_exit(SETTLE).await.code(), Some(1));
        bank.progress(100).await;
        let states = bank.finish().await.unwrap().states.lock().unwrap().clone();
        assert!(states.iter().all(|state| state == "40001"), "{states:?}");
        grid.finish().await;
    }
}
