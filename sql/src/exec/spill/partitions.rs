//! Hash partitioning: rows with equal keys go to the same spool, so that each spool can be processed by itself.
//!
//! A partition that is still too large is partitioned again at the next depth, which has another hash function. The
//! functions are fixed, so a query returns its rows in the same order whenever it spills at the same point.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};

use foldhash::quality::FixedState;

use super::spool::BLOCK_BYTES;
use super::{SpillContext, Spool};
use crate::error::Error;
use crate::value::{Row, Value};

const COUNT_MIN: usize = 8;
const COUNT_MAX: usize = 64;
/// The write buffers of all partitions together take at most `1 / BUFFER_SHARE` of the operator's memory.
const BUFFER_SHARE: usize = 4;

pub(crate) fn hash_key(key: &[Value], depth: u32) -> u64 {
    let mut hasher = FixedState::default().build_hasher();
    u64::from(depth).hash(&mut hasher);
    key.iter().for_each(|value| value.hash(&mut hasher));
    hasher.finish()
}

pub(crate) struct Partitions {
    spools: Vec<Spool>,
    depth: u32,
}

impl Partitions {
    /// The number of partitions for an operator that has memory for `held` bytes.
    pub(crate) fn count_for(held: usize) -> usize {
        (held / BUFFER_SHARE / BLOCK_BYTES).clamp(COUNT_MIN, COUNT_MAX)
    }

    pub(crate) fn new(count: usize, depth: u32, context: &impl SpillContext) -> Partitions {
        Partitions { spools: (0..count).map(|_| Spool::on_disk(context.spool_space())).collect(), depth }
    }

    pub(crate) fn number_of(&self, key: &[Value]) -> usize {
        (hash_key(key, self.depth) % self.spools.len() as u64) as usize
    }

    pub(crate) fn push(&mut self, number: usize, row: Row) -> Result<(), Error> {
        self.spools[number].push(row)
    }

    /// Returns all partitions in order, including empty ones.
    pub(crate) fn finish(self) -> Result<Vec<Spool>, Error> {
        self.spools.into_iter().map(Spool::seal).collect()
    }

    /// Adds the partitions that have rows to a stack of work, each with the depth at which it would be split.
    pub(crate) fn finish_onto(self, stack: &mut Vec<(Spool, u32)>) -> Result<(), Error> {
        let depth = self.depth + 1;
        stack.extend(self.finish()?.into_iter().filter(|spool| !spool.is_empty()).map(|spool| (spool, depth)));
        Ok(())
    }
}
