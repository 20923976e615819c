//! Management generations, which operators see as *eras*: recovery after the group has permanently lost its majority.
//!
//! A generation is one Raft group with one history. One instance bootstraps it from the newest model that it can find.
//! Every instance follows the highest generation that it knows, and ignores the managers of older ones.
//!
//! The lost instances may only be partitioned. So each generation allocates numbers from its own range, above those of
//! all lower generations.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ids::InstanceNumber;

/// A database number has eight bits for the generation, ten for the instance that bootstrapped it, and thirteen for a
/// counter.
pub(crate) const GENERATIONS_MAX: u32 = 255;

/// One management group in the life of a grid. The higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// 0 for the one that `gridCreate` began.
    pub number: u32,
    /// Distinguishes generations that were begun on both sides of a network partition; 0 in the first generation.
    #[serde(rename = "founder")]
    pub bootstrapped_by: InstanceNumber,
}

impl Generation {
    /// Whether the grid began with it.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.number == 0
    }

    /// The id of its Raft group, formed like that of a replica set from a generation and an id.
    #[must_use]
    pub fn group(self) -> u32 {
        self.number << 20 | self.bootstrapped_by
    }

    /// The start of its range of sequences and element numbers. Decimal for readability: generation 1.3 starts at
    /// 10003000001.
    pub(crate) fn first_number(self) -> u64 {
        (u64::from(self.number) * 10_000 + u64::from(self.bootstrapped_by)) * 1_000_000 + 1
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_first() { f.write_str("0") } else { write!(f, "{}.{}", self.number, self.bootstrapped_by) }
    }
}

/// Orders models and desired states by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Compared first.
    #[serde(rename = "era")]
    pub generation: Generation,
    /// Compared within a generation.
    pub sequence: u64,
}
