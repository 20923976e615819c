//! The number of copies changes while the grid serves, and a trial on one machine becomes a grid on three.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::ensure;
use quorate_tests::check::bank::Bank;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::namespaces::Hosts;
use quorate_tests::wait::eventually;

use crate::demo::ready;
use crate::topology::{await_copying, await_element_counts, await_topology, fill, load_of};

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_stays_available_when_new_copies_fail() {
    let mut grid = Grid::start_with(Options { managers: Some(1), k: 1, replica_sets: 1, ..Options::default() }).await;
    fill(&grid, "t", 8000).await;
    assert!(grid.admin().run(&["gridModify", "-k", "5", "-apply"]).await.err.starts_with("Error 43"));
    grid.admin().must("gridBalance -bandwidth 1").await;
    grid.admin().must("gridModify -k 3 -apply").await;
    await_copying(&grid).await;
    grid.kill(2);
    grid.kill(3);
    grid.session(1).batch("DELETE FROM t WHERE id = 1").await.unwrap();
    grid.admin().must("gridBalance -bandwidth 0").await;
    grid.kill(1);
    (1..=3).for_each(|number| grid.restart(number));
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    grid.settled().await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 7999);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_k_drops_lost_copies_without_waiting_for_their_host() {
    let mut grid = Grid::start_with(Options { managers: Some(1), ..Options::default() }).await;
    fill(&grid, "t", 30).await;
    // A preferred leader is the copy that stays, unless it is lost.
    await_topology(&grid, "it leads a set", |reply| load_of(reply, 2).leaders == 1).await;
    grid.kill(2);
    await_topology(&grid, "it is missed", |reply| load_of(reply, 2).status == "down").await;
    grid.admin().must("gridModify -k 1 -apply -wait").await;
    await_topology(&grid, "it has no copy, and is to get one", |reply| load_of(reply, 2).elements == 0 && !reply.done)
        .await;
    assert_eq!(grid.session(1).number("SELECT count(*) FROM t").await.unwrap(), 30);
    grid.restart(2);
    assert_eq!(await_element_counts(&grid).await, [1; 3]);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the right to create network namespaces"]
async fn t139_a_demo_of_one_becomes_three_hosts_by_following_the_manual() {
    let hosts = Hosts::make(&["alpha", "beta", "gamma", "laptop"]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let command = |host: &str, line: &str| {
        let (mut command, home) = (hosts.command(host, line), folder.path().join(host));
        std::fs::create_dir_all(&home).unwrap();
        command.current_dir(home).stdout(Stdio::piped());
        command
    };
    let run = async |host: &str, line: &str| {
        let output = tokio::time::timeout(SETTLE, command(host, line).output()).await??;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let sql = |at: &str, text: &str| format!("quorate sql -qAt postgres://{at}:7500/demo -c '{text}'");
    let counts = async |host: &str, at: &str| {
        let count =
            eventually("SQL is served", SETTLE, async || run(host, &sql(at, "SELECT count(*) FROM own")).await).await;
        assert_eq!(count, "2\n");
    };

    let manual = std::fs::read_to_string("../docs/operating/copies.md").unwrap().replace("\\\n", "");
    let mut servers = BTreeMap::new();
    for (host, line) in manual.lines().filter_map(|line| line.split_once("$ ")) {
        if line.starts_with("quorate demo") {
            let demo = ready(command(host, &format!("{line} --no-shell"))).await;
            run(host, &sql("127.0.0.1", "CREATE TABLE own (id int); INSERT INTO own VALUES (1), (2)")).await.unwrap();
            demo.interrupt().await;
        } else if let Some((from, to)) = line.strip_prefix("scp -r ").and_then(|paths| paths.split_once(' ')) {
            let to = folder.path().join(to.replace(':', "/"));
            std::fs::create_dir_all(to.parent().unwrap()).unwrap();
            std::fs::rename(folder.path().join(host).join(from), to).unwrap();
        } else if line.starts_with("quorate start") {
            servers.insert(host, command(host, &format!("{line} --exit-with-parent")).spawn().unwrap());
            eventually("gridDisplay shows it", SETTLE, async || {
                let shown = run("alpha", "quorate-admin --at 10.0.0.1:7510 gridDisplay").await?;
                ensure!(shown.contains(host) && shown.contains("all instances are up"), "{shown}");
                Ok(())
            })
            .await;
            counts("laptop", &format!("10.0.1.{}", servers.len())).await;
        } else {
            run(host, line).await.unwrap();
        }
    }

    assert!(run("laptop", &sql("10.0.0.2", "SELECT 1")).await.is_err(), "clients have a network of their own");
    hosts.cut(1).unwrap();
    servers.remove("alpha").unwrap().kill().await.unwrap();
    counts("beta", "10.0.1.2").await;
    run("gamma", &sql("10.0.1.3", "INSERT INTO own VALUES (3)")).await.unwrap();
    eventually("the others manage", SETTLE, async || run("beta", "quorate-admin --at 10.0.0.2:7510 dbStatus").await)
        .await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn k_rises_and_falls_under_load() {
        let mut grid =
            Grid::start_with(Options { instances: 5, managers: Some(1), k: 1, replica_sets: 2, ..Options::default() })
                .await;
        assert!(grid.admin().run(&["gridModify", "-k", "4"]).await.err.starts_with("Error 4:"));
        Bank::create(&grid.gateways(), 500).await.unwrap();
        let bank = Bank::start_retrying(&grid.gateways(), 500, 4, 1, 5);
        for (k, members) in [(3, 3), (5, 5), (3, 3), (1, 1), (2, 3), (3, 3), (2, 3), (1, 1)] {
            grid.admin().must(&format!("gridModify -k {k} -apply")).await;
            assert_eq!(await_element_counts(&grid).await.iter().sum::<u64>(), 2 * members);
            assert_eq!(grid.admin().display().await.unwrap().k, k);
            bank.progress(20).await;
            grid.verify().await;
        }
        let states = bank.finish().await.unwrap().states.lock().unwrap().clone();
        assert!(states.iter().all(|state| state == "40001"), "{states:?}");
        (1..=5).for_each(|number| grid.kill(number));
        grid.finish().await;
    }
}
