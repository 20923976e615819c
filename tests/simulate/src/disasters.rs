//! Failures that lose data. The operator recovers by the commands that `mgmtExamine` and `dbStatus` print, and by the
//! manual's steps for replacing hosts. The grid must then be healthy, and have lost only what the manual declares.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use quorate_proto::admin::{DatabaseStatus, ReplicaSet};
use quorate_simulator::{Crash, Host, now};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use crate::grid::{DATABASE, Grid, MANAGERS, host_name};
use crate::ledger::{self, Ledger};
use crate::operator::{COMMAND_TIMEOUT, eventually};
use crate::plan::pick;
use crate::random_loss;

/// How long the ledger is written before the failure.
const WARM_UP: Duration = Duration::from_secs(4);
/// In a sound grid, every copy and an epoch have a commit within this time.
pub(crate) const LAG_MAX: Duration = Duration::from_millis(2500);
/// How long the operator watches a failure before acting.
pub(crate) const REACTION_TIME: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Disaster {
    /// No data is lost
    None,
    /// A replica set loses its majority, and is revived
    LostMajority,
    /// A replica set loses all copies, and is evicted
    LostSet,
    /// All hosts lose power at durability 0
    PowerFailure,
    /// The database is destroyed, and restored from a backup
    Restore,
    /// Random replica sets are lost under every placement; the status and the dry runs must predict what is lost
    RandomLoss,
}

impl Disaster {
    /// The disasters of random plans. Only `--disaster` selects a random loss, which is not swept after random faults.
    pub(crate) fn random_choices() -> &'static [Disaster] {
        Disaster::value_variants().strip_suffix(&[Disaster::RandomLoss]).expect("it is the last one")
    }

    pub(crate) async fn run(self, grid: &Grid, directory: &Path, mut rng: StdRng) -> anyhow::Result<()> {
        let (ledger, backups, rng) = (Ledger::create(grid), directory.join("backups"), &mut rng);
        match self {
            Disaster::None => return Ok(()),
            Disaster::LostMajority | Disaster::LostSet => lose_hosts(self, grid, &ledger.await?, rng).await?,
            Disaster::PowerFailure => fail_power(grid, &ledger.await?, rng).await?,
            Disaster::Restore => restore(grid, &ledger.await?, &backups, rng).await?,
            Disaster::RandomLoss => Box::pin(random_loss::run(grid, &backups, rng)).await?,
        }
        grid.operator.run(&format!("dbVerify {DATABASE}")).await.map(drop)
    }
}

/// The hosts of a replica set's copies, without its witness.
pub(crate) fn copies(grid: &Grid, status: &DatabaseStatus, set: u32) -> Vec<Host> {
    let elements = || status.elements.iter().filter(|element| element.replica_set == set && !element.witness);
    grid.members().iter().copied().filter(|host| elements().any(|element| element.host == host_name(*host))).collect()
}

async fn lose_hosts(disaster: Disaster, grid: &Grid, ledger: &Ledger, rng: &mut StdRng) -> anyhow::Result<()> {
    let status = grid.operator.status().await?;
    let sets = Vec::from_iter(status.replica_sets.iter().map(|set| copies(grid, &status, set.number)));
    let is_gone = |set: &Vec<Host>, lost: &[Host]| set.iter().all(|host| lost.contains(host));
    let mut lost = pick(&sets, rng);
    // The last replica set cannot be evicted.
    if disaster == Disaster::LostMajority || sets.iter().all(|set| is_gone(set, &lost)) {
        let survivor = lost.swap_remove(rng.random_range(0..lost.len()));
        let others = Vec::from_iter(grid.members().iter().filter(|host| **host != survivor && !lost.contains(host)));
        lost.extend(others.sample(rng, 2 - lost.len()).copied());
    }
    let failure = async {
        sleep(WARM_UP).await;
        tracing::info!(?lost, "hosts are lost");
        lost.iter().for_each(|host| grid.lose(*host));
        sleep(REACTION_TIME).await;
    };
    let complete_until = now() + WARM_UP - LAG_MAX;
    ledger.write_during(grid, failure).await;
    let mut required = ledger.acknowledged_before(complete_until);
    if sets.iter().any(|set| is_gone(set, &lost)) {
        let survivor = grid.members().iter().find(|host| !lost.contains(host)).context("a host survives")?;
        let has_majority = |set: &ReplicaSet| {
            let members = status.elements.iter().filter(|element| element.replica_set == set.number);
            members.filter(|element| lost.iter().any(|host| host_name(*host) == element.host)).count() <= 1
        };
        let mut available = BTreeSet::new();
        if status.replica_sets.iter().any(has_majority) {
            available = ledger::rows(*survivor, Some("SET partial_results = on")).await.context("partial results")?;
            ensure!(!available.is_empty(), "partial results have no rows of the replica sets that are available");
            tracing::info!(rows = available.len(), "partial results were read");
        }
        required = &required & &available;
    }
    follow_advice(grid, async |_| Ok(())).await?;
    replace(grid, &lost).await?;
    ledger.check(grid, &required, false).await?;
    // The replica sets that were revived have kept rows too.
    let (old, found) = (ledger.acknowledged_before(complete_until), ledger::rows(grid.hosts[0], None).await?);
    ensure!(!old.is_disjoint(&found), "undeclared loss: all {} rows are missing", old.len());
    Ok(())
}

/// The steps of the manual for hosts that are rebuilt under their old names.
pub(crate) async fn replace(grid: &Grid, lost: &[Host]) -> anyhow::Result<()> {
    for host in lost {
        grid.operator.run_with_retries(&format!("instanceReplace {}", host_name(*host))).await?;
    }
    grid.operator.run_with_retries("modelApply").await?;
    grid.management_peers.borrow_mut().extend(grid.members().iter().filter(|host| !lost.contains(host)));
    lost.iter().for_each(|host| grid.start(*host));
    grid.operator.run_with_retries("modelApply -wait").await?;
    for host in lost.iter().filter(|host| host.number() <= MANAGERS) {
        grid.operator.run_with_retries(&format!("mgmtStandbyStart {}", host_name(*host))).await?;
    }
    grid.await_health().await
}

async fn fail_power(grid: &Grid, ledger: &Ledger, rng: &mut StdRng) -> anyhow::Result<()> {
    grid.operator.run_with_retries(&format!("dbDurability {DATABASE} 0")).await?;
    let complete_until = now() + WARM_UP - LAG_MAX;
    let failure = async {
        sleep(WARM_UP).await;
        for host in grid.members() {
            sleep(Duration::from_millis(rng.random_range(0..30))).await;
            host.crash(Crash::PowerCut);
        }
        grid.heal()?;
        sleep(REACTION_TIME).await;
        anyhow::Ok(())
    };
    ledger.write_during(grid, failure).await?;
    follow_advice(grid, async |_| Ok(())).await?;
    grid.await_health().await?;
    ledger.check(grid, &ledger.acknowledged_before(complete_until), true).await
}

async fn restore(grid: &Grid, ledger: &Ledger, location: &Path, rng: &mut StdRng) -> anyhow::Result<()> {
    std::fs::create_dir(location)?;
    let (operator, location) = (&grid.operator, location.display());
    let (mut complete_until, backup) = (now(), format!("dbBackup {DATABASE} -to {location} -incremental"));
    let backups = async {
        for _ in 0..rng.random_range(1..=3) {
            sleep(Duration::from_secs(1)).await;
            complete_until = now();
            with_kill(grid, rng, async || operator.run(&backup).await.map(drop)).await?;
        }
        anyhow::Ok(())
    };
    ledger.write_during(grid, backups).await?;
    operator.run_with_retries(&format!("dbUnload {DATABASE} -force -wait")).await?;
    operator.run_with_retries(&format!("dbDestroy {DATABASE} -wait")).await?;
    with_kill(grid, rng, async || {
        for command in [format!("dbRestore {DATABASE} -from {location}"), format!("dbOpen {DATABASE}")] {
            let (is_done, output) = operator.try_run(&command).await?;
            ensure!(is_done || output.contains("already"), "{output}");
        }
        Ok(())
    })
    .await?;
    grid.await_health().await?;
    ledger.check(grid, &ledger.acknowledged_before(complete_until), true).await
}

/// Retries `attempt` until it succeeds. One host is killed early on, and restarted.
async fn with_kill(
    grid: &Grid,
    rng: &mut StdRng,
    attempt: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (victim, delay) = (pick(grid.members(), rng), Duration::from_millis(rng.random_range(0..1500)));
    let kill = async {
        sleep(delay).await;
        victim.crash(Crash::Kill);
        sleep(Duration::from_secs(1)).await;
        grid.heal()
    };
    futures::future::try_join(kill, eventually(COMMAND_TIMEOUT, attempt)).await.map(drop)
}

/// The commands in a line of advice, which may join several with ", then".
fn commands(line: &str) -> Vec<String> {
    let Some((_, commands)) = line.split_once("quorate-admin ").filter(|_| !line.contains("check the progress")) else {
        return Vec::new();
    };
    let asks = |command: &str| command.starts_with("dbRevive") || command.contains("-evict");
    commands.split(", then ").map(|command| format!("{command}{}", if asks(command) { " -yes" } else { "" })).collect()
}

/// Runs the advised commands until all replica sets serve again. A command is retried later if `prepare` fails for it.
pub(crate) async fn follow_advice(
    grid: &Grid,
    prepare: impl AsyncFn(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let operator = &grid.operator;
    let follow = async || {
        let status = operator.status().await;
        if let Ok(status) = &status
            && status.open == "open"
            && matches!(status.health.as_str(), "Normal" | "DatabaseImpeded")
            && status.replica_sets.iter().all(|set| set.available)
        {
            return Ok(());
        }
        let status_command = if status.is_ok() { format!("dbStatus {DATABASE}") } else { "mgmtExamine".to_owned() };
        let (_, advice) = operator.try_run(&status_command).await?;
        // These are alternatives: the hosts are replaced afterwards, and a restore would not revive the database.
        let is_needed = |command: &String| !command.starts_with("dbRestore") && !command.starts_with("instanceDelete");
        let is_step = |line: &&str| line.contains("Next:") || line.trim_start().starts_with("quorate-admin ");
        for command in advice.lines().filter(is_step).flat_map(commands).filter(is_needed) {
            prepare(&command).await?;
            operator.try_run(&command).await?;
        }
        anyhow::bail!("{advice}")
    };
    eventually(COMMAND_TIMEOUT, follow).await.context("the advice does not lead back to health")
}
