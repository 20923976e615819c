//! The resources and settings that an instance provides to its elements.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_management::ElementNumber;
use quorate_raft::RaftHost;
use quorate_txn::clock::Clock;
use quorate_txn::store::StoreMemory;

use crate::store::disk::Disk;
use crate::store::element::Patience;

/// The locations of elements' files. The implementor holds the data directory's lock for as long as it lives.
pub trait ElementPaths: Send + Sync {
    /// The directory of an element's store.
    fn element(&self, number: ElementNumber) -> PathBuf;

    /// The directory for an element's snapshots in transit, on the same file system as its store.
    fn scratch(&self, number: ElementNumber) -> PathBuf;
}

/// What elements need of their instance.
pub struct Surroundings {
    /// Where stores live.
    pub directory: Arc<dyn ElementPaths>,
    /// How much room they have.
    pub disk: Arc<Disk>,
    /// Groups run here.
    pub raft: RaftHost,
    /// The runtime of consensus, on which groups are started.
    pub raft_runtime: tokio::runtime::Handle,
    /// The instance's clock.
    pub clock: Arc<Clock>,
    /// Memory that all stores share.
    pub memory: StoreMemory,
    /// How long transactions wait for each other.
    pub patience: Patience,
    /// Bytes of log kept for members that are behind.
    pub log_retention: u64,
    /// How long log is kept for members that are behind.
    pub log_retention_time: Duration,
    /// The configuration key of that name.
    pub leaders_follow_load: bool,
}
