//! The health endpoints and metrics for supervisors and Prometheus.

pub(super) mod alerts;

use anyhow::{Context as _, ensure};
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::wait::eventually;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Status and body.
pub(super) async fn get(address: &str, path: &str) -> anyhow::Result<(u16, String)> {
    get_from_host("a", address, path).await
}

/// Without TLS, the console responds only if `host` is `localhost`.
pub(super) async fn get_from_host(host: &str, address: &str, path: &str) -> anyhow::Result<(u16, String)> {
    let (mut stream, mut answer) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes()).await?;
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no head")?;
    Ok((head[9..12].parse()?, body.to_owned()))
}

/// Restarts all instances with an HTTP port, and returns its address for each.
pub(super) async fn listen(grid: &mut Grid) -> Vec<String> {
    let addresses = Vec::from_iter((0..grid.size()).map(|_| format!("127.0.0.1:{}", grid.port())));
    listen_at(grid, addresses).await
}

/// As [`listen`], with an address for each instance.
pub(super) async fn listen_at(grid: &mut Grid, addresses: Vec<String>) -> Vec<String> {
    for (number, address) in (1..).zip(&addresses) {
        grid.configure(number, "http_listen", address);
        grid.kill(number);
        grid.restart(number);
    }
    grid.settled().await;
    addresses
}

/// The sum of a metric's samples at each of the addresses.
pub(super) async fn metric(addresses: &[String], name: &str) -> anyhow::Result<Vec<u64>> {
    let mut sums = Vec::new();
    for address in addresses {
        let text = get(address, "/metrics").await?.1;
        let samples = text.lines().filter(|line| line.split([' ', '{']).next() == Some(name));
        sums.push(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum());
    }
    Ok(sums)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_balancer_finds_the_leader_of_the_home_also_after_a_failover() {
    let mut grid = Grid::start().await;
    let addresses = listen(&mut grid).await;
    let only_leader = async |grid: &Grid, dead| {
        eventually("only the leader passes", SETTLE, async || {
            let mut passing = Vec::new();
            for (number, address) in (1..).zip(&addresses).filter(|(number, _)| Some(*number) != dead) {
                ensure!(get(address, "/leader/other").await?.0 == 503);
                passing.extend((get(address, "/leader/demo").await?.0 == 200).then_some(number));
            }
            ensure!(passing == [grid.leader(1).await], "{passing:?}");
            Ok(passing[0])
        })
        .await
    };
    let first: usize = only_leader(&grid, None).await;
    grid.kill(first);
    only_leader(&grid, Some(first)).await;
    grid.restart(first);
    grid.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_reports_readiness_and_metrics() {
    let mut grid = Grid::start().await;
    let address = format!("127.0.0.1:{}", grid.port());
    grid.reconfigure(1, "http_listen", &address).await;
    let until = async |path, status| {
        eventually(&format!("{path} is {status}"), SETTLE, async || {
            let answer = get(&address, path).await?;
            ensure!(answer.0 == status, "{answer:?}");
            Ok(answer.1)
        })
        .await
    };
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(TcpStream::connect(&address).await.unwrap());
    }
    until("/ready", 200).await;
    until("/nothing", 404).await;
    // The request names another host.
    until("/", 403).await;

    grid.session(1).refused("SELECT 1 / 0").await;
    let metrics = until("/metrics", 200).await;
    let value =
        |name: &str| metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
    assert_eq!(value("quorate_errors_total{sqlstate=\"22012\"}"), Some(1.0), "{metrics}");
    assert_eq!(
        value("quorate_request_duration_seconds_bucket{le=\"+Inf\"}"),
        value("quorate_request_duration_seconds_count")
    );
    for name in
        ["quorate_request_duration_seconds_count", "process_resident_memory_bytes", "quorate_disk_available_bytes"]
    {
        assert!(value(name) >= Some(1.0), "{name}: {metrics}");
    }
    assert_eq!(metrics.matches("quorate_element_applied_index{database=\"demo\",").count(), 3);
    for named in include_str!("../../../docs/operating/monitoring.md")
        .split('`')
        .filter(|word| word.starts_with("quorate_") && !word.contains(' '))
    {
        assert!(metrics.contains(&format!("# TYPE {named} ")), "the manual names {named}");
    }
    for file in [
        include_str!("../../../packaging/prometheus-alerts.yml"),
        include_str!("../../../packaging/grafana-dashboard.json"),
    ] {
        let words = file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for named in words.filter(|word| word.starts_with("quorate_") || word.starts_with("process_")) {
            let family = named.trim_end_matches("_bucket").trim_end_matches("_count");
            assert!(metrics.contains(&format!("# TYPE {family} ")), "an alert or a panel asks for {named}");
        }
    }

    (2..=3).for_each(|number| grid.kill(number));
    assert!(until("/ready", 503).await.contains("of database demo"));
    until("/live", 200).await;
    eventually("the last state that management recorded is not shown as current", SETTLE, async || {
        let metrics = get(&address, "/metrics").await?.1;
        ensure!(metrics.contains("quorate_database_unavailable_replica_sets{database=\"demo\"} 3"), "{metrics}");
        ensure!(metrics.contains("quorate_instance_up{name=\"localhost.instance2\"} 0"), "{metrics}");
        Ok(())
    })
    .await;
    grid.finish().await;
}
