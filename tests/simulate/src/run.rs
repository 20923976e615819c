//! One run: the episodes of its plan under load, the checks of the histories, and then its disaster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::{join, join_all, try_join, try_join_all};
use quorate_simulator::now;
use quorate_torture::client::Protocol;
use quorate_torture::history::{Clock, RunMetadata};
use quorate_torture::verdict::Verdict;
use quorate_torture::workload::{RunContext, history_file};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::faults::Fault;
use crate::grid::{DATABASE, Grid, IDLE_DATABASE, host_name};
use crate::liveness::{self, Probes};
use crate::observer;
use crate::operations::Operation;
use crate::plan::{self, Episode, Overrides, Plan, pick};

/// No run needs so much simulated time, unless it hangs.
const RUN_MAX: Duration = Duration::from_mins(20);

/// The statistics of a run that has passed, stored in its directory.
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub simulated: Duration,
    pub rare_paths: BTreeMap<String, u64>,
}

impl Summary {
    pub(crate) const FILE: &str = "summary.json";
}

/// Runs a seed and prints its result. Returns whether it has passed.
pub(crate) fn run(seed: u64, overrides: &Overrides, out: Option<PathBuf>, log: Option<&str>) -> anyhow::Result<bool> {
    let plan = Plan::new(seed, overrides)?;
    let mut failpoints = overrides.failpoint.clone();
    failpoints.extend(plan.is_upgraded().then(|| "grid.level=hold".to_owned()));
    quorate_txn::failpoint::arm(&failpoints).map_err(anyhow::Error::msg)?;
    let temporary =
        out.is_none().then(|| tempfile::Builder::new().prefix("quorate-simulate-").tempdir()).transpose()?;
    let directory = out.or(temporary.as_ref().map(|own| own.path().to_owned())).context("a directory was chosen")?;
    std::fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
    let directory = directory.canonicalize()?;
    ensure!(directory.read_dir()?.next().is_none(), "{} is not empty; name another with --out", directory.display());
    println!("Plan: {plan}\nThe log and the histories are in {}", directory.display());
    observer::install(&directory, log)?;

    let own = directory.clone();
    let (result, simulated, network_hash) = quorate_simulator::run(seed, async move || {
        let result = timeout(RUN_MAX, Box::pin(simulate(plan, &own))).await.context("the run hangs").flatten();
        (result, now(), quorate_simulator::trace_hash())
    });
    match result {
        Ok(history_hash) => {
            println!(
                "Passed: {:.1} simulated seconds, trace {:016x}",
                simulated.as_secs_f64(),
                network_hash ^ history_hash
            );
            let summary = Summary { simulated, rare_paths: observer::rare_paths() };
            std::fs::write(directory.join(Summary::FILE), serde_json::to_vec(&summary)?)?;
            Ok(true)
        }
        Err(problem) => {
            println!("FAILED: {problem:#}\nat {:.3} simulated seconds", simulated.as_secs_f64());
            drop(temporary.map(tempfile::TempDir::keep));
            Ok(false)
        }
    }
}

/// Returns a hash of the clients' histories.
async fn simulate(plan: Plan, directory: &Path) -> anyhow::Result<u64> {
    let mut rng = StdRng::seed_from_u64(!plan.seed);
    let grid = Grid::create(plan, directory).await.context("create the grid")?;
    let history_hash = run_workloads(&grid, directory, &mut rng).await?;
    grid.operator.run(&format!("dbVerify {DATABASE}")).await?;
    ensure!(observer::has_checked_raft(), "the trace events of the Raft log no longer reach their checks");
    if grid.plan.has_idle_database {
        for command in ["dbVerify NAME", "dbUnload NAME -force -wait", "dbDestroy NAME -wait"] {
            grid.operator.run(&command.replace("NAME", IDLE_DATABASE)).await?;
        }
    }
    let disaster = grid.plan.disaster;
    tracing::info!("disaster {}", plan::name(&disaster));
    disaster.run(&grid, directory, rng).await.with_context(|| plan::name(&disaster))?;
    Ok(history_hash)
}

async fn run_workloads(grid: &Grid, directory: &Path, rng: &mut StdRng) -> anyhow::Result<u64> {
    let Plan { seed, model, leader_lease, placement, clients, .. } = grid.plan;
    let context = RunContext {
        gateways: grid.gateways.subscribe(),
        settings: quorate_torture::client::Client::settings(model.level(), leader_lease),
        model,
        protocols: vec![Protocol::Simple, Protocol::Prepared, Protocol::Pipelined],
        has_indexes: true,
        clients,
        seed,
        directory: directory.to_owned(),
        stop: CancellationToken::new(),
    };
    placement.prepare(&context).await.context("set the placement")?;
    let mut workloads = Vec::new();
    for kind in &grid.plan.workloads {
        workloads.push((kind.prepare)(&context).await.with_context(|| format!("prepare {}", kind.name))?);
    }
    liveness::create_table(grid).await.context("prepare the probes")?;
    let clock = Clock::default();
    let episodes = async {
        for episode in &grid.plan.episodes {
            // With new sessions: one that a power cut has left half open would wait for its own timeout.
            let probes = Probes::default();
            tokio::select! {
                result = run_episode(grid, episode, &probes, rng) => result.with_context(|| episode.to_string())?,
                () = probes.run(grid) => {}
            }
        }
        context.stop.cancel();
        Ok(clock.now())
    };
    let background = context.stop.run_until_cancelled(placement.keep_moving(&context));
    let working = try_join_all(workloads.into_iter().map(|clients| clients(clock)));
    let (end, _) = try_join(episodes, async { join(working, background).await.0 }).await?;

    let (mut metadata, mut hash) = (RunMetadata { model, end, ..RunMetadata::default() }, 0);
    for kind in &grid.plan.workloads {
        let history = std::fs::read(history_file(directory, kind.name))?;
        metadata.workloads.push((kind.name.to_owned(), history.len() as u64));
        hash = xxhash_rust::xxh3::xxh3_64_with_seed(&history, hash);
    }
    std::fs::write(directory.join(RunMetadata::FILE), serde_json::to_vec(&metadata)?)?;
    let verdict = Verdict::of(directory, None)?;
    ensure!(verdict.is_good(), "{verdict}");
    grid.await_health().await?;
    Ok(hash)
}

async fn run_episode(grid: &Grid, episode: &Episode, probes: &Probes, rng: &mut StdRng) -> anyhow::Result<()> {
    let Episode { faults, is_scattered, operation, length } = episode;
    sleep(Duration::from_millis(rng.random_range(500..1500))).await;
    let victim = pick(grid.members(), rng);
    let is_one_host = !is_scattered
        && operation.is_none_or(Operation::keeps_serving)
        && faults.iter().all(|fault| fault.leaves_others_available(grid.plan.k));
    let mut strikes = Vec::new();
    for fault in faults {
        let victim = if *is_scattered { pick(grid.members(), rng) } else { victim };
        let rng = StdRng::from_rng(rng);
        strikes.push(async move {
            tracing::info!("fault {} at {}", plan::name(fault), host_name(victim));
            fault.inject(grid, victim, rng).await;
        });
    }
    // The faults fall at any point of the operation.
    let delay = Duration::from_millis(operation.map_or(0, |_| rng.random_range(0..1500)));
    let striking = async {
        sleep(delay).await;
        let since = now();
        let checks = async {
            sleep(*length).await;
            if !is_one_host {
                return Ok(());
            }
            if operation.is_none()
                && matches!(faults[..], [fault] if fault.shows_in_status(grid, victim))
                && *length >= liveness::DETECTION_MAX
            {
                liveness::check_status(grid, victim).await?;
            }
            if grid.plan.has_idle_database {
                liveness::check_idle_database(grid, victim).await?;
            }
            probes.check(victim, since)
        };
        tokio::select! {
            result = checks => result?,
            _ = join(join_all(strikes), std::future::pending::<()>()) => {}
        }
        tracing::info!("faults healed");
        grid.heal().map(|()| since)
    };
    let operating = async {
        let Some(operation) = operation else { return Ok(()) };
        tracing::info!("operation {}", plan::name(operation));
        operation.perform(grid, StdRng::from_rng(rng)).await
    };
    let (since, ()) = try_join(striking, operating).await?;
    if faults.iter().copied().any(Fault::rots) {
        // Damage that no scrub has found yet could add up with that of the next episode.
        grid.await_health().await?;
        for _ in 0..150 {
            sleep(Duration::from_millis(100)).await;
            grid.members().iter().for_each(|host| grid.restart(*host));
        }
        println!("Damaged stores and logs repaired so far: {}", observer::repairs());
    }
    grid.await_health().await?;
    if is_one_host {
        // The return of the host must not stop the others either.
        probes.finish_requests().await;
        probes.check(victim, since)?;
    }
    Ok(())
}
