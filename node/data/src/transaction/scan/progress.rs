//! The state that a scan keeps between its pages: whether it has proved to be long, and what it has read ahead.
//!
//! The SQL engine holds only a cursor and never says that it has abandoned a scan. The cursor's bytes therefore own the
//! state, so that dropping the cursor stops the read-ahead. The end of the transaction stops it too. A cursor whose
//! state is gone is still valid.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_sql::storage::ScanCursor;
use quorate_txn::coordinator::ReadAhead;

use super::merged::Leftovers;
use super::splits::Splits;

/// The state of one scan.
#[derive(Default)]
pub(super) struct ScanProgress {
    /// A page in this transaction has ended before its set's range did.
    pub(super) had_full_page: bool,
    pub(super) ahead: ReadAhead,
    /// The parts of a scan of one set.
    pub(super) splits: Splits,
    pub(super) leftovers: Option<Leftovers>,
}

type Slot = Mutex<Option<ScanProgress>>;

struct CursorOwner {
    position: Bytes,
    _progress: Arc<Slot>,
}

impl AsRef<[u8]> for CursorOwner {
    fn as_ref(&self) -> &[u8] {
        &self.position
    }
}

/// The unfinished scans of a transaction, by the address of their cursors' bytes.
#[derive(Default)]
pub(in crate::transaction) struct OpenScans(Vec<(usize, Weak<Slot>)>);

impl OpenScans {
    /// Takes the state out of a cursor.
    pub(super) fn resume(&mut self, cursor: Option<&ScanCursor>) -> ScanProgress {
        // The address of a dropped cursor may have been reused.
        self.0.retain(|(_, slot)| slot.strong_count() > 0);
        let address = cursor.map(|cursor| cursor.0.as_ptr().addr());
        let position = self.0.iter().position(|(known, _)| Some(*known) == address);
        let slot = position.and_then(|position| self.0.swap_remove(position).1.upgrade());
        slot.and_then(|slot| slot.lock().take()).unwrap_or_default()
    }

    /// Makes the cursor for the next page, which owns the state.
    pub(super) fn suspend(&mut self, position: Bytes, progress: ScanProgress) -> ScanCursor {
        let slot = Arc::new(Mutex::new(Some(progress)));
        self.0.push((position.as_ptr().addr(), Arc::downgrade(&slot)));
        ScanCursor(Bytes::from_owner(CursorOwner { position, _progress: slot }))
    }
}

impl Drop for OpenScans {
    fn drop(&mut self) {
        self.0.iter().filter_map(|(_, slot)| slot.upgrade()).for_each(|slot| drop(slot.lock().take()));
    }
}
