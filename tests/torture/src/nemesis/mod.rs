//! The fault schedule. Each cycle has a pause, an episode of faults, and healing until the grid is healthy.
//!
//! The order, length and targets of the episodes depend only on the seed. An episode that has begun is always healed.

mod fault;

use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

pub use fault::{Fault, Faults};

use crate::grid::Grid;
use crate::history::{Clock, Episode};

/// The time limit for a user's fault command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A kind of episode, for a target of type `T`.
pub(crate) trait FaultInjector<T> {
    fn name(&self) -> String;

    /// Injects a fault, reports it, and returns after `hold`. `victim` is an arbitrary number that selects the target.
    async fn inject(
        &self,
        target: &mut T,
        victim: u16,
        hold: impl Future<Output = ()>,
        rng: &mut StdRng,
    ) -> anyhow::Result<String>;

    /// Heals the fault, and returns when the target has recovered.
    async fn heal(&self, target: &mut T, victim: u16) -> anyhow::Result<()>;
}

/// The pace of episodes.
pub(crate) struct Nemesis {
    pub(crate) seed: u64,
    /// The mean length of an episode; a rest is half as long.
    pub(crate) length: Duration,
    pub(crate) clock: Clock,
    /// After a cancellation, no new episode begins.
    pub(crate) stop: CancellationToken,
    /// After a cancellation, the episode in progress is still healed.
    pub(crate) interrupted: CancellationToken,
}

impl Nemesis {
    /// Runs all `injectors` in turn, reshuffled for each round. Fails at the first fault that cannot be injected or
    /// healed.
    pub(crate) async fn run<T>(
        &self,
        target: &mut T,
        injectors: &[impl FaultInjector<T>],
        episodes: &mut Vec<Episode>,
    ) -> anyhow::Result<()> {
        let (mut rng, mut round) = (StdRng::seed_from_u64(self.seed), Vec::new());
        while self.stop.run_until_cancelled(tokio::time::sleep(self.length / 2)).await.is_some() {
            if round.is_empty() {
                round.extend(injectors);
                round.shuffle(&mut rng);
            }
            let Some(injector) = round.pop() else { continue };
            let (name, victim, length) =
                (injector.name(), rng.random(), self.length.mul_f64(rng.random_range(0.25..1.75)));
            let begin = self.clock.now();
            let hold = async {
                self.interrupted.run_until_cancelled(tokio::time::sleep(length)).await;
            };
            let struck = injector.inject(target, victim, hold, &mut StdRng::from_rng(&mut rng)).await;
            let (end, detail) = (self.clock.now(), struck.as_ref().cloned().unwrap_or_default());
            crate::progress::print_progress(format_args!("{:7.1} s  {name}: {detail}", crate::history::seconds(begin)));
            let healed = injector.heal(target, victim).await;
            episodes.push(Episode {
                name: name.clone(),
                detail,
                begin,
                end,
                recovered: healed.is_ok().then(|| self.clock.now()),
            });
            struck.with_context(|| format!("{name} could not strike"))?;
            healed.with_context(|| format!("no recovery from {name}"))?;
        }
        Ok(())
    }
}

impl FaultInjector<Grid> for Faults {
    fn name(&self) -> String {
        self.to_string()
    }

    async fn inject(
        &self,
        grid: &mut Grid,
        victim: u16,
        hold: impl Future<Output = ()>,
        rng: &mut StdRng,
    ) -> anyhow::Result<String> {
        let (victim, mut descriptions) = (usize::from(victim) % grid.size() + 1, Vec::new());
        for fault in self.iter() {
            descriptions.push(fault.inject(grid, victim, &mut StdRng::from_rng(rng)).await?);
        }
        tokio::select! {
            () = hold => {}
            () = fault::flap(grid, victim, rng), if self.has(Fault::Flap) => {}
        }
        Ok(descriptions.join("; "))
    }

    async fn heal(&self, grid: &mut Grid, victim: u16) -> anyhow::Result<()> {
        grid.heal().await?;
        for fault in self.iter().rev() {
            fault.repair(grid, usize::from(victim) % grid.size() + 1).await?;
        }
        grid.settle().await
    }
}

/// A user-defined fault: its name, and the `sh` commands that inject and heal it.
impl FaultInjector<()> for [String; 3] {
    fn name(&self) -> String {
        self[0].clone()
    }

    async fn inject(
        &self,
        (): &mut (),
        victim: u16,
        hold: impl Future<Output = ()>,
        _: &mut StdRng,
    ) -> anyhow::Result<String> {
        shell(&self[1], victim).await?;
        hold.await;
        Ok(format!("VICTIM={victim}"))
    }

    async fn heal(&self, (): &mut (), victim: u16) -> anyhow::Result<()> {
        shell(&self[2], victim).await
    }
}

async fn shell(line: &str, victim: u16) -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new("sh");
    // Ctrl-C must not cut a healing short.
    command
        .args(["-c", line])
        .env("VICTIM", victim.to_string())
        .stdin(std::process::Stdio::null())
        .process_group(0)
        .kill_on_drop(true);
    let status = tokio::time::timeout(COMMAND_TIMEOUT, command.status())
        .await
        .with_context(|| format!("its command took over {COMMAND_TIMEOUT:?}"))??;
    ensure!(status.success(), "its command ended with {status}");
    Ok(())
}
