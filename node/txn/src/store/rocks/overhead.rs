//! Accounts for the memory that an open store takes even while it is idle.
//!
//! Quorate's counting allocator does not see RocksDB's allocations. So each store is charged a fixed amount, and the
//! block cache shrinks by that much. The charge never causes work to be refused, and the cache keeps at least half of
//! its size.

use std::sync::Arc;

use parking_lot::Mutex;
use rocksdb::Cache;

/// The memory of an idle store: empty write buffers, the metadata of column families, the readers of a few files, and
/// the allocator's gaps between them. `bench/objects databases` compares this estimate with the resident memory.
const STORE_BYTES: usize = 1536 << 10;

/// The stores that share one block cache.
pub(super) struct Overhead {
    /// The cache, and the number of open stores.
    state: Mutex<(Cache, usize)>,
    /// The size of the cache without any store.
    cache_bytes: usize,
}

/// The charge for one store, until it is dropped.
pub(super) struct Reservation(Arc<Overhead>);

impl Overhead {
    pub(super) fn new(cache: Cache, cache_bytes: usize) -> Overhead {
        Overhead { state: Mutex::new((cache, 0)), cache_bytes }
    }

    pub(super) fn stores(&self) -> usize {
        self.state.lock().1
    }

    pub(super) fn bytes(&self) -> usize {
        self.stores() * STORE_BYTES
    }

    pub(super) fn reserve(self: &Arc<Self>) -> Reservation {
        self.add_stores(1);
        Reservation(self.clone())
    }

    fn add_stores(&self, count: isize) {
        let (cache, stores) = &mut *self.state.lock();
        *stores = stores.saturating_add_signed(count);
        cache.set_capacity(self.cache_bytes - (*stores * STORE_BYTES).min(self.cache_bytes / 2));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.add_stores(-1);
    }
}
