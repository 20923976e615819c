//! A gateway's state for durability 0: whether epochs can be created, which management is told, and how far epochs
//! cover its commits.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use quorate_management::model::durability::{Attempt, Phase};
use quorate_management::planning::desired_state::DesiredDurability;
use quorate_sql::storage;
use quorate_txn::clock::Timestamp;
use tokio::sync::Notify;

/// The durability state of one database.
#[derive(Default)]
pub(crate) struct Durability {
    desired: RwLock<DesiredDurability>,
    /// Signals a change of the desired durability.
    pub(crate) changed: Notify,
    attempt: Mutex<Option<Attempt>>,
    /// The timestamp of the newest commit.
    pub(super) committed: AtomicU64,
    /// The timestamp of the newest epoch known to be complete. Locked by the task that polls.
    pub(super) complete: tokio::sync::Mutex<Timestamp>,
}

impl Durability {
    pub(crate) fn set_desired(&self, desired: Option<DesiredDurability>) {
        let desired = desired.unwrap_or_default();
        if std::mem::replace(&mut *self.desired.write(), desired) != desired {
            self.changed.notify_one();
        }
    }

    pub(crate) fn desired(&self) -> DesiredDurability {
        *self.desired.read()
    }

    pub(crate) fn commit_durability(&self) -> storage::Durability {
        match self.desired().phase {
            Phase::Synced => storage::Durability::Synced,
            Phase::Changing | Phase::Relaxed => storage::Durability::Relaxed,
            Phase::ReadOnly | Phase::RollingBack => storage::Durability::ReadOnly,
        }
    }

    /// Whether the phase ends with an epoch that this gateway has not made yet.
    pub(crate) fn awaits_epoch(&self) -> bool {
        let DesiredDurability { phase, since, .. } = self.desired();
        matches!(phase, Phase::Changing | Phase::ReadOnly)
            && *self.attempt.lock() != Some(Attempt { since, succeeded: true })
    }

    /// Records the outcome of an attempt that began under `desired`.
    pub(crate) fn note_attempt(&self, desired: DesiredDurability, is_made: bool) {
        *self.attempt.lock() =
            (desired.phase != Phase::Synced).then_some(Attempt { since: desired.since, succeeded: is_made });
    }

    /// The outcome of the last attempt to create an epoch here.
    pub(crate) fn last_attempt(&self) -> Option<Attempt> {
        *self.attempt.lock()
    }

    pub(crate) fn note_commit(&self, at: Timestamp) {
        self.committed.fetch_max(at.0, Ordering::Relaxed);
    }
}
