//! Decides whether a gateway's statements update a row without locking it first. That saves a message if the row is
//! uncontended and the local replica is current; otherwise the attempt is wasted. After any serialization conflict, the
//! next statements therefore lock.

use std::sync::atomic::{AtomicU32, Ordering};

/// The number of statements that lock after a conflict. At most about one attempt in this many is wasted.
const LOCK_AFTER_CONFLICT: u32 = 64;

/// The state for one database.
#[derive(Default)]
pub(crate) struct OptimisticPolicy {
    /// How many more statements must lock.
    must_lock: AtomicU32,
}

impl OptimisticPolicy {
    /// Called once by each statement that could skip its lock.
    pub(crate) fn allows(&self) -> bool {
        self.must_lock.try_update(Ordering::Relaxed, Ordering::Relaxed, |must_lock| must_lock.checked_sub(1)).is_err()
    }

    pub(crate) fn note_conflict(&self) {
        self.must_lock.store(LOCK_AFTER_CONFLICT, Ordering::Relaxed);
    }
}
