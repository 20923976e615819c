//! Responses of the leader of a replica set.
//!
//! postcard encodes variants and fields by position, so their order must never change.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{EpochReply, LockedKeys, LockedRow, LogIndex, NewestRow, ReadResult, SetId, Term, TxnId, WaitEdge};
#[cfg(doc)]
use super::{NO_INDEX, Operation, RESPONSE_BYTES_MAX, ReadResponse, is_system_key};
use crate::clock::Timestamp;

/// A leader's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The responding instance's clock, merged by the receiver.
    pub clock: Timestamp,
    /// The term in which the responding element leads, if it does.
    pub term: Option<Term>,
    /// The result of the operation.
    pub result: Result<Reply, Failure>,
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Success without a result.
    Done,
    /// The snapshot is safe: the log up to `index` has every commit and prepare at or below the snapshot.
    Snapshot {
        /// The snapshot.
        snapshot: Timestamp,
        /// The log index that a replica must have applied to read at the snapshot.
        index: LogIndex,
    },
    /// The results of a read.
    Read {
        /// The snapshot of the results. The leader may have advanced a new snapshot past uncertain versions.
        snapshot: Timestamp,
        /// The log index that a replica must have applied to read at the snapshot. May be [`NO_INDEX`] if the reader
        /// holds locks.
        index: LogIndex,
        /// One result for each read, up to [`RESPONSE_BYTES_MAX`], and at least one.
        results: Vec<ReadResult>,
    },
    /// The set is frozen. Every commit and prepare that has a timestamp is applied, and is at or below `at`.
    Frozen {
        /// The term in which it is frozen.
        term: Term,
        /// Identifies the freeze in this term.
        freeze_id: u64,
        /// The lowest timestamp that the global snapshot may have.
        at: Timestamp,
    },
    /// See [`ReadResponse::Uncertain`]. Only returned if the request specified the snapshot.
    Uncertain(Timestamp),
    /// All keys are locked.
    Locked {
        /// A safe snapshot at which the rows are the newest, for a transaction that has none yet. No quorum check
        /// covers it.
        snapshot: Timestamp,
        /// The log index that a replica must have applied to read at the snapshot.
        index: LogIndex,
        /// The newest rows, in the order of the requested keys, up to [`RESPONSE_BYTES_MAX`], and at least one.
        rows: Vec<NewestRow>,
    },
    /// Committed at this timestamp.
    Committed(Timestamp),
    /// Prepared at this timestamp.
    Prepared(Timestamp),
    /// The outcome that this set has recorded. It equals the outcome in the request, unless the transaction had already
    /// ended.
    Resolved(Outcome),
    /// The transaction's status in this set.
    Status(TxnStatus),
    /// The spans are unchanged.
    Valid {
        /// The log index that a replica must have applied to read at the advanced snapshot, or [`NO_INDEX`].
        index: LogIndex,
    },
    /// The checkpoint was applied.
    Checkpoint,
    /// The result of [`Operation::OldestPrepared`].
    OldestPrepared {
        /// The lowest prepare timestamp of a transaction that has no outcome yet.
        oldest: Option<Timestamp>,
        /// The highest timestamp in the log. Later prepares are above it.
        max_timestamp: Timestamp,
    },
    /// The result of [`Operation::Epochs`].
    Epochs(Box<EpochReply>),
    /// The result of [`Operation::LockRows`]. Like [`Reply::Locked`], but keys may have been skipped.
    LockedRows {
        /// A safe snapshot at which the rows are the newest. No quorum check covers it.
        snapshot: Timestamp,
        /// The log index that a replica must have applied to read at the snapshot, or [`NO_INDEX`].
        index: LogIndex,
        /// The rows, with `None` for a key that was skipped.
        rows: Vec<Option<LockedRow>>,
        /// The log index that is enough to read [system keys](is_system_key) at the snapshot. No later entry up to
        /// `index` writes a system key or prepares such a write.
        system_index: LogIndex,
    },
    /// The result of [`Operation::WaitGraph`].
    WaitGraph(Vec<WaitEdge>),
    /// The result of [`Operation::GatewaySilence`]. Never longer than this element has been the leader.
    GatewaySilence(Duration),
    /// The predicate read is still valid, up to `resume`.
    PredicateValid {
        /// The log index that a replica must have applied to read at the advanced snapshot.
        index: LogIndex,
        /// Whether any non-matching rows in the range have changed.
        has_changes: bool,
        /// The start of the part that still has to be validated.
        resume: Option<Bytes>,
    },
    /// The result of [`Operation::Backfill`].
    Backfilled {
        /// The positions in the request of the writes that were skipped. A write whose key already had the same value
        /// is not listed.
        skipped: Vec<u32>,
    },
    /// The result of [`Operation::LockScanned`]: whether all keys are locked, and none of their rows has changed.
    Unchanged(bool),
    /// The result of [`Operation::LockKeys`].
    LockedKeys(Box<LockedKeys>),
    /// [`Reply::Frozen`], where `at` also covers the commit timestamps of all resolved transactions.
    FrozenPartial {
        /// The term in which it is frozen.
        term: Term,
        /// Identifies the freeze in this term.
        freeze_id: u64,
        /// The lowest timestamp that the global snapshot may have.
        at: Timestamp,
        /// The participants of the set's unresolved prepares, which must be frozen too.
        participants: Vec<SetId>,
    },
    /// The result of [`Operation::FindDeletions`] for each key; `None` if the snapshot is below the GC threshold.
    Deletions(Option<Vec<bool>>),
    /// The results of the steps of [`Operation::LockAndCheck`] that were completed, at least the first.
    Steps(Vec<Reply>),
}

/// The reason why an operation has no [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// This element is not the leader, or cannot confirm that it is. This copy of the request had no effect.
    NotLeader {
        /// The instance that may be the leader. This crate always leaves it `None`.
        hint: Option<u32>,
    },
    /// The leader has rejected the operation.
    Refused(Refusal),
    /// The proposal may or may not be applied. The sender must inquire about the outcome.
    Unknown,
    /// The request is blocked by an intent that cannot be resolved, because a participant does not respond.
    Blocked {
        /// The transaction in doubt.
        by: TxnId,
        /// Its participants other than this set.
        participants: Vec<SetId>,
    },
}

/// Why a leader refused. A refusal of a commit, prepare or stage is final for its transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Something that was read has changed, or is about to. The transaction must be retried (40001).
    Conflict {
        /// The conflicting key, if it is known.
        key: Option<Bytes>,
        /// The other transaction, if it is known.
        with: Option<TxnId>,
    },
    /// An inserted key exists (23505). The request's reads were valid, and the leader passed a quorum check after it
    /// found the key.
    Duplicate {
        /// The key.
        key: Bytes,
    },
    /// The snapshot is below the garbage-collection threshold (40001).
    SnapshotTooOld,
    /// The request was addressed to another term, or is a duplicate whose first copy was refused or lost. An earlier
    /// copy may have been executed, so the sender must inquire before it reports a failure.
    WrongTerm,
    /// The transaction was refused here while it was in doubt, some of its staged batches are missing, or its gateway
    /// process has ended (40001).
    Aborted,
    /// The transaction is below its gateway's watermark, so its outcome may have been forgotten (40003).
    Forgotten,
    /// A lock was not granted, or an intent not resolved, within the time that the wait policy allows (40001).
    LockTimeout {
        /// The key waited for.
        key: Bytes,
        /// The holder.
        holder: Option<TxnId>,
    },
    /// The set cannot be frozen now, or its freeze ended before [`Operation::Unfreeze`] arrived.
    NotFrozen,
    /// A limit of the leader was reached (53200, 54000).
    Limit(String),
}

/// The status of a transaction in one set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnStatus {
    /// The set has recorded its outcome.
    Ended(Outcome),
    /// Prepared at this timestamp. The set has no outcome yet.
    Prepared(Timestamp),
    /// All participants knew the transaction's outcome, and this set has since forgotten the outcome.
    Forgotten,
    /// The set has no record of the transaction. Only returned if the inquiry did not set `refuse`.
    Absent,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Committed at this timestamp.
    Committed(Timestamp),
    /// Aborted.
    Aborted,
}
