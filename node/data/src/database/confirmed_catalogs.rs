//! Lets a gateway without an element of a replica set check its catalog there without a request.
//!
//! A lock response names the log index of the set's last change to a system row. While that is the index at which the
//! gateway last found its catalog current, the catalog is still current.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_txn::clock::Timestamp;
use quorate_txn::protocol::{LogIndex, SetId};

use crate::store::catalog::VersionRow;

struct Confirmation {
    index: LogIndex,
    version: VersionRow,
    /// The lowest snapshot that is known to show this version in the set.
    visible_at: Timestamp,
}

/// The latest confirmation of each set.
#[derive(Default)]
pub(crate) struct ConfirmedCatalogs(Mutex<BTreeMap<SetId, Confirmation>>);

impl ConfirmedCatalogs {
    /// Records that a read at `snapshot`, taken after a lock response with `index`, has found `version`.
    pub(crate) fn record(&self, set: SetId, index: LogIndex, version: VersionRow, snapshot: Timestamp) {
        let mut sets = self.0.lock();
        let earlier = sets.get(&set).filter(|earlier| earlier.version == version);
        let visible_at = earlier.map_or(snapshot, |earlier| earlier.visible_at.min(snapshot));
        sets.insert(set, Confirmation { index, version, visible_at });
    }

    /// If `version` is confirmed for `index`, a timestamp from which on snapshots show that version in the set.
    pub(crate) fn visible_at(&self, set: SetId, index: LogIndex, version: VersionRow) -> Option<Timestamp> {
        let sets = self.0.lock();
        sets.get(&set).filter(|it| it.index == index && it.version == version).map(|it| it.visible_at)
    }
}
