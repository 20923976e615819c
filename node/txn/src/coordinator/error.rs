//! The errors of a transaction, classified by what the caller does next. Each variant names the SQLSTATE that the node
//! maps it to.
//!
//! `Retry` means that the transaction certainly did not and will not commit. Whenever that is uncertain, the error is
//! `Unknown`. An error that depends on data (`Duplicate`) is reported only after a quorum check.

use bytes::Bytes;

use crate::protocol::{Refusal, SetId, TxnId};

/// The reason why a transaction must be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryCause {
    /// Data that the transaction read has changed, or is about to change.
    Conflict,
    /// The transaction's snapshot is below the GC threshold.
    SnapshotTooOld,
    /// A lock was not granted in time.
    Lock,
    /// The transaction was the youngest in a deadlock.
    Deadlock,
    /// A row that the transaction locks has changed since the snapshot of its read view.
    Newer,
    /// The leader changed, or a participant timed out and aborted the transaction.
    LeaderChanged,
    /// An explicit lock was lost, or may have been, so another transaction may have held it.
    LockLost,
    /// An earlier failure, such as a lost batch of staged writes, allows only a rollback.
    StagingFailed,
}

/// The error of a transaction's operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// 40001: the transaction has not committed, and may be retried at once.
    #[error("transaction must be repeated ({cause:?})")]
    Retry {
        /// The reason.
        cause: RetryCause,
        /// The conflicting key, if known.
        key: Option<Bytes>,
        /// The other transaction, if known.
        with: Option<TxnId>,
    },
    /// 23505: an inserted key exists. All other reads were valid at the same instant.
    #[error("key exists")]
    Duplicate {
        /// The key.
        key: Bytes,
    },
    /// 55P03: a lock was not granted within the given time. The transaction can continue.
    #[error("a lock is not available")]
    Busy {
        /// The key waited for, if known.
        key: Option<Bytes>,
        /// The holder, if known.
        with: Option<TxnId>,
    },
    /// 58000: a replica set that is needed had no leader for `replica_set_timeout`. Nothing was committed.
    #[error("replica set {set} is unavailable")]
    Unavailable {
        /// The set.
        set: SetId,
    },
    /// 40003: the transaction may or may not have committed, and no reachable set has its outcome.
    #[error("outcome of transaction {txn:?} is unknown")]
    Unknown {
        /// The transaction, for `txid_status`.
        txn: TxnId,
    },
    /// 72000: the epoch that is read is no longer kept.
    #[error("the epoch is no longer kept")]
    EpochGone,
    /// 54000 or 53200: a limit was reached. The text names it.
    #[error("{0}")]
    Limit(String),
    /// 57P01: the gateway is shutting down.
    #[error("gateway is shutting down")]
    Cancelled,
    /// XX000: a response that the protocol does not allow. Always a bug.
    #[error("protocol error: {0}")]
    Fatal(String),
}

impl TxnError {
    pub(crate) fn conflict() -> Self {
        TxnError::Retry { cause: RetryCause::Conflict, key: None, with: None }
    }

    pub(crate) fn retry(cause: RetryCause) -> Self {
        TxnError::Retry { cause, key: None, with: None }
    }

    /// Adapts the error for a reader at an epoch, which has no newer snapshot to retry with.
    pub(crate) fn at_epoch(self) -> Self {
        if matches!(self, TxnError::Retry { cause: RetryCause::SnapshotTooOld, .. }) {
            TxnError::EpochGone
        } else {
            self
        }
    }

    pub(crate) fn refused(refusal: Refusal, txn: Option<TxnId>) -> Self {
        match refusal {
            Refusal::Conflict { key, with } => TxnError::Retry { cause: RetryCause::Conflict, key, with },
            Refusal::Duplicate { key } => TxnError::Duplicate { key },
            Refusal::SnapshotTooOld => TxnError::retry(RetryCause::SnapshotTooOld),
            Refusal::WrongTerm | Refusal::Aborted | Refusal::NotFrozen => TxnError::retry(RetryCause::LeaderChanged),
            Refusal::Forgotten => match txn {
                Some(txn) => TxnError::Unknown { txn },
                None => TxnError::Fatal("a read was answered 'forgotten'".into()),
            },
            Refusal::LockTimeout { key, holder } => {
                TxnError::Retry { cause: RetryCause::Lock, key: Some(key), with: holder }
            }
            Refusal::Limit(text) => TxnError::Limit(text),
        }
    }
}
