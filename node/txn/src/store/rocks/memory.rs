//! The memory and files that the stores of a process may use.

use std::sync::Arc;

use rocksdb::Cache;

use super::overhead::Overhead;
use super::row_cache::RowCache;
use crate::store::Pace;
use crate::store::resident::ResidentPool;

/// The row cache takes additional memory: the size of the block cache divided by this.
const ROW_CACHE_SHARE: usize = 4;

/// Resident rows may take this many eighths of the block cache.
const RESIDENT_EIGHTHS: usize = 3;

/// The smallest and the default target size of a compaction's output files.
const FILE_BYTES: (u64, u64) = (4 << 20, 64 << 20);

/// The caches that all stores of a process share, and each store's limits for write buffers and files.
#[derive(Clone)]
pub struct StoreMemory {
    pub(super) cache: Cache,
    pub(super) cache_bytes: usize,
    pub(super) overhead: Arc<Overhead>,
    pub(super) rows: Arc<RowCache>,
    resident: Arc<ResidentPool>,
    pub(super) write_buffer_bytes: usize,
    pub(super) open_files: i32,
    pub(super) file_bytes: u64,
    pub(super) scrub_pace: Pace,
}

impl StoreMemory {
    /// Default size of the block cache that all elements share, in bytes.
    pub const CACHE_BYTES: usize = 64 << 20;

    /// Default size of the write buffers of one element, in bytes.
    pub const WRITE_BUFFER_BYTES: usize = 16 << 20;

    /// Creates a shared block cache of `cache_bytes`, which includes index and filter blocks, and a row cache of a
    /// quarter of that. Each store gets write buffers of about `write_buffer_bytes`, and up to three times that if
    /// flushes fall behind.
    pub fn new(cache_bytes: usize, write_buffer_bytes: usize) -> Self {
        // In this cache, a hit takes no lock and reorders no list. The argument 0 makes the cache estimate the size of
        // entries itself.
        let cache = Cache::new_hyper_clock_cache(cache_bytes, 0);
        let overhead = Arc::new(Overhead::new(cache.clone(), cache_bytes));
        let (limit, charged) = (cache_bytes / 8 * RESIDENT_EIGHTHS, overhead.clone());
        StoreMemory {
            overhead,
            resident: Arc::new(ResidentPool::new(limit, move |bytes| charged.set_resident_bytes(bytes))),
            cache,
            cache_bytes,
            rows: Arc::new(RowCache::new(cache_bytes / ROW_CACHE_SHARE)),
            write_buffer_bytes,
            open_files: 256,
            file_bytes: FILE_BYTES.1,
            scrub_pace: Pace::new(100),
        }
    }

    /// Limits the scrubs of all stores together. The default is no limit.
    #[must_use]
    pub fn with_scrub_pace(self, scrub_pace: Pace) -> Self {
        StoreMemory { scrub_pace, ..self }
    }

    /// The limit on the scrubs of all stores.
    pub fn scrub_pace(&self) -> &Pace {
        &self.scrub_pace
    }

    /// The approximate memory of the open stores when they are idle. The block cache shrinks to compensate for this
    /// memory.
    pub fn overhead_bytes(&self) -> usize {
        self.overhead.bytes()
    }

    /// The memory of the rows that are resident. The block cache shrinks by this much too.
    pub fn resident_bytes(&self) -> usize {
        self.resident.bytes()
    }

    pub(in crate::store) fn resident_pool(&self) -> &Arc<ResidentPool> {
        &self.resident
    }

    /// Sets how many files each store keeps open. The default is 256.
    #[must_use]
    pub fn with_open_files(self, limit: usize) -> Self {
        StoreMemory { open_files: i32::try_from(limit).unwrap_or(i32::MAX), ..self }
    }

    /// Lowers the target file size so that a compaction usually needs at most `bytes` of free disk space. A compaction
    /// writes about a dozen files before it removes any.
    #[must_use]
    pub fn with_compaction_space(self, bytes: u64) -> Self {
        StoreMemory { file_bytes: (bytes / 16).clamp(FILE_BYTES.0, FILE_BYTES.1), ..self }
    }
}

impl Default for StoreMemory {
    fn default() -> Self {
        Self::new(Self::CACHE_BYTES, Self::WRITE_BUFFER_BYTES)
    }
}
