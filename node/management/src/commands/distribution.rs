//! Commands that change a database's replica sets, and their errors.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::distribution::PendingChanges;
use crate::model::layout::SETS_MAX;
use crate::model::{Database, ElementNumber, Millis, ReplicaSet};

/// A change of replica sets. The last one comes from the active manager, the others from an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Replaces the pending changes.
    Mark(PendingChanges),
    /// Applies these changes and clears the pending ones.
    Apply(PendingChanges),
    /// Bootstraps the sets of these copies again from them. Each copy comes with the time of its last known change.
    Revive(Vec<(ElementNumber, Millis)>),
    /// Pauses or resumes the movement of rows.
    Pause(bool),
    /// Limits the bandwidth, in bytes per second.
    Limit(u64),
    /// Returns to the map from before the goal.
    Cancel,
    /// A check after a recovery has left this many child rows without parents.
    Orphans(u64),
    /// The stored map matches the goal, and no transaction needs a set that it omits.
    Reached {
        /// The goal's version.
        version: u64,
        /// See [`GoalOutcome::notes`](crate::model::distribution::GoalOutcome::notes).
        notes: Vec<String>,
    },
}

/// Why a change of replica sets is refused. Databases are given by name, instances as `host.instance`.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DistributionError {
    /// Another goal is in progress.
    #[error("A distribution of database {0} is in progress")]
    Running(String),
    /// An eviction cannot be combined with other pending changes.
    #[error("Database {0} has pending changes to its distribution map")]
    Pending(String),
    /// Database, and the instance that was to be added.
    #[error("Database {0} already has an element on {1} in its distribution map")]
    InMap(String, String),
    /// An instance, and the other instances of one of its sets.
    #[error("{0} holds only one copy of a replica set; the others are on {1}")]
    PartOfSet(String, String),
    /// No set with the tables would remain.
    #[error("Database {0} must keep at least one replica set")]
    LastSet(String),
    /// The instances cannot form replica sets.
    #[error("Cannot place the replica sets: {0}")]
    NoPlace(String),
    /// Database, and a set that is needed.
    #[error("Replica set {1} of database {0} has no majority of its elements loaded")]
    Unavailable(String, u32),
    /// A revival was requested, but every set can continue without one.
    #[error("None of the selected replica sets of database {0} has lost its majority")]
    NothingLost(String),
    /// Database, set, and why.
    #[error("Replica set {1} of database {0} has no surviving copy: {2}")]
    NoSurvivor(String, u32, String),
    /// Database, and the number that was given.
    #[error("Database {0} has no replica set {1}")]
    NoSet(String, u32),
    /// A recovery cannot be undone.
    #[error("The recovery of database {0} cannot be paused or rolled back")]
    Final(String),
    /// Database, and the instance.
    #[error("A replica set of database {0} is being rebuilt from the evicted copy on {1}")]
    Seed(String, String),
    /// The command was already applied, and its arguments may now refer to other sets.
    #[error("This change was already applied to database {0}, and is not repeated")]
    Repeated(String),
    /// No data instance is available to read the stored map.
    #[error("Could not connect to data instance to retrieve partition table version")]
    NoDataInstance,
    /// The reason why `-slots` is refused.
    #[error("Cannot move the slots: {0}")]
    SlotMove(String),
}

impl DistributionError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Running(_) => 44,
            Self::Pending(_) => 45,
            Self::InMap(..) => 46,
            Self::PartOfSet(..) => 47,
            Self::LastSet(_) => 48,
            Self::NoPlace(_) => 49,
            Self::Unavailable(..) => 50,
            Self::NothingLost(_) => 51,
            Self::NoSurvivor(..) => 52,
            Self::NoSet(..) => 53,
            Self::Final(_) => 54,
            Self::Seed(..) => 55,
            Self::Repeated(_) => 56,
            Self::SlotMove(_) => 68,
            // This error is printed without a number.
            Self::NoDataInstance => 0,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Running(name) => {
                format!("Wait for it, or roll it back: quorate-admin dbDistribute {name} -wait, or -cancel")
            }
            Self::Pending(name) => format!(
                "Apply or discard them first: quorate-admin dbDistribute {name} -apply, or \
                 -reset"
            ),
            Self::InMap(name, _) => {
                format!(
                    "For more replica sets on the same instances: quorate-admin dbDistribute {name} -replicaSets N -apply"
                )
            }
            Self::PartOfSet(..) => {
                "Name all of them in one command. To replace a single copy without data loss, use: -remove HOST \
                 -replaceWith HOST"
                    .to_owned()
            }
            Self::LastSet(name) => format!(
                "If a copy survives: quorate-admin dbRevive {name}. Otherwise save the remaining data directories and \
                 logs, then destroy and recreate the database"
            ),
            Self::NoPlace(_) => "List the instances: quorate-admin gridDisplay".to_owned(),
            Self::Unavailable(name, _) | Self::NothingLost(name) | Self::NoSet(name, _) | Self::Seed(name, _) => {
                format!("Check its status: quorate-admin dbStatus {name} -all")
            }
            Self::NoSurvivor(name, set, _) => format!(
                "Start an instance that has a copy, or accept the loss of its rows: quorate-admin dbDistribute {name} \
                 -evict HOST … -only {set} -apply"
            ),
            Self::Repeated(name) => format!(
                "Replica sets are renumbered when one is removed. If you mean the current sets, first run: \
                 quorate-admin dbDistribute {name} -reset"
            ),
            Self::SlotMove(_) => {
                "Show the map and its pending changes with dbDistribute -list, and discard those with \
                 -reset"
                    .to_owned()
            }
            Self::Final(name) => format!("Check its progress: quorate-admin dbDistribute {name} -list"),
            Self::NoDataInstance => "Start the data instances; the distribution then continues \
                 automatically"
                .to_owned(),
        }
    }
}

impl Database {
    /// The set that operators know by a number.
    pub(crate) fn set_by_number(&self, number: u32) -> Result<&ReplicaSet, DistributionError> {
        let set = self.sets.get((number as usize).wrapping_sub(1));
        set.ok_or_else(|| DistributionError::NoSet(self.name.clone(), number))
    }
}

pub(super) fn check_count(sets: u32) -> Result<(), DistributionError> {
    if sets == 0 || sets > SETS_MAX {
        return Err(DistributionError::NoPlace(format!(
            "the number of replica sets must be from 1 to {SETS_MAX}, not {sets}"
        )));
    }
    Ok(())
}
