//! The numbers of sequences that one gateway has taken and not given out yet. They are lost with its process, which leaves a gap and nothing else.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::catalog::Steps;

/// Beyond so many counters those not in use are forgotten: nobody says when one is dropped.
const COUNTERS_MAX: usize = 1 << 16;

/// The blocks of one gateway in one database.
#[derive(Default)]
pub struct SequenceBlocks(Mutex<HashMap<u128, Arc<Stock>>>);

/// What a gateway has of one counter.
#[derive(Default)]
pub struct Stock {
    block: Mutex<Option<Block>>,
    /// Held by the session that goes to the counter.
    pub turn: futures::lock::Mutex<()>,
}

#[derive(Clone, Copy, Debug)]
pub struct Block {
    pub steps: Steps,
    pub epoch: u64,
    /// Which write of the counter took it.
    pub serial: u64,
    pub first: i64,
    pub size: i64,
    pub given: i64,
    pub taken_at: Instant,
}

impl Block {
    /// Its `n`th number, from 0.
    pub fn number(&self, n: i64) -> i64 {
        // The sum is within the sequence's bounds, though the product may not be.
        self.first.wrapping_add(n.wrapping_mul(self.steps.increment))
    }
}

/// A request to raise the bound of a counter. Storage only compares bounds: a greater number is a later position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundRequest {
    /// The caller waits for the replica sets whose bound is below this.
    pub needed: u128,
    /// A bound below this is raised.
    pub threshold: u128,
    /// The value that it is raised to.
    pub target: u128,
}

impl SequenceBlocks {
    pub fn of(&self, counter: u128) -> Arc<Stock> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() > COUNTERS_MAX {
            all.retain(|_, stock| Arc::strong_count(stock) > 1);
        }
        all.entry(counter).or_default().clone()
    }
}

impl Stock {
    pub fn block(&self) -> MutexGuard<'_, Option<Block>> {
        self.block.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
