//! Commands that start, control and finish backup and restore jobs, and their errors.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::backup::{BackupRequest, CompletedBackup};
use crate::model::options::Locale;
use crate::model::{Database, Isolation};

/// A change: the last three are the active manager's, the others an operator's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Begins a job, or takes up a restore that has not ended well.
    Start(BackupRequest),
    /// Makes the database, to be filled by this restore.
    Create {
        /// The restore.
        #[serde(rename = "wish")]
        request: BackupRequest,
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
        /// See [`Options::has_postgresql_locks`](crate::model::options::Options::has_postgresql_locks).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_postgresql_locks: bool,
        /// See [`Options::has_ordered_sequences`](crate::model::options::Options::has_ordered_sequences).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_ordered_sequences: bool,
        /// See [`Options::has_auto_placement`](crate::model::options::Options::has_auto_placement).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_auto_placement: bool,
    },
    /// Steers the jobs of a location, or all.
    #[serde(rename = "steer")]
    Control {
        /// The location; `None` for all.
        location: Option<String>,
        /// How.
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
    /// A continuous backup has come so far.
    Reached(CompletedBackup),
    /// A job has ended, or has released what it held.
    Ended {
        /// Which.
        run: u64,
        /// With what; the error is empty for one that was cancelled.
        result: Result<CompletedBackup, String>,
    },
}

/// How jobs are steered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobControl {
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
pub enum BackupError {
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
    #[error("The grid already has continuous backups to {0} locations")]
    TooManyGridBackups(usize),
}

impl BackupError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Running(..) => 57,
            Self::Incomplete(_) => 58,
            Self::Unusable(_) => 59,
            Self::NoBackup(..) => 60,
            Self::NoJob(_) => 61,
            Self::BeingCreated(_) => 64,
            Self::GridInUse(_) => 65,
            Self::Ambiguous(..) | Self::Renamed(..) | Self::WrongId(..) | Self::Unidentified(_) => 66,
            Self::TooManyGridBackups(_) => 67,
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
            Self::NoJob(name) => format!("List the jobs: quorate-admin dbBackup {name}"),
        }
    }
}

impl Database {
    /// Refuses what needs all its rows.
    pub(crate) fn check_complete(&self) -> Result<(), BackupError> {
        if self.creation.is_some() {
            return Err(BackupError::BeingCreated(self.name.clone()));
        }
        self.backups.incomplete().map_or(Ok(()), |_| Err(BackupError::Incomplete(self.name.clone())))
    }
}
