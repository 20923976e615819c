//! Works on standby databases at the active manager, with one task for the phase of each.
//!
//! A phase ends with a change of the model, which starts the task of the next one. Every step may be repeated, so the
//! next active manager starts the phase again. Errors are shown and retried without a limit: an operator may repair a
//! backup file at any time. The continuous backup's own task does the demotion.

mod promotion;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_backup::{Error, Follower, Name, Origin, Position, Repository, Source as _};
use quorate_data::{BackupSource, Database};
use quorate_management::commands::standby::Change;
use quorate_management::model::backup::{JobKind, Standby};
use quorate_management::model::descriptor::GridDescriptor;
use quorate_management::model::standby::{Phase, StandbyReport};
use quorate_management::{Command, DatabaseNumber, Millis, Model, Reply, Target};
use quorate_platform::Tasks;
use quorate_proto::admin as pb;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::backups::{catch_panic, continuous_source, name_of, open, origin_of, release_holds};
use super::databases::DatabaseRegistry;
use super::panics::END_PROCESS;
use crate::management::group::{ManagementGroup, now_ms};
use crate::management::membership::ManagementMembership;

/// The pause after finding no increment, and after a transient error.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause after an error.
const BACKOFF_MAX: Duration = Duration::from_secs(4);
/// The interval of reports to the model. It is well below the lag that causes a warning.
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// The interval at which the primary's roles and options are read.
const ADOPT_EVERY: Duration = Duration::from_secs(3);
/// The interval at which a standby tells the primary's retention which backups it needs.
const REGISTER_EVERY: Duration = Duration::from_secs(600);
/// After this time, no backup task of a former primary holds an epoch again.
const RELEASE_AFTER: Duration = Duration::from_secs(10);

/// Starts the task that starts and ends the phases' tasks.
pub(super) fn start(tasks: &Tasks, management: &Arc<ManagementMembership>, databases: &Arc<DatabaseRegistry>) {
    let (state, tick) = ((Running::new(), management.clone(), databases.clone()), |_: &_| {
        quorate_raft::aligned_tick(quorate_raft::IDLE_TICK)
    });
    tasks.every("standbys", END_PROCESS, state, tick, |(running, management, databases)| {
        Box::pin(async { reconcile(running, management.active_member(), databases) })
    });
}

/// Keyed by the database and the serial of its phase.
type Running = BTreeMap<(DatabaseNumber, u64), AbortOnDropHandle<()>>;

fn reconcile(running: &mut Running, manager: Option<Arc<ManagementGroup>>, databases: &DatabaseRegistry) {
    let mut before = std::mem::take(running);
    if let Some(manager) = manager {
        let model = manager.last_known();
        for recorded in model.databases.values().filter(|recorded| recorded.target >= Target::Loaded) {
            let standby = recorded.backups.standby.as_ref().filter(|standby| standby.phase != Phase::Demoting);
            let Some((standby, database)) = standby.zip(databases.by_number(recorded.number)) else { continue };
            let key = (recorded.number, standby.serial);
            let task = before.remove(&key).unwrap_or_else(|| {
                let task = StandbyTask {
                    manager: manager.clone(),
                    report: Mutex::new(database.standby_report().unwrap_or_else(|| standby.report.clone())),
                    database,
                    number: recorded.number,
                    origin: origin_of(&model, recorded),
                    grid: model.grid.as_ref().map(|grid| grid.uuid.to_string()).unwrap_or_default(),
                    standby: standby.clone(),
                    began: (Instant::now(), now_ms()),
                    failing_since: Mutex::default(),
                };
                AbortOnDropHandle::new(tokio::spawn(task.run()))
            });
            running.insert(key, task);
        }
    }
    for (number, _) in databases.standbys() {
        if !running.keys().any(|(active, _)| *active == number) {
            databases.by_number(number).iter().for_each(|database| database.set_standby_report(None));
        }
    }
}

/// A page of the rows that a superseded primary has never shipped.
pub(super) async fn unshipped_rows(
    database: &Database,
    origin: &Origin,
    standby: &Standby,
    cursor: &[u8],
) -> Result<pb::DbStandbyReply, Error> {
    if cursor.is_empty() {
        database.set_read_only(standby.serial, true).await?;
    }
    let repository = open(&standby.request.location).await?;
    let (_, epoch) = repository.common_point(origin, database.last_promotion().await?).await?;
    database.unshipped_rows(&epoch, cursor).await
}

/// Proposes a change to a standby, unless the model would refuse it or stay as it is.
pub(super) async fn propose(manager: &ManagementGroup, number: DatabaseNumber, change: Change) -> Result<(), Error> {
    let mut model = Model::clone(&manager.last_known());
    let Some(name) = model.databases.get(&number).map(|database| database.name.clone()) else { return Ok(()) };
    let command = Command::Standby { name, change, at_ms: now_ms() };
    if let Reply::Already { .. } = model.apply(&command).map_err(|refused| Error::Database(refused.to_string()))? {
        return Ok(());
    }
    let proposed = manager.propose(command).await.map_err(|error| Error::Database(error.to_string()))?;
    proposed.map(drop).map_err(|refused| Error::Database(refused.to_string()))
}

/// Identifies a standby at the location of its primary's backups.
pub(super) fn standby_id(model: &Model, number: DatabaseNumber) -> String {
    format!("{}-{number}", model.grid.as_ref().map(|grid| grid.uuid).unwrap_or_default())
}

fn millis(time_ms: u64) -> Millis {
    Millis::try_from(time_ms).unwrap_or(Millis::MAX)
}

fn decode_description(stored: Option<Vec<u8>>) -> Result<Option<GridDescriptor>, Error> {
    let decoded = stored.map(|bytes| GridDescriptor::decode(&bytes)).transpose();
    decoded.map_err(|error| Error::Damaged(format!("with the description of the primary's grid ({error})")))
}

/// The work for one phase.
struct StandbyTask {
    manager: Arc<ManagementGroup>,
    database: Arc<Database>,
    number: DatabaseNumber,
    origin: Origin,
    /// The UUID of this grid.
    grid: String,
    standby: Standby,
    began: (Instant, Millis),
    /// The first failure of the location since a forced promotion last applied an increment.
    failing_since: Mutex<Option<Instant>>,
    report: Mutex<StandbyReport>,
}

impl StandbyTask {
    async fn run(self) {
        let outcome = tokio::select! {
            outcome = self.run_with_retries() => outcome,
            never = self.record_reports() => never,
        };
        // The task is aborted once the model has the next phase.
        loop {
            if let Err(error) = propose(&self.manager, self.number, outcome.clone()).await {
                tracing::debug!(database = self.number, %error, "the end of a standby's phase is recorded later");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn run_with_retries(&self) -> Change {
        let mut pause = POLL_INTERVAL;
        loop {
            let error = match catch_panic(self.attempt()).await {
                Ok(outcome) => return outcome,
                Err(error) => error,
            };
            let (why, is_stopped) = (error.to_string(), !error.is_transient());
            let before = self.report.lock().clone();
            if is_stopped && before.error.as_ref() != Some(&why) {
                tracing::warn!(database = self.number, ?why, "the standby has stopped");
            }
            // A stopped standby stays so until it makes progress.
            if is_stopped || !before.is_stopped {
                self.update_report(|report| (report.error, report.is_stopped) = (Some(why), is_stopped));
            }
            pause = if before.error.is_none() { POLL_INTERVAL } else { (pause * 2).min(BACKOFF_MAX) };
            tokio::time::sleep(pause).await;
        }
    }

    /// Keeps the model's copy of the report recent, so that every instance can warn.
    async fn record_reports(&self) -> ! {
        let (mut recorded, mut at) = (self.standby.report.clone(), Instant::now());
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let report = self.report.lock().clone();
            let is_urgent =
                report.is_stopped != recorded.is_stopped || (report.applied_ms == 0) != (recorded.applied_ms == 0);
            if is_urgent || (report != recorded && at.elapsed() >= REPORT_EVERY) {
                let change = Change::Report { serial: self.standby.serial, report: report.clone() };
                if propose(&self.manager, self.number, change).await.is_ok() {
                    (recorded, at) = (report, Instant::now());
                }
            }
        }
    }

    fn update_report(&self, change: impl FnOnce(&mut StandbyReport)) {
        let report = &mut *self.report.lock();
        change(report);
        self.database.set_standby_report(Some(report.clone()));
    }

    fn report_position(&self, position: &Position, current_ms: u64) {
        self.update_report(|report| {
            let applied_ms = millis(position.name.time_ms);
            let known = if report.applied_ms == applied_ms { report.current_ms } else { 0 };
            (report.applied_ms, report.current_ms) = (applied_ms, millis(current_ms).max(known));
        });
    }

    fn report_success(&self) {
        self.update_report(|report| (report.error, report.is_stopped) = (None, false));
    }

    /// Returns the change that ends the phase.
    async fn attempt(&self) -> Result<Change, Error> {
        match self.standby.phase {
            Phase::Following => self.follow().await?,
            Phase::Promoting { is_forced } => self.promote(is_forced).await,
            Phase::Resuming => self.resume().await,
            Phase::Superseded | Phase::Rejoining => self.rejoin().await,
            Phase::Demoting => std::future::pending().await,
        }
    }

    async fn open(&self) -> Result<Repository, Error> {
        open(&self.standby.request.location).await
    }

    fn id(&self) -> String {
        standby_id(&self.manager.last_known(), self.number)
    }

    /// The source of the continuous backup that this database has run, or will run.
    fn source(&self) -> BackupSource<'_> {
        continuous_source(&self.database, self.origin.clone(), &self.standby.request.location)
    }

    /// The backup that the database equals. For a new standby, this waits until its first copy is restored.
    async fn position(&self) -> Result<Position, Error> {
        let is_copying = || {
            let model = self.manager.last_known();
            model.databases.get(&self.number).is_none_or(|database| database.backups.incomplete().is_some())
        };
        if !is_copying()
            && let Some(position) = self.database.standby_position().await?
        {
            return Ok(position);
        }
        let (model, repository) = (self.manager.last_known(), self.open().await?);
        let mut jobs = model.databases.get(&self.number).into_iter().flat_map(|database| &database.backups.jobs);
        let copied =
            jobs.find_map(|job| if let JobKind::Restore(name) = &job.request.kind { Some(name) } else { None });
        let copied = name_of(copied.ok_or_else(|| Error::Discontinued("its first copy is unknown".to_owned()))?)?;
        // The restore reads the whole chain, although the primary may begin a newer one meanwhile.
        let manifest = repository.manifest(copied).await?;
        let (first, mut registered) = (Name { sequence: manifest.first_sequence(), ..copied }, None::<Instant>);
        while registered.is_none() || is_copying() {
            if registered.is_none_or(|at| at.elapsed() >= REGISTER_EVERY) {
                repository.put_follower(&self.id(), Some(first)).await?;
                registered = Some(Instant::now());
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        quorate_txn::failpoint::hit("standby.copied");
        self.database.begin_following(self.standby.serial, Position::of(&manifest)).await?;
        let position = self.database.standby_position().await?;
        position.ok_or_else(|| Error::Database("the role of the database has just changed".to_owned()))
    }

    async fn follow(&self) -> Result<!, Error> {
        let mut position = self.position().await?;
        // An unreachable location must not hide how far the standby is.
        let repository = async {
            let repository = self.open().await?;
            repository.put_follower(&self.id(), Some(position.name)).await?;
            self.adopt_description(&repository).await.map(|()| repository)
        };
        let repository = repository.await;
        self.report_position(&position, position.name.time_ms);
        let repository = repository?;
        let mut follower = Follower::new(repository.clone(), self.origin.identity.clone());
        if self.report.lock().error.is_some() {
            follower.note_failure();
        }
        let (mut registered, mut adopted, mut is_released) = (Instant::now(), Instant::now(), false);
        loop {
            let batch = follower.poll(&position, false).await?;
            if let Some(batch) = &batch {
                self.database.apply_batch(batch).await?;
                follower.note_success();
                position = batch.end.clone();
            }
            self.report_position(&position, follower.current_ms(&position));
            self.report_success();
            if adopted.elapsed() >= ADOPT_EVERY {
                self.adopt_description(&repository).await?;
                adopted = Instant::now();
            }
            if registered.elapsed() >= REGISTER_EVERY {
                repository.put_follower(&self.id(), Some(position.name)).await?;
                registered = Instant::now();
            }
            if !is_released && self.began.0.elapsed() >= RELEASE_AFTER {
                release_holds(self.source()).await?;
                is_released = true;
            }
            if batch.is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Takes over the roles and options that the primary has stored last.
    async fn adopt_description(&self, repository: &Repository) -> Result<(), Error> {
        let stored = match repository.description().await {
            // The primary has replaced it since the listing.
            Err(Error::Missing(_)) => repository.description().await,
            read => read,
        };
        let Some(description) = decode_description(stored?)? else { return Ok(()) };
        let change = Change::Adopt { serial: self.standby.serial, description: Box::new(description) };
        propose(&self.manager, self.number, change).await
    }

    /// Stops the writers of a superseded primary, and keeps what it needs to rejoin until an operator asks for that.
    async fn rejoin(&self) -> Result<Change, Error> {
        let serial = self.standby.serial;
        self.database.set_read_only(serial, true).await?;
        let repository = self.open().await?;
        // A demotion that was interrupted near its end has shipped everything.
        while self.database.standby_position().await?.is_none() {
            let own = self.database.last_promotion().await?;
            let (position, epoch) = repository.common_point(&self.origin, own).await?;
            self.report_position(&position, position.name.time_ms);
            if !self.source().hold(&[&epoch]).await? {
                return Err(Error::Discontinued("the rows at the time of the promotion are no longer kept".to_owned()));
            }
            repository.put_follower(&self.id(), Some(position.name)).await?;
            self.report_success();
            match self.standby.phase {
                Phase::Rejoining => self.database.rejoin(serial, position, &epoch).await?,
                _ => tokio::time::sleep(REGISTER_EVERY).await,
            }
        }
        quorate_txn::failpoint::hit("standby.rejoined");
        let shipped = decode_description(repository.description_of(&self.grid).await?)?;
        Ok(Change::Joined { serial, roles: shipped.into_iter().flat_map(|it| it.grid.roles.into_keys()).collect() })
    }
}
