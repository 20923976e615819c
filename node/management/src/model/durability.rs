//! The state of durability 0: rule 21 (rollback to an epoch) in `docs/internals/transactions.md`.
//!
//! Replica sets skip syncs only in [`Phase::Relaxed`]. That phase begins with an epoch across the current replica sets,
//! and ends before they change. So there is always an epoch to roll back to. A copy that was skipping syncs when its
//! machine stopped may have lost writes: it never runs again, and only reports its log position and epochs.
//!
//! One command rolls back all replica sets, once a majority of each has stopped. After that nothing can commit that
//! they have not reported.

use serde::{Deserialize, Serialize};

use super::ids::{Millis, SetId};

/// How commits of a database are acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// After they are synced: durability 1.
    #[default]
    Synced,
    /// Like `Synced`, as soon as instances learn of it. The requested durability takes effect once all have, and an
    /// epoch has been created.
    Changing,
    /// Before they are synced, in sets of which all elements are loaded.
    Relaxed,
    /// Writes are refused until an epoch is created, because the database may have to roll back.
    ReadOnly,
    /// No copy runs. Each reports its log position and epochs.
    #[serde(rename = "going_back")]
    RollingBack,
}

/// An epoch, as a copy knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Its number.
    pub number: u64,
    /// Its timestamp.
    pub at: u64,
    /// When it was made.
    pub time_ms: Millis,
    /// The sets that it covers.
    pub sets: Vec<SetId>,
}

/// The state that each database records for this module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Durability {
    /// The operator has requested durability 0.
    pub is_zero: bool,
    /// The current phase.
    pub phase: Phase,
    /// The model's sequence at the last change of `is_zero`, `phase` or the sets. An epoch counts only if its creator
    /// knew this value.
    pub since: u64,
    /// During a rollback: an operator has declared the missing copies permanently lost.
    #[serde(rename = "is_insisted")]
    pub is_forced: bool,
    /// The epoch of the last rollback.
    #[serde(rename = "went_back")]
    pub last_rollback: Option<Epoch>,
}

impl Durability {
    pub(crate) fn is_untouched(&self) -> bool {
        *self == Self::default()
    }

    /// Whether changes are refused.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        matches!(self.phase, Phase::ReadOnly | Phase::RollingBack)
    }
}

/// The log position and epochs of a copy that waits for a seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryState {
    /// The copy may have lost acknowledged writes.
    #[serde(rename = "is_forgetful")]
    pub may_have_lost_writes: bool,
    /// Term and index of the last entry of its log.
    pub last: (u64, u64),
    /// The epochs that it can roll back to, ascending.
    pub epochs: Vec<Epoch>,
}

/// The result of a gateway's last attempt to create an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// [`Durability::since`] when it began.
    pub since: u64,
    /// An epoch was created.
    #[serde(rename = "is_made")]
    pub succeeded: bool,
}
