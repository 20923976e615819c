//! Tests `docs/getting-started/connect-to-leader.md`: new sessions arrive at the leader, also after it has failed.

use anyhow::ensure;
use quorate_tests::grid::{Grid, Options, SETTLE};
use quorate_tests::wait::eventually;
use tokio::process::Command;

use crate::drivers::examples;
use crate::probes::listen;

const PAGE: &str = include_str!("../../../docs/getting-started/connect-to-leader.md");
const HOSTS: [&str; 3] = ["alpha", "beta", "gamma"];

async fn start() -> Grid {
    let grid = Grid::start_with(Options { replica_sets: 1, ..Options::default() }).await;
    let table = "CREATE TABLE account (id int PRIMARY KEY, balance int); INSERT INTO account VALUES (1, 0)";
    grid.session(1).batch(table).await.unwrap();
    grid
}

/// Runs a psql command line, and returns the port of the instance that has served it.
async fn served_at(psql: &str) -> anyhow::Result<u16> {
    let line = format!("{} -XAtq -c 'SELECT inet_server_port()'", psql.trim_end());
    let output = Command::new("sh").args(["-c", &line]).kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

/// Kills each of two leaders in turn, so that one of them is not the first host of the list.
async fn assert_follows_the_leader(mut grid: Grid, psql: &str) {
    let ports = grid.gateways().ports;
    let arrives = async |grid: &Grid| {
        eventually("a session arrives at the leader", SETTLE, async || {
            let (port, leader) = (served_at(psql).await?, grid.leader(1).await);
            ensure!(port == ports[leader - 1], "served at {port}, but instance {leader} of {ports:?} leads");
            Ok(leader)
        })
        .await
    };
    for _ in 0..2 {
        let leader = arrives(&grid).await;
        grid.kill(leader);
        arrives(&grid).await;
        grid.restart(leader);
        grid.settled().await;
    }
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs psql"]
async fn the_host_list_example_finds_the_leader() {
    let grid = start().await;
    let (mut ports, leader) = (grid.gateways().ports, grid.leader(1).await);
    ports.swap(leader - 1, 2);
    let mut psql = examples(PAGE, "sh")[0].to_owned();
    for (host, port) in HOSTS.into_iter().zip(ports) {
        psql = psql.replace(&format!("{host}:7500"), &format!("127.0.0.1:{port}"));
    }
    assert_follows_the_leader(grid, &psql).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn the_haproxy_example_finds_the_leader() {
    let mut grid = start().await;
    let (probes, proxy_port) = (listen(&mut grid).await, grid.port());
    let mut config = examples(PAGE, "haproxy")[0].replace(":5432", &format!("127.0.0.1:{proxy_port}"));
    for ((host, port), probe) in HOSTS.into_iter().zip(grid.gateways().ports).zip(probes) {
        let probe_port = probe.rsplit(':').next().unwrap();
        config = config.replace(&format!("{host}:7500 port 7520"), &format!("127.0.0.1:{port} port {probe_port}"));
    }
    let file = grid.folder().join("haproxy.cfg");
    std::fs::write(&file, config).unwrap();
    let mut proxy = Command::new("haproxy").args(["-db", "-q", "-f"]).arg(file).kill_on_drop(true).spawn().unwrap();
    assert_follows_the_leader(grid, &format!("psql postgres://app@127.0.0.1:{proxy_port}/demo")).await;
    proxy.kill().await.unwrap();
}
