//! `dbBackup` and `dbBackupDelete`: from an operator's words to jobs, and from those to what the operator is shown.
//!
//! A location is tried before anything is recorded, so that what is wrong with it is the answer to the command.

use std::time::Duration;

use futures::future::join_all;
use quorate_levels::Feature;
use quorate_proto::admin as pb;

use super::admin::AdminService;
use super::port::{Port, PortError};
use crate::commands::backup::{BackupError, Change, JobControl};
use crate::commands::validation::require;
use crate::commands::{Command, Refused, Reply};
use crate::model::backup::{BackupLocation, BackupRequest, CompletedBackup, Job, JobKind, Progress, State};
use crate::model::lifecycle::Target;
use crate::model::{Database, Model};

/// The longest location, or name of a key file, in bytes.
const LOCATION_BYTES_MAX: usize = 2048;

/// Time limit for looking up the latest backup before a recovery.
const ADVICE_TIME: Duration = Duration::from_secs(10);

pub(super) fn unusable(why: String) -> Refused {
    BackupError::Unusable(why).into()
}

pub(super) fn place(location: &str, database: &str, key_file: Option<&String>) -> Result<BackupLocation, Refused> {
    crate::commands::validation::check_name("Database", database)?;
    if [location].into_iter().chain(key_file.map(String::as_str)).any(|text| text.len() > LOCATION_BYTES_MAX) {
        return Err(unusable(format!(
            "a location or key file path must not be longer than {LOCATION_BYTES_MAX} bytes"
        )));
    }
    Ok(BackupLocation {
        location: normalize_location(location).to_owned(),
        database: database.to_owned(),
        key_file: key_file.cloned(),
    })
}

/// So that two spellings are one location.
pub(super) fn normalize_location(location: &str) -> &str {
    Some(location.trim_end_matches('/')).filter(|trimmed| !trimmed.is_empty()).unwrap_or(location)
}

pub(super) fn per_second(mib: Option<u32>) -> u64 {
    u64::from(mib.unwrap_or(0)) << 20
}

impl<P: Port> AdminService<P> {
    pub(super) async fn backup(&self, asked: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        let (name, model) = (&asked.database, self.port.read().await?);
        model.existing(name)?;
        let order = match asked.action.as_str() {
            "" => None,
            "pause" => Some(JobControl::Pause),
            "resume" => Some(JobControl::Resume),
            "cancel" => Some(JobControl::Cancel),
            _ => return self.start(&model, asked).await,
        };
        for order in asked.bandwidth.map(|mib| JobControl::Limit(per_second(Some(mib)))).into_iter().chain(order) {
            let location = asked.location.as_deref().map(|location| normalize_location(location).to_owned());
            self.record(name, Change::Steer { location, order }).await?;
        }
        self.jobs(name, None).await
    }

    async fn start(&self, model: &Model, asked: &pb::DbBackupRequest) -> Result<pb::DbBackupReply, PortError> {
        require("A backup", Feature::Backups.level(), model.level)?;
        if asked.with_passwords {
            require("Saving passwords in a backup", Feature::GridBackups.level(), model.level)?;
        }
        let name = &asked.database;
        let place = place(asked.location.as_deref().unwrap_or_default(), name, asked.key_file.as_ref())?;
        let is_there = |job: &&Job| job.is_open() && job.wish.place.location == place.location;
        let under_way = model.existing(name)?.backups.jobs.iter().find(is_there);
        if let Some((job, mib)) = under_way.zip(asked.bandwidth) {
            let (location, order) = (Some(place.location.clone()), JobControl::Limit(per_second(Some(mib))));
            self.record(name, Change::Steer { location, order }).await?;
            // Nothing but the location and the limit was named.
            if asked.action == "full" && job.wish.work != JobKind::Full {
                return self.jobs(name, None).await;
            }
        }
        let work = match asked.action.as_str() {
            "full" => JobKind::Full,
            "incremental" => JobKind::Incremental,
            "continuous" => JobKind::Continuous,
            "verify" => JobKind::Verify(self.choose(&place, asked.epoch, None).await?.0.name),
            other => return Err(PortError::Failed(format!("unknown dbBackup action {other:?}"))),
        };
        if work.writes() {
            self.port.probe(&place, asked.keep.is_some() || asked.keep_seconds.is_some()).await.map_err(unusable)?;
        }
        let (keep, bandwidth) = (asked.keep.map(|keep| keep.max(1)), per_second(asked.bandwidth));
        let wish = BackupRequest {
            place,
            work,
            keep,
            keep_seconds: asked.keep_seconds,
            bandwidth,
            warn_after: asked.warn_after_seconds,
            with_passwords: asked.with_passwords,
        };
        let already = self.record(name, Change::Start(wish.clone())).await?;
        let mut notes = Vec::new();
        if wish.work == JobKind::Full && under_way.is_some_and(|job| job.wish.work == JobKind::Continuous) {
            notes.push("The continuous job takes this full backup, and keeps its own options".to_owned());
        } else if wish.work == JobKind::Continuous && wish.keep.is_some() && wish.keep_seconds.is_none() {
            notes.push(
                "A continuous job takes full backups at unpredictable times, so -keep may leave only seconds of \
                 history. Prefer -keepHours"
                    .to_owned(),
            );
        }
        Ok(pb::DbBackupReply { already, notes, ..self.jobs(name, Some(&wish)).await? })
    }

    pub(super) async fn delete_backups(
        &self,
        asked: &pb::DbBackupDeleteRequest,
    ) -> Result<pb::DbBackupReply, PortError> {
        let (model, place) = (self.port.read().await?, place(&asked.location, &asked.database, None)?);
        if asked.all == asked.before_ms.is_some() {
            return Err(PortError::Failed("specify either a time or all backups".to_owned()));
        }
        let is_here =
            |job: &&Job| (&job.wish.place.location, &job.wish.place.database) == (&place.location, &place.database);
        let databases = model.databases.values().filter(|database| database.target != Target::Destroyed);
        let jobs =
            databases.flat_map(|database| database.backups.jobs.iter().filter(is_here).map(move |job| (database, job)));
        let jobs = Vec::from_iter(jobs);
        // A writer needs only the latest chain.
        if let Some((database, job)) =
            jobs.iter().find(|(_, job)| job.is_open() && (asked.all || !job.wish.work.writes()))
        {
            return Err(
                Refused::from(BackupError::Running(database.name.clone(), job.wish.work.word().to_owned())).into()
            );
        }
        let stored = self.port.delete(&place, asked.before_ms, asked.dry_run).await.map_err(unusable)?;
        if asked.all && !asked.dry_run {
            // Otherwise the status would still show a good backup there.
            for (database, _) in jobs.iter().filter(|(_, job)| job.wish.work.writes()) {
                let location = Some(place.location.clone());
                self.record(&database.name, Change::Steer { location, order: JobControl::Cancel }).await?;
            }
        }
        Ok(pb::DbBackupReply { database: asked.database.clone(), stored, ..Default::default() })
    }

    /// Adds the latest backup to the description of a loss, unless the surviving copies are newer.
    pub(super) async fn with_backup_advice(
        &self,
        mut reply: pb::DbDistributeReply,
    ) -> Result<pb::DbDistributeReply, PortError> {
        let Some(loss) = &mut reply.loss else { return Ok(reply) };
        let model = self.port.read().await?;
        // The model's record of a continuous backup is up to a minute old.
        let latest = model.existing(&reply.database)?.backups.sources().map(|(job, recorded_ms)| async move {
            match tokio::time::timeout(ADVICE_TIME, self.port.latest(&job.wish.place)).await {
                Ok(Ok(latest)) => Some((&job.wish.place, latest?.time_ms)),
                _ => Some((&job.wish.place, recorded_ms)),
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

    /// Whether it was so already.
    pub(super) async fn record(&self, name: &str, change: Change) -> Result<bool, PortError> {
        let command = Command::Backup { name: name.to_owned(), change, at_ms: self.port.now_ms() };
        // An older binary, which may manage beside this one, must not find it in the log.
        Model::clone(&*self.port.read().await?).apply(&command)?;
        Ok(matches!(self.port.propose(command).await??, Reply::Already { .. }))
    }

    /// The jobs of a database, and which of them is for `wish`.
    pub(super) async fn jobs(&self, name: &str, wish: Option<&BackupRequest>) -> Result<pb::DbBackupReply, PortError> {
        let model = self.port.read().await?;
        let database = model.existing(name)?;
        let jobs = &database.backups.jobs;
        Ok(pb::DbBackupReply {
            database: name.to_owned(),
            run: jobs.iter().find(|job| wish.is_some_and(|wish| job.is_like(wish))).map_or(0, |job| job.run),
            jobs: jobs
                .iter()
                .map(|job| shown(database, job, self.port.job_progress(job.run).unwrap_or_default()))
                .collect(),
            ..Default::default()
        })
    }
}

fn shown(database: &Database, job: &Job, progress: Progress) -> pb::BackupJob {
    let (state, message) = match &job.state {
        State::Running if database.target < Target::Loaded => ("waiting", "the database is not loaded".to_owned()),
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
        location: job.wish.place.location.clone(),
        work: job.wish.work.word().to_owned(),
        state: state.to_owned(),
        message,
        epoch: progress.epoch,
        rows_done: progress.rows_done,
        rows: progress.rows,
        bytes_done: progress.bytes_done,
        bandwidth: job.wish.bandwidth >> 20,
        last_good: progress.last_good.or_else(|| job.last_good.clone()).map(good),
    }
}
