//! Counts of the work that the coordinators of this process have done, for metrics. The protocol never reads them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A count that only rises.
#[derive(Debug)]
pub struct Counter(AtomicU64);

/// Commits that took one message to one replica set.
pub static ONE_PHASE_COMMITS: Counter = Counter(AtomicU64::new(0));
/// Commits that were prepared first, because they involved several sets or had staged writes.
pub static TWO_PHASE_COMMITS: Counter = Counter(AtomicU64::new(0));
/// Rows and index entries that were loaded in sorted batches.
pub static BULK_LOADED: Counter = Counter(AtomicU64::new(0));

impl Counter {
    pub(crate) fn increment(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    /// The count so far.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
