//! Backups and restores as *jobs*: what operators want done with a database and a location, and what has come of it.
//!
//! The active manager does the work, and reports. All that it needs to go on is in the location or in the database, so its successor takes over by itself.
//! A database has one job of each sort for a location; the record of one that has ended stays until the next.

pub mod description;
pub mod grid_restore;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::command::{Refused, Reply};
use crate::databases::{DATABASES_LEVEL, Locale};
use crate::era::ERAS_LEVEL;
use crate::lifecycle::Target;
use crate::model::{Database, Isolation, Millis, Model};
use crate::upgrade::{FeatureLevel, require};

/// The feature level of grid descriptions in backups, of `gridRestore`, and of the newer fields of [`Job`].
pub const GRID_BACKUP_LEVEL: FeatureLevel = 3;

/// The most locations that are recorded for one database; those of the oldest jobs that have ended make room.
const JOBS_MAX: usize = 16;
/// Without a good backup for so long a daily one has failed, in seconds.
const WARN_AFTER: u64 = 25 * 3600;
/// And a continuous one.
const WARN_AFTER_CONTINUOUS: u64 = 5 * 60;

/// Where backups are, and how they are read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// A directory or a URL; it holds no secret.
    pub location: String,
    /// The name of the database there.
    pub database: String,
    /// Where management instances have the key.
    pub key_file: Option<String>,
}

impl Place {
    /// The command that restores the latest backup here beside the database `name`.
    pub(crate) fn restore_command(&self, name: &str) -> String {
        const SUFFIX: &str = "_restored";
        let quoted =
            |text: &str| match text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/:._-".contains(letter)) {
                true => text.to_owned(),
                false => format!("'{}'", text.replace('\'', r"'\''")),
            };
        let key = self.key_file.as_ref().map(|path| format!(" -keyFile {}", quoted(path))).unwrap_or_default();
        let stem = String::from_iter(name.chars().take(crate::NAME_BYTES_MAX - SUFFIX.len()));
        format!("quorate-admin dbRestore {} -from {}{key} -as {stem}{SUFFIX}", self.database, quoted(&self.location))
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

/// What a job does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// One backup with all rows.
    Full,
    /// One with what has changed.
    Incremental,
    /// Such ones until it is cancelled.
    Continuous,
    /// Reads the backup with this name.
    Verify(String),
    /// Fills the database from the backup with this name.
    Restore(String),
}

impl Work {
    /// As operators know it.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Work::Full => "full",
            Work::Incremental => "incremental",
            Work::Continuous => "continuous",
            Work::Verify(_) => "verify",
            Work::Restore(_) => "restore",
        }
    }

    /// Whether it takes backups.
    #[must_use]
    pub fn writes(&self) -> bool {
        matches!(self, Work::Full | Work::Incremental | Work::Continuous)
    }
}

/// What an operator wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wish {
    /// Where.
    pub place: Place,
    /// What.
    pub work: Work,
    /// So many full backups are kept; without this and the next, all.
    pub keep: Option<u32>,
    /// And what it takes to go back so many seconds.
    #[serde(default)]
    pub keep_seconds: Option<u64>,
    /// The most bytes a second that are written to the location or read from it; 0: any.
    pub bandwidth: u64,
    /// There is a warning when the last good backup there is so many seconds old; 0: never.
    pub warn_after: Option<u64>,
    /// Password verifiers are saved even without encryption.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_passwords: bool,
}

impl Wish {
    /// A job with default options.
    #[must_use]
    pub fn new(place: Place, work: Work) -> Wish {
        Wish { place, work, keep: None, keep_seconds: None, bandwidth: 0, warn_after: None, with_passwords: false }
    }
}

/// How far a job is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It is worked on.
    Running,
    /// It stands still.
    Paused,
    /// What it holds in the database is being released.
    Cancelling,
    /// The same, after which its record goes.
    Forgetting,
    /// It has ended well.
    Done,
    /// An operator has ended it.
    Cancelled,
    /// It cannot go on, for this reason.
    Failed(String),
}

/// A backup that was written, read or restored whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Good {
    /// By which job.
    pub run: u64,
    /// Its epoch.
    pub epoch: u64,
    /// When the database was as it shows it: at that epoch, and later if nothing has changed.
    pub current_ms: Millis,
    /// It needs no other.
    pub is_full: bool,
    /// Its rows, entries of indexes and deletions.
    pub rows: u64,
    /// What those take in the location.
    pub bytes: u64,
}

/// A wish, and what has come of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Differs from that of any other job of the grid.
    pub run: u64,
    /// What is wanted.
    pub wish: Wish,
    /// How far it is.
    pub state: State,
    /// When the first job of this sort for this location was wanted.
    pub since_ms: Millis,
    /// Of this job or one before it.
    pub last_good: Option<Good>,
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

    /// Whether a wish would take its place.
    pub(crate) fn is_like(&self, wish: &Wish) -> bool {
        let (own, other) = (&self.wish.work, &wish.work);
        self.wish.place.location == wish.place.location
            && (own.word() == other.word() || (own.writes() && other.writes()))
    }
}

/// The part of a database's record that is about this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// The oldest first.
    pub jobs: Vec<Job>,
    /// How many restores lie between the database and one that was created empty.
    pub lineage: u16,
}

/// How far the active manager has come with a job. Not recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// What is waited for; empty while nothing is.
    pub waiting: String,
    /// The epoch that is at hand; 0 before there is one.
    pub epoch: u64,
    /// Rows and entries of indexes that were gone through.
    pub rows_done: u64,
    /// All, if that is known.
    pub rows: Option<u64>,
    /// Bytes of the location that this manager has gone through.
    pub bytes_done: u64,
    /// Newer than what is recorded.
    pub last_good: Option<Good>,
}

/// A change: the last three are the active manager's, the others an operator's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Begins a job, or takes up a restore that has not ended well.
    Start(Wish),
    /// Makes the database, to be filled by this restore.
    Create {
        /// The restore.
        wish: Wish,
        /// Of the database that the backup is of.
        lineage: u16,
        /// As in `dbCreate`.
        replica_sets: Option<u32>,
        /// Of the database that the backup is of.
        #[serde(default, skip_serializing_if = "Locale::is_default")]
        locale: Locale,
        /// Its default isolation level.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        isolation: Option<Isolation>,
    },
    /// Steers the jobs of a location, or all.
    Steer {
        /// Whose.
        location: Option<String>,
        /// How.
        order: Order,
    },
    /// Sets [`Job::failure`].
    Failing {
        /// The job.
        run: u64,
        /// The error; `None` when the job works again.
        failure: Option<String>,
    },
    /// A continuous backup has come so far.
    Reached(Good),
    /// A job has ended, or has released what it held.
    Ended {
        /// Which.
        run: u64,
        /// With what; the error is empty for one that was cancelled.
        result: Result<Good, String>,
    },
}

/// How jobs are steered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// They stand still.
    Pause,
    /// They go on.
    Resume,
    /// They end. A location that is named and has none at work is forgotten.
    Cancel,
    /// Bytes a second.
    Limit(u64),
}

/// Why backups cannot be taken or restored so.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// Database, and the sort of job.
    #[error("Database {0} already has a job running for that location: {1}")]
    Running(String, String),
    /// Its rows are not all there.
    #[error("The restore of database {0} is not complete")]
    Incomplete(String),
    /// The location, the key or a backup cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The name of the database at the location, and which was asked for.
    #[error("There is no backup of database {0}{1} at that location")]
    NoBackup(String, String),
    /// Database.
    #[error("Database {0} has no such backup or restore in progress")]
    NoJob(String),
    /// Its rows are not all there.
    #[error("Database {0} is still being created by CREATE DATABASE")]
    BeingCreated(String),
    /// A database that the grid has.
    #[error("gridRestore needs a grid without databases, and this one has {0}")]
    GridInUse(String),
}

impl Objection {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Running(..) => 57,
            Self::Incomplete(_) => 58,
            Self::Unusable(_) => 59,
            Self::NoBackup(..) => 60,
            Self::NoJob(_) => 61,
            Self::BeingCreated(_) => 64,
            Self::GridInUse(_) => 65,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Running(name, _) => format!(
                "Wait for it, or cancel it: quorate-admin dbBackup {name} -to LOCATION \
                 -cancel"
            ),
            Self::Incomplete(name) | Self::BeingCreated(name) => {
                format!("Check its status: quorate-admin dbStatus {name}")
            }
            Self::Unusable(_) => {
                "Directories, key files and credentials must be available on the active management instance, not on \
                 this machine"
                    .to_owned()
            }
            Self::NoBackup(name, _) => format!("List the backups: quorate-admin dbRestore {name} -from LOCATION -list"),
            Self::GridInUse(_) => {
                "Use a new grid, or restore single databases: quorate-admin dbRestore NAME -from LOCATION".to_owned()
            }
            Self::NoJob(name) => format!("List the jobs: quorate-admin dbBackup {name}"),
        }
    }
}

impl Backups {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// The restore that has not brought all rows yet.
    #[must_use]
    pub fn incomplete(&self) -> Option<&Job> {
        self.jobs.iter().find(|job| matches!(job.wish.work, Work::Restore(_)) && job.state != State::Done)
    }

    /// The jobs that have written a backup, each with the time up to which that is known to be current.
    pub(crate) fn sources(&self) -> impl Iterator<Item = (&Job, Millis)> {
        let writers = self.jobs.iter().filter(|job| job.wish.work.writes());
        writers.filter_map(|job| Some((job, job.last_good.as_ref()?.current_ms)))
    }

    /// The backups at a place whose last verification has failed. No backup may build on them.
    pub fn unverified(&self, place: &Place) -> impl Iterator<Item = &str> {
        self.jobs.iter().filter_map(move |job| match (&job.wish.work, &job.state) {
            (Work::Verify(backup), State::Failed(_)) if job.wish.place.location == place.location => Some(&**backup),
            _ => None,
        })
    }

    /// What has failed, or is too old at `now`.
    pub(crate) fn warnings(&self, now: Millis) -> Vec<String> {
        let good_at = |job: &Job| job.last_good.as_ref().map(|good| good.current_ms);
        let newest = self.jobs.iter().filter(|job| job.wish.work.writes()).filter_map(good_at).max();
        let mut warnings = Vec::new();
        for job in self.jobs.iter().filter(|job| !matches!(job.wish.work, Work::Restore(_))) {
            let Wish { place: Place { location, .. }, work, warn_after, .. } = &job.wish;
            if let State::Failed(why) = &job.state {
                let what = if work.writes() { "the last backup to" } else { "verification of the backup at" };
                warnings.push(format!("{what} {location} has failed: {why}"));
            }
            if let (Some(why), State::Running) = (&job.failure, &job.state) {
                warnings.push(format!("the {} job for {location} keeps failing and retrying: {why}", work.word()));
            }
            // Unless more was asked of a location, a recent backup anywhere will do.
            let (limit, good) = match (warn_after, work) {
                (Some(limit), _) => (*limit, good_at(job)),
                (None, Work::Continuous) if job.is_open() => (WARN_AFTER_CONTINUOUS, good_at(job)),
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

impl Database {
    /// Refuses what needs all its rows.
    pub(crate) fn check_complete(&self) -> Result<(), Objection> {
        if self.creation.is_some() {
            return Err(Objection::BeingCreated(self.name.clone()));
        }
        self.backups.incomplete().map_or(Ok(()), |_| Err(Objection::Incomplete(self.name.clone())))
    }
}

impl Model {
    pub(crate) fn change_backups(&mut self, name: &str, change: &Change, at: Millis) -> Result<Reply, Refused> {
        require("A backup", ERAS_LEVEL, self.level)?;
        if let Change::Create { lineage, replica_sets, locale, isolation, .. } = change {
            if !locale.is_default() {
                require("A database with a locale of its own", DATABASES_LEVEL, self.level)?;
            }
            // A restore often follows the loss of instances.
            if self.level < GRID_BACKUP_LEVEL || self.create_database_on(|it| it.up, name, *replica_sets, at).is_err() {
                self.create_database(name, *replica_sets, at)?;
            }
            let number = self.existing(name)?.number;
            self.database_mut(number).isolation = *isolation;
            self.database_mut(number).backups.lineage = lineage.wrapping_add(1);
            self.database_mut(number).options.locale = locale.clone();
        }
        let (run, number) = (self.sequence + 1, self.existing(name)?.number);
        let (level, database) = (self.level, self.database_mut(number));
        let before = database.backups.clone();
        let text = match change {
            Change::Create { wish, .. } => Some(start(database, wish, run, at)),
            Change::Start(wish) => match continuous_job(database, wish).filter(|_| level >= GRID_BACKUP_LEVEL) {
                Some(job) => {
                    (job.run, job.begins_full, job.failure) = (run, true, None);
                    Some(format!("the continuous backup to {} takes a full backup", wish.place.location))
                }
                None => may_start(database, wish)?.then(|| start(database, wish, run, at)),
            },
            Change::Failing { run, failure } => {
                let job = database.backups.jobs.iter_mut().find(|job| job.run == *run && job.is_open());
                job.into_iter().for_each(|job| job.failure.clone_from(failure));
                None
            }
            Change::Steer { location, order } => Some(steer(database, location.as_deref(), *order)?),
            Change::Reached(good) => {
                let jobs = database.backups.jobs.iter_mut();
                jobs.filter(|job| job.run == good.run).for_each(|job| job.last_good = Some(good.clone()));
                None
            }
            Change::Ended { run, result } => end(&mut database.backups, *run, result),
        };
        if database.backups == before {
            return Ok(self.already());
        }
        // A continuous backup reports all the time, and would leave no room for other events.
        let Some(text) = text else {
            self.sequence += 1;
            return Ok(Reply::Changed { sequence: self.sequence });
        };
        Ok(self.changed(at, format!("database {name}: {text}")))
    }
}

/// The continuous job that takes the full backup of `wish`, since a location has one writer.
fn continuous_job<'a>(database: &'a mut Database, wish: &Wish) -> Option<&'a mut Job> {
    let is_shipping = |job: &Job| job.wish.work == Work::Continuous && job.state == State::Running;
    let mut jobs = database.backups.jobs.iter_mut();
    jobs.find(|job| wish.work == Work::Full && is_shipping(job) && job.wish.place == wish.place)
}

/// `false` if the same is under way.
fn may_start(database: &Database, wish: &Wish) -> Result<bool, Refused> {
    if database.target < Target::Loaded {
        return Err(Refused::NotLoaded(database.name.clone()));
    }
    if !matches!(wish.work, Work::Restore(_)) {
        database.check_complete()?;
    } else if database.backups.incomplete().is_none_or(|job| job.wish.work != wish.work || !job.is_like(wish)) {
        return Err(Refused::DatabaseExists(database.name.clone()));
    }
    let is_same = |job: &Job| {
        matches!(job.state, State::Running | State::Paused)
            && (&job.wish.work, &job.wish.place) == (&wish.work, &wish.place)
    };
    let open = || database.backups.jobs.iter().filter(|job| job.is_open());
    match open().find(|job| job.is_like(wish)).or_else(|| open().nth(JOBS_MAX - 1)) {
        None => Ok(true),
        Some(job) if is_same(job) => Ok(false),
        Some(job) => Err(Objection::Running(database.name.clone(), job.wish.work.word().to_owned()).into()),
    }
}

fn start(database: &mut Database, wish: &Wish, run: u64, at: Millis) -> String {
    let jobs = &mut database.backups.jobs;
    let before = jobs.iter().position(|job| job.is_like(wish)).map(|place| jobs.remove(place));
    if jobs.len() >= JOBS_MAX {
        jobs.iter().position(|job| !job.is_open()).map(|oldest| jobs.remove(oldest));
    }
    let (since_ms, last_good) = before.map_or((at, None), |job| (job.since_ms, job.last_good));
    jobs.push(Job {
        run,
        wish: wish.clone(),
        state: State::Running,
        since_ms,
        last_good,
        failure: None,
        begins_full: false,
    });
    format!("job started: {}, {}", wish.work.word(), wish.place.location)
}

fn steer(database: &mut Database, location: Option<&str>, order: Order) -> Result<String, Objection> {
    let jobs = database.backups.jobs.iter_mut();
    let jobs = jobs.filter(|job| location.is_none_or(|location| location == job.wish.place.location));
    let (open, ended): (Vec<_>, Vec<_>) = jobs.partition(|job| job.is_open());
    if open.is_empty() {
        let is_kept = |job: &Job| matches!(job.wish.work, Work::Restore(_)) && job.state != State::Done;
        if order != Order::Cancel || location.is_none() || ended.iter().all(|job| is_kept(job)) {
            return Err(Objection::NoJob(database.name.clone()));
        }
        ended.into_iter().for_each(|job| job.state = State::Forgetting);
        return Ok("a backup location is no longer tracked".to_owned());
    }
    for job in open.into_iter().filter(|job| matches!(job.state, State::Running | State::Paused)) {
        match order {
            Order::Pause => job.state = State::Paused,
            Order::Resume => job.state = State::Running,
            Order::Cancel => job.state = State::Cancelling,
            Order::Limit(bandwidth) => job.wish.bandwidth = bandwidth,
        }
    }
    Ok(match order {
        Order::Pause => "its backups are paused".to_owned(),
        Order::Resume => "its backups are resumed".to_owned(),
        Order::Cancel => "its backups are cancelled".to_owned(),
        Order::Limit(bandwidth) => format!("the bandwidth of its backups is set to {} MiB/s", bandwidth >> 20),
    })
}

fn end(backups: &mut Backups, run: u64, result: &Result<Good, String>) -> Option<String> {
    let place = backups.jobs.iter().position(|job| job.run == run && job.is_open())?;
    let job = &mut backups.jobs[place];
    let what = format!("{}, {}", job.wish.work.word(), job.wish.place.location);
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
