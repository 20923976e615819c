//! The operator: runs the real `quorate-admin` in the simulation, and reads what it prints.

use std::cell::RefCell;
use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::FromArgMatches as _;
use quorate_admin::cli::{Cli, help};
use quorate_admin::{Exit, argv, commands};
use quorate_proto::admin::{DatabaseStatus, DbStatusReply, GridDisplayReply};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

use crate::grid::DATABASE;

/// How long a command may take, or be retried. Longer than any episode with its recovery.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Retries `attempt` until it succeeds. Fails with its last error after `limit`.
pub(crate) async fn eventually<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            result => return result.with_context(|| format!("still after {limit:?}")),
        }
    }
}

pub(crate) struct Operator {
    addresses: Vec<String>,
    /// Expensive to build.
    grammar: RefCell<clap::Command>,
}

impl Operator {
    pub(crate) fn new(addresses: Vec<String>) -> Operator {
        Operator { addresses, grammar: RefCell::new(help::command()) }
    }

    fn parse(&self, line: &str) -> anyhow::Result<Cli> {
        let at = if line.contains("--at ") { String::new() } else { format!("--at {}", self.addresses.join(",")) };
        let words = format!("quorate-admin --color never {at} {line}").split_whitespace().map(OsString::from).collect();
        let mut grammar = self.grammar.borrow_mut();
        let words = argv::normalise(&grammar, words);
        Ok(Cli::from_arg_matches(&grammar.try_get_matches_from_mut(words)?)?)
    }

    /// Whether a command has succeeded, and what it has printed.
    pub(crate) async fn try_run(&self, line: &str) -> anyhow::Result<(bool, String)> {
        let cli = self.parse(line).with_context(|| format!("quorate-admin does not accept {line:?}"))?;
        let ran = timeout(COMMAND_TIMEOUT, Box::pin(commands::run_captured(&cli))).await;
        let (exit, output) = ran.with_context(|| format!("{line} hangs"))?;
        if !cli.json {
            tracing::info!("quorate-admin {line}\n{}", output.trim_end());
        }
        Ok((exit == Exit::Done, output))
    }

    /// The output of a command that must succeed.
    pub(crate) async fn run(&self, line: &str) -> anyhow::Result<String> {
        let (is_done, output) = self.try_run(line).await?;
        ensure!(is_done, "{line}: {output}");
        Ok(output)
    }

    /// Retries a command until it succeeds, or its error shows that an earlier attempt has.
    pub(crate) async fn run_with_retries(&self, line: &str) -> anyhow::Result<()> {
        eventually(COMMAND_TIMEOUT, async || match self.run(line).await {
            Err(error) if !error.to_string().contains("already") => Err(error),
            _ => Ok(()),
        })
        .await
    }

    pub(crate) async fn json<T: DeserializeOwned>(&self, line: &str) -> anyhow::Result<T> {
        let output = self.run(&format!("--json {line}")).await?;
        serde_json::from_str(&output).with_context(|| format!("{line} has printed {output}"))
    }

    /// The current status of a database, or of all if none is named.
    pub(crate) async fn statuses(&self, database: &str) -> anyhow::Result<Vec<DatabaseStatus>> {
        let reply: DbStatusReply = self.json(&format!("dbStatus {database} -all")).await?;
        ensure!(reply.stale.is_none(), "the status is stale");
        Ok(reply.databases)
    }

    /// The current status of the workloads' database.
    pub(crate) async fn status(&self) -> anyhow::Result<DatabaseStatus> {
        self.statuses(DATABASE).await?.pop().context("dbStatus lists no database")
    }

    pub(crate) async fn instances(&self) -> anyhow::Result<usize> {
        Ok(self.json::<GridDisplayReply>("gridDisplay").await?.instances.len())
    }

    pub(crate) async fn await_instances(&self, wanted: usize) -> anyhow::Result<()> {
        eventually(COMMAND_TIMEOUT, async || {
            let count = self.instances().await?;
            ensure!(count == wanted, "the grid has {count} instances instead of {wanted}");
            Ok(())
        })
        .await
    }
}
