//! Marks: points in a transaction's own writes, as of which its client can read.

use std::sync::atomic::{AtomicU64, Ordering};

/// Names a point made by [`Transaction::mark`](super::Transaction::mark).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteMark(pub u64);

impl WriteMark {
    /// Among the storage ids of a mark, this stands for all.
    pub const ALL_STORAGE: u32 = u32::MAX;

    /// A name that no other mark of this process has.
    pub fn unique() -> WriteMark {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        WriteMark(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}
