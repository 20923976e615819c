//! The parts of requests and responses that concern locks and waiting.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LogIndex, Operation, Span, Term, TxnId};
use crate::clock::Timestamp;

/// Requests locks on keys, and their newest values, from feature level 2 on. The leader never aborts this request in
/// favor of an older holder, because the sender detects deadlocks itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The wait policy, which must have a transaction id.
    pub wait_policy: WaitPolicy,
    /// The keys. They are locked in key order, and returned in the given order.
    pub keys: Vec<Bytes>,
    /// The mode for all keys.
    pub mode: LockMode,
    /// Skip the keys that other transactions hold.
    pub skip_locked: bool,
    /// The transaction's snapshot. The response's snapshot is at least this high.
    pub at: Option<Timestamp>,
}

/// Requests exclusive locks on rows that the transaction has already read. It locks the keys up to the first one that
/// another transaction holds, and never waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockScanned {
    /// The transaction.
    pub txn: TxnId,
    /// Its [age](WaitPolicy::age).
    pub age: u64,
    /// The keys to lock, in ascending order.
    pub keys: Vec<Bytes>,
    /// The rows must not have changed after this timestamp. It is at most `snapshot`, and at most the snapshot at which
    /// they were read.
    pub since: Timestamp,
    /// The transaction's snapshot. Its commit validates the rows against changes after this snapshot.
    pub snapshot: Timestamp,
}

/// How a key is held. The modes after [`LockMode::Unlocked`] need feature level 4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Conflicts with other writers and [`LockMode::Shared`]. SQL's FOR NO KEY UPDATE.
    #[default]
    Exclusive,
    /// Conflicts with writers.
    Shared,
    /// Takes no lock, and only reads the newest version.
    Unlocked,
    /// Like [`LockMode::Exclusive`], but also conflicts with [`LockMode::KeyShare`]. SQL's FOR UPDATE.
    Removal,
    /// Like [`LockMode::Removal`], for a row whose key changes. Later lock responses list the deleted row in `moved`.
    /// Used only at feature level 4. From level 5 on, the writer leaves a tombstone instead.
    Move,
    /// Conflicts with [`LockMode::Removal`] and deletion. The row may be updated while the lock is held, so the row
    /// does not join the read set.
    KeyShare,
    /// Takes no lock, but waits like [`LockMode::KeyShare`], and reads the newest version.
    Probe,
    /// While the guard is held, the leader refuses other transactions' commits that have read the key (rule 31,
    /// guards). The lock request waits only for such commits that are already in progress.
    Guard,
    /// Like [`LockMode::Shared`] for all keys that begin with the given one, but without conflicts with the locks of
    /// transactions that use [`LockOptions::existing_only`]. Their writes are still refused. For SQL's SHARE table
    /// lock, from feature level 5 on. The response is `Reply::Done`.
    TableShare,
}

impl LockMode {
    /// Whether no other transaction can hold the key for writing at the same time.
    pub fn is_exclusive(self) -> bool {
        matches!(self, LockMode::Exclusive) || self.excludes_key_shares()
    }

    /// Whether it conflicts with [`LockMode::KeyShare`].
    pub fn excludes_key_shares(self) -> bool {
        matches!(self, LockMode::Removal | LockMode::Move)
    }
}

/// Options of a [`LockRequest`], from feature level 4 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockOptions {
    /// Keys without a row are neither waited for nor kept locked. Only for transactions whose writes wait for table
    /// locks at their gateway, because they pass [`LockMode::TableShare`].
    pub existing_only: bool,
    /// If not empty, these keys are read once the locks are held, and the response has their rows instead of those of
    /// the locked keys.
    pub reads: Vec<Bytes>,
}

impl LockOptions {
    /// Whether the response may contain rows that the transaction's commit will not validate. Such a response needs a
    /// quorum check.
    pub fn may_need_quorum_check(&self, mode: LockMode) -> bool {
        self.existing_only || (self.reads.is_empty() && matches!(mode, LockMode::KeyShare | LockMode::Probe))
    }
}

/// The locks of an insert, and the checks of its foreign keys in the same set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedInsert {
    /// Locks the new keys.
    pub lock: LockRequest,
    /// For each check, the rows to hold in [`LockMode::KeyShare`], and its [`LockOptions::reads`].
    pub checks: Vec<(Vec<Bytes>, Vec<Bytes>)>,
}

/// The response to [`Operation::LockKeys`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedKeys {
    /// A snapshot at which `rows` are the newest versions. It is safe: nothing new can commit at or below it.
    pub snapshot: Timestamp,
    /// The log index that a replica must have applied to read at `snapshot`, or [`super::NO_INDEX`].
    pub index: LogIndex,
    /// The log index that is enough to read system keys at `snapshot`.
    pub system_index: LogIndex,
    /// The rows, with `None` for a key that was skipped.
    pub rows: Vec<Option<LockedRow>>,
    /// The positions of the rows whose deletion was a [move](LockMode::Move), as far as the leader remembers.
    pub moved: Vec<u32>,
    /// The transaction's lock session, or `None` if it holds no lock in this set.
    pub lock_session: Option<LockSessionId>,
}

/// Identifies a *lock session*: an unbroken period in which a set's leader has kept a transaction's locks. A
/// transaction that loses its locks and takes new ones starts a new session. A session survives a leadership transfer
/// that passes the locks on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockSessionId {
    /// The term in which it began.
    pub term: Term,
    /// A number that is unique within the term.
    pub number: u64,
}

/// The locks that a commit relies on, because its read set does not cover them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredLocks {
    /// The transaction's lock session must still be this one.
    pub lock_session: Option<LockSessionId>,
    /// The commit locks these keys in [`LockMode::KeyShare`] unless the transaction already holds them. It is refused
    /// if it cannot get a lock.
    pub key_shares: Vec<Bytes>,
}

impl RequiredLocks {
    /// Wraps a commit or prepare so that it relies on these locks.
    pub fn attach(&self, commit: Operation) -> Operation {
        if *self == RequiredLocks::default() {
            commit
        } else {
            Operation::WithRequiredLocks(Box::new((self.clone(), commit)))
        }
    }
}

/// Locks that a transaction releases before it ends. The release also cancels the transaction's pending requests for
/// those locks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRelease {
    /// The release's sequence number. It increases within the transaction, so that a late duplicate cannot release a
    /// lock that was taken again.
    pub number: u64,
    /// Keys that are held exclusively or in [`LockMode::Shared`].
    pub keys: Vec<Bytes>,
    /// Keys in [`LockMode::KeyShare`].
    pub key_shares: Vec<Bytes>,
    /// Keys in [`LockMode::Guard`].
    pub guards: Vec<Bytes>,
    /// Ranges that are locked against writers, each exactly as it was requested.
    pub ranges: Vec<Span>,
}

/// The newest version of a locked key. The timestamps are zero if the store has no version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedRow {
    /// The value, if there is a row.
    pub value: Option<Bytes>,
    /// As [`super::NewestRow::changed_at`].
    pub changed_at: Timestamp,
    /// The commit timestamp, which decides whether a global snapshot sees the version.
    pub committed_at: Timestamp,
    /// The transaction that wrote it.
    pub writer: Option<TxnId>,
}

/// An edge of the wait-for graph: one transaction waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaitEdge {
    /// The waiting transaction.
    pub txn: TxnId,
    /// Its [age](WaitPolicy::age).
    pub age: u64,
    /// The transaction that it waits for.
    pub holder: TxnId,
    /// The contended key, if it is known.
    pub key: Option<Bytes>,
    /// The holder has been prepared for longer than an outcome normally takes.
    pub in_doubt: bool,
}

/// The `WaitPolicy::age` of background backfills. They count as the youngest transactions, and hold their locks only
/// briefly.
pub const BACKGROUND_AGE: u64 = u64::MAX;

/// How long a request may wait for locks and intents, and its priority in a deadlock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitPolicy {
    /// The waiting transaction, if it has an id yet. Its own locks and writes do not block it.
    pub txn: Option<TxnId>,
    /// The transaction's start time in any unit: lower is older. A retry keeps the age of the first attempt.
    pub age: u64,
    /// The transaction holds locks in some set, so it may be part of a deadlock. If it is younger than the holder, it
    /// gives up after `deadlock_timeout` with [`super::Refusal::LockTimeout`].
    pub holds_locks: bool,
    /// The longest wait, in milliseconds.
    pub limit_ms: u32,
}

/// The newest value of a locked key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestRow {
    /// The value, if there is a row.
    pub value: Option<Bytes>,
    /// When the key was last written: the higher of the commit and outcome timestamps. Zero if it was never written, or
    /// if its deletion has been garbage-collected.
    pub changed_at: Timestamp,
}
