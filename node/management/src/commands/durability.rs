//! Commands that change a database's durability or roll it back to an epoch, and their errors.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::model::durability::Attempt;

/// A change of a database's durability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// An operator requests this durability.
    Set(u32),
    /// The result of an attempt to create an epoch. A success is proposed only once all running instances know the
    /// phase.
    Attempted(Attempt),
    /// Rolls all sets back, if enough copies have reported their state.
    #[serde(rename = "go_back")]
    EpochRollback,
    /// An operator forces the rollback, using the copies whose instances are running.
    #[serde(rename = "insist")]
    ForceRollback,
}

/// The reason why durability cannot be changed. Strings are database names.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityError {
    /// The requested value.
    #[error("Durability must be 0 or 1, not {0}")]
    Unknown(u32),
    /// Rows are not moved between sets that may have to roll back.
    #[error("The replica sets of database {0} cannot be changed at durability 0")]
    Relaxed(String),
}

impl DurabilityError {
    pub(crate) fn number(&self) -> u32 {
        match self {
            Self::Unknown(_) => 62,
            Self::Relaxed(_) => 63,
        }
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Unknown(_) => {
                "At durability 1, commits are synced before they are acknowledged; at 0, by the next epoch".to_owned()
            }
            Self::Relaxed(name) => format!("First: quorate-admin dbDurability {name} 1"),
        }
    }
}
