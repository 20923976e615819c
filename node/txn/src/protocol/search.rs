//! Ranges that were read for some of their rows only (rule 25).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Patience, Span};
use crate::clock::Timestamp;

/// The rows of `[start, end)` that meet a condition were read; of the others only that they do not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    /// First key.
    pub start: Bytes,
    /// First key after the range.
    pub end: Bytes,
    /// A program, of which only [`RowProgram::meets`](crate::traits::RowProgram::meets) is asked.
    pub condition: Bytes,
}

impl Search {
    /// All its keys.
    pub fn span(&self) -> Span {
        Span::range(self.start.clone(), self.end.clone())
    }
}

/// [`Operation::Validate`](super::Operation::Validate) for the beginning of a search.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recheck {
    /// The asking transaction, and how long it waits for intents.
    pub patience: Patience,
    /// The snapshot at which the search holds.
    pub snapshot: Timestamp,
    /// What is left of it.
    pub search: Search,
    /// Move the snapshot.
    pub raise_to: Option<Timestamp>,
    /// Prove leadership.
    pub proof: bool,
}
