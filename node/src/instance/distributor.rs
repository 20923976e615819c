//! The active manager's work inside databases: brings their distribution maps to the goals in the model, and releases
//! old transaction outcomes.
//!
//! A task need not be the only one for its goal, or end cleanly: the next active manager resumes from the stored state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use quorate_data::Database;
use quorate_levels::Feature;
use quorate_management::commands::distribution::Change;
use quorate_management::model::distribution::Progress;
use quorate_management::model::lifecycle::Target;
use quorate_management::model::{self, DatabaseNumber};
use quorate_management::planning::planner::{self, NextStep};
use quorate_management::{Command, Model};
use quorate_platform::Tasks;
use quorate_txn::distribution::{Goal, MoveObserver, Phase};
use quorate_txn::traits::SetRouter as _;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::backups::Backups;
use super::databases::DatabaseRegistry;
use super::panics::{self, END_PROCESS};
use crate::management::group::{ManagementGroup, now_ms};
use crate::management::membership::ManagementMembership;

/// The polling interval for the model, and the pause between two attempts at a goal.
const POLL_INTERVAL: Duration = quorate_raft::IDLE_TICK;

/// The pause after a panic. It is long, because each panic is logged.
const PANIC_BACKOFF: Duration = Duration::from_secs(30);

/// The number of releases of outcomes per retention period.
const RELEASES_PER_RETENTION: u32 = 10;

/// The tasks of the distribution goals.
pub(crate) struct Distributor {
    backups: Arc<Backups>,
    tasks: Mutex<BTreeMap<DatabaseNumber, RunningGoal>>,
}

/// A goal's state, and the task that works on it.
type RunningGoal = (Arc<GoalTask>, AbortOnDropHandle<()>);

/// The work for one goal.
struct GoalTask {
    manager: Arc<ManagementGroup>,
    database: Arc<Database>,
    backups: Arc<Backups>,
    number: DatabaseNumber,
    version: u64,
    goal_progress: Mutex<GoalProgress>,
}

#[derive(Default)]
struct GoalProgress {
    progress: Progress,
    /// Set while rows are copied or deleted.
    timed: Option<TimedPhase>,
    throttle: Throttle,
}

/// A phase whose remaining time is estimated.
struct TimedPhase {
    phase: Phase,
    /// Its start, shifted by the time spent paused.
    since: Instant,
    rows_done: u64,
}

impl GoalProgress {
    fn begin_timing(&mut self, phase: Phase) {
        // Several sets purge at once, and each announces the phase.
        if phase == Phase::Purging && self.timed.as_ref().is_some_and(|timed| timed.phase == phase) {
            return;
        }
        let is_timed = matches!(phase, Phase::Copying | Phase::Purging);
        self.timed = is_timed.then(|| TimedPhase { phase, since: Instant::now(), rows_done: 0 });
        self.progress.seconds_left = None;
    }

    /// Adds the rows and bytes that the current phase has copied or deleted.
    fn add(&mut self, rows: u64, bytes: u64) {
        let GoalProgress { progress, timed: Some(timed), .. } = self else { return };
        timed.rows_done += rows;
        let remaining = if timed.phase == Phase::Copying {
            (progress.rows_done, progress.bytes_done) = (progress.rows_done + rows, progress.bytes_done + bytes);
            // Rows may have been inserted since they were counted.
            progress.rows = progress.rows.max(progress.rows_done);
            Some(progress.rows - progress.rows_done)
        } else {
            // The copied rows are those to delete. Their number is unknown if another instance has copied them.
            progress.rows_done.checked_sub(timed.rows_done)
        };
        progress.seconds_left = remaining.and_then(|remaining| seconds_left(timed.since, timed.rows_done, remaining));
    }
}

/// Keeps work within a bandwidth.
#[derive(Default)]
pub(super) struct Throttle {
    next_allowed: Option<Instant>,
}

impl Throttle {
    /// Charges `bytes`, and returns when the work may continue at `bandwidth` bytes per second. 0 is no limit.
    pub(super) fn charge(&mut self, bytes: u64, bandwidth: u64) -> Instant {
        let now = Instant::now();
        let cost =
            if bandwidth == 0 { Duration::ZERO } else { Duration::from_secs_f64(bytes as f64 / bandwidth as f64) };
        *self.next_allowed.insert((self.next_allowed.unwrap_or(now) + cost).max(now))
    }
}

/// The time for the `remaining` rows, at the rate of the rows that were `done` since an instant.
pub(super) fn seconds_left(since: Instant, done: u64, remaining: u64) -> Option<u64> {
    (done > 0).then(|| (since.elapsed().as_secs_f64() * remaining as f64 / done as f64).ceil() as u64)
}

impl Distributor {
    /// The progress of a database's goal, if this instance works on it.
    pub(crate) fn progress(&self, database: &model::Database) -> Option<Progress> {
        let version = database.distribution.goal.as_ref()?.version;
        let tasks = self.tasks.lock();
        let (goal_task, _) = tasks.get(&database.number).filter(|(goal_task, _)| goal_task.version == version)?;
        Some(goal_task.goal_progress.lock().progress.clone())
    }

    /// Starts the task that starts and ends the goals' tasks, and the task that releases outcomes after `retention`.
    pub(crate) fn start(
        tasks: &Tasks,
        management: &Arc<ManagementMembership>,
        databases: &Arc<DatabaseRegistry>,
        backups: &Arc<Backups>,
        retention: Duration,
    ) -> Arc<Self> {
        let this = Arc::new(Self { backups: backups.clone(), tasks: Mutex::default() });
        // The goals' tasks must end with this one, although other references to `this` remain.
        let guard = scopeguard::guard(this.clone(), |this| this.tasks.lock().clear());
        let (state, tick) =
            ((guard, management.clone(), databases.clone()), |_: &_| quorate_raft::aligned_tick(POLL_INTERVAL));
        tasks.every("distribution", END_PROCESS, state, tick, |(this, management, databases)| {
            Box::pin(async { this.reconcile(management.active_member(), databases) })
        });

        let (state, tick) = ((0, management.clone(), databases.clone()), move |_: &_| {
            tokio::time::sleep(retention / RELEASES_PER_RETENTION)
        });
        tasks.every("outcome_release", END_PROCESS, state, tick, move |(round, management, databases)| {
            *round = (*round + 1) % RELEASES_PER_RETENTION;
            let release = release_outcomes(management, databases, retention, *round == 0);
            // The panic hook logs a panic, and the next round retries.
            Box::pin(async { panics::catch(release).await.unwrap_or(Err(())) })
        });
        this
    }

    /// Starts a task for each goal that has none, and aborts all other tasks.
    fn reconcile(&self, manager: Option<Arc<ManagementGroup>>, databases: &DatabaseRegistry) {
        let mut tasks = self.tasks.lock();
        let mut before = std::mem::take(&mut *tasks);
        let Some(manager) = manager else { return };
        for (recorded, database) in loaded(&manager.last_known(), databases) {
            let Some(goal) = &recorded.distribution.goal else { continue };
            let (number, version) = (recorded.number, goal.version);
            let work =
                before.remove(&number).filter(|(goal_task, _)| goal_task.version == version).unwrap_or_else(|| {
                    let goal_task = Arc::new(GoalTask {
                        manager: manager.clone(),
                        database,
                        backups: self.backups.clone(),
                        number,
                        version,
                        goal_progress: Mutex::default(),
                    });
                    let counts = |set: &u32| recorded.distribution.is_recovering() || recorded.map.slots.contains(set);
                    let mut from: Vec<_> = recorded.sets.iter().map(|set| set.id).filter(counts).collect();
                    from.sort_by_key(|set| recorded.distribution.survivors.get(set));
                    let work = goal_task
                        .clone()
                        .retry_after_panics(recorded.name.clone(), Goal { version, slots: goal.slots.clone(), from });
                    (goal_task, AbortOnDropHandle::new(tokio::spawn(work)))
                });
            tasks.insert(number, work);
        }
    }
}

/// The databases that should be loaded, once this instance's desired state includes all their lost sets.
fn loaded<'m>(model: &'m Model, databases: &DatabaseRegistry) -> Vec<(&'m model::Database, Arc<Database>)> {
    let wanted = model.databases.values().filter(|recorded| matches!(recorded.target, Target::Loaded | Target::Open));
    let found = wanted.filter_map(|recorded| Some((recorded, databases.find(&recorded.name)?)));
    found
        .filter(|(recorded, database)| {
            database.router().set_replacements().len() == recorded.distribution.set_replacements.len()
        })
        .collect()
}

/// A database of one replica set keeps outcomes only from when it had more. A release would wake it if it is idle, so
/// it takes part only in a round `for_all`.
async fn release_outcomes(
    management: &ManagementMembership,
    databases: &DatabaseRegistry,
    retention: Duration,
    for_all: bool,
) -> Result<(), ()> {
    let Some(model) = management.active_member().map(|manager| manager.last_known()) else { return Ok(()) };
    let mut result = Ok(());
    for (recorded, database) in
        loaded(&model, databases).into_iter().filter(|_| model.level >= Feature::Redistribution.level())
    {
        let sets: Vec<_> = recorded.sets.iter().map(|set| set.id).collect();
        if (for_all || sets.len() > 1)
            && let Err(error) = database.release_outcomes(&sets, retention).await
        {
            tracing::debug!(database = recorded.name, %error, "keeping transaction outcomes until all replica sets \
                 respond");
            result = Err(());
        }
    }
    result
}

impl GoalTask {
    /// A goal has no failed state, since slots may be half moved: it shows the panic and starts again.
    async fn retry_after_panics(self: Arc<Self>, name: String, goal: Goal) {
        while let Err(panic) = panics::catch(self.clone().run(name.clone(), goal.clone())).await {
            self.set_state(format!("waiting: {panic}"));
            tokio::time::sleep(PANIC_BACKOFF).await;
        }
    }

    async fn run(self: Arc<Self>, name: String, goal: Goal) {
        quorate_txn::failpoint::hit("job.distribution");
        let mut logged = String::new();
        let notes = loop {
            self.throttle(0, 0).await;
            match self.database.reach_distribution_goal(&goal, &*self).await {
                Ok(Some(notes)) => break notes,
                Ok(None) => self.set_state("the stored map is newer than this goal".to_owned()),
                Err(why) => {
                    self.set_state(format!("waiting: {why}"));
                    // Log each reason once: a set may be down for days.
                    if why != logged {
                        tracing::info!(database = name, why = ?why, "retrying the distribution");
                        logged = why;
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.set_state("finishing".to_owned());
        if quorate_txn::failpoint::should_pause("distribution.reached") {
            std::future::pending::<()>().await;
        }
        // The task is aborted once the model no longer has this goal.
        loop {
            let model = self.manager.last_known();
            if model.databases.get(&self.number).is_some_and(|database| model.replacements(database).next().is_some()) {
                self.set_state(match planner::next(&model, now_ms()) {
                    NextStep::Wait(why) => format!("moving elements: {why}"),
                    NextStep::Do(_) | NextStep::Done => "moving elements".to_owned(),
                });
            } else {
                let change = Change::Reached { version: self.version, notes: notes.clone() };
                // The database may have been renamed since the work began.
                let name = model.databases.get(&self.number).map_or(&name, |database| &database.name);
                let recorded =
                    self.manager.propose(Command::Distribute { name: name.clone(), change, at_ms: now_ms() }).await;
                tracing::info!(
                    database = name,
                    version = self.version,
                    recorded = recorded.is_ok(),
                    "the distribution is complete"
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn set_state(&self, state: String) {
        self.goal_progress.lock().progress.state = state;
    }

    /// Whether the goal is paused, and its bandwidth limit in bytes per second.
    fn limits(&self) -> (bool, u64) {
        let model = self.manager.last_known();
        let distribution = model.databases.get(&self.number).map(|database| &database.distribution);
        distribution.map_or((false, 0), |distribution| (distribution.paused, distribution.bandwidth))
    }
}

#[async_trait]
impl MoveObserver for GoalTask {
    fn enter_phase(&self, phase: Phase) {
        let mut goal_progress = self.goal_progress.lock();
        goal_progress.begin_timing(phase);
        let progress = &mut goal_progress.progress;
        let number = |set| self.database.router().number_of(set).unwrap_or(set);
        progress.state = match phase {
            Phase::Waiting(set) => format!("waiting for replica set {}", number(set)),
            Phase::InDoubt(set) => {
                format!(
                    "waiting for in-doubt transactions in replica set {}, and for their other participants",
                    number(set)
                )
            }
            Phase::Switching => "changing the map".to_owned(),
            Phase::Counting(rows) => {
                (progress.rows, progress.rows_done) = (rows, 0);
                "counting rows".to_owned()
            }
            Phase::Copying => "copying rows".to_owned(),
            Phase::Purging => "deleting rows that have moved".to_owned(),
            Phase::Repairing => "repairing indexes".to_owned(),
        };
    }

    fn is_throttling(&self) -> bool {
        self.limits() != (false, 0)
    }

    fn has_backups(&self) -> bool {
        !Backups::shipping(&self.manager.last_known(), self.number).is_empty()
    }

    async fn await_backups(&self) {
        self.set_state("waiting for the continuous backup".to_owned());
        self.backups.await_shipping(|| self.manager.last_known(), self.number).await;
    }

    async fn throttle(&self, rows: u64, bytes: u64) {
        let (_, bandwidth) = self.limits();
        let paid_until = {
            let mut goal_progress = self.goal_progress.lock();
            goal_progress.add(rows, bytes);
            goal_progress.throttle.charge(bytes, bandwidth)
        };
        tokio::time::sleep_until(paid_until).await;
        while self.limits().0 {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.goal_progress.lock().timed.iter_mut().for_each(|timed| timed.since += POLL_INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn copying_and_purging_each_estimate_their_remaining_time() {
        let mut goal = GoalProgress::default();
        goal.progress.rows = 1000;
        let mut work = async |phase, seconds, rows| {
            goal.begin_timing(phase);
            tokio::time::advance(Duration::from_secs(seconds)).await;
            goal.add(rows, 0);
            (goal.progress.rows_done, goal.progress.seconds_left)
        };
        assert_eq!(work(Phase::Copying, 1, 250).await, (250, Some(3)));
        assert_eq!(work(Phase::Copying, 3, 750).await, (1000, Some(0)));
        assert_eq!(work(Phase::Switching, 5, 0).await, (1000, None));
        assert_eq!(work(Phase::Purging, 2, 100).await, (1000, Some(18)));
        assert_eq!(work(Phase::Purging, 2, 400).await, (1000, Some(4)));
        assert_eq!(work(Phase::Purging, 2, 501).await, (1000, None));
    }
}
