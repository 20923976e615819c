//! The rebuild of an instance whose Raft log is damaged. The log holds all its elements' votes, and cannot be repaired.
//!
//! With `rebuild_if_empty`, the instance asks management to replace it. Only once that is accepted, which shows that
//! other instances have its rows, does it move its files into `damaged/` and start again as an empty instance. The
//! files are removed when the rebuild has ended or needs their space.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_files::{bytes_of, file_context};
use quorate_management::model::ReplicaSet;
use quorate_management::planning::desired_state::DesiredState;
use quorate_management::{Model, Target};
use quorate_platform::{OnPanic, Tasks};
use quorate_raft::log::recorded_damage;
use tokio::time::Instant;

use super::Instance;
use super::directory::{DataDirectory, SET_ASIDE};
use super::port::OperatorPort;
use super::services::Services;

const REMEDY: &str = "The Raft log of this instance is damaged, and cannot be repaired. Replace the instance, and move its \
    data directory aside only after that command has succeeded: quorate-admin instanceReplace HOST.INSTANCE -apply. \
    With rebuild_if_empty = true, the instance does that itself";

/// How long an instance asks for its replacement before it tries to run on its damaged log.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How often a running instance looks for the marker of the damage, and for files that it has set aside.
const TICK: Duration = quorate_raft::IDLE_TICK.saturating_mul(10);

/// The error with which an instance ends if its process should be started again at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// It has found its log damaged while running.
    ToBeReplaced,
    /// Management has replaced it.
    Empty,
}

impl std::fmt::Display for Restart {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the Raft log is damaged: this instance starts again to rebuild itself")
    }
}

impl std::error::Error for Restart {}

impl Instance {
    /// Explains a failed start, and has the instance replaced, if the log is known to be damaged.
    pub(super) async fn after_failed_start(&self, error: anyhow::Error, port: &OperatorPort) -> anyhow::Error {
        if recorded_damage(&self.directory.log()).is_none() {
            return error;
        }
        let replaced = self.request_replacement(port, None).await;
        replaced.err().unwrap_or_else(|| anyhow::anyhow!("{error:#}. {REMEDY}"))
    }

    /// With a damaged log and `rebuild_if_empty`, asks for the replacement of this instance until `patience` is over or
    /// the instance is stopped. Fails with [`Restart::Empty`] once that is accepted.
    pub(super) async fn request_replacement(
        &self,
        port: &OperatorPort,
        patience: Option<Duration>,
    ) -> anyhow::Result<()> {
        let Some(cause) = recorded_damage(&self.directory.log()).filter(|_| self.config.rebuild_if_empty) else {
            return Ok(());
        };
        tracing::warn!(cause, "the Raft log is damaged: asking for the replacement of this instance");
        let (name, mut logged) = (format!("{}.{}", self.spec.host, self.spec.name), String::new());
        let ask = async {
            loop {
                for address in self.contacts(port).await.iter().filter(|address| **address != self.spec.peer_address) {
                    let Err(error) = super::joining::replace(port, address, &name).await else { return };
                    let reason = format!("{error:#}");
                    if !logged.contains(&reason) {
                        tracing::warn!(instance = name, reason, "cannot rebuild this instance yet; will retry");
                        logged += &reason;
                    }
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        tokio::select! {
            () = ask => Err(Restart::Empty.into()),
            () = tokio::time::sleep_until(Instant::now() + patience.unwrap_or_default()), if patience.is_some() => Ok(()),
            () = self.stop.now.cancelled() => Ok(()),
            () = self.stop.drained.cancelled() => Ok(()),
        }
    }
}

/// Watches the log and the files of an earlier, damaged one.
pub(super) struct Watcher {
    running: Arc<Services>,
    directory: Arc<DataDirectory>,
    /// The instance may stop for its replacement. Not if that was refused at this start, or it would stop forever.
    may_restart: bool,
    restarts: Arc<AtomicBool>,
    is_logged: bool,
}

impl Watcher {
    /// Starts the task. It sets `restarts` before it drains the instance.
    pub(super) fn start(
        tasks: &Tasks,
        running: Arc<Services>,
        directory: Arc<DataDirectory>,
        rebuilds: bool,
        restarts: Arc<AtomicBool>,
    ) {
        let may_restart = rebuilds && recorded_damage(&directory.log()).is_none();
        let watcher = Self { running, directory, may_restart, restarts, is_logged: false };
        let tick = |_: &_| quorate_raft::aligned_tick(TICK);
        tasks.every("log_damage_check", OnPanic::EndTask, watcher, tick, |it| Box::pin(async { it.round() }));
    }

    fn round(&mut self) -> anyhow::Result<()> {
        let desired_state = self.running.management.desired_state();
        let model = desired_state.as_ref().and_then(|it| it.model.as_deref());
        if let Some(cause) = recorded_damage(&self.directory.log()) {
            if !std::mem::replace(&mut self.is_logged, true) {
                tracing::error!(cause, "{REMEDY}");
            }
            let stop = &self.running.stop;
            if self.may_restart
                && !stop.drained.is_cancelled()
                && desired_state.as_ref().is_some_and(|it| self.is_dispensable(it))
            {
                self.restarts.store(true, Ordering::Relaxed);
                stop.drained.cancel();
            }
        }
        let aside = self.directory.log().with_file_name(SET_ASIDE);
        match model.filter(|_| aside.exists()) {
            Some(model) => quorate_budget::run_blocking(|| self.remove_if_obsolete(model, &aside)),
            None => Ok(()),
        }
    }

    /// Whether every group keeps its majority without this instance.
    fn is_dispensable(&self, desired_state: &DesiredState) -> bool {
        let Some(model) = &desired_state.model else { return false };
        let own = self.running.membership.instance;
        let is_safe = |set: &ReplicaSet| {
            let members = set.members.iter().map(|member| &model.elements[member]);
            let others = members.filter(|member| member.instance != own && member.is_sound());
            others.count() * 2 > set.members.len()
        };
        let mut loaded = model.databases.values().filter(|it| it.target >= Target::Loaded);
        let managers = Vec::from_iter(desired_state.instances.iter().filter(|instance| instance.management));
        self.running.management.active().is_some()
            && managers.iter().filter(|it| model.instances[&it.number].up && it.number != own).count() * 2
                > managers.len()
            && loaded.all(|database| database.sets.iter().all(is_safe))
    }

    fn remove_if_obsolete(&self, model: &Model, aside: &Path) -> anyhow::Result<()> {
        if model.is_being_rebuilt(self.running.membership.instance)
            && self.running.elements.disk().fits(bytes_of(aside))
        {
            return Ok(());
        }
        std::fs::remove_dir_all(aside).map_err(file_context("remove", aside))?;
        tracing::info!(files = %aside.display(), "removed the files of the replaced instance");
        Ok(())
    }
}
