//! Tracks a transaction's changes to rows that its FOR UPDATE and FOR SHARE cursors have buffered.
//!
//! As in PostgreSQL, such a cursor skips a row that its own transaction has updated or deleted since the DECLARE.
//! Statements and savepoints are numbered by one counter, so ROLLBACK TO can discard the changes recorded after its
//! savepoint.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// The buffered rows of one session's locking cursors.
#[derive(Default)]
pub(crate) struct CursorRows {
    /// The number of the running statement; zero while no row is watched.
    statement: AtomicU64,
    /// By row key: the statements that have changed the row, ascending.
    changes: Mutex<BTreeMap<Box<[u8]>, Vec<u64>>>,
}

impl CursorRows {
    fn changes(&self) -> MutexGuard<'_, BTreeMap<Box<[u8]>, Vec<u64>>> {
        self.changes.lock()
    }

    fn is_watching(&self) -> bool {
        self.statement.load(Ordering::Relaxed) > 0
    }

    /// Records changes of this row from the next statement on.
    pub(crate) fn watch(&self, key: &[u8]) {
        self.changes().entry(key.into()).or_default();
    }

    /// Must be called before each statement while cursors are open.
    pub(crate) fn begin_statement(&self, number: u64) {
        if !self.changes().is_empty() {
            self.statement.store(number, Ordering::Relaxed);
        }
    }

    /// Records that the running statement updates or deletes this row.
    pub(crate) fn note_change(&self, key: &[u8]) {
        if self.is_watching()
            && let Some(statements) = self.changes().get_mut(key)
        {
            statements.push(self.statement.load(Ordering::Relaxed));
        }
    }

    /// Whether a statement with a higher number than `statement` has changed the row.
    pub(crate) fn is_changed_after(&self, statement: u64, key: &[u8]) -> bool {
        self.changes().get(key).and_then(|statements| statements.last()).is_some_and(|last| *last > statement)
    }

    /// Forgets the changes that were made after a savepoint.
    pub(crate) fn roll_back_to(&self, savepoint: u64) {
        self.changes().values_mut().for_each(|statements| statements.retain(|number| *number < savepoint));
    }

    pub(crate) fn clear(&self) {
        if self.is_watching() {
            self.statement.store(0, Ordering::Relaxed);
            self.changes().clear();
        }
    }
}
