//! Requests to the leader of a replica set.
//!
//! postcard encodes variants and fields by position, so their order must never change.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Backfill, EpochOperation, GatewayId, LockOptions, LockRelease, LockRequest, LockScanned, LogIndex, Outcome, ReadOp,
    RequiredLocks, SetId, Span, Term, TxnId, ValidatePredicate, WaitPolicy, Write,
};
#[cfg(doc)]
use super::{LockMode, Refusal, Reply};
use crate::clock::Timestamp;

/// The most bytes of keys and values in a staged batch of several writes.
pub const STAGED_BATCH_BYTES_MAX: usize = 1 << 20;

/// The most bytes of key and value in one write. Binaries below feature level 3 take only [`STAGED_BATCH_BYTES_MAX`].
pub const WRITE_BYTES_MAX: usize = 16 << 20;

/// The most bytes of keys and values in one commit or prepare; larger transactions stage their writes.
pub const COMMIT_BYTES_MAX: usize = 8 << 20;

/// A message to the leader of a replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Who sends it.
    pub sender: Sender,
    /// The sender's clock, merged by the receiver. All prepares of one transaction have the same (rule 13).
    pub clock: Timestamp,
    /// What is asked for.
    pub operation: Operation,
    /// With an operation that [asks for proof](Operation::asks_for_proof), where the sender has an element of the set. It travels behind the
    /// request, where programs that know nothing of it do not look.
    #[serde(skip)]
    pub voucher: Option<Voucher>,
}

impl Request {
    /// One without a voucher.
    pub fn new(sender: Sender, clock: Timestamp, operation: Operation) -> Request {
        Request { sender, clock, operation, voucher: None }
    }
}

/// The vote that an element held when a request left its instance, and so after all that the request is to prove something about (rule 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voucher {
    /// The element that held it.
    pub voter: u64,
    /// The element that it was for.
    pub leader: u64,
    /// In this term.
    pub term: Term,
}

/// Who sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sender {
    /// A gateway process.
    Gateway(GatewayStatus),
    /// The leader of another replica set, which resolves a transaction in doubt or forgets old outcomes.
    Set(SetId),
}

/// What every message of a gateway says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayStatus {
    /// The gateway process. A higher incarnation of the same instance proves that all lower ones have ended.
    pub gateway: GatewayId,
    /// The low watermark: every transaction of this process with a lower id is finished, its outcome applied by all its
    /// participants, and nobody at the gateway will send or ask anything about it any more.
    pub watermark: TxnId,
    /// The lowest snapshot that is still read or will be validated; garbage collection stays below it.
    pub oldest_snapshot: Option<Timestamp>,
}

/// What a leader is asked to do. Operations marked *any time* may be repeated freely; the others are recognised by their
/// transaction (and batch) and executed at most once in a term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// The gateway lives. Sent at least every 150 ms to each set where it holds locks, every second to all others.
    /// Any time; answered by [`Reply::Done`].
    Heartbeat,
    /// Asks for a snapshot that any replica can read at, once it has applied the index in the answer. Any time; answered by
    /// [`Reply::Snapshot`].
    Snapshot {
        /// `None`: a new snapshot, which shows everything acknowledged before the request. `Some`: a snapshot given out by
        /// another set, or one moved up past an uncertain version; this leader makes it safe here.
        at: Option<Timestamp>,
        /// Prove leadership. Without, every set of the transaction must be validated with proof before it ends (rule 11).
        quorum_check: bool,
    },
    /// Reads at the leader. Any time; answered by [`Reply::Read`] or [`Reply::Uncertain`].
    Read {
        /// As in [`Operation::Snapshot`].
        at: Option<Timestamp>,
        /// As in [`Operation::Snapshot`].
        quorum_check: bool,
        /// How long to wait for intents at or below the snapshot.
        wait_policy: WaitPolicy,
        /// What to read.
        reads: Vec<ReadOp>,
    },
    /// Reads at a cut, at any element that has applied what its leader named. Any time; answered by [`Reply::Read`].
    ReadAtGlobalSnapshot {
        /// The cut's timestamp.
        at: Timestamp,
        /// What came with [`Operation::Cut`] from this set.
        index: LogIndex,
        /// How long to wait for intents at or below the cut.
        wait_policy: WaitPolicy,
        /// What to read.
        reads: Vec<ReadOp>,
    },
    /// The first half of a cut through all sets (rule 17): from now on no commit and no prepare gets a timestamp here, until
    /// [`Operation::Cut`] comes or too much time has passed. Any time; answered by [`Reply::Frozen`] once all that has one is applied.
    Freeze {
        /// It is the first set of a cut, frozen before the others: here cuts take turns, and leave writers time in between.
        first: bool,
    },
    /// The second half, sent when all sets are frozen: what gets a timestamp from now on lies above the cut. Answered by
    /// [`Reply::Snapshot`] with proof that this element has led since it froze; refused with [`Refusal::NotFrozen`] if it was not frozen all
    /// the time.
    Cut {
        /// The term in which it was frozen.
        term: Term,
        /// The number of the freeze.
        freeze_id: u64,
        /// The highest timestamp that the sets answered with. `None`: there will be no cut, only thaw; answered by [`Reply::Done`].
        at: Option<Timestamp>,
    },
    /// Locks keys exclusively and reads their newest values. Keys already locked by the transaction are just read. The locks
    /// end with the transaction: a refusal or timeout here leaves those obtained before. Any time; answered by [`Reply::Locked`].
    Lock {
        /// The transaction (its id is needed) and its patience.
        wait_policy: WaitPolicy,
        /// The keys; locked in key order, answered in the order given.
        keys: Vec<Bytes>,
    },
    /// Locks spans against writers, for a transaction whose validation has failed too often. A commit that writes into them
    /// is refused. Any time; answered by [`Reply::Done`].
    LockShared {
        /// The transaction (its id is needed) and its patience.
        wait_policy: WaitPolicy,
        /// The spans.
        spans: Vec<Span>,
    },
    /// Drops the locks of a transaction that ends without commit, and its staged writes. Any time; answered by [`Reply::Done`].
    Unlock {
        /// The transaction.
        txn: TxnId,
    },
    /// Validates and commits a transaction whose only participant is this set, as one entry. Answered by
    /// [`Reply::Committed`].
    Commit {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// The snapshot at which `reads` hold; of no meaning without reads.
        snapshot: Timestamp,
        /// Everything read in this set.
        reads: Vec<Span>,
        /// Everything written in this set.
        writes: Vec<Write>,
    },
    /// Validates and prepares this set's part of a transaction. Once all participants are prepared the transaction is
    /// committed at the highest prepare timestamp. Answered by [`Reply::Prepared`] after it is applied here. A transaction with
    /// staged writes always ends this way, also when this set is its only participant.
    Prepare {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// The snapshot at which `reads` hold; of no meaning without reads.
        snapshot: Timestamp,
        /// Everything read in this set.
        reads: Vec<Span>,
        /// Everything written in this set that was not staged.
        writes: Vec<Write>,
        /// How many batches were staged here before; all must be there.
        staged: u32,
        /// All sets that take part, this one included.
        participants: Vec<SetId>,
    },
    /// Stages a batch of a large transaction's writes (at most [`STAGED_BATCH_BYTES_MAX`]); a batch is sent when the one before
    /// it is acknowledged. Its keys are locked from now on. A refusal is final for the transaction. Answered by [`Reply::Done`].
    Stage {
        /// The only term that may execute this.
        term: Term,
        /// The transaction.
        txn: TxnId,
        /// Number of the batch in this set, from 0 without gaps.
        batch: u32,
        /// The writes; they replace staged writes of the same keys. Shared, since the sender keeps them for another attempt.
        writes: Arc<Vec<Write>>,
    },
    /// Tells the outcome. Answered by [`Reply::Resolved`] when it is applied. Any time, until it succeeds.
    Resolve {
        /// The transaction.
        txn: TxnId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// Asks what became of a transaction. Any time; answered by [`Reply::Status`].
    Inquire {
        /// The transaction.
        txn: TxnId,
        /// If nothing is known of it, replicate a refusal first, so that the answer is final.
        refuse: bool,
    },
    /// Whether nothing in the spans has changed since the snapshot, and nothing is about to. Any time; answered by
    /// [`Reply::Valid`] or refused with [`Refusal::Conflict`].
    Validate {
        /// The asking transaction, if it has an id; its own writes and locks do not count.
        txn: Option<TxnId>,
        /// The snapshot at which the spans were read.
        snapshot: Timestamp,
        /// The spans read in this set.
        spans: Vec<Span>,
        /// Move the snapshot: when valid, the spans are unchanged up to this timestamp too, and stay so at it for ever.
        advance_to: Option<Timestamp>,
        /// Prove leadership after the validation began (needed at the end of a transaction that writes nothing here).
        quorum_check: bool,
    },
    /// Marks a position in the log at which every replica hashes its rows. Answered by [`Reply::Checkpoint`].
    Checkpoint {
        /// Names the hash at each replica.
        nonce: u64,
    },
    /// Asks what became of a transaction of which a participant has ended (rule 18). Any time; answered by [`Reply::Status`].
    InquireAfterLoss {
        /// The transaction.
        txn: TxnId,
        /// There is no answer before so many successions are in the log.
        replacement_count: usize,
    },
    /// Asks what is prepared. Any time; answered by [`Reply::OldestPrepared`], with proof.
    OldestPrepared {
        /// There is no answer before so many successions are in the log.
        replacement_count: usize,
    },
    /// No copy that counts lacks the outcome of a commit at or below this timestamp (rule 19). Any time; answered by [`Reply::Done`].
    ReleaseOutcomes {
        /// The timestamp.
        up_to: Timestamp,
    },
    /// Something about epochs. Any time; answered by [`Reply::Epochs`].
    Epochs(Box<EpochOperation>),
    /// [`Operation::Lock`] in all its ways. Any time; answered by [`Reply::LockedRows`].
    LockRows(Box<LockRequest>),
    /// Asks who waits for whom. Any time; answered by [`Reply::WaitGraph`].
    WaitGraph,
    /// Asks for how long nothing was heard of an instance's gateway. Any time; answered by [`Reply::GatewaySilence`].
    GatewaySilence {
        /// The instance.
        instance: u32,
    },
    /// Whether no row of a search has changed that meets its condition or has met it (rule 25). Waits for intents. Any time; answered by
    /// [`Reply::PredicateValid`] or refused with [`Refusal::Conflict`].
    ValidatePredicate(Box<ValidatePredicate>),
    /// Has commits of others refused that write into the spans, until the transaction's own is answered or a moment has passed, and waits for those under way.
    /// Any time; answered by [`Reply::Snapshot`], without proof.
    Fence {
        /// The transaction (its id is needed) and its age.
        wait_policy: WaitPolicy,
        /// The spans.
        spans: Vec<Span>,
    },
    /// Releases some exclusive locks of a transaction that goes on. From feature level 3 on. Any time; answered by
    /// [`Reply::Done`].
    UnlockKeys {
        /// The transaction.
        txn: TxnId,
        /// Keys that it does not hold are ignored.
        keys: Vec<Bytes>,
    },
    /// From feature level 3 on. Any time; answered by [`Reply::Backfilled`], or by [`Reply::Committed`] if an earlier
    /// copy of it was executed.
    Backfill(Box<Backfill>),
    /// From feature level 3 on. Any time; answered by [`Reply::Unchanged`].
    LockScanned(Box<LockScanned>),
    /// [`Operation::LockScanned`] in [`LockMode::Removal`]. From feature level 4 on.
    LockScannedForRemoval(Box<LockScanned>),
    /// [`Operation::LockRows`] with options. From feature level 4 on. Any time; answered by [`Reply::LockedKeys`].
    LockKeys(Box<(LockRequest, LockOptions)>),
    /// Releases some locks of a transaction that goes on. From feature level 4 on. Any time; answered by
    /// [`Reply::Done`].
    ReleaseLocks(TxnId, Box<LockRelease>),
    /// An [`Operation::Commit`] or [`Operation::Prepare`] that relies on locks. From feature level 4 on.
    WithRequiredLocks(Box<(RequiredLocks, Operation)>),
    /// [`Operation::Freeze`] for a cut through only some sets. Answered by [`Reply::FrozenPartial`]. From feature level
    /// 4 on.
    FreezePartial {
        /// As in [`Operation::Freeze`].
        first: bool,
    },
}

impl Operation {
    /// Whether the sender wants proof that the receiver led at some moment after it was sent.
    pub fn needs_quorum_check(&self) -> bool {
        matches!(
            self,
            Operation::Snapshot { quorum_check: true, .. }
                | Operation::Read { quorum_check: true, .. }
                | Operation::Validate { quorum_check: true, .. }
        ) || matches!(self, Operation::ValidatePredicate(request) if request.quorum_check)
            || matches!(self, Operation::LockKeys(request) if request.1.may_need_quorum_check(request.0.mode))
    }

    /// The commit or prepare within an [`Operation::WithRequiredLocks`], and any other operation itself.
    pub fn without_required_locks(&self) -> &Operation {
        if let Operation::WithRequiredLocks(inner) = self { &inner.1 } else { self }
    }
}
