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

/// Numbers of databases have eight bits for the era, ten for its founder and thirteen to count.
pub(crate) const GENERATIONS_MAX: u32 = 255;

/// One management group in the life of a grid. The higher one wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// 0 for the one that `gridCreate` began.
    pub number: u32,
    /// Tells two apart that were begun on both sides of a cut; 0 in the first.
    #[serde(rename = "founder")]
    pub bootstrapped_by: InstanceNumber,
}

impl Generation {
    /// Whether the grid began with it.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.number == 0
    }

    /// Names its Raft group, as generation and id name a replica set.
    #[must_use]
    pub fn group(self) -> u32 {
        self.number << 20 | self.bootstrapped_by
    }

    /// Where its sequence and its elements begin. Decimal, for people read them: 10003000001 is the first of era 1.3.
    pub(crate) fn first_number(self) -> u64 {
        (u64::from(self.number) * 10_000 + u64::from(self.bootstrapped_by)) * 1_000_000 + 1
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_first() { f.write_str("0") } else { write!(f, "{}.{}", self.number, self.bootstrapped_by) }
    }
}

/// How new a model is, or orders are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// Counts first.
    #[serde(rename = "era")]
    pub generation: Generation,
    /// Counts within it.
    pub sequence: u64,
}
