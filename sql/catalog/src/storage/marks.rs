//! Marks: points in a transaction's own writes, as of which its client can read.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::error::Error;

/// Names a point made by [`WriteMarks::mark`].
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

/// Lets a statement read the transaction's own writes as they were at an earlier point.
pub trait WriteMarks: Send {
    /// Marks the present state of the own writes under these storage ids. Marks nest, and outlast savepoints that are
    /// made later. A rollback to an earlier savepoint makes a mark unusable; it must still be dropped.
    fn mark(&mut self, storage_ids: &[u32]) -> WriteMark;
    /// Forgets a mark, in any order. If it was in effect, client reads see the newest writes again.
    fn drop_mark(&mut self, mark: WriteMark);
    /// Puts a mark into effect, or none, until the next statement begins. Client reads of the mark's storage ids then
    /// see the own writes as of it; all other reads see the newest. Such a client read fails with 54000 if more
    /// than `transaction_memory` was written under those ids, and there was no space for temporary files.
    fn read_as_of(&mut self, mark: Option<WriteMark>);
    /// The mark in effect.
    fn read_mark(&mut self) -> Option<WriteMark>;
    /// Whether a key under one of the mark's storage ids was written since the mark, and not rolled back.
    ///
    /// # Errors
    /// 54000 as for reads.
    fn written_since(&mut self, mark: WriteMark, key: &Bytes) -> Result<bool, Error>;
    /// Whether the writes since the marks take so much memory that a reader which can do without its mark should.
    fn are_costly(&mut self) -> bool {
        false
    }
}
