//! The packaged alert rules and dashboard, evaluated by a real Prometheus while instances are stopped.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use quorate_tests::grid::{Grid, SETTLE};
use quorate_tests::wait::eventually;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const RULES: &str = include_str!("../../../../packaging/prometheus-alerts.yml");
const DASHBOARD: &str = include_str!("../../../../packaging/grafana-dashboard.json");

/// The copy that `scripts/install-prerequisites prometheus` unpacks, or else the one on the PATH.
fn program() -> PathBuf {
    let unpacked = std::env::home_dir().unwrap_or_default().join(".cache/quorate/prometheus/usr/bin/prometheus");
    if unpacked.exists() { unpacked } else { "prometheus".into() }
}

pub(crate) fn start_prometheus(folder: &Path, address: &str, targets: &[String]) -> Child {
    // Alerts fire without their usual delay. The trend of the disk depends on the machine.
    let rules = RULES.lines().filter(|line| !line.trim_start().starts_with("for:"));
    let rules = Vec::from_iter(rules).join("\n").replace("86400) < 0", "0) < 0");
    std::fs::write(folder.join("rules.yml"), rules).unwrap();
    let config = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: [rules.yml]\n\
         scrape_configs: [{{job_name: any, static_configs: [{{targets: {targets:?}}}]}}]\n"
    );
    std::fs::write(folder.join("prometheus.yml"), config).unwrap();
    let mut command = Command::new(program());
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=error"]);
    command.arg(format!("--web.listen-address={address}")).current_dir(folder).stdin(Stdio::null()).kill_on_drop(true);
    command.spawn().expect("Prometheus is installed: scripts/install-prerequisites prometheus")
}

/// The result of an instant query.
pub(crate) async fn query(address: &str, expression: &str) -> anyhow::Result<Vec<Value>> {
    let escaped: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let (mut stream, mut answer) = (TcpStream::connect(address).await?, String::new());
    // An answer to HTTP/1.0 is not chunked.
    stream.write_all(format!("GET /api/v1/query?query={escaped} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    stream.read_to_string(&mut answer).await?;
    let body: Value = serde_json::from_str(answer.split_once("\r\n\r\n").context("no body")?.1)?;
    body["data"]["result"].as_array().cloned().with_context(|| body.to_string())
}

/// The value of a dashboard panel; `None` if it shows no data.
async fn panel(address: &str, title: &str) -> anyhow::Result<Option<u32>> {
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let panel = dashboard["panels"].as_array().unwrap().iter().find(|panel| panel["title"] == title).unwrap();
    let result = query(address, panel["targets"][0]["expr"].as_str().unwrap()).await?;
    Ok(result.first().map(|sample| sample["value"][1].as_str().unwrap().parse().unwrap()))
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow: make test-long runs it"]
    async fn alerts_fire_for_one_two_and_three_stopped_instances() {
        let mut grid = Grid::start().await;
        let [address, targets @ ..] = [(); 4].map(|()| format!("127.0.0.1:{}", grid.port()));
        for (number, target) in (1..).zip(&targets) {
            grid.reconfigure(number, "http_listen", target).await;
        }
        let _prometheus = start_prometheus(grid.folder(), &address, &targets);
        let expect = async |alerts: &[&str], down: u32, unavailable: Option<u32>| {
            eventually(&format!("{down} instances are reported as down"), SETTLE, async || {
                let firing = query(&address, "count by (alertname) (ALERTS{alertstate='firing'})").await?;
                let mut firing =
                    Vec::from_iter(firing.iter().filter_map(|alert| alert["metric"]["alertname"].as_str()));
                firing.sort_unstable();
                ensure!(
                    firing.iter().map(|name| name.trim_start_matches("Quorate")).eq(alerts.iter().copied()),
                    "{firing:?}"
                );
                let shown = (
                    panel(&address, "Instances down").await?,
                    panel(&address, "Replica sets without a majority").await?,
                );
                ensure!(shown == (Some(down), unavailable), "{shown:?}");
                ensure!(down > 0 || query(&address, "quorate_ready").await?.len() == 3, "not all were scraped");
                Ok(())
            })
            .await;
        };
        expect(&[], 0, Some(0)).await;
        grid.kill(3);
        expect(&["InstanceDown", "ScrapeFailing"], 1, Some(0)).await;
        grid.kill(2);
        expect(&["DataUnavailable", "InstanceDown", "NoManagement", "NotReady", "ScrapeFailing"], 2, Some(3)).await;
        grid.kill(1);
        expect(&["GridDown", "ScrapeFailing"], 3, None).await;
        (1..=3).for_each(|number| grid.restart(number));
        expect(&[], 0, Some(0)).await;
        grid.finish().await;
    }
}
