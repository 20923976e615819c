//! The sequence values that one gateway has reserved and not handed out yet. They are lost with its process, which only
//! leaves a gap.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use quorate_async_trait::async_trait;

use crate::catalog::SequenceParams;
use crate::error::Error;

/// Above this many counters, unused ones are evicted, because the cache is not notified when a sequence is dropped.
const COUNTERS_MAX: usize = 1 << 16;

/// The reserved ranges of one gateway in one database.
#[derive(Default)]
pub struct SequenceRanges(Mutex<HashMap<u128, Arc<RangeCache>>>);

/// A gateway's reserved range of one counter.
#[derive(Default)]
pub struct RangeCache {
    range: Mutex<Option<SequenceRange>>,
    /// Held by the session that reserves the next range.
    pub refill_lock: futures::lock::Mutex<()>,
}

#[derive(Clone, Copy, Debug)]
pub struct SequenceRange {
    pub steps: SequenceParams,
    pub epoch: u64,
    /// Identifies the write of the counter that reserved the range.
    pub serial: u64,
    pub first: i64,
    pub size: i64,
    pub used: i64,
    pub reserved_at: Instant,
}

impl SequenceRange {
    /// Its `n`th number, from 0.
    pub fn value(&self, n: i64) -> i64 {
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

impl SequenceRanges {
    /// Gives up all reserved values.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub fn for_counter(&self, counter: u128) -> Arc<RangeCache> {
        let mut all = self.0.lock();
        if all.len() > COUNTERS_MAX {
            all.retain(|_, stock| Arc::strong_count(stock) > 1);
        }
        all.entry(counter).or_default().clone()
    }
}

impl RangeCache {
    pub fn range(&self) -> MutexGuard<'_, Option<SequenceRange>> {
        self.range.lock()
    }
}

/// The state of a database's sequences that is kept outside transactions.
#[async_trait]
pub trait SequenceStore: Send + Sync {
    /// The ranges of values that this gateway holds.
    fn sequence_ranges(&self) -> &SequenceRanges;
    /// Raises the bound that every replica set keeps for a counter. Sets that are down or slow get it later.
    async fn raise_sequence_bound(&self, counter: u128, request: BoundRequest);
    /// The highest bound that any replica set keeps for a counter. Needs all of them.
    async fn sequence_bound(&self, counter: u128) -> Result<Option<u128>, Error>;
    /// Whether a replica set was ever evicted or bootstrapped from a survivor. A rollback of all sets to their last
    /// epoch does not count.
    fn has_lost_replica_set(&self) -> bool;
}
