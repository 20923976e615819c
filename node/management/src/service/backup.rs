//! `dbBackup`, `gridBackup` and `dbBackupDelete`: turns requests into jobs, and jobs into replies.
//!
//! A location is probed before anything is recorded, so that the command itself fails if the location is unusable.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::backup_lookup::{RestorePoint, SearchResult, unusable};
use super::backup_schedule::{definition, describe_schedules};
use super::port::{Depth, PortError};
use crate::commands::backup::{BackupError, Change, JobControl, ScheduleChange};
use crate::commands::validation::require_level;
use crate::commands::{Command, Refused, Reply};
use crate::model::backup::{BackupLocation, BackupRequest, CompletedBackup, Job, JobKind, Progress, State};
use crate::model::backup_identity::DatabaseIdentity;
use crate::model::lifecycle::Target;
use crate::model::{Database, Model};
use crate::planning::backup_names::{LocationIndex, Owner, Selector};

/// The longest location, or name of a key file, in bytes.
const LOCATION_BYTES_MAX: usize = 2048;

/// Time limit for looking up the latest backup before a recovery.
const ADVICE_TIMEOUT: Duration = Duration::from_secs(10);

/// The folder in which a location is tried for databases that do not exist yet. It is no valid database name.
const PROBE_FOLDER: &str = ".probe";

pub(super) fn selector(text: &str) -> Result<Selector<'_>, Refused> {
    let selector = Selector::parse(text);
    crate::commands::validation::check_name("Database", selector.name).map(|()| selector)
}

/// A location and its key, without a folder.
pub(super) fn location_root(location: &str, key_file: Option<&String>) -> Result<BackupLocation, Refused> {
    if [location].into_iter().chain(key_file.map(String::as_str)).any(|text| text.len() > LOCATION_BYTES_MAX) {
        return Err(unusable(format!(
            "a location or key file path must not be longer than {LOCATION_BYTES_MAX} bytes"
        )));
    }
    Ok(BackupLocation {
        location: normalize_location(location).to_owned(),
        database: String::new(),
        key_file: key_file.cloned(),
    })
}

/// Normalizes a location, so that different spellings compare equal.
pub(super) fn normalize_location(location: &str) -> &str {
    Some(location.trim_end_matches('/')).filter(|trimmed| !trimmed.is_empty()).unwrap_or(location)
}

pub(super) fn bytes_per_second(mib: Option<u32>) -> u64 {
    u64::from(mib.unwrap_or(0)) << 20
}

fn job_request(args: &pb::DbBackupRequest, place: BackupLocation, work: JobKind) -> BackupRequest {
    BackupRequest {
        location: place,
        kind: work,
        keep: args.keep.map(|keep| keep.max(1)),
        keep_seconds: args.keep_seconds,
        bandwidth: bytes_per_second(args.bandwidth),
        warn_after: args.warn_after_seconds,
        with_passwords: args.with_passwords,
        tables: Vec::new(),
    }
}

/// The folders that a deletion affects. A folder shared with other databases comes with the list of backups that may be
/// deleted.
fn deletion_targets(
    index: &LocationIndex<'_>,
    selector: Selector<'_>,
    found: &SearchResult,
) -> BTreeMap<String, Option<Vec<String>>> {
    let mut targets = BTreeMap::new();
    for folder in index.folders.keys() {
        let own = Vec::from_iter(found.series.iter().filter(|series| series.folder == *folder));
        // A folder without backups can hold the chunks of an unfinished one.
        if own.is_empty() && !index.expects(folder, selector) {
            continue;
        }
        let is_shared = found.others.iter().any(|(other, _)| other == folder)
            || index.writers(folder).any(|(database, _)| !selector.matches(&Owner::of(index.model, database)));
        let names = own.iter().flat_map(|series| &series.backups).map(|backup| backup.name.clone());
        targets.insert(folder.clone(), is_shared.then(|| names.collect()));
    }
    targets
}

impl AdminService {
    pub(super) async fn backup(&self, args: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        let (name, model) = (&args.database, self.port.read().await?);
        if args.whole_grid {
            return self.grid_backup(&model, args).await;
        }
        model.existing_database(name)?;
        let control = match args.action.as_str() {
            "" => None,
            "pause" => Some(JobControl::Pause),
            "resume" => Some(JobControl::Resume),
            "cancel" => Some(JobControl::Cancel),
            _ => return self.start(&model, args).await,
        };
        for control in
            args.bandwidth.map(|mib| JobControl::Limit(bytes_per_second(Some(mib)))).into_iter().chain(control)
        {
            let location = args.location.as_deref().map(|location| normalize_location(location).to_owned());
            self.record(name, Change::Control { location, control }).await?;
        }
        Ok(pb::DbBackupReply {
            schedules: describe_schedules(&model, self.port.now_ms()),
            ..self.jobs(name, None).await?
        })
    }

    /// Starts the continuous backup of later databases or a schedule, or cancels both for all databases.
    async fn grid_backup(&self, model: &Model, args: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        let root = location_root(args.location.as_deref().unwrap_or_default(), args.key_file.as_ref())?;
        let location = root.location.clone();
        let command = |request| Command::GridBackup { location: location.clone(), request, at_ms: self.port.now_ms() };
        let already = match args.action.as_str() {
            "continuous" => {
                let command = command(Some(job_request(args, root.clone(), JobKind::Continuous)));
                model.clone().apply(&command)?;
                self.probe(args, &root.with_folder(PROBE_FOLDER)).await?;
                self.propose_checked(command).await?
            }
            "schedule" => {
                let request = job_request(args, root.clone(), JobKind::Full);
                let command = self.schedule_command(&location, ScheduleChange::Set(definition(args, request)?));
                model.clone().apply(&command)?;
                self.probe(args, &root.with_folder(PROBE_FOLDER)).await?;
                self.propose_checked(command).await?
            }
            "cancel" => {
                let mut already =
                    !model.grid_backups.contains_key(&location) || self.propose_checked(command(None)).await?;
                if model.backup_schedules.contains_key(&location) {
                    already &= self.propose_checked(self.schedule_command(&location, ScheduleChange::Remove)).await?;
                }
                let model = self.port.read().await?;
                for (database, _) in
                    Vec::from_iter(model.backup_writers(&location).filter(|(_, job)| job.is_continuous()))
                {
                    let cancel = Change::Control { location: Some(location.clone()), control: JobControl::Cancel };
                    already &= self.record(&database.name, cancel).await?;
                }
                already
            }
            other => return Err(PortError::Failed(format!("unknown gridBackup action {other:?}"))),
        };
        let schedules = describe_schedules(&*self.port.read().await?, self.port.now_ms());
        Ok(pb::DbBackupReply { already, schedules, ..Default::default() })
    }

    async fn probe(&self, args: &pb::DbBackupRequest, place: &BackupLocation) -> Result<(), Refused> {
        self.port.probe(place, args.keep.is_some() || args.keep_seconds.is_some()).await.map_err(unusable)
    }

    /// The folder for a database's next backup: the one that it has, or else its name, or else a unique one.
    async fn folder_for(&self, model: &Model, database: &Database, root: &BackupLocation) -> BackupLocation {
        let is_free = |place: &BackupLocation| model.conflicting_writers(database, place).next().is_none();
        if let Some(job) = database.backups.writer(&root.location)
            && (job.is_open() || (model.reserves_folder(job) && is_free(&job.request.location)))
        {
            return root.with_folder(&job.request.location.database);
        }
        let (named, identity) = (root.with_folder(&database.name), DatabaseIdentity::of(model, database));
        // The description that a backup replaces may be the only record of a dropped database's last name.
        let description = self.port.description(&named).await.ok().flatten();
        let is_of_renamed = description.is_some_and(|it| {
            it.settings_of(identity).is_none()
                && it.grid.databases.get(&it.database).is_some_and(|owner| owner.name != database.name)
        });
        if is_free(&named) && !is_of_renamed {
            named
        } else {
            root.with_folder(&identity.unique_folder(&database.name))
        }
    }

    /// One of the database's own backups. If it has none at the location, one of those that it was restored from.
    async fn backup_to_verify(
        &self,
        model: &Model,
        database: &Database,
        root: BackupLocation,
        epoch: Option<u64>,
    ) -> Result<(BackupLocation, String), Refused> {
        let (index, id) = (self.list_folders(model, root).await?, DatabaseIdentity::of(model, database).id());
        let point = RestorePoint { epoch, time_ms: None };
        let not_found = match self.choose(&index, Selector { name: &database.name, id: Some(&id) }, point).await {
            Err(refused @ Refused::Backup(BackupError::NoBackup(..))) => refused,
            chosen => return chosen.map(|choice| (choice.location, choice.backup.name)),
        };
        for request in database.backups.jobs.iter().map(|job| &job.request) {
            if let JobKind::Restore(restored) = &request.kind
                && request.location.location == index.root.location
            {
                let all = self.read_series(&index, &request.location.database, Depth::All).await.map_err(unusable)?;
                let source = all.iter().find(|series| series.backups.iter().any(|backup| backup.name == *restored));
                // Later backups of a database that still exists say nothing about its copy.
                if let Some(backup) =
                    source.filter(|series| !series.owner.exists).and_then(|series| point.select(series))
                {
                    return Ok((index.root.with_folder(&request.location.database), backup.name.clone()));
                }
            }
        }
        Err(not_found)
    }

    pub(super) async fn start(
        &self,
        model: &Model,
        args: &pb::DbBackupRequest,
    ) -> Result<pb::DbBackupReply, PortError> {
        require_level("A backup", Feature::Backups.level(), model.level)?;
        if args.with_passwords {
            require_level("Saving passwords in a backup", Feature::GridBackups.level(), model.level)?;
        }
        let name = &args.database;
        let database = model.existing_database(name)?;
        let mut place = location_root(args.location.as_deref().unwrap_or_default(), args.key_file.as_ref())?;
        let is_there = |job: &&Job| job.is_open() && job.request.location.location == place.location;
        let in_progress = database.backups.jobs.iter().find(is_there);
        if let Some((job, mib)) = in_progress.zip(args.bandwidth) {
            let (location, control) = (Some(place.location.clone()), JobControl::Limit(bytes_per_second(Some(mib))));
            self.record(name, Change::Control { location, control }).await?;
            // Nothing but the location and the limit was named.
            if args.action == "full" && job.request.kind != JobKind::Full {
                return self.jobs(name, None).await;
            }
        }
        let work = match args.action.as_str() {
            "full" => JobKind::Full,
            "incremental" => JobKind::Incremental,
            "continuous" => JobKind::Continuous,
            "verify" => {
                let backup;
                (place, backup) = self.backup_to_verify(model, database, place, args.epoch).await?;
                JobKind::Verify(backup)
            }
            other => return Err(PortError::Failed(format!("unknown dbBackup action {other:?}"))),
        };
        if work.writes() {
            place = self.folder_for(model, database, &place).await;
            self.probe(args, &place).await?;
        }
        let request = job_request(args, place, work);
        let already = self.record(name, Change::Start(request.clone())).await?;
        let mut notes = Vec::new();
        if request.kind == JobKind::Full && in_progress.is_some_and(|job| job.request.kind == JobKind::Continuous) {
            notes.push("The continuous job takes this full backup, and keeps its own options".to_owned());
        } else if request.kind == JobKind::Continuous && request.keep.is_some() && request.keep_seconds.is_none() {
            notes.push(
                "A continuous job takes full backups at unpredictable times, so -keep may leave only seconds of \
                 history. Prefer -keepHours"
                    .to_owned(),
            );
        }
        Ok(pb::DbBackupReply { already, notes, ..self.jobs(name, Some(&request)).await? })
    }

    pub(super) async fn delete_backups(
        &self,
        args: &pb::DbBackupDeleteRequest,
    ) -> Result<pb::DbBackupReply, PortError> {
        let (model, selector) = (self.port.read().await?, selector(&args.database)?);
        if args.all == args.before_ms.is_some() {
            return Err(PortError::Failed("specify either a time or all backups".to_owned()));
        }
        let index = self.read_index(&model, location_root(&args.location, args.key_file.as_ref())?).await?;
        let mut found = self.find_backups(&index, selector, Depth::All).await?;
        found
            .skip_unverified(&index, selector)
            .and_then(|()| found.check_deletable(selector))
            .map_err(Refused::from)?;
        found.notes.extend(found.series.iter().map(|series| match series.owner.identity {
            Some(_) => format!("Database {}, in folder {}", series.owner.label(), series.folder),
            None => format!(
                "Folder {} is unreadable without its -keyFile, and may belong to a renamed database",
                series.folder
            ),
        }));
        let (targets, location) = (deletion_targets(&index, selector, &found), &index.root.location);
        // Jobs may have started during the search.
        let model = self.port.read().await?;
        let is_here = |job: &&Job| job.request.location.location == *location;
        let databases = model.databases.values().filter(|database| database.target != Target::Destroyed);
        let jobs =
            databases.flat_map(|database| database.backups.jobs.iter().filter(is_here).map(move |job| (database, job)));
        let jobs = Vec::from_iter(jobs.filter(|(database, job)| match job.request.kind.writes() {
            true => selector.matches(&Owner::of(&model, database)),
            false => targets.contains_key(&job.request.location.database),
        }));
        // A writer needs only the latest chain.
        if let Some((database, job)) =
            jobs.iter().find(|(_, job)| job.is_open() && (args.all || !job.request.kind.writes()))
        {
            return Err(Refused::from(BackupError::Running(
                database.name.clone(),
                job.request.kind.as_str().to_owned(),
            ))
            .into());
        }
        let mut stored = Vec::new();
        for (folder, only) in &targets {
            let place = index.root.with_folder(folder);
            stored.extend(
                self.port.delete(&place, only.as_deref(), args.before_ms, args.dry_run).await.map_err(unusable)?,
            );
        }
        stored.sort_by_key(|backup| backup.time_ms);
        if args.all && !args.dry_run {
            // Otherwise the status would still show a good backup there.
            for (database, _) in jobs.iter().filter(|(_, job)| job.request.kind.writes()) {
                let location = Some(location.clone());
                self.record(&database.name, Change::Control { location, control: JobControl::Cancel }).await?;
            }
        }
        Ok(pb::DbBackupReply { database: args.database.clone(), stored, notes: found.notes, ..Default::default() })
    }

    /// Adds the latest backup to the description of a loss, unless the surviving copies are newer or no row is lost.
    pub(super) async fn with_backup_advice(
        &self,
        mut reply: pb::DbDistributeReply,
    ) -> Result<pb::DbDistributeReply, PortError> {
        let Some(loss) = reply.loss.as_mut().filter(|loss| !loss.no_table_has_rows) else { return Ok(reply) };
        let model = self.port.read().await?;
        let database = model.existing_database(&reply.database)?;
        let identity = Some(DatabaseIdentity::of(&model, database));
        // The model's record of a continuous backup is up to a minute old.
        let latest = database.backups.sources().map(|(job, recorded_ms)| async move {
            match tokio::time::timeout(ADVICE_TIMEOUT, self.port.stored(&job.request.location, Depth::Latest)).await {
                Ok(Ok(runs)) if runs.iter().all(|run| run.identity == identity) => {
                    Some((&job.request.location, runs.last()?.backups.last()?.time_ms))
                }
                _ => Some((&job.request.location, recorded_ms)),
            }
        });
        let latest = join_all(Vec::from_iter(latest)).await.into_iter().flatten().max_by_key(|(_, time_ms)| *time_ms);
        // An evicted replica set is complete up to time 0.
        let newer = latest.filter(|(_, time_ms)| loss.replica_sets.iter().any(|set| set.complete_ms < *time_ms));
        loss.backup = newer.map(|(place, time_ms)| pb::BackupAdvice {
            location: place.location.clone(),
            time_ms,
            command: place.restore_command(&reply.database),
        });
        Ok(reply)
    }

    /// Proposes a change, and returns whether it was already in effect.
    pub(super) async fn record(&self, name: &str, change: Change) -> Result<bool, PortError> {
        self.propose_checked(Command::Backup { name: name.to_owned(), change, at_ms: self.port.now_ms() }).await
    }

    pub(super) async fn propose_checked(&self, command: Command) -> Result<bool, PortError> {
        // The command must not reach the log if it is refused, because another manager may run an older binary.
        Model::clone(&*self.port.read().await?).apply(&command)?;
        Ok(matches!(self.port.propose(command).await??, Reply::Already { .. }))
    }

    /// The jobs of a database, and which of them is for `request`.
    pub(super) async fn jobs(
        &self,
        name: &str,
        request: Option<&BackupRequest>,
    ) -> Result<pb::DbBackupReply, PortError> {
        let model = self.port.read().await?;
        let database = model.existing_database(name)?;
        let jobs = &database.backups.jobs;
        Ok(pb::DbBackupReply {
            database: name.to_owned(),
            run: jobs
                .iter()
                .find(|job| request.is_some_and(|request| job.is_replaced_by(request)))
                .map_or(0, |job| job.run),
            jobs: jobs
                .iter()
                .map(|job| job_row(database, job, self.port.job_progress(job.run).unwrap_or_default()))
                .collect(),
            ..Default::default()
        })
    }
}

fn job_row(database: &Database, job: &Job, progress: Progress) -> pb::BackupJob {
    let (state, message) = match &job.state {
        State::Running if database.target < Target::Loaded => ("waiting", "the database is not loaded".to_owned()),
        State::Running if job.request.kind.writes() && database.backups.are_suspended() => {
            ("waiting", "the database is a standby".to_owned())
        }
        State::Running if !progress.waiting.is_empty() => ("waiting", progress.waiting),
        State::Running => ("running", String::new()),
        State::Paused => ("paused", String::new()),
        State::Cancelling | State::Forgetting => ("cancelling", String::new()),
        State::Done => ("done", String::new()),
        State::Cancelled => ("cancelled", String::new()),
        State::Failed(why) => ("failed", why.clone()),
    };
    let good = |CompletedBackup { run, epoch, current_ms, is_full, rows, bytes }| pb::GoodBackup {
        run,
        epoch,
        current_ms,
        full: is_full,
        rows,
        bytes,
    };
    pb::BackupJob {
        run: job.run,
        location: job.request.location.location.clone(),
        folder: job.request.location.database.clone(),
        work: job.request.kind.as_str().to_owned(),
        state: state.to_owned(),
        message,
        epoch: progress.epoch,
        rows_done: progress.rows_done,
        rows: progress.rows,
        bytes_done: progress.bytes_done,
        seconds_left: progress.seconds_left.filter(|_| state == "running"),
        bandwidth: job.request.bandwidth >> 20,
        last_good: progress.last_good.or_else(|| job.last_good.clone()).map(good),
    }
}
