//! Whether statements of a gateway change a row without locking it first. That saves a message if nobody else wants the row and this instance's copy of it
//! is the newest; else the attempt is wasted. So after any statement has lost a race, the next ones lock.

use std::sync::atomic::{AtomicU32, Ordering};

/// However much sessions contend, about one attempt in so many is wasted at most.
const WARY_FOR: u32 = 64;

/// Of one database.
#[derive(Default)]
pub(crate) struct Optimism {
    /// How many statements are still to lock.
    wary: AtomicU32,
}

impl Optimism {
    /// To be asked once by each statement that could do without its lock.
    pub(crate) fn allows(&self) -> bool {
        self.wary.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |wary| wary.checked_sub(1)).is_err()
    }

    pub(crate) fn note_loss(&self) {
        self.wary.store(WARY_FOR, Ordering::Relaxed);
    }
}
