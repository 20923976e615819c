//! Predicate reads: scans whose result depends only on the rows that match a filter (rule 25).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Span, WaitPolicy};
use crate::clock::Timestamp;

/// A read of the rows in `[start, end)` that match a predicate. A change to a row is no conflict if the row matches
/// neither before nor after the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredicateRead {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// A pushdown plan, of which only [`matches`](crate::traits::PushdownRunner::matches) is used.
    pub predicate: Bytes,
}

impl PredicateRead {
    /// The whole range.
    pub fn span(&self) -> Span {
        Span::range(self.start.clone(), self.end.clone())
    }
}

/// Validates a predicate read. The response may cover only the first part of its range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatePredicate {
    /// The validating transaction, and how long it waits for intents.
    pub wait_policy: WaitPolicy,
    /// The snapshot at which the range was read.
    pub snapshot: Timestamp,
    /// The predicate read, limited to the part of its range that is not validated yet.
    pub predicate_read: PredicateRead,
    /// Advances the snapshot, as in [`Operation::Validate`](super::Operation::Validate).
    pub advance_to: Option<Timestamp>,
    /// Confirm leadership.
    pub quorum_check: bool,
}
