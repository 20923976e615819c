//! What a witness knows of the copies of its set: up to where each has the log on its disk.
//!
//! The witness keeps all that one of them lacks, for any time, until `log_retention` bytes are used; a copy that is further behind is *outrun*. What is
//! known is never more than what is true, so losing it keeps too much log or warns too early.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_management::ElementNumber;
use quorate_raft::Group;

/// Name of the file in the element's directory: a copy that is away cannot be asked after a restart.
const FILE: &str = "COPIES";

/// The last entry that each copy holds. Clones share it.
#[derive(Clone)]
pub(crate) struct Holdings(Arc<Mutex<BTreeMap<ElementNumber, Option<u64>>>>);

impl Holdings {
    /// Goes on with what is noted in an element's directory.
    pub(crate) fn recall(directory: &Path) -> Self {
        let noted = std::fs::read(directory.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self(Arc::new(Mutex::new(noted.unwrap_or_default())))
    }

    /// Notes it there, without waiting for the disk.
    pub(crate) fn keep(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&*self.0.lock())?;
        std::fs::write(directory.join(FILE), bytes)
    }

    /// Asks the copies.
    pub(crate) async fn refresh(self, group: Group) {
        let told = group.ask_holdings().await;
        let mut known = self.0.lock();
        *known = told.into_iter().map(|(copy, held)| (copy, held.max(known.get(&copy).copied().flatten()))).collect();
    }

    /// Up to where no copy needs the log.
    pub(crate) fn needless(&self) -> Option<u64> {
        *self.0.lock().values().min()?
    }

    /// The copies that a log cannot bring up to date which is purged up to here.
    pub(crate) fn outrun(&self, purged: Option<u64>) -> Vec<ElementNumber> {
        self.0.lock().iter().filter(|(_, held)| **held < purged).map(|(copy, _)| *copy).collect()
    }
}
