//! Backup and restore jobs: the operator's request and its result.
//!
//! The active manager runs the jobs. All their progress is in the location or the database, so a new active manager
//! resumes them. A database has one job of each kind per location. A finished job's record stays until the next one
//! starts.

use serde::{Deserialize, Serialize};

use super::ids::Millis;
use super::options::Locale;
use super::standby::{Phase, PrimaryGrid, StandbyReport};

/// The default age in seconds at which a daily backup is overdue.
const WARN_AFTER: u64 = 25 * 3600;

/// The same for a continuous backup.
const WARN_AFTER_CONTINUOUS: u64 = 5 * 60;

/// Where backups are, and how they are read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupLocation {
    /// A directory or a URL; it holds no secret.
    pub location: String,
    /// The folder at the location. Its name need not be the current name of its database.
    pub database: String,
    /// The path of the encryption key on the management instances.
    pub key_file: Option<String>,
}

impl BackupLocation {
    /// Another folder of the same location, with the same key.
    pub(crate) fn with_folder(&self, folder: &str) -> Self {
        Self { database: folder.to_owned(), ..self.clone() }
    }

    /// Whether both refer to the same folder, regardless of the key.
    #[must_use]
    pub fn is_same_folder(&self, other: &Self) -> bool {
        (&self.location, &self.database) == (&other.location, &other.database)
    }

    /// The location and the key as arguments in a shell.
    pub(crate) fn arguments(&self) -> String {
        let quoted =
            |text: &str| match text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/:._-".contains(letter)) {
                true => text.to_owned(),
                false => format!("'{}'", text.replace('\'', r"'\''")),
            };
        let key = self.key_file.as_ref().map(|path| format!(" -keyFile {}", quoted(path))).unwrap_or_default();
        quoted(&self.location) + &key
    }

    /// The command that restores the latest backup here beside the database `name`.
    pub(crate) fn restore_command(&self, name: &str) -> String {
        const SUFFIX: &str = "_restored";
        let stem = String::from_iter(name.chars().take(crate::model::ids::NAME_BYTES_MAX - SUFFIX.len()));
        format!("quorate-admin dbRestore {name} -from {} -as {stem}{SUFFIX}", self.arguments())
    }
}

/// The properties of a backed-up database that its manifest records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// See [`Backups::lineage`].
    pub lineage: u16,
    /// Its locale.
    pub locale: Locale,
    /// Its number of replica sets.
    pub replica_sets: u32,
}

/// The kind of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobKind {
    /// One backup with all rows.
    Full,
    /// One backup with the changes since the previous one.
    Incremental,
    /// Repeated incremental backups, until the job is cancelled.
    Continuous,
    /// Reads the backup with this name.
    Verify(String),
    /// Fills the database from the backup with this name.
    Restore(String),
}

impl JobKind {
    /// The name that operators see.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            JobKind::Full => "full",
            JobKind::Incremental => "incremental",
            JobKind::Continuous => "continuous",
            JobKind::Verify(_) => "verify",
            JobKind::Restore(_) => "restore",
        }
    }

    /// Whether it takes backups.
    #[must_use]
    pub fn writes(&self) -> bool {
        matches!(self, JobKind::Full | JobKind::Incremental | JobKind::Continuous)
    }
}

/// The parameters of a backup or restore job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRequest {
    /// The backup location.
    #[serde(rename = "place")]
    pub location: BackupLocation,
    /// The requested operation.
    #[serde(rename = "work")]
    pub kind: JobKind,
    /// The number of full backups to keep. If this and `keep_seconds` are unset, all are kept.
    pub keep: Option<u32>,
    /// Also keep the backups needed to restore any time within this many seconds.
    #[serde(default)]
    pub keep_seconds: Option<u64>,
    /// The limit on reads and writes at the location, in bytes per second; 0 is unlimited.
    pub bandwidth: u64,
    /// Warn when the last good backup at the location is this many seconds old; 0 means never.
    pub warn_after: Option<u64>,
    /// Password verifiers are saved even without encryption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_passwords: bool,
    /// A restore keeps only the tables with these names, in order. Empty for all tables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<String>,
}

impl BackupRequest {
    /// A job with default options.
    #[must_use]
    pub fn new(place: BackupLocation, work: JobKind) -> BackupRequest {
        BackupRequest {
            location: place,
            kind: work,
            keep: None,
            keep_seconds: None,
            bandwidth: 0,
            warn_after: None,
            with_passwords: false,
            tables: Vec::new(),
        }
    }
}

/// The state of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// In progress.
    Running,
    /// Paused by an operator.
    Paused,
    /// Its resources in the database are being released.
    Cancelling,
    /// Like `Cancelling`, but the job's record is removed afterwards.
    Forgetting,
    /// The job has succeeded.
    Done,
    /// An operator has cancelled it.
    Cancelled,
    /// The job has failed for this reason.
    Failed(String),
}

/// A backup that was completely written, verified or restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompletedBackup {
    /// The job's [`Job::run`].
    pub run: u64,
    /// Its epoch.
    pub epoch: u64,
    /// The latest time at which the database matched the backup: that of the epoch, or later if nothing has changed.
    pub current_ms: Millis,
    /// The backup depends on no other backup.
    pub is_full: bool,
    /// The number of its rows, index entries and deletions.
    pub rows: u64,
    /// Their size in the location.
    pub bytes: u64,
}

/// A request and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Identifies the job uniquely within the grid.
    pub run: u64,
    /// The request.
    #[serde(rename = "wish")]
    pub request: BackupRequest,
    /// The job's state.
    pub state: State,
    /// When the first job of this kind for this location was requested.
    pub since_ms: Millis,
    /// The last good backup of this job or an earlier one.
    pub last_good: Option<CompletedBackup>,
    /// The error of an open job that keeps failing and retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The first backup of this continuous job must be a full one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub begins_full: bool,
}

impl Job {
    /// Whether the active manager has something to do for it.
    #[must_use]
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Running | State::Paused | State::Cancelling | State::Forgetting)
    }

    /// Whether it is a continuous backup that has not ended.
    #[must_use]
    pub fn is_continuous(&self) -> bool {
        self.request.kind == JobKind::Continuous && self.is_open()
    }

    /// Whether a request would replace this job.
    pub(crate) fn is_replaced_by(&self, request: &BackupRequest) -> bool {
        let (own, other) = (&self.request.kind, &request.kind);
        self.request.location.location == request.location.location
            && (own.as_str() == other.as_str() || (own.writes() && other.writes()))
    }
}

/// The record of a database that is not the primary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The continuous backup that it follows, and runs itself after a promotion.
    pub request: BackupRequest,
    /// Its step.
    pub phase: Phase,
    /// The model's sequence when the phase began. The database refuses work with a lower one than it has seen.
    pub serial: u64,
    /// Recorded about once a minute.
    #[serde(default)]
    pub report: StandbyReport,
    /// Why the last promotion was given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_failure: Option<String>,
    /// The source of its roles.
    #[serde(default)]
    pub primary: PrimaryGrid,
}

impl Standby {
    /// Whether the database's backup jobs must wait, because another database writes its backups.
    #[must_use]
    pub fn suspends_backups(&self) -> bool {
        !matches!(self.phase, Phase::Demoting | Phase::Resuming)
    }
}

/// The state that each database records for this module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// The oldest first.
    pub jobs: Vec<Job>,
    /// How many restores and promotions lie between the database and one that was created empty.
    pub lineage: u16,
    /// The [identity](super::backup_identity) of the primary whose standby it was created as, which it keeps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// Set unless the database is the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
    /// At its last promotion, it had the commits up to this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promoted_ms: Option<Millis>,
}

/// The active manager's progress on a job. Not replicated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The reason for waiting; empty while the job runs.
    pub waiting: String,
    /// The current epoch; 0 before there is one.
    pub epoch: u64,
    /// The rows and index entries processed so far.
    pub rows_done: u64,
    /// The total, if it is known.
    pub rows: Option<u64>,
    /// The bytes at the location that this manager has processed.
    pub bytes_done: u64,
    /// An estimate of the remaining time, if the total is known.
    pub seconds_left: Option<u64>,
    /// A good backup that is newer than the recorded one.
    pub last_good: Option<CompletedBackup>,
}

impl Backups {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// The restore that has not loaded all rows yet.
    #[must_use]
    pub fn incomplete(&self) -> Option<&Job> {
        self.jobs.iter().find(|job| matches!(job.request.kind, JobKind::Restore(_)) && job.state != State::Done)
    }

    /// Whether its jobs that take backups wait for a promotion.
    #[must_use]
    pub fn are_suspended(&self) -> bool {
        self.standby.as_ref().is_some_and(Standby::suspends_backups)
    }

    /// The latest job that takes backups to a location.
    pub(crate) fn writer(&self, location: &str) -> Option<&Job> {
        self.jobs.iter().find(|job| job.request.kind.writes() && job.request.location.location == location)
    }

    /// The jobs that have written a backup, each with the time up to which that is known to be current.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&Job, Millis)> {
        let writers = self.jobs.iter().filter(|job| job.request.kind.writes());
        writers.filter_map(|job| Some((job, job.last_good.as_ref()?.current_ms)))
    }

    /// The backups at a place whose last verification has failed. No backup may build on them.
    pub fn unverified(&self, place: &BackupLocation) -> impl Iterator<Item = &str> {
        self.jobs.iter().filter_map(move |job| match (&job.request.kind, &job.state) {
            (JobKind::Verify(backup), State::Failed(_)) if job.request.location.is_same_folder(place) => {
                Some(&**backup)
            }
            _ => None,
        })
    }

    /// Warnings about failed jobs, and about backups that are too old at `now`.
    pub(crate) fn warnings(&self, now: Millis) -> Vec<String> {
        let good_at = |job: &Job| job.last_good.as_ref().map(|good| good.current_ms);
        let newest = self.jobs.iter().filter(|job| job.request.kind.writes()).filter_map(good_at).max();
        let mut warnings = Vec::new();
        let is_suspended = |job: &Job| job.request.kind.writes() && self.are_suspended();
        for job in self.jobs.iter().filter(|job| !matches!(job.request.kind, JobKind::Restore(_)) && !is_suspended(job))
        {
            let BackupRequest { location: BackupLocation { location, .. }, kind: work, warn_after, .. } = &job.request;
            if let State::Failed(why) = &job.state {
                let what = if work.writes() { "the last backup to" } else { "verification of the backup at" };
                warnings.push(format!("{what} {location} has failed: {why}"));
            }
            if let (Some(why), State::Running) = (&job.failure, &job.state) {
                warnings.push(format!("the {} job for {location} keeps failing and retrying: {why}", work.as_str()));
            }
            // Unless the location has its own limit, a recent backup at any location suffices.
            let (limit, good) = match (warn_after, work) {
                (Some(limit), _) => (*limit, good_at(job)),
                (None, JobKind::Continuous) if job.is_open() => (WARN_AFTER_CONTINUOUS, good_at(job)),
                (None, _) => (WARN_AFTER, newest),
            };
            let age = u64::try_from(now - good.unwrap_or(job.since_ms)).unwrap_or(0) / 1000;
            if work.writes() && limit > 0 && age >= limit && (good.is_none() || good == good_at(job)) {
                let age = if age < 7200 { format!("{} min", age / 60) } else { format!("{} h", age / 3600) };
                warnings.push(format!("there has been no successful backup at {location} for {age}"));
            }
        }
        warnings
    }
}
