//! Runs `quorate-admin` commands, with retries.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use quorate_proto::admin::{DatabaseStatus, DbStatusReply, MgmtStatusReply};
use tokio::process::Command;

use super::DATABASE;

/// How long a grid may take for anything once all is healed.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(200);

/// Repeats `probe` until it succeeds; fails with its last error after [`RECOVERY_TIMEOUT`].
pub async fn eventually<T>(mut probe: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        match probe().await {
            Err(_) if start.elapsed() < RECOVERY_TIMEOUT => tokio::time::sleep(PAUSE).await,
            result => return result.with_context(|| format!("still after {RECOVERY_TIMEOUT:?}")),
        }
    }
}

/// Knows all instances.
#[derive(Clone, Debug)]
pub struct Operator {
    pub(super) program: PathBuf,
    /// For `--at`.
    pub(super) addresses: String,
}

impl Operator {
    /// The output of a command that succeeds.
    pub async fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.program);
        command.args(["--at", &self.addresses]).args(line.split(' ')).process_group(0).kill_on_drop(true);
        let output = tokio::time::timeout(RECOVERY_TIMEOUT, command.output())
            .await
            .with_context(|| format!("{line} hangs"))??;
        let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "{line}: {out}{err}");
        Ok(out.into_owned())
    }

    /// Retries a command until it succeeds, or its error shows that an earlier attempt has.
    pub async fn run_with_retries(&self, line: &str) -> anyhow::Result<()> {
        eventually(async || match self.run(line).await {
            Err(error) if !error.to_string().contains("already") => Err(error),
            _ => Ok(()),
        })
        .await
    }

    /// The status of the database.
    pub async fn status(&self) -> anyhow::Result<DatabaseStatus> {
        let mut reply: DbStatusReply =
            serde_json::from_str(&self.run(&format!("--json dbStatus {DATABASE} -all")).await?)?;
        reply.databases.pop().context("dbStatus knows no database")
    }

    /// The number of the active management instance.
    pub async fn active_manager(&self) -> anyhow::Result<usize> {
        let reply: MgmtStatusReply = serde_json::from_str(&self.run("--json mgmtStatus").await?)?;
        let active = reply.managers.first().filter(|_| reply.managed).context("no management instance is active")?;
        Ok(active.instance.trim_start_matches("instance").parse()?)
    }

    /// The numbers of the instances that hold each replica set, each with whether it leads.
    pub async fn replica_set_members(&self) -> anyhow::Result<Vec<Vec<(usize, bool)>>> {
        let status = self.status().await?;
        let holders = |set| {
            let elements = status.elements.iter().filter(|element| element.replica_set == set);
            elements
                .filter_map(|element| Some((element.instance.strip_prefix("instance")?.parse().ok()?, element.leader)))
                .collect()
        };
        Ok(status.replica_sets.iter().map(|set| holders(set.number)).collect())
    }
}
