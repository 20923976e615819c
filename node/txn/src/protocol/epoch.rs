//! The messages about epochs (rule 20), from feature level 2 on. An epoch is a global read snapshot that every set has
//! recorded (*marked*) in its log, and that can be read later. It is *complete* once all sets have marked it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SetId;
use crate::clock::Timestamp;

/// A consistent point in time of a whole database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// Starts at 1 and increases. A failed attempt leaves a gap.
    pub number: u64,
    /// The timestamp of its global snapshot.
    pub at: Timestamp,
    /// The wall clock of the instance that created the epoch, during the snapshot, in milliseconds since 1970.
    pub time_ms: u64,
    /// The sets that it covers.
    pub sets: Vec<SetId>,
}

/// Selects among the complete epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochSelector {
    /// The epoch with this number.
    Number(u64),
    /// The newest epoch at or before this time, in milliseconds since 1970.
    Until(u64),
    /// This many of the newest epochs.
    Newest(u32),
}

/// Keeps epochs readable beyond the retention, for example for a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The epochs' timestamps. An empty list ends the hold.
    pub epochs: Vec<Timestamp>,
    /// The hold expires when the GC threshold passes this timestamp.
    pub until: Timestamp,
    /// Whether the hold's owner continuously reads the changes since these epochs. Older binaries track changed keys
    /// only for such a hold.
    pub tracks_changes: bool,
}

/// A request about epochs. All are idempotent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochOperation {
    /// Changes nothing. Returns [`EpochReply::EpochStatus`], without a quorum check.
    Status,
    /// Logs (*marks*) a global snapshot as a candidate epoch. Accepted only if it is later than all earlier ones.
    /// Returns [`EpochReply::EpochStatus`].
    Mark(Epoch),
    /// Logs that all sets of the epoch have marked it. Returns [`EpochReply::EpochStatus`].
    Complete(Epoch),
    /// Logs a hold, which replaces the one with the same id. Accepted only if all its epochs are still readable.
    /// Returns [`EpochReply::EpochStatus`].
    Hold(u64, Hold),
    /// Returns [`EpochReply::Found`], after a quorum check.
    Find(EpochSelector),
    /// Reads the rows of `[start, end)` that differ between two epochs. Returns [`EpochReply::Changes`].
    Changes {
        /// The earlier epoch. With `None`, all rows count as changed.
        since: Option<Timestamp>,
        /// The later epoch.
        at: Timestamp,
        /// First key.
        start: Bytes,
        /// First key after the range.
        end: Bytes,
    },
}

/// The result of an [`EpochOperation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochReply {
    /// The state after the operation.
    EpochStatus {
        /// Whether the operation has taken effect.
        accepted: bool,
        /// The set's status.
        status: EpochStatus,
    },
    /// The complete epochs that the set can be read at, newest first.
    Found(Vec<Epoch>),
    /// A page of changes, which may be empty.
    Changes(ChangePage),
}

/// The epochs of one set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStatus {
    /// The highest epoch number that the set has marked, or 0.
    pub last_marked: u64,
    /// The newest epoch that the set knows to be complete.
    pub last_complete: Option<Epoch>,
    /// No row was written after this timestamp.
    pub last_write: Timestamp,
    /// Every timestamp from here on can be read.
    pub gc_threshold: Timestamp,
    /// Timestamps that stay readable even below the threshold, ascending.
    pub pinned: Vec<Timestamp>,
}

impl EpochStatus {
    /// The oldest timestamp that can be read.
    #[must_use]
    pub fn readable_from(&self) -> Timestamp {
        self.pinned.iter().copied().fold(self.gc_threshold, Timestamp::min)
    }

    /// Whether the set can be read at an epoch.
    #[must_use]
    pub fn is_readable(&self, epoch: &Epoch) -> bool {
        epoch.at >= self.gc_threshold || self.pinned.contains(&epoch.at)
    }

    /// Whether the set is unchanged since its newest complete epoch.
    #[must_use]
    pub fn is_unchanged(&self) -> bool {
        self.last_complete.as_ref().is_some_and(|epoch| self.last_write <= epoch.at)
    }
}

/// A row in which two epochs differ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Its key.
    pub key: Bytes,
    /// Its value at the later epoch, or at the earlier one if it is deleted.
    pub value: Bytes,
    /// The row exists only at the earlier epoch.
    pub deleted: bool,
}

/// Changes in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// The changes, at most about 1 MiB of them.
    pub changes: Vec<Change>,
    /// The next page's `start`, or `None` if the range is complete.
    pub resume: Option<Bytes>,
}
