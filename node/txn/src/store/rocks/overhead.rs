//! Shrinks the block cache by the memory of open stores and of resident rows.
//!
//! Quorate's counting allocator does not see RocksDB's allocations. So each store is charged a fixed amount, which it
//! takes even while it is idle. The charge never causes work to be refused, and takes at most half of the cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rocksdb::Cache;

/// The memory of an idle store: empty write buffers, the metadata of column families, the readers of a few files, and
/// the allocator's gaps between them. `bench/objects databases` compares this estimate with the resident memory.
const STORE_BYTES: usize = 1536 << 10;

/// The stores that share one block cache.
pub(super) struct Overhead {
    charges: Mutex<Charges>,
    /// The size of the cache without any charge, and its current size.
    cache_bytes: usize,
    cache_capacity: AtomicUsize,
}

struct Charges {
    cache: Cache,
    stores: usize,
    resident_bytes: usize,
}

/// The charge for one store, until it is dropped.
pub(super) struct Reservation(Arc<Overhead>);

impl Overhead {
    pub(super) fn new(cache: Cache, cache_bytes: usize) -> Overhead {
        let charges = Mutex::new(Charges { cache, stores: 0, resident_bytes: 0 });
        Overhead { charges, cache_bytes, cache_capacity: cache_bytes.into() }
    }

    pub(super) fn stores(&self) -> usize {
        self.charges.lock().stores
    }

    pub(super) fn cache_capacity(&self) -> usize {
        self.cache_capacity.load(Ordering::Relaxed)
    }

    pub(super) fn bytes(&self) -> usize {
        self.stores() * STORE_BYTES
    }

    pub(super) fn reserve(self: &Arc<Self>) -> Reservation {
        self.add_stores(1);
        Reservation(self.clone())
    }

    pub(super) fn set_resident_bytes(&self, bytes: usize) {
        self.change(|charges| {
            let before = std::mem::replace(&mut charges.resident_bytes, bytes);
            quorate_budget::exempt(bytes.wrapping_sub(before).cast_signed());
        });
    }

    fn add_stores(&self, count: isize) {
        self.change(|charges| charges.stores = charges.stores.saturating_add_signed(count));
    }

    fn change(&self, change: impl FnOnce(&mut Charges)) {
        let mut charges = self.charges.lock();
        change(&mut charges);
        let charged = (charges.stores * STORE_BYTES).min(self.cache_bytes / 2) + charges.resident_bytes;
        let capacity = self.cache_bytes.saturating_sub(charged);
        charges.cache.set_capacity(capacity);
        self.cache_capacity.store(capacity, Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.0.add_stores(-1);
    }
}
