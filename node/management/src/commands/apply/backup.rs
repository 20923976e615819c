//! Starts, controls and finishes backup and restore jobs.

use std::collections::BTreeSet;

use quorate_levels::Feature;

use crate::commands::backup::{BackupError, Change, JobControl};
use crate::commands::command::Reply;
use crate::commands::refusal::Refused;
use crate::commands::validation::require_level;
use crate::model::backup::{BackupRequest, Backups, CompletedBackup, Job, JobKind, State};
use crate::model::backup_identity::DatabaseIdentity;
use crate::model::lifecycle::Target;
use crate::model::{Database, DatabaseNumber, Millis, Model, SetId};

/// The most locations that are recorded for one database. Beyond that, the oldest ended jobs are dropped.
const JOBS_MAX: usize = 16;

/// The most locations with a continuous grid backup. It leaves space for a database's other jobs.
const GRID_BACKUPS_MAX: usize = JOBS_MAX / 2;

/// Makes `slots` the first map of a new database, unless it has another number of sets.
fn adopt_slots(database: &mut Database, slots: &[SetId]) {
    let own = &database.map.slots;
    if slots.len() == own.len() && BTreeSet::from_iter(slots) == BTreeSet::from_iter(own) {
        database.map.slots = slots.to_vec();
        database.distribution.first_slots = Some(slots.to_vec());
    }
}

impl Model {
    pub(crate) fn change_backups(&mut self, name: &str, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require_level("A backup", Feature::Backups.level(), self.level)?;
        if let Change::Create {
            lineage,
            replica_sets,
            locale,
            isolation,
            has_postgresql_locks,
            has_ordered_sequences,
            has_auto_placement,
            spreads_by_size,
            slots,
            ..
        } = change
        {
            if !locale.is_default() {
                require_level("A database with a locale of its own", Feature::SqlDatabases.level(), self.level)?;
            }
            if locale.collation_version.is_some() {
                require_level("A database with a default collation", Feature::Collations.level(), self.level)?;
            }
            if locale.stemmers.is_some() {
                require_level("A database with newer stemmers", Feature::NewerStemmers.level(), self.level)?;
            }
            // A restore often follows the loss of instances.
            if self.level < Feature::GridBackups.level()
                || self.create_database_on(|it| it.up, name, *replica_sets, at).is_err()
            {
                self.create_database(name, *replica_sets, at)?;
            }
            let number = self.existing_database(name)?.number;
            self.database_mut(number).isolation = *isolation;
            self.database_mut(number).backups.lineage = lineage.wrapping_add(1);
            self.database_mut(number).options.locale = locale.clone();
            self.database_mut(number).options.has_postgresql_locks = *has_postgresql_locks;
            self.database_mut(number).options.has_ordered_sequences = *has_ordered_sequences;
            self.database_mut(number).options.has_auto_placement = *has_auto_placement;
            self.database_mut(number).options.spreads_by_size = *spreads_by_size;
            if let Some(slots) = slots.as_ref().filter(|_| self.level >= Feature::RestoredSlots.level()) {
                adopt_slots(self.database_mut(number), slots);
            }
        }
        let (run, number) = (self.sequence + 1, self.existing_database(name)?.number);
        if matches!(change, Change::Start(job_request) if job_request.kind.writes())
            && self.databases[&number].backups.standby.is_some()
        {
            let hint = "Back up its primary instead".to_owned();
            return Err(
                BackupError::Standby(format!("Database {name} is a standby, and takes no backups"), hint).into()
            );
        }
        // A database may have been renamed since the folder was chosen.
        if let Change::Start(job_request) = change
            && job_request.kind.writes()
            && self.level >= Feature::StableBackupFolders.level()
            && let Some((other, job)) =
                self.conflicting_writers(&self.databases[&number], &job_request.location).find(|(_, job)| job.is_open())
        {
            return Err(BackupError::Running(other.name.clone(), job.request.kind.as_str().to_owned()).into());
        }
        let (level, database) = (self.level, self.database_mut(number));
        let before = database.backups.clone();
        let text = match change {
            Change::Create { request: job_request, .. } => Some(start(database, job_request, run, at)),
            Change::Start(job_request) => {
                match continuous_job(database, job_request).filter(|_| level >= Feature::GridBackups.level()) {
                    Some(job) => {
                        (job.run, job.begins_full, job.failure) = (run, true, None);
                        Some(format!("the continuous backup to {} takes a full backup", job_request.location.location))
                    }
                    None => may_start(database, job_request)?.then(|| start(database, job_request, run, at)),
                }
            }
            Change::Failing { run, failure } => {
                let job = database.backups.jobs.iter_mut().find(|job| job.run == *run && job.is_open());
                job.into_iter().for_each(|job| job.failure.clone_from(failure));
                None
            }
            Change::Control { location, control } => Some(control_jobs(database, location.as_deref(), *control)?),
            Change::Reached(good) => {
                // The increments beside a requested full backup still belong to the job's previous run.
                let awaits_full = |job: &Job| {
                    level >= Feature::Standbys.level()
                        && job.begins_full
                        && job.last_good.as_ref().is_some_and(|last| last.run == good.run)
                };
                let jobs = database.backups.jobs.iter_mut();
                jobs.filter(|job| job.run == good.run || awaits_full(job))
                    .for_each(|job| job.last_good = Some(good.clone()));
                None
            }
            Change::Ended { run, result } => end(&mut database.backups, *run, result),
        };
        if database.backups == before {
            return Ok(self.unchanged());
        }
        // A continuous backup reports constantly, and would push all other events out of the history.
        let Some(text) = text else {
            self.sequence += 1;
            return Ok(Reply::Changed { sequence: self.sequence });
        };
        let reply = self.changed(at, format!("database {name}: {text}"));
        if before.incomplete().is_some() && self.databases[&number].backups.incomplete().is_none() {
            self.start_grid_backups(number, at);
        }
        Ok(reply)
    }

    pub(super) fn change_grid_backup(
        &mut self,
        location: &str,
        request: Option<&BackupRequest>,
        at: Millis,
    ) -> Result<Reply, Refused> {
        require_level("Backing up new databases automatically", Feature::ContinuousGridBackups.level(), self.level)?;
        let recorded = self.grid_backups.get(location);
        if recorded == request {
            return Ok(self.unchanged());
        }
        let Some(request) = request else {
            self.grid_backups.remove(location);
            return Ok(self.changed(at, format!("new databases are no longer backed up to {location}")));
        };
        if recorded.is_none() && self.grid_backups.len() >= GRID_BACKUPS_MAX {
            return Err(BackupError::TooManyGridBackups(GRID_BACKUPS_MAX).into());
        }
        // A forgotten key must not leave the rows of new databases unencrypted.
        let jobs = self.backup_writers(location).map(|(_, job)| &job.request);
        if jobs.chain(recorded).any(|other| other.location.key_file.is_some()) && request.location.key_file.is_none() {
            return Err(BackupError::Unusable(format!("the backups at {location} are encrypted; pass -keyFile")).into());
        }
        self.grid_backups.insert(location.to_owned(), request.clone());
        Ok(self.changed(at, format!("new databases are backed up to {location}")))
    }

    /// Gives a database that has just become complete a job for each continuous grid backup.
    pub(super) fn start_grid_backups(&mut self, number: DatabaseNumber, at: Millis) {
        let name = self.databases[&number].name.clone();
        // The state machine cannot see whether an earlier database has left a folder with this name.
        let folder = DatabaseIdentity::of(self, &self.databases[&number]).unique_folder(&name);
        for request in self.grid_backups.clone().into_values() {
            let (job_request, run) =
                (BackupRequest { location: request.location.with_folder(&folder), ..request }, self.sequence + 1);
            let text = start(self.database_mut(number), &job_request, run, at);
            self.changed(at, format!("database {name}: {text}"));
        }
    }
}

/// The continuous job that takes the full backup of `job_request`, since a location has one writer.
fn continuous_job<'a>(database: &'a mut Database, job_request: &BackupRequest) -> Option<&'a mut Job> {
    let is_shipping = |job: &Job| job.request.kind == JobKind::Continuous && job.state == State::Running;
    let mut jobs = database.backups.jobs.iter_mut();
    jobs.find(|job| {
        job_request.kind == JobKind::Full && is_shipping(job) && job.request.location == job_request.location
    })
}

/// Returns `false` if the same job is already in progress.
fn may_start(database: &Database, job_request: &BackupRequest) -> Result<bool, Refused> {
    if database.target < Target::Loaded {
        return Err(Refused::NotLoaded(database.name.clone()));
    }
    if !matches!(job_request.kind, JobKind::Restore(_)) {
        database.check_complete()?;
    } else if database.backups.incomplete().is_none_or(|job| {
        (&job.request.kind, &job.request.tables) != (&job_request.kind, &job_request.tables)
            || !job.is_replaced_by(job_request)
    }) {
        return Err(Refused::DatabaseExists(database.name.clone()));
    }
    let is_same = |job: &Job| {
        matches!(job.state, State::Running | State::Paused)
            && (&job.request.kind, &job.request.location) == (&job_request.kind, &job_request.location)
    };
    let open = || database.backups.jobs.iter().filter(|job| job.is_open());
    match open().find(|job| job.is_replaced_by(job_request)).or_else(|| open().nth(JOBS_MAX - 1)) {
        None => Ok(true),
        Some(job) if is_same(job) => Ok(false),
        Some(job) => Err(BackupError::Running(database.name.clone(), job.request.kind.as_str().to_owned()).into()),
    }
}

pub(super) fn start(database: &mut Database, job_request: &BackupRequest, run: u64, at: Millis) -> String {
    let jobs = &mut database.backups.jobs;
    let before = jobs.iter().position(|job| job.is_replaced_by(job_request)).map(|place| jobs.remove(place));
    if jobs.len() >= JOBS_MAX {
        jobs.iter().position(|job| !job.is_open()).map(|oldest| jobs.remove(oldest));
    }
    let (since_ms, last_good) = before.map_or((at, None), |job| (job.since_ms, job.last_good));
    jobs.push(Job {
        run,
        request: job_request.clone(),
        state: State::Running,
        since_ms,
        last_good,
        failure: None,
        begins_full: false,
    });
    format!("job started: {}, {}", job_request.kind.as_str(), job_request.location.location)
}

fn control_jobs(database: &mut Database, location: Option<&str>, control: JobControl) -> Result<String, BackupError> {
    let jobs = database.backups.jobs.iter_mut();
    let jobs = jobs.filter(|job| location.is_none_or(|location| location == job.request.location.location));
    let (open, ended): (Vec<_>, Vec<_>) = jobs.partition(|job| job.is_open());
    if open.is_empty() {
        let is_kept = |job: &Job| matches!(job.request.kind, JobKind::Restore(_)) && job.state != State::Done;
        if control != JobControl::Cancel || location.is_none() || ended.iter().all(|job| is_kept(job)) {
            return Err(BackupError::NoJob(database.name.clone()));
        }
        ended.into_iter().for_each(|job| job.state = State::Forgetting);
        return Ok("a backup location is no longer tracked".to_owned());
    }
    for job in open.into_iter().filter(|job| matches!(job.state, State::Running | State::Paused)) {
        match control {
            JobControl::Pause => job.state = State::Paused,
            JobControl::Resume => job.state = State::Running,
            JobControl::Cancel => job.state = State::Cancelling,
            JobControl::Limit(bandwidth) => job.request.bandwidth = bandwidth,
        }
    }
    Ok(match control {
        JobControl::Pause => "its backups are paused".to_owned(),
        JobControl::Resume => "its backups are resumed".to_owned(),
        JobControl::Cancel => "its backups are cancelled".to_owned(),
        JobControl::Limit(bandwidth) => format!("the bandwidth of its backups is set to {} MiB/s", bandwidth >> 20),
    })
}

fn end(backups: &mut Backups, run: u64, result: &Result<CompletedBackup, String>) -> Option<String> {
    let place = backups.jobs.iter().position(|job| job.run == run && job.is_open())?;
    let job = &mut backups.jobs[place];
    let what = format!("{}, {}", job.request.kind.as_str(), job.request.location.location);
    let (state, text) = match (&job.state, result) {
        (State::Forgetting, _) => {
            backups.jobs.remove(place);
            return None;
        }
        (_, Ok(good)) => {
            job.last_good = Some(good.clone());
            (State::Done, format!("job completed: {what}, epoch {}", good.epoch))
        }
        (State::Cancelling, Err(_)) => (State::Cancelled, format!("job cancelled: {what}")),
        (_, Err(why)) => (State::Failed(why.clone()), format!("job failed: {what}: {why}")),
    };
    (job.state, job.failure) = (state, None);
    Some(text)
}

#[cfg(test)]
mod tests;
