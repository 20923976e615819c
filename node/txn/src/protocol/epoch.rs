//! What travels about epochs: cuts through all sets that every one of them has logged, and can be read later (rule 20
//! in `docs/internals/transactions.md`).
//!
//! All of it needs feature level 2.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::SetId;
use crate::clock::Timestamp;

/// A moment of a whole database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch {
    /// From 1; a later one has a higher number. An attempt that fails leaves a gap.
    pub number: u64,
    /// The cut's timestamp.
    pub at: Timestamp,
    /// What its maker's clock showed just after the cut, in milliseconds since 1970.
    pub time_ms: u64,
    /// The sets that it goes through.
    pub sets: Vec<SetId>,
}

/// Which of the complete epochs are meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochSelector {
    /// The one with this number.
    Number(u64),
    /// The newest whose time, in milliseconds since 1970, is no later than this.
    Until(u64),
    /// The newest, so many.
    Newest(u32),
}

/// Keeps epochs readable beyond the retention, for somebody who is not done with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Their timestamps; none ends the hold.
    pub epochs: Vec<Timestamp>,
    /// It ends by itself when the garbage threshold has passed this.
    pub until: Timestamp,
    /// Changes since these epochs are read continuously. Older programs track changed keys only for such a hold.
    pub tracks_changes: bool,
}

/// What a leader is asked about epochs. All of it may be repeated freely.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochOperation {
    /// Changes nothing. Answered by [`EpochReply::EpochStatus`], without proof.
    Status,
    /// Logs that a cut is to become an epoch, if it comes after all that were. Answered by [`EpochReply::EpochStatus`], with `accepted`.
    Mark(Epoch),
    /// Logs that all its sets have marked it. Answered by [`EpochReply::EpochStatus`].
    Complete(Epoch),
    /// Logs a hold in the place of the one with this name, unless one of its epochs is gone. Answered by [`EpochReply::EpochStatus`], with `accepted`.
    Hold(u64, Hold),
    /// Answered by [`EpochReply::Found`], with proof.
    Find(EpochSelector),
    /// Reads the rows of `[start, end)` in which an epoch differs from an earlier one, or from nothing. Answered by [`EpochReply::Changes`].
    Changes {
        /// The earlier epoch.
        since: Option<Timestamp>,
        /// The epoch.
        at: Timestamp,
        /// First key.
        start: Bytes,
        /// First key after the range.
        end: Bytes,
    },
}

/// The answer to an [`EpochOperation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EpochReply {
    /// How things are after the operation.
    EpochStatus {
        /// What was to be logged has taken effect.
        accepted: bool,
        /// The set's.
        status: EpochStatus,
    },
    /// Complete epochs that can be read here, the newest first.
    Found(Vec<Epoch>),
    /// A piece of what has changed, perhaps an empty one.
    Changes(ChangePage),
}

/// What one set knows of epochs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochStatus {
    /// The highest number that it has marked; 0 if none.
    pub last_marked: u64,
    /// The newest that it knows to be complete.
    pub last_complete: Option<Epoch>,
    /// No row was written after this.
    pub last_write: Timestamp,
    /// Everything from here on can be read.
    pub gc_threshold: Timestamp,
    /// So can these, ascending.
    pub pinned: Vec<Timestamp>,
}

impl EpochStatus {
    /// The oldest moment that can be read.
    #[must_use]
    pub fn readable_from(&self) -> Timestamp {
        self.pinned.iter().copied().fold(self.gc_threshold, Timestamp::min)
    }

    /// Whether the set can be read at an epoch.
    #[must_use]
    pub fn is_readable(&self, epoch: &Epoch) -> bool {
        epoch.at >= self.gc_threshold || self.pinned.contains(&epoch.at)
    }

    /// Whether the set is as it was at its newest epoch.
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
    /// Its value at the later epoch; if it is deleted there, at the earlier one.
    pub value: Bytes,
    /// Only the earlier one has it.
    pub deleted: bool,
}

/// Changes in key order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePage {
    /// About 1 MiB of them at most.
    pub changes: Vec<Change>,
    /// The next `start`; `None`: the range is complete.
    pub resume: Option<Bytes>,
}
