//! Ranges that were read for some of their rows only (rule 25).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Span, WaitPolicy};
use crate::clock::Timestamp;

/// The rows of `[start, end)` that meet a condition were read; of the others only that they do not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredicateRead {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// A program, of which only [`PushdownRunner::matches`](crate::traits::RowProgram::meets) is asked.
    pub predicate: Bytes,
}

impl PredicateRead {
    /// All its keys.
    pub fn span(&self) -> Span {
        Span::range(self.start.clone(), self.end.clone())
    }
}

/// [`Operation::Validate`](super::Operation::Validate) for the beginning of a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValidatePredicate {
    /// The asking transaction, and how long it waits for intents.
    pub wait_policy: WaitPolicy,
    /// The snapshot at which the search holds.
    pub snapshot: Timestamp,
    /// What is left of it.
    pub predicate_read: PredicateRead,
    /// Move the snapshot.
    pub advance_to: Option<Timestamp>,
    /// Prove leadership.
    pub quorum_check: bool,
}
