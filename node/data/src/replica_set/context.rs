//! The resources and settings that an instance provides to its elements.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_management::ElementNumber;
use quorate_raft::RaftHost;
use quorate_txn::clock::Clock;
use quorate_txn::store::StoreMemory;

use crate::store::disk::Disk;
use crate::store::element::TransactionSettings;

/// The locations of elements' files. The implementor holds the data directory's lock for as long as it lives.
pub trait ElementPaths: Send + Sync {
    /// The directory of an element's store.
    fn element(&self, number: ElementNumber) -> PathBuf;

    /// The directory for an element's snapshots in transit, on the same file system as its store.
    fn scratch(&self, number: ElementNumber) -> PathBuf;
}

/// The resources and settings that elements need from their instance.
pub struct ElementContext {
    /// The locations of the stores.
    pub directory: Arc<dyn ElementPaths>,
    /// The file system that holds them.
    pub disk: Arc<Disk>,
    /// Runs the Raft groups.
    pub raft: RaftHost,
    /// The runtime on which Raft groups are started.
    pub raft_runtime: tokio::runtime::Handle,
    /// The instance's clock.
    pub clock: Arc<Clock>,
    /// Memory that all stores share.
    pub memory: StoreMemory,
    /// Transaction timeouts and history retention.
    pub transaction_settings: TransactionSettings,
    /// Bytes of log kept for members that are behind, if configured.
    pub log_retention: Option<u64>,
    /// How long log is kept for members that are behind.
    pub log_retention_time: Duration,
    /// The configuration key of that name.
    pub leaders_follow_load: bool,
}
