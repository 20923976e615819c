//! What travels about locks, from feature level 2 on.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LogIndex, Operation, Span, Term, TxnId};
use crate::clock::Timestamp;

/// Asks for locks on keys, and for their newest values. Who asks so never gives way to an older holder: it looks for deadlocks itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The transaction (its id is needed) and its patience.
    pub wait_policy: WaitPolicy,
    /// Locked in key order, answered in the order given.
    pub keys: Vec<Bytes>,
    /// How they are held.
    pub mode: LockMode,
    /// Keys that others hold are passed over.
    pub skip_locked: bool,
    /// The transaction's snapshot: the answer's is not below it.
    pub at: Option<Timestamp>,
}

/// Asks for exclusive locks on keys whose rows the transaction has read already. It takes the leading free keys, and
/// waits for none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockScanned {
    /// The transaction.
    pub txn: TxnId,
    /// Its [age](Patience::age).
    pub age: u64,
    /// Ascending.
    pub keys: Vec<Bytes>,
    /// The rows must not have changed after this. It is neither above `snapshot`, nor above the one they were read at.
    pub since: Timestamp,
    /// The transaction's snapshot, from which on its commit validates the rows.
    pub snapshot: Timestamp,
}

/// How a key is held. The modes after [`LockMode::Unlocked`] need feature level 4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// Against all other writers and [`LockMode::Shared`]. SQL's FOR NO KEY UPDATE.
    #[default]
    Exclusive,
    /// Against writers.
    Shared,
    /// Not at all: only its newest version is wanted.
    Unlocked,
    /// As [`LockMode::Exclusive`], and against [`LockMode::KeyShare`] too. SQL's FOR UPDATE.
    Removal,
    /// As [`LockMode::Removal`], for a row that gets another key. Those who then find it gone are told so.
    Move,
    /// Against [`LockMode::Removal`] and deletion. The row may change meanwhile, so it does not join the read set.
    KeyShare,
    /// Not at all: the request waits as for [`LockMode::KeyShare`], and reads the newest version.
    Probe,
    /// Against commits that have read the key (rule 31, guards). It waits only for those in progress.
    Guard,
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

/// The additions to a [`LockRequest`] from feature level 4 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockOptions {
    /// Keys without a row are neither waited for nor kept locked.
    pub existing_only: bool,
    /// If not empty, these keys are read once the locks are held, and the response has their rows instead.
    pub reads: Vec<Bytes>,
}

impl LockOptions {
    /// Whether the response may hold rows that no commit validates, and so needs a leadership check.
    pub fn may_need_quorum_check(&self, mode: LockMode) -> bool {
        self.existing_only || (self.reads.is_empty() && matches!(mode, LockMode::KeyShare | LockMode::Probe))
    }
}

/// The response to [`Operation::LockKeys`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedKeys {
    /// A safe snapshot at which the rows are the newest.
    pub snapshot: Timestamp,
    /// The log index that a replica must have applied to read at `snapshot`; may be [`super::UNSETTLED`].
    pub index: LogIndex,
    /// The log index that is enough to read system keys at `snapshot`.
    pub system_index: LogIndex,
    /// `None` for a key that was passed over.
    pub rows: Vec<Option<LockedRow>>,
    /// The positions of the rows whose deletion was a [move](LockMode::Move), as far as the leader remembers.
    pub moved: Vec<u32>,
    /// `None` if the transaction holds no lock here.
    pub lock_session: Option<LockSessionId>,
}

/// Identifies an unbroken period in which a leader has kept a transaction's locks. A transaction that loses its locks
/// and takes new ones gets another. A tenure lasts through a leadership transfer that passes the locks on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockSessionId {
    /// The term in which it began.
    pub term: Term,
    /// Unique in the term.
    pub number: u64,
}

/// The locks that a commit relies on, because its read set does not cover them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredLocks {
    /// The transaction's locks must have lasted since they were granted.
    pub lock_session: Option<LockSessionId>,
    /// The commit takes these keys in [`LockMode::KeyShare`] unless it holds them, and is refused if it cannot.
    pub key_shares: Vec<Bytes>,
}

impl RequiredLocks {
    /// A commit or prepare that relies on these locks.
    pub fn attach(&self, commit: Operation) -> Operation {
        if *self == RequiredLocks::default() {
            commit
        } else {
            Operation::WithRequiredLocks(Box::new((self.clone(), commit)))
        }
    }
}

/// Locks that a transaction gives up before its end. Its waiting requests for them end too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRelease {
    /// Rises within the transaction, so that a late copy cannot release a lock that was taken again.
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

/// The newest version of a locked key. All is zero if it was never written, or too long ago to be known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedRow {
    /// The value, if there is a row.
    pub value: Option<Bytes>,
    /// As [`super::NewestRow::changed_at`].
    pub changed_at: Timestamp,
    /// Its commit's timestamp, by which a cut sees it or not.
    pub committed_at: Timestamp,
    /// Who wrote it.
    pub writer: Option<TxnId>,
}

/// One transaction waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WaitEdge {
    /// Who waits.
    pub txn: TxnId,
    /// Its [age](Patience::age).
    pub age: u64,
    /// Who has to end first.
    pub holder: TxnId,
    /// What it waits for, if that is known.
    pub key: Option<Bytes>,
    /// The holder has been prepared for longer than an outcome takes.
    pub in_doubt: bool,
}

/// The age of the grid's own backfills. They give way to everybody, and hold their locks only briefly.
pub const BACKGROUND_AGE: u64 = u64::MAX;

/// How long a request may wait for locks and intents, and what its transaction is to the others who wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitPolicy {
    /// The waiting transaction, if it has an id yet. Its own locks and writes do not stand in its way.
    pub txn: Option<TxnId>,
    /// Its age: the lower the older, kept when it is repeated. Only compared, so its source may be any.
    pub age: u64,
    /// It holds locks somewhere, so it may be part of a deadlock: being younger than the holder, it gives up after
    /// `deadlock_timeout` with [`Refusal::LockTimeout`].
    pub holds_locks: bool,
    /// The most it waits, in milliseconds.
    pub limit_ms: u32,
}

/// The newest value of a locked key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewestRow {
    /// The value, if there is a row.
    pub value: Option<Bytes>,
    /// When the key was last written (its commit's or outcome's timestamp, the higher one); zero if never, or too long ago to be
    /// known.
    pub changed_at: Timestamp,
}
