//! What travels about locks, from feature level 2 on.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Patience, TxnId};
use crate::clock::Timestamp;

/// Asks for locks on keys, and for their newest values. Who asks so never gives way to an older holder: it looks for deadlocks itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockRequest {
    /// The transaction (its id is needed) and its patience.
    pub patience: Patience,
    /// Locked in key order, answered in the order given.
    pub keys: Vec<Bytes>,
    /// How they are held.
    pub mode: LockMode,
    /// Keys that others hold are passed over.
    pub skip: bool,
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

/// How a key is held.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockMode {
    /// By one transaction alone.
    #[default]
    Exclusive,
    /// Against writers.
    Shared,
    /// Not at all: only its newest version is wanted.
    Unlocked,
}

/// The newest version of a locked key. All is zero if it was never written, or too long ago to be known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedRow {
    /// The value, if there is a row.
    pub value: Option<Bytes>,
    /// As [`super::NewestRow::changed`].
    pub changed: Timestamp,
    /// Its commit's timestamp, by which a cut sees it or not.
    pub committed: Timestamp,
    /// Who wrote it.
    pub by: Option<TxnId>,
}

/// One transaction waits for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Waiting {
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
