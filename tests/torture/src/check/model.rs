//! The consistency models that a history can be checked against: one for each isolation level.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The promises of an isolation level. All three include real-time order, and forbid G0, G1a, G1b and G1c.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Model {
    /// Strict serializability
    #[default]
    Serializable,
    /// Snapshot isolation: one snapshot per transaction and no lost updates, but write skew
    RepeatableRead,
    /// A new snapshot for each statement
    ReadCommitted,
}

impl Model {
    /// The isolation level that promises it, as SQL spells it.
    pub fn level(self) -> &'static str {
        match self {
            Model::Serializable => "serializable",
            Model::RepeatableRead => "repeatable read",
            Model::ReadCommitted => "read committed",
        }
    }
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Model::Serializable => "strict serializability",
            Model::RepeatableRead => "snapshot isolation",
            Model::ReadCommitted => "read committed with a snapshot per statement",
        })
    }
}
