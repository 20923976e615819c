//! Whether a database is beyond its `quorate.disk_quota`, as this gateway has last measured it.
//!
//! Every written row consults this state, so the usual path only loads two flags.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// A size and the quota that it exceeds, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Excess {
    pub(crate) size: u64,
    pub(crate) quota: u64,
}

#[derive(Default)]
pub(crate) struct DiskQuota {
    has_writes: AtomicBool,
    is_exceeded: AtomicBool,
    excess: Mutex<Option<Excess>>,
}

impl DiskQuota {
    /// Records a write, and returns the reason to refuse it.
    pub(crate) fn check_write(&self) -> Option<Excess> {
        if !self.has_writes.load(Ordering::Relaxed) {
            self.has_writes.store(true, Ordering::Relaxed);
        }
        if self.is_exceeded() { *self.excess.lock() } else { None }
    }

    /// Whether there was a write since the last call.
    pub(crate) fn take_writes(&self) -> bool {
        self.has_writes.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }

    /// Returns whether this begins or ends the refusals.
    pub(crate) fn set_excess(&self, excess: Option<Excess>) -> bool {
        *self.excess.lock() = excess;
        self.is_exceeded.swap(excess.is_some(), Ordering::Relaxed) != excess.is_some()
    }
}
