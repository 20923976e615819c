//! Runs backups and restores at the active manager, with one task for each open job in the model.
//!
//! A task need not be the only one for its job, or end cleanly: the next active manager resumes from the state of the
//! location and the database. Transient errors are shown and retried without a limit. Any other error, or a panic, ends
//! the job.

mod standbys;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use quorate_backup::{
    BackupWriter, Chain, ConcurrentFulls, Epoch, Error, JobMonitor, Kind, Loaders, Losses, Manifest, Name, Origin,
    Repository, Retention, Source as _,
};
use quorate_data::{BackupSource, Database, RestoreDestination, TableSelection};
use quorate_levels::Feature;
use quorate_management::commands::backup::Change;
use quorate_management::model::backup::{BackupLocation, CompletedBackup, Job, JobKind, Progress, State};
use quorate_management::model::backup_identity::DatabaseIdentity;
use quorate_management::model::descriptor::GridDescriptor;
use quorate_management::model::options::Locale;
use quorate_management::{Command, DatabaseNumber, Millis, Model, Target};
use quorate_platform::Tasks;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::databases::DatabaseRegistry;
use super::distributor::{Throttle, seconds_left};
use super::downloads::LeaderLoads;
use super::panics::{self, END_PROCESS};
use super::uploads::LeaderUploads;
use crate::management::group::{ManagementGroup, now_ms};
use crate::management::membership::ManagementMembership;

/// The polling interval for the model, and the first pause after a failure.
const POLL_INTERVAL: Duration = quorate_raft::IDLE_TICK;
/// The longest pause after a failure.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The minimum time between the starts of two continuous backups.
const SHIP_EVERY: Duration = Duration::from_secs(1);
/// The interval at which continuous backups are reported to the model. Every instance writes each report to disk.
const REPORT_EVERY: Duration = Duration::from_secs(60);
/// A job that fails for this long without progress causes a warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The tasks of the open jobs.
#[derive(Default)]
pub(crate) struct Backups {
    /// Keyed by the run, and by whether the job is being cancelled.
    tasks: Mutex<BTreeMap<(u64, bool), RunningJob>>,
}

type RunningJob = (Arc<JobTask>, AbortOnDropHandle<()>);

/// The work for one job.
struct JobTask {
    manager: Arc<ManagementGroup>,
    database: Arc<Database>,
    number: DatabaseNumber,
    name: String,
    origin: Origin,
    job: Job,
    progress: Mutex<Progress>,
    /// When the attempt began or was resumed, and the rows done before that.
    rate_start: Mutex<(Instant, u64)>,
    throttle: Mutex<Throttle>,
    failure: Mutex<Option<Failure>>,
    /// Has the progress and the throttle of a continuous job's concurrent full backups.
    full_monitor: Option<Box<JobTask>>,
}

/// A series of failed attempts.
struct Failure {
    since: Instant,
    why: String,
    /// The most rows that an attempt has processed. An attempt that processes more ends the series.
    rows: u64,
}

/// Opens the repository at a location.
pub(super) async fn open(place: &BackupLocation) -> Result<Repository, Error> {
    Repository::open(&place.location, &place.database, place.key_file.as_deref()).await
}

/// Runs work on a repository, and turns a panic in it into an error.
pub(super) async fn catch_panic<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    panics::catch(work).await.unwrap_or_else(|panic| Err(Error::Internal(panic.0)))
}

/// Parses a backup's name as the model stores it.
pub(super) fn name_of(backup: &str) -> Result<Name, Error> {
    backup.parse().map_err(|()| Error::Missing(backup.to_owned()))
}

/// The identity of a database in its backups. A locale other than the default follows after a space, as JSON, because a
/// restore needs it before the database is defined. Neither ever changes.
pub(super) fn origin_of(model: &Model, database: &quorate_management::model::Database) -> Origin {
    let mut identity = DatabaseIdentity::of(model, database).to_string();
    if !database.options.locale.is_default() {
        identity += &format!(" {}", serde_json::json!(database.options.locale));
    }
    Origin { identity, lineage: database.backups.lineage }
}

/// The source of a continuous backup. The backups to one location share a hold on epochs.
pub(super) fn continuous_source<'a>(
    database: &'a Database,
    origin: Origin,
    place: &BackupLocation,
) -> BackupSource<'a> {
    BackupSource { database, origin, hold: xxhash_rust::xxh3::xxh3_64(place.location.as_bytes()), is_continuous: true }
}

/// The source of the full backups that run beside the increments of this one.
fn concurrent_source(source: BackupSource<'_>) -> BackupSource<'_> {
    BackupSource { hold: source.hold.wrapping_add(1), is_continuous: false, ..source }
}

/// Releases the epochs that the backups to a location hold.
pub(super) async fn release_holds(source: BackupSource<'_>) -> Result<(), Error> {
    source.hold(&[]).await?;
    concurrent_source(source).hold(&[]).await.map(drop)
}

/// The identity of the database that was backed up.
pub(super) fn identity_of(origin: &Origin) -> Option<DatabaseIdentity> {
    DatabaseIdentity::parse(origin.identity.split(' ').next()?)
}

/// The locale of the database that was backed up.
pub(super) fn locale_of(origin: &Origin) -> Result<Locale, String> {
    let Some((_, locale)) = origin.identity.split_once(' ') else { return Ok(Locale::default()) };
    serde_json::from_str(locale).map_err(|error| format!("the locale in the backup's manifest is damaged: {error}"))
}

impl Backups {
    /// The progress of a job, if it runs on this instance.
    pub(crate) fn progress(&self, run: u64) -> Option<Progress> {
        let job_task = self.tasks.lock().get(&(run, false))?.0.clone();
        let own = job_task.progress.lock().clone();
        let full = job_task.full_monitor.as_ref().map(|monitor| monitor.progress.lock().clone());
        Some(match full.filter(|full| full.epoch != 0) {
            Some(full) => Progress { last_good: own.last_good, waiting: own.waiting, ..full },
            None => own,
        })
    }

    /// Starts the task that starts and ends the jobs' tasks.
    pub(crate) fn start(
        tasks: &Tasks,
        management: &Arc<ManagementMembership>,
        databases: &Arc<DatabaseRegistry>,
    ) -> Arc<Self> {
        let this = Arc::new(Self::default());
        // The jobs' tasks must end with this one, although other references to `this` remain.
        let guard = scopeguard::guard(this.clone(), |this| this.tasks.lock().clear());
        let (state, tick) =
            ((guard, management.clone(), databases.clone()), |_: &_| quorate_raft::aligned_tick(POLL_INTERVAL));
        tasks.every("backups", END_PROCESS, state, tick, |(this, management, databases)| {
            Box::pin(async { this.reconcile(management.active_member(), databases) })
        });
        this
    }

    /// Starts a task for each open job that has none, and aborts all other tasks.
    fn reconcile(&self, manager: Option<Arc<ManagementGroup>>, databases: &DatabaseRegistry) {
        let mut tasks = self.tasks.lock();
        let mut before = std::mem::take(&mut *tasks);
        let Some(manager) = manager else { return };
        let model = manager.last_known();
        for recorded in model.databases.values().filter(|recorded| recorded.target != Target::Destroyed) {
            for job in recorded.backups.jobs.iter().filter(|job| job.is_open()) {
                let is_cancelling = matches!(job.state, State::Cancelling | State::Forgetting);
                if job.request.kind.writes() && recorded.backups.are_suspended() && !is_cancelling {
                    continue;
                }
                let database = databases.find(&recorded.name).filter(|database| database.number() == recorded.number);
                let Some(database) = database.filter(|_| is_cancelling || recorded.target >= Target::Loaded) else {
                    continue;
                };
                // A promotion changes the lineage.
                let task = before.remove(&(job.run, is_cancelling));
                let task = task.filter(|(it, _)| it.origin.lineage == recorded.backups.lineage).unwrap_or_else(|| {
                    let so_far = before.get(&(job.run, false)).map(|(job_task, _)| job_task.progress.lock().clone());
                    let new = |progress, full_monitor| JobTask {
                        manager: manager.clone(),
                        database: database.clone(),
                        number: recorded.number,
                        name: recorded.name.clone(),
                        origin: origin_of(&model, recorded),
                        job: job.clone(),
                        progress: Mutex::new(progress),
                        rate_start: Mutex::new((Instant::now(), 0)),
                        throttle: Mutex::default(),
                        failure: Mutex::default(),
                        full_monitor,
                    };
                    let full_monitor = job.is_continuous().then(|| Box::new(new(Progress::default(), None)));
                    let job_task = Arc::new(new(so_far.unwrap_or_default(), full_monitor));
                    let work = job_task.clone().run(is_cancelling);
                    (job_task, AbortOnDropHandle::new(tokio::spawn(work)))
                });
                tasks.insert((job.run, is_cancelling), task);
            }
        }
    }
}

impl JobTask {
    async fn run(self: Arc<Self>, is_cancelling: bool) {
        let result = match is_cancelling {
            true => Err(String::new()),
            false => tokio::select! {
                result = self.run_with_retries() => result,
                never = self.report_failures() => never,
                never = self.watch_for_promotion() => never,
            },
        };
        let (database, location) = (&self.name, &self.job.request.location.location);
        match &result {
            Ok(good) => {
                tracing::info!(
                    database,
                    ?location,
                    work = self.job.request.kind.as_str(),
                    good.epoch,
                    "backup or restore finished"
                )
            }
            Err(why) if !is_cancelling => tracing::warn!(database, ?location, ?why, "backup or restore failed"),
            Err(_) => {}
        }
        let last_good = self.progress.lock().last_good.clone();
        if let Some(good) = last_good {
            self.report(Change::Reached(good)).await;
        }
        if result.is_err()
            && self.job.request.kind.writes()
            && let Err(error) = catch_panic(release_holds(self.source())).await
        {
            tracing::info!(database, %error, "could not release the epoch of a backup; it is kept until it expires");
        }
        // The task is aborted once the job is no longer open in the model.
        loop {
            self.report(Change::Ended { run: self.job.run, result: result.clone() }).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn report(&self, change: Change) {
        // The database may have been renamed since the job began.
        let Some(name) = self.manager.last_known().databases.get(&self.number).map(|database| database.name.clone())
        else {
            return;
        };
        let command = Command::Backup { name, change, at_ms: now_ms() };
        if let Err(error) = self.manager.propose(command).await {
            tracing::debug!(database = self.name, %error, "a backup is reported later");
        }
    }

    /// Keeps the model's record of lasting failures current, so that every instance can warn of them.
    async fn report_failures(&self) -> ! {
        let mut reported: Option<Instant> = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let model = self.manager.last_known();
            let Some(job) = self.recorded_job(&model).filter(|_| model.level >= Feature::GridBackups.level()) else {
                continue;
            };
            let failure =
                self.failure.lock().as_ref().filter(|it| it.since.elapsed() >= WARN_AFTER).map(|it| it.why.clone());
            // The text may differ with every attempt.
            let is_due = failure != job.failure && reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY);
            if is_due || failure.is_some() != job.failure.is_some() {
                self.report(Change::Failing { run: job.run, failure }).await;
                reported = Some(Instant::now());
            }
        }
    }

    fn note_failure(&self, why: String, rows: u64) {
        let failure = &mut *self.failure.lock();
        let (since, most) = failure.as_ref().map_or((Instant::now(), 0), |failure| (failure.since, failure.rows));
        *failure = Some(Failure { since, why, rows: rows.max(most) });
    }

    async fn run_with_retries(&self) -> Result<CompletedBackup, String> {
        let mut pause = POLL_INTERVAL;
        loop {
            self.throttle(0, 0).await;
            let why = match catch_panic(self.attempt()).await {
                Ok(Some(completed)) => return Ok(completed),
                Ok(None) => continue,
                Err(error @ Error::Superseded) => {
                    self.report_superseded().await;
                    error.to_string()
                }
                Err(error) if error.is_transient() => error.to_string(),
                Err(error) => return Err(error.to_string()),
            };
            let rows = self.progress.lock().rows_done;
            self.note_failure(why.clone(), rows);
            // Log only the first failure of a series, which may last for days.
            if std::mem::replace(&mut self.progress.lock().waiting, why.clone()).is_empty() {
                tracing::info!(database = self.name, ?why, "backup or restore is waiting and will be retried");
                pause = POLL_INTERVAL;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(BACKOFF_MAX);
        }
    }

    async fn restore(&self, chain: &mut Chain, repository: &Repository) -> Result<(), Error> {
        let selection = match &self.job.request.tables[..] {
            [] => None,
            tables => Some(TableSelection::of(chain, tables).await?),
        };
        selection.iter().for_each(|selection| selection.limit(chain));
        let is_throttled = || self.limits(&self.manager.last_known()).1 > 0;
        let leaders =
            LeaderLoads::new((&self.database, &self.name), (&self.job.request.location, repository), &is_throttled);
        let is_shared = self.manager.last_known().level >= Feature::SharedBulkWork.level();
        let loaders = is_shared.then_some(&leaders as &dyn Loaders);
        chain.restore(&RestoreDestination::new(&self.database, chain), loaders, self).await?;
        match selection {
            Some(selection) => selection.drop_others(&self.database).await,
            None => Ok(()),
        }
    }

    /// Returns `None` if a continuous backup must start over, with other keys or at a new feature level.
    async fn attempt(&self) -> Result<Option<CompletedBackup>, Error> {
        quorate_txn::failpoint::hit("job.backup");
        let request = &self.job.request;
        let repository = open(&request.location).await?;
        let kind = match &request.kind {
            JobKind::Full => Kind::Full,
            JobKind::Incremental => Kind::Incremental,
            JobKind::Continuous => Kind::Continuous,
            JobKind::Verify(backup) | JobKind::Restore(backup) => {
                let mut chain = Chain::of(&repository, name_of(backup)?).await?;
                if let JobKind::Verify(_) = request.kind {
                    chain.verify(self).await?;
                } else {
                    let first = RestoreDestination::pin_chain(&self.database, chain.first_sequence()).await?;
                    if first != chain.first_sequence() {
                        chain = Chain::starting_by(&repository, name_of(backup)?, first).await?;
                    }
                    self.restore(&mut chain, &repository).await?;
                }
                return Ok(Some(self.completed_backup(chain.newest())));
            }
        };
        let keep = (request.keep.is_some() || request.keep_seconds.is_some()).then(|| Retention {
            chains: request.keep.unwrap_or(1) as usize,
            time: Duration::from_secs(request.keep_seconds.unwrap_or(0)),
        });
        let leaders = LeaderUploads {
            database: &self.database,
            name: &self.name,
            location: &request.location,
            repository: &repository,
            failures: Mutex::default(),
        };
        let (level, run) = (self.manager.last_known().level, (self.job.run, kind, keep));
        let (source, full_source, fulls) =
            (self.source(), concurrent_source(self.source()), ConcurrentFulls::default());
        let mut writer = BackupWriter::new(&repository, &source, self, run);
        if level >= Feature::ReplicaUploads.level() {
            writer = writer.with_replicas(&leaders);
        }
        let Some(monitor) = self.full_monitor.as_deref().filter(|_| level >= Feature::Standbys.level()) else {
            return self.write(writer, &repository, None).await;
        };
        let full_writer = BackupWriter::new(&repository, &full_source, monitor, run).with_replicas(&leaders);
        tokio::select! {
            result = self.write(writer.with_concurrent_fulls(&fulls), &repository, Some(&fulls)) => result,
            result = full_writer.take_concurrent_fulls(&fulls) => match result? {},
        }
    }

    /// Takes the job's backups. Returns as [`JobTask::attempt`] does.
    async fn write(
        &self,
        mut writer: BackupWriter<'_>,
        repository: &Repository,
        fulls: Option<&ConcurrentFulls>,
    ) -> Result<Option<CompletedBackup>, Error> {
        let request = &self.job.request;
        let (mut reported, mut described): (Option<Instant>, _) = (None, None);
        let mut key_failure = None;
        loop {
            if let Some(standby) = self.standby() {
                if !standby.suspends_backups() {
                    self.demote(standby.serial, &mut writer, repository).await?;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let (began, began_ms) = (Instant::now(), now_ms());
            let mut good = self.completed_backup(writer.take().await?);
            self.save_description(repository, &mut described).await?;
            if request.kind != JobKind::Continuous {
                return Ok(Some(good));
            }
            if let Some(full) = writer.take_finished_full() {
                self.report(Change::Reached(self.completed_backup(&full))).await;
                reported = None;
            }
            if let Some(monitor) =
                self.full_monitor.as_ref().filter(|_| !fulls.is_some_and(ConcurrentFulls::is_running))
            {
                *monitor.progress.lock() = Progress::default();
            }
            let maintenance_failure =
                writer.maintenance_error().map(|error| format!("could not check or delete old backups: {error}"));
            match key_failure.take().or(maintenance_failure) {
                // Uploading more rows must not clear this failure.
                Some(why) => self.note_failure(why, u64::MAX),
                None => *self.failure.lock() = None,
            }
            {
                let mut progress = self.progress.lock();
                if reported.is_some() && progress.last_good.as_ref().is_some_and(|last| last.epoch == good.epoch) {
                    good.current_ms = began_ms;
                }
                *progress = Progress { last_good: Some(good.clone()), ..Progress::default() };
            }
            if fulls.is_some() {
                writer.send_heartbeat(u64::try_from(good.current_ms).unwrap_or(0)).await;
            }
            if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                self.report(Change::Reached(good)).await;
                reported = Some(Instant::now());
            }
            tokio::time::sleep_until(began + SHIP_EVERY).await;
            self.throttle(0, 0).await;
            if fulls.is_none() && self.manager.last_known().level >= Feature::Standbys.level() {
                return Ok(None);
            }
            let Some(key_file) = &request.location.key_file else { continue };
            match repository.have_keys_changed(key_file).await {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!(database = self.name, key_file, "the backup continues with changed keys");
                    return Ok(None);
                }
                Err(error) => key_failure = Some(format!("the backup still uses the earlier key: {error}")),
            }
        }
    }

    /// Stores the grid's roles and settings beside the backups, unless the `last` description has them.
    async fn save_description(&self, repository: &Repository, last: &mut Option<GridDescriptor>) -> Result<(), Error> {
        let (model, request) = (self.manager.last_known(), &self.job.request);
        if last.as_ref().is_some_and(|last| last.sequence == model.sequence) {
            return Ok(());
        }
        let has_passwords = request.with_passwords || request.location.key_file.is_some();
        let Some(mut description) = GridDescriptor::of(&model, self.number, has_passwords, now_ms()) else {
            return Ok(());
        };
        if model.level >= Feature::Standbys.level() {
            (description.keep, description.keep_seconds) = (request.keep, request.keep_seconds);
        }
        if last.as_ref().is_none_or(|last| last.grid != description.grid) {
            repository.put_description(&description.grid.uuid.to_string(), description.encode()).await?;
        }
        *last = Some(description);
        Ok(())
    }

    fn source(&self) -> BackupSource<'_> {
        let request = &self.job.request;
        let source = continuous_source(&self.database, self.origin.clone(), &request.location);
        BackupSource { is_continuous: request.kind == JobKind::Continuous, ..source }
    }

    fn completed_backup(&self, backup: &Manifest) -> CompletedBackup {
        let Name { epoch, time_ms, is_full, .. } = backup.name();
        // While the full backup that a continuous job was asked for is running, its increments are of the earlier run.
        let run = if self.job.is_continuous() && self.job.begins_full { backup.run } else { self.job.run };
        let current_ms = Millis::try_from(time_ms).unwrap_or(Millis::MAX);
        CompletedBackup { run, epoch, current_ms, is_full, rows: backup.records(), bytes: backup.bytes() }
    }

    /// Whether the job is paused, and its bandwidth limit in bytes per second.
    fn limits(&self, model: &Model) -> (bool, u64) {
        self.recorded_job(model).map_or((false, 0), |job| (job.state == State::Paused, job.request.bandwidth))
    }

    fn recorded_job<'m>(&self, model: &'m Model) -> Option<&'m Job> {
        model.databases.get(&self.number)?.backups.jobs.iter().find(|job| job.run == self.job.run)
    }
}

#[async_trait]
impl JobMonitor for JobTask {
    fn begin(&self, epoch: &Epoch, done: u64, rows: Option<u64>) {
        let progress = &mut *self.progress.lock();
        (progress.epoch, progress.rows_done, progress.rows) = (epoch.number, done, rows);
        *self.rate_start.lock() = (Instant::now(), done);
    }

    fn has_readers(&self) -> bool {
        let (model, own) = (self.manager.last_known(), &self.job.request.location);
        let jobs = model.databases.values().flat_map(|database| &database.backups.jobs);
        let mut readers =
            jobs.filter(|job| job.is_open() && !job.request.kind.writes()).map(|job| &job.request.location);
        readers.any(|place| place.is_same_folder(own))
    }

    fn rejects_base(&self, base: &Manifest) -> bool {
        let (model, chain) = (self.manager.last_known(), base.first_sequence()..=base.name().sequence);
        let is_damaged = model.databases.get(&self.number).is_some_and(|database| {
            let mut unverified = database.backups.unverified(&self.job.request.location);
            unverified.any(|backup| name_of(backup).is_ok_and(|name| chain.contains(&name.sequence)))
        });
        is_damaged || (self.job.begins_full && base.run != self.job.run)
    }

    fn losses(&self) -> Losses {
        let model = self.manager.last_known();
        let Some(database) = model.databases.get(&self.number) else { return Losses::default() };
        let times = database.distribution.history.loss_times.iter().filter_map(|time| u64::try_from(*time).ok());
        Losses { sets: database.distribution.lost_sets(), times_ms: times.collect() }
    }

    async fn throttle(&self, rows: u64, bytes: u64) {
        if rows > 0 {
            let progress = &mut *self.progress.lock();
            (progress.rows_done, progress.bytes_done) = (progress.rows_done + rows, progress.bytes_done + bytes);
            progress.waiting.clear();
            let ((since, before), done) = (*self.rate_start.lock(), progress.rows_done);
            let remaining = progress.rows.map(|all| all.saturating_sub(done));
            progress.seconds_left = remaining.and_then(|rows| seconds_left(since, done.saturating_sub(before), rows));
            self.failure.lock().take_if(|failure| progress.rows_done > failure.rows);
        }
        let (_, bandwidth) = self.limits(&self.manager.last_known());
        let paid_until = self.throttle.lock().charge(bytes, bandwidth);
        if paid_until > Instant::now() {
            tokio::time::sleep_until(paid_until).await;
        }
        while self.limits(&self.manager.last_known()).0 {
            tokio::time::sleep(POLL_INTERVAL).await;
            *self.rate_start.lock() = (Instant::now(), self.progress.lock().rows_done);
        }
    }
}
