//! Requests to the leader of a replica set.
//!
//! postcard encodes variants and fields by position, so their order must never change.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Backfill, CheckedInsert, EpochOperation, GatewayId, LockOptions, LockRelease, LockRequest, LockScanned, LogIndex,
    Outcome, ReadOp, RequiredLocks, SetId, Span, Term, TxnId, ValidatePredicate, WaitPolicy, Write,
};
#[cfg(doc)]
use super::{LockMode, Refusal, Reply};
use crate::clock::Timestamp;

/// The most bytes of keys and values in an ordinary staged batch (see `Operation::Stage`), unless it has only one
/// write.
pub const STAGED_BATCH_BYTES_MAX: usize = 1 << 20;

/// The fewest bytes of keys and values for which a sorted file is cheaper than single writes.
pub const FILE_BYTES_MIN: usize = 256 << 10;

/// The most bytes of keys and values in a batch that is meant to become a sorted file. Needs feature level 5.
pub const FILE_BYTES_MAX: usize = COMMIT_BYTES_MAX;

/// The most writes in such a batch if it is staged. The leader may have to validate them under its mutex.
pub const FILE_WRITES_MAX: usize = 32 << 10;

/// The most bytes of key and value in one write. Binaries below feature level 3 accept only [`STAGED_BATCH_BYTES_MAX`].
pub const WRITE_BYTES_MAX: usize = 16 << 20;

/// The most bytes of keys and values in one commit or prepare; larger transactions stage their writes.
pub const COMMIT_BYTES_MAX: usize = 8 << 20;

/// A message to the leader of a replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The sender.
    pub sender: Sender,
    /// The sender's clock, merged by the receiver. All prepares of one transaction carry the same value (rule 13,
    /// bounded waiting).
    pub clock: Timestamp,
    /// The requested operation.
    pub operation: Operation,
    /// The Raft vote of the sender's element of the set, if there is one and the operation [needs a quorum
    /// check](Operation::needs_quorum_check). It is sent after the encoded request, where older binaries ignore it.
    #[serde(skip)]
    pub sender_vote: Option<SenderVote>,
}

impl Request {
    /// A request without the sender's Raft vote.
    pub fn new(sender: Sender, clock: Timestamp, operation: Operation) -> Request {
        Request { sender, clock, operation, sender_vote: None }
    }
}

/// The Raft vote of the sender's own element, read just before the request was sent. The leader can count it towards
/// the request's quorum check, and so save a round of messages (rule 7, ReadIndex).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SenderVote {
    /// The element that has voted.
    pub voter: u64,
    /// The element that it has voted for.
    pub leader: u64,
    /// The term of the vote.
    pub term: Term,
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sender {
    /// A gateway process.
    Gateway(GatewayStatus),
    /// The leader of another replica set, which resolves a transaction in doubt or forgets old outcomes.
    Set(SetId),
}

/// The gateway's state, which is part of each of its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatus {
    /// The gateway process. A higher incarnation of the same instance proves that all lower ones have ended.
    pub gateway: GatewayId,
    /// The low watermark. Every transaction of this process with a lower id is finished: all its participants have
    /// applied its outcome, and the gateway sends no further request about it.
    pub watermark: TxnId,
    /// The oldest snapshot that is still read or will be validated. Garbage collection stays below it.
    pub oldest_snapshot: Option<Timestamp>,
}

/// An operation for a leader. *Idempotent* operations may be resent at any time. The others are recognized by their
/// transaction (and batch number), and executed at most once in a term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Shows that the gateway is alive. Sent at least every 150 ms to each set where the gateway holds locks, and every
    /// second to the others. Idempotent. Returns [`Reply::Done`].
    Heartbeat,
    /// Requests a snapshot that any replica can read once it has applied the returned log index. Idempotent. Returns
    /// [`Reply::Snapshot`].
    Snapshot {
        /// `None` requests a new snapshot, which includes everything acknowledged before the request. Otherwise the
        /// leader makes the given snapshot *safe*: nothing new can commit at or below it. That is needed if another set
        /// issued the snapshot, or if the snapshot has advanced past an uncertain version (rule 3, uncertainty
        /// interval).
        at: Option<Timestamp>,
        /// Confirm leadership. If skipped, the transaction must validate every set with a quorum check before it ends
        /// (rule 11, validation before results).
        leader_check: LeaderCheck,
    },
    /// Reads at the leader. Idempotent. Returns [`Reply::Read`] or [`Reply::Uncertain`].
    Read {
        /// As in [`Operation::Snapshot`].
        at: Option<Timestamp>,
        /// As in [`Operation::Snapshot`].
        leader_check: LeaderCheck,
        /// How long to wait for intents at or below the snapshot.
        wait_policy: WaitPolicy,
        /// The point reads and scans.
        reads: Vec<ReadOp>,
    },
    /// Reads at a global snapshot, at any element that has applied `index`. Idempotent. Returns [`Reply::Read`].
    ReadAtGlobalSnapshot {
        /// The snapshot's timestamp.
        at: Timestamp,
        /// The log index that this set has returned for [`Operation::Unfreeze`].
        index: LogIndex,
        /// How long to wait for intents at or below the snapshot.
        wait_policy: WaitPolicy,
        /// The point reads and scans.
        reads: Vec<ReadOp>,
    },
    /// The first step of a global snapshot (rule 17, global read snapshots). The leader assigns no timestamps to
    /// commits and prepares until [`Operation::Unfreeze`] arrives or the freeze expires. Idempotent. Returns
    /// [`Reply::Frozen`] once all commands that already have a timestamp are applied.
    Freeze {
        /// Whether this set is frozen before the others. Concurrent global snapshots queue at that first set, so that
        /// writers can run between two freezes.
        first: bool,
    },
    /// Fixes a global snapshot at `at` and unfreezes the set, which then assigns only higher timestamps. Sent when all
    /// sets are frozen. Returns [`Reply::Snapshot`] after a quorum check in the freeze's term, or
    /// [`Refusal::NotFrozen`] if the freeze has ended meanwhile.
    Unfreeze {
        /// The term of the freeze.
        term: Term,
        /// The number of the freeze.
        freeze_id: u64,
        /// The highest timestamp that the frozen sets have returned. `None` only ends the freeze, and returns
        /// [`Reply::Done`].
        at: Option<Timestamp>,
    },
    /// Locks keys exclusively and reads their newest values. Keys that the transaction holds already are only read.
    /// Locks last until the transaction ends, so a refusal or timeout keeps those already granted. Idempotent. Returns
    /// [`Reply::Locked`].
    Lock {
        /// The wait policy, which must have a transaction id.
        wait_policy: WaitPolicy,
        /// The keys. They are locked in key order, and returned in the given order.
        keys: Vec<Bytes>,
    },
    /// Locks spans against writers, for a transaction whose validation has failed too often. A commit that writes into
    /// them is refused. Idempotent. Returns [`Reply::Done`].
    LockShared {
        /// The wait policy, which must have a transaction id.
        wait_policy: WaitPolicy,
        /// The spans.
        spans: Vec<Span>,
    },
    /// Drops the locks and staged writes of a transaction that ends without a commit. Idempotent. Returns
    /// [`Reply::Done`].
    Unlock {
        /// The transaction.
        txn: TxnId,
    },
    /// Validates and commits a transaction whose only participant is this set, with one log entry. Returns
    /// [`Reply::Committed`].
    Commit {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// The snapshot at which `reads` were read. Ignored without reads.
        snapshot: Timestamp,
        /// Everything read in this set.
        reads: Vec<Span>,
        /// Everything written in this set.
        writes: Vec<Write>,
    },
    /// Validates and prepares this set's part of a transaction. Once all participants have prepared, the transaction is
    /// committed at the highest prepare timestamp. Returns [`Reply::Prepared`] once it is applied. A transaction with
    /// staged writes always prepares, even if this set is its only participant.
    Prepare {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// The snapshot at which `reads` were read. Ignored without reads.
        snapshot: Timestamp,
        /// Everything read in this set.
        reads: Vec<Span>,
        /// Everything written in this set that was not staged.
        writes: Vec<Write>,
        /// The number of batches staged in this set. All of them must have arrived.
        staged: u32,
        /// All sets that take part, this one included.
        participants: Vec<SetId>,
    },
    /// Stages a batch of a large transaction's writes, of at most [`STAGED_BATCH_BYTES_MAX`], and locks its keys. A
    /// batch is sent when the previous one is acknowledged. A refusal ends the transaction. Returns [`Reply::Done`].
    Stage {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// Number of the batch in this set, from 0 without gaps.
        batch: u32,
        /// The writes, which replace earlier staged writes of the same keys. They are in an `Arc` because the sender
        /// keeps them for a retry.
        writes: Arc<Vec<Write>>,
    },
    /// Delivers an outcome. Idempotent, and resent until it succeeds. Returns [`Reply::Resolved`] once applied.
    Resolve {
        /// The transaction.
        txn: TxnId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// Requests a transaction's status. Idempotent. Returns [`Reply::Status`].
    Inquire {
        /// The transaction.
        txn: TxnId,
        /// If the transaction is unknown here, replicate a refusal first, so that the status is final.
        refuse: bool,
    },
    /// Checks that nothing in the spans has changed since the snapshot, and that no change to them is pending.
    /// Idempotent. Returns [`Reply::Valid`] or [`Refusal::Conflict`].
    Validate {
        /// The validating transaction, if it has an id. Its own writes and locks are no conflict.
        txn: Option<TxnId>,
        /// The snapshot at which the spans were read.
        snapshot: Timestamp,
        /// The spans read in this set.
        spans: Vec<Span>,
        /// Advances the snapshot. On success, the spans are unchanged up to this timestamp, and nothing can commit at
        /// or below it any more.
        advance_to: Option<Timestamp>,
        /// Confirm leadership after the validation has begun. A transaction that writes nothing here needs this at its
        /// end.
        leader_check: LeaderCheck,
    },
    /// Marks a position in the log at which every replica hashes its rows. Returns [`Reply::Checkpoint`].
    Checkpoint {
        /// Identifies the hash at each replica.
        nonce: u64,
    },
    /// Requests the status of a transaction that has lost a participant (rule 18, lost participants). Idempotent.
    /// Returns [`Reply::Status`].
    InquireAfterLoss {
        /// The transaction.
        txn: TxnId,
        /// The request fails until the log has recorded this many set replacements.
        replacement_count: usize,
    },
    /// Requests the oldest prepare timestamp. Idempotent. Returns [`Reply::OldestPrepared`] after a quorum check.
    OldestPrepared {
        /// The request fails until the log has recorded this many set replacements.
        replacement_count: usize,
    },
    /// Allows the set to forget the outcomes of old multi-set commits. Every replica from which a lost set could be
    /// revived already has those outcomes (rule 19, outcome retention for revived replicas). Idempotent. Returns
    /// [`Reply::Done`].
    ReleaseOutcomes {
        /// Commits at or below this timestamp may be forgotten.
        up_to: Timestamp,
    },
    /// An operation on epochs. Idempotent. Returns [`Reply::Epochs`].
    Epochs(Box<EpochOperation>),
    /// [`Operation::Lock`] with a choice of modes. Idempotent. Returns [`Reply::LockedRows`].
    LockRows(Box<LockRequest>),
    /// Requests the wait-for graph of this set. Idempotent. Returns [`Reply::WaitGraph`].
    WaitGraph,
    /// Requests the time since the last message of an instance's gateway. Idempotent. Returns
    /// [`Reply::GatewaySilence`].
    GatewaySilence {
        /// The instance.
        instance: u32,
    },
    /// Checks that no changed row in the range matches the predicate, either now or in an earlier version (rule 25,
    /// predicate reads). Waits for intents. Idempotent. Returns [`Reply::PredicateValid`] or [`Refusal::Conflict`].
    ValidatePredicate(Box<ValidatePredicate>),
    /// Sets up a *fence*: the leader refuses other commits that write into the spans. The request waits for such
    /// commits that are already in progress. The fence ends with the transaction's own commit, or after a short time.
    /// Idempotent. Returns [`Reply::Snapshot`], without a quorum check.
    Fence {
        /// The wait policy, which must have a transaction id. Of two overlapping fences, the older transaction's wins.
        wait_policy: WaitPolicy,
        /// The spans.
        spans: Vec<Span>,
    },
    /// Releases some exclusive locks of a transaction that continues. From feature level 3 on. Idempotent. Returns
    /// [`Reply::Done`].
    UnlockKeys {
        /// The transaction.
        txn: TxnId,
        /// The keys to unlock. Keys that the transaction does not hold are ignored.
        keys: Vec<Bytes>,
    },
    /// Loads index entries. From feature level 3 on. Idempotent. Returns [`Reply::Backfilled`], or [`Reply::Committed`]
    /// if an earlier copy of the request was executed.
    Backfill(Box<Backfill>),
    /// Locks rows that were just scanned. From feature level 3 on. Idempotent. Returns [`Reply::Unchanged`].
    LockScanned(Box<LockScanned>),
    /// [`Operation::LockScanned`] in [`LockMode::Removal`]. From feature level 4 on.
    LockScannedForRemoval(Box<LockScanned>),
    /// [`Operation::LockRows`] with options. From feature level 4 on. Idempotent. Returns [`Reply::LockedKeys`].
    LockKeys(Box<(LockRequest, LockOptions)>),
    /// Releases some locks of a transaction that continues. From feature level 4 on. Idempotent. Returns
    /// [`Reply::Done`].
    ReleaseLocks(TxnId, Box<LockRelease>),
    /// An [`Operation::Commit`] or [`Operation::Prepare`] that relies on locks. From feature level 4 on.
    WithRequiredLocks(Box<(RequiredLocks, Operation)>),
    /// [`Operation::Freeze`] for a snapshot of only some sets. From feature level 4 on. Returns
    /// [`Reply::FrozenPartial`].
    FreezePartial {
        /// As in [`Operation::Freeze`].
        first: bool,
    },
    /// Checks which keys have been deleted after a snapshot, whether or not they have a row now. Waits for intents.
    /// From feature level 5 on. Idempotent. Returns [`Reply::Deletions`].
    FindDeletions {
        /// The wait policy, which must have a transaction id.
        wait_policy: WaitPolicy,
        /// The keys.
        keys: Vec<Bytes>,
        /// The snapshot.
        since: Timestamp,
    },
    /// [`Operation::LockRows`], followed by an [`Operation::LockKeys`] for each check as long as no key has a row and
    /// nothing has to wait. From feature level 5 on. Idempotent. Returns [`Reply::Steps`].
    LockAndCheck(Box<CheckedInsert>),
}

impl Operation {
    /// Whether the receiver must confirm that it was the leader at some moment after the request was sent.
    pub fn needs_quorum_check(&self) -> bool {
        matches!(
            self,
            Operation::Snapshot { leader_check, .. }
                | Operation::Read { leader_check, .. }
                | Operation::Validate { leader_check, .. } if *leader_check != LeaderCheck::Skip
        ) || matches!(self, Operation::ValidatePredicate(request) if request.quorum_check)
            || matches!(self, Operation::LockKeys(request) if request.1.may_need_quorum_check(request.0.mode))
    }

    /// The writes of a staged batch or a backfill, which may take megabytes. Empty for any other operation.
    pub fn bulk_writes(&self) -> &[Write] {
        match self {
            Operation::Stage { writes, .. } => writes,
            Operation::Backfill(backfill) => &backfill.writes,
            _ => &[],
        }
    }

    /// Unwraps the commit or prepare in an [`Operation::WithRequiredLocks`]. Returns any other operation unchanged.
    pub fn without_required_locks(&self) -> &Operation {
        if let Operation::WithRequiredLocks(inner) = self { &inner.1 } else { self }
    }
}

/// How a leader shows that it has not been replaced (rule 7, ReadIndex). The first two values encode like a `bool`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderCheck {
    /// Not at all.
    Skip,
    /// By a quorum check.
    Quorum,
    /// By its short lease if it has one, and otherwise by a quorum check. Needs feature level 5.
    Lease,
}

impl LeaderCheck {
    /// This check if it `is_needed`, and otherwise none.
    pub fn only_if(self, is_needed: bool) -> LeaderCheck {
        if is_needed { self } else { LeaderCheck::Skip }
    }

    /// The check that satisfies both.
    pub fn stricter(self, other: LeaderCheck) -> LeaderCheck {
        if self == LeaderCheck::Skip || other == LeaderCheck::Quorum { other } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderCheck::{Lease, Quorum, Skip};

    #[test]
    fn requests_that_share_a_message_get_the_strictest_of_their_checks() {
        let ascending = [Skip, Lease, Quorum];
        for (position, weaker) in ascending.into_iter().enumerate() {
            for &stricter in &ascending[position..] {
                assert_eq!((weaker.stricter(stricter), stricter.stricter(weaker)), (stricter, stricter));
            }
        }
    }
}
