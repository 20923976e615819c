//! Commands that start, control and finish backup and restore jobs, and their errors.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::backup::{BackupRequest, CompletedBackup};
use crate::model::backup_schedule::ScheduleDefinition;
use crate::model::options::Locale;
use crate::model::{Database, DatabaseNumber, Isolation, SetId};

/// A change of backup jobs. The last three come from the active manager, the others from an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Starts a job, or resumes an unsuccessful restore.
    Start(BackupRequest),
    /// Creates the database that this restore will fill.
    Create {
        /// The restore.
        #[serde(rename = "wish")]
        request: BackupRequest,
        /// The lineage of the backed-up database.
        lineage: u16,
        /// As in `dbCreate`.
        replica_sets: Option<u32>,
        /// The locale of the backed-up database.
        #[serde(default, skip_serializing_if = "Locale::is_default")]
        locale: Locale,
        /// Its default isolation level.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        isolation: Option<Isolation>,
        /// See [`Options::has_postgresql_locks`](crate::model::options::Options::has_postgresql_locks).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_postgresql_locks: bool,
        /// See [`Options::has_ordered_sequences`](crate::model::options::Options::has_ordered_sequences).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_ordered_sequences: bool,
        /// See [`Options::has_auto_placement`](crate::model::options::Options::has_auto_placement).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_auto_placement: bool,
        /// See [`Options::spreads_by_size`](crate::model::options::Options::spreads_by_size).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        spreads_by_size: bool,
        /// The [`first_slots`](crate::model::distribution::Distribution::first_slots), if they fit the sets.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        slots: Option<Vec<SetId>>,
    },
    /// Controls the jobs of one location, or all jobs.
    #[serde(rename = "steer")]
    Control {
        /// The location; `None` for all.
        location: Option<String>,
        /// The operation.
        #[serde(rename = "order")]
        control: JobControl,
    },
    /// Sets [`Job::failure`](crate::model::backup::Job::failure).
    Failing {
        /// The job.
        run: u64,
        /// The error; `None` when the job works again.
        failure: Option<String>,
    },
    /// A continuous backup has completed this backup.
    Reached(CompletedBackup),
    /// A job has ended or has released its resources.
    Ended {
        /// The job.
        run: u64,
        /// The result. The error is empty for a cancelled job.
        result: Result<CompletedBackup, String>,
    },
}

/// A change of a location's schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScheduleChange {
    /// Creates or replaces it.
    Set(ScheduleDefinition),
    /// Ends it.
    Remove,
    /// The active manager has tried to start a job.
    Started {
        /// The job's database.
        database: DatabaseNumber,
        /// Why the job did not start.
        error: Option<String>,
    },
}

/// An operation on running jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobControl {
    /// Pauses them.
    Pause,
    /// Resumes them.
    Resume,
    /// Cancels them. A named location without running jobs is removed from the records.
    Cancel,
    /// Limits their bandwidth, in bytes per second.
    Limit(u64),
}

/// Why a backup or restore is refused.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupError {
    /// A job is already running: the database and the kind of job.
    #[error("Database {0} already has a job running for that location: {1}")]
    Running(String, String),
    /// The database's restore is incomplete.
    #[error("The restore of database {0} is not complete")]
    Incomplete(String),
    /// The location, the key or a backup cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// No such backup: the database's name at the location, and the requested backup.
    #[error("There is no backup of database {0}{1} at that location")]
    NoBackup(String, String),
    /// The database has no such job.
    #[error("Database {0} has no such backup or restore in progress")]
    NoJob(String),
    /// The database is still being created.
    #[error("Database {0} is still being created by CREATE DATABASE")]
    BeingCreated(String),
    /// The grid already has this database.
    #[error("gridRestore needs a grid without databases, and this one has {0}")]
    GridInUse(String),
    /// A name, and the databases that it may mean, each as `NAME@ID`.
    #[error("The name {} is ambiguous at that location, where it may mean: {}", .0, .1.join(", "))]
    Ambiguous(String, Vec<String>),
    /// A name, and the databases that had it, each as `NAME@ID`.
    #[error("The backups that were taken under the name {} belong to a renamed database: {}", .0, .1.join(", "))]
    Renamed(String, Vec<String>),
    /// A name, and the database that the ID after it belongs to.
    #[error("That ID belongs to {1}, not to a database named {0}")]
    WrongId(String, String),
    /// The folder.
    #[error("The backups in folder {0} cannot be read, and may belong to another database")]
    Unidentified(String),
    /// The limit.
    #[error("The grid already has continuous or scheduled backups to {0} locations")]
    TooManyGridBackups(usize),
    /// Why the tables of a restore cannot be selected.
    #[error("The tables cannot be restored: {0}")]
    NoTables(String),
    /// Why a standby cannot be created, or a database cannot change its role, and the remedy.
    #[error("{0}")]
    Standby(String, String),
}

impl BackupError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Running(..) => 57,
            Self::Incomplete(_) => 58,
            Self::Unusable(_) => 59,
            Self::NoBackup(..) | Self::NoTables(_) => 60,
            Self::NoJob(_) => 61,
            Self::BeingCreated(_) => 64,
            Self::GridInUse(_) => 65,
            Self::Ambiguous(..) | Self::Renamed(..) | Self::WrongId(..) | Self::Unidentified(_) => 66,
            Self::TooManyGridBackups(_) => 67,
            Self::Standby(..) => 85,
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
            Self::Renamed(name, labels) => format!(
                "Use that name. To restore it under its old one: quorate-admin dbRestore {} -from LOCATION -as {name}",
                labels.first().map_or("NAME@ID", String::as_str)
            ),
            Self::Ambiguous(..) | Self::WrongId(..) => {
                "Name the database as NAME@ID. List all backups: quorate-admin dbRestore -from LOCATION -list"
                    .to_owned()
            }
            Self::Unidentified(_) => "Give their key with -keyFile".to_owned(),
            Self::TooManyGridBackups(_) => "End one: quorate-admin gridBackup -to LOCATION -cancel".to_owned(),
            Self::NoTables(_) => {
                "Name each table as SCHEMA.TABLE, without quotes. For a dropped table, select an earlier backup with \
                 -time"
                    .to_owned()
            }
            Self::Standby(_, hint) => hint.clone(),
            Self::NoJob(name) => format!("List the jobs: quorate-admin dbBackup {name}"),
        }
    }
}

impl Database {
    /// Fails if the database is still being created or restored.
    pub(crate) fn check_complete(&self) -> Result<(), BackupError> {
        if self.creation.is_some() {
            return Err(BackupError::BeingCreated(self.name.clone()));
        }
        self.backups.incomplete().map_or(Ok(()), |_| Err(BackupError::Incomplete(self.name.clone())))
    }
}
