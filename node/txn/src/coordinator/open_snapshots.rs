//! The snapshots that this gateway's transactions still use. Every request carries the oldest of them, and leaders keep
//! their garbage collection threshold at or below it. If a leader learns of a snapshot only after raising its threshold
//! past that snapshot, it refuses reads at that snapshot (rule 12, GC threshold).

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::clock::Timestamp;

#[derive(Debug, Default)]
pub(crate) struct OpenSnapshots(Mutex<BTreeMap<Timestamp, u32>>);

impl OpenSnapshots {
    pub(crate) fn open(&self, snapshot: Timestamp) {
        *self.0.lock().entry(snapshot).or_insert(0) += 1;
    }

    pub(crate) fn close(&self, snapshot: Timestamp) {
        let mut open = self.0.lock();
        let count = open.get_mut(&snapshot).expect("only open snapshots are closed");
        *count -= 1;
        if *count == 0 {
            open.remove(&snapshot);
        }
    }

    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        self.0.lock().first_key_value().map(|(snapshot, _)| *snapshot)
    }
}
