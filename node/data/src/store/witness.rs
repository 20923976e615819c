//! A witness's record of how much of the log each replica of its set has on disk.
//!
//! The witness retains every entry that a replica lacks, without a time limit, up to `log_retention` bytes. A replica
//! that lags further is *outrun*. The record never overstates, so losing it only retains too much log or warns too
//! early.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_management::ElementNumber;
use quorate_raft::Group;

/// The file in the element's directory. A replica that is down cannot be asked again after a restart.
const FILE: &str = "COPIES";

/// The last entry that each copy holds. Clones share it.
#[derive(Clone)]
pub(crate) struct ReplicaPositions(Arc<Mutex<BTreeMap<ElementNumber, Option<u64>>>>);

impl ReplicaPositions {
    /// Loads the record from an element's directory.
    pub(crate) fn load(directory: &Path) -> Self {
        let noted = std::fs::read(directory.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self(Arc::new(Mutex::new(noted.unwrap_or_default())))
    }

    /// Saves the record, without fsync.
    pub(crate) fn save(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&*self.0.lock())?;
        std::fs::write(directory.join(FILE), bytes)
    }

    /// Asks the copies.
    pub(crate) async fn refresh(self, group: Group) {
        let reported = group.query_durable_indexes().await;
        let mut positions = self.0.lock();
        *positions = reported
            .into_iter()
            .map(|(copy, held)| (copy, held.max(positions.get(&copy).copied().flatten())))
            .collect();
    }

    /// The index up to which no replica needs the log.
    pub(crate) fn purgeable(&self) -> Option<u64> {
        *self.0.lock().values().min()?
    }

    /// The replicas that cannot catch up from a log that is purged up to `purged`.
    pub(crate) fn lagging_replicas(&self, purged: Option<u64>) -> Vec<ElementNumber> {
        self.0.lock().iter().filter(|(_, held)| **held < purged).map(|(copy, _)| *copy).collect()
    }
}
