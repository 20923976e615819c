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

/// A leader's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The answering instance's clock, merged by the receiver.
    pub clock: Timestamp,
    /// The term in which the answering element leads, if it does.
    pub term: Option<Term>,
    /// The answer.
    pub result: Result<Reply, Failure>,
}

/// An answer that is no failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Done.
    Done,
    /// The snapshot is safe: what any replica has applied up to the index is all there is at or below it.
    Snapshot {
        /// The snapshot.
        snapshot: Timestamp,
        /// What a replica must have applied to read at it.
        index: LogIndex,
    },
    /// Rows read.
    Read {
        /// The snapshot read at; with a new snapshot, also where the leader moved it past uncertain versions.
        snapshot: Timestamp,
        /// What a replica must have applied to read at it; may be [`NO_INDEX`] if the asker holds locks.
        index: LogIndex,
        /// One result for each read, up to [`RESPONSE_BYTES_MAX`]; at least one.
        results: Vec<ReadResult>,
    },
    /// Frozen: every commit and prepare with a timestamp is applied, and lies at or below `at`.
    Frozen {
        /// The term in which it is frozen.
        term: Term,
        /// Names the freeze in this term.
        freeze_id: u64,
        /// The lowest timestamp that a cut may have.
        at: Timestamp,
    },
    /// See [`ReadResponse::Uncertain`]. Only when the snapshot was given by the asker.
    Uncertain(Timestamp),
    /// All keys are locked.
    Locked {
        /// A safe snapshot at which the rows are the newest, for a transaction that has none yet (unproven).
        snapshot: Timestamp,
        /// What a replica must have applied to read at it.
        index: LogIndex,
        /// The newest rows, in the order of the keys asked for, up to [`RESPONSE_BYTES_MAX`]; at least one.
        rows: Vec<NewestRow>,
    },
    /// Committed at this timestamp.
    Committed(Timestamp),
    /// Prepared at this timestamp.
    Prepared(Timestamp),
    /// The outcome recorded here: the one told, unless the transaction had ended before.
    Resolved(Outcome),
    /// What the transaction is here.
    Status(TxnStatus),
    /// The spans are unchanged.
    Valid {
        /// What a replica must have applied to read at the snapshot moved to, or [`NO_INDEX`].
        index: LogIndex,
    },
    /// The checkpoint was applied.
    Checkpoint,
    /// What is prepared.
    OldestPrepared {
        /// The lowest prepare timestamp of a transaction that has no outcome yet.
        oldest: Option<Timestamp>,
        /// The highest timestamp in the log: later prepares lie above.
        max_timestamp: Timestamp,
    },
    /// To [`Operation::Epochs`].
    Epochs(Box<EpochReply>),
    /// As [`Reply::Locked`].
    LockedRows {
        /// A safe snapshot at which the rows are the newest (unproven).
        snapshot: Timestamp,
        /// What a replica must have applied to read at it; may be [`NO_INDEX`].
        index: LogIndex,
        /// `None` for a key that was passed over.
        rows: Vec<Option<LockedRow>>,
        /// So much is enough to read [system keys](is_system_key) at it: no later entry up to `index` writes one, or prepares to.
        system_index: LogIndex,
    },
    /// To [`Operation::WaitGraph`].
    WaitGraph(Vec<WaitEdge>),
    /// To [`Operation::GatewaySilence`]; no longer than this element has led.
    GatewaySilence(Duration),
    /// The search holds up to `resume`.
    PredicateValid {
        /// What a replica must have applied to read at the snapshot moved to.
        index: LogIndex,
        /// Other rows have changed.
        has_changes: bool,
        /// From where on it has to be asked again.
        resume: Option<Bytes>,
    },
    /// To [`Operation::Backfill`].
    Backfilled {
        /// The positions of the writes that were not committed, unless their keys had the same values already.
        skipped: Vec<u32>,
    },
    /// To [`Operation::LockScanned`]: whether all keys are locked, and none of their rows has changed.
    Unchanged(bool),
    /// To [`Operation::LockKeys`].
    LockedKeys(Box<LockedKeys>),
    /// [`Reply::Frozen`], where `at` also covers the commit timestamps of all resolved transactions.
    FrozenPartial {
        /// The term in which it is frozen.
        term: Term,
        /// Names the freeze in this term.
        freeze_id: u64,
        /// The lowest timestamp that a cut may have.
        at: Timestamp,
        /// The participants of its unresolved prepares, which the cut must freeze too.
        participants: Vec<SetId>,
    },
}

/// Why there is no [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// This element does not lead (or not yet, or not provably). Nothing was executed, by this message.
    NotLeader {
        /// The instance that may lead; filled in by the node.
        hint: Option<u32>,
    },
    /// Refused.
    Refused(Refusal),
    /// The proposal was lost from sight: it may or may not be executed. Inquire.
    Unknown,
    /// An intent that has to be waited for is not resolved: some participant of its transaction does not answer.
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
    /// Something read has changed, or is about to: the transaction must be repeated (40001).
    Conflict {
        /// The key over which the transaction lost, if it is known.
        key: Option<Bytes>,
        /// The other transaction, if it is known.
        with: Option<TxnId>,
    },
    /// An inserted key exists (23505). Leadership was proven after it was found, and what the message read was valid.
    Duplicate {
        /// The key.
        key: Bytes,
    },
    /// The snapshot is below the garbage-collection threshold (40001).
    SnapshotTooOld,
    /// The message was addressed to another term, or is a duplicate whose first copy was refused or lost. Whether a first copy was
    /// executed is not said: inquire before calling it failed.
    WrongTerm,
    /// The transaction was already refused here while it was in doubt, what it staged is not all here, or its gateway process has ended (40001).
    Aborted,
    /// Its outcome was forgotten, or it lies below the gateway's watermark (40003).
    Forgotten,
    /// A lock was not obtained, or an intent not resolved, within the time its age allows (40001).
    LockTimeout {
        /// The key waited for.
        key: Bytes,
        /// The holder.
        holder: Option<TxnId>,
    },
    /// The set cannot be frozen now, or was not frozen all the time until the cut came.
    NotFrozen,
    /// A bound of the leader was reached (53200, 54000).
    Limit(String),
}

/// What a transaction is in one set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnStatus {
    /// Its outcome is known here.
    Ended(Outcome),
    /// Prepared at this timestamp, outcome not known here.
    Prepared(Timestamp),
    /// Its outcome was known by all participants and has been forgotten.
    Forgotten,
    /// Nothing is known of it (only when no refusal was asked for).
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
