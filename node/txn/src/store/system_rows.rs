//! A cache of the newest versions of [system rows](is_system_key). Every transaction reads the catalog rows of its
//! tables, and hardly any writes one.
//!
//! The cache agrees with the store, except that it may keep a deletion that compaction has dropped. A key is removed
//! from the cache before it is written to the store, and a value that was read during any write to system rows is not
//! cached. The cache's lock is not held while the store is read.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::RwLock;

use super::StoreError;
use super::kv::{Batch, Change, Family, Kv};
use crate::protocol::is_system_key;

/// Beyond this many bytes, the cache is cleared.
const BYTES_MAX: usize = 1 << 20;
/// The approximate memory of a row besides its key and version.
const OVERHEAD: usize = 128;

/// The cache of one store. All writes to the store must pass through `wrap_write`, one at a time.
#[derive(Default)]
pub(super) struct SystemRowCache(RwLock<CachedVersions>);

#[derive(Default)]
struct CachedVersions {
    /// `None`: there is no such row.
    versions: BTreeMap<Bytes, Option<Bytes>>,
    /// The bytes inserted since the cache was last cleared.
    bytes: usize,
    /// Incremented before and after each write, so it is odd during one.
    write_seq: u64,
}

impl SystemRowCache {
    /// [`Kv::get`] in [`Family::Rows`], for any key.
    pub(super) fn get(&self, kv: &dyn Kv, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        if !is_system_key(key) {
            return kv.get(Family::Rows, key, found);
        }
        let write_seq = {
            let cache = self.0.read();
            if let Some(version) = cache.versions.get(key) {
                return Ok(version.as_deref().map(found).is_some());
            }
            cache.write_seq
        };
        let mut version = None;
        kv.get(Family::Rows, key, &mut |stored| version = Some(Bytes::copy_from_slice(stored)))?;
        let exists = version.as_deref().map(found).is_some();
        self.insert(write_seq, key, version);
        Ok(exists)
    }

    fn insert(&self, seq_at_read: u64, key: &[u8], version: Option<Bytes>) {
        let mut cache = self.0.write();
        if cache.write_seq != seq_at_read || !seq_at_read.is_multiple_of(2) {
            return;
        }
        if cache.bytes > BYTES_MAX {
            cache.versions.clear();
            cache.bytes = 0;
        }
        cache.bytes += OVERHEAD + key.len() + version.as_ref().map_or(0, Bytes::len);
        cache.versions.insert(Bytes::copy_from_slice(key), version);
    }

    /// Removes the batch's system keys from the cache, and then calls `write`.
    pub(super) fn wrap_write<T>(&self, batch: Batch, write: impl FnOnce(Batch) -> T) -> T {
        let mut cache = None;
        for (change, _, key, _) in batch.changes().filter(|(_, family, ..)| *family == Family::Rows) {
            let is_range = matches!(change, Change::DeleteRange);
            assert!(!is_range || (key >= &[0; 3][..] && !is_system_key(key)), "the system's rows go key by key");
            if is_system_key(key) {
                cache.get_or_insert_with(|| self.0.write()).versions.remove(key);
            }
        }
        let has_system_keys = cache.map(|mut cache| cache.write_seq += 1).is_some();
        let written = write(batch);
        if has_system_keys {
            self.0.write().write_seq += 1;
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::kv::{MemoryDisk, MemoryKv};

    const KEY: &[u8] = b"\0\0\0table";

    fn empty() -> (SystemRowCache, MemoryKv) {
        (SystemRowCache::default(), MemoryKv::open(&MemoryDisk::new(), &Arc::default()))
    }

    fn put(version: &str) -> Batch {
        let mut batch = Batch::default();
        batch.put(Family::Rows, KEY, version);
        batch
    }

    fn read(rows: &SystemRowCache, kv: &MemoryKv) -> Option<String> {
        let mut version = None;
        let exists = rows.get(kv, KEY, &mut |found| version = String::from_utf8(found.to_vec()).ok()).unwrap();
        assert_eq!(exists, version.is_some());
        version
    }

    #[test]
    fn a_row_is_read_from_the_store_once_after_each_write() {
        let (rows, kv) = empty();
        assert_eq!(read(&rows, &kv), None);
        for version in ["one", "two"] {
            rows.wrap_write(put(version), |batch| kv.write(batch)).unwrap();
            assert_eq!(read(&rows, &kv).as_deref(), Some(version));
            assert_eq!(read(&rows, &empty().1).as_deref(), Some(version));
        }
    }

    #[test]
    fn read_concurrent_with_a_write_is_not_cached() {
        let (rows, kv) = empty();
        let write_after_a_read = |batch| {
            assert_eq!(read(&rows, &kv), None);
            kv.write(batch)
        };
        rows.wrap_write(put("one"), write_after_a_read).unwrap();
        let mut write_during_read = |version: &[u8]| {
            assert_eq!(version, b"one");
            rows.wrap_write(put("two"), |batch| kv.write(batch)).unwrap();
        };
        assert!(rows.get(&kv, KEY, &mut write_during_read).unwrap());
        assert_eq!(read(&rows, &kv).as_deref(), Some("two"));
    }

    #[test]
    fn memory_is_bounded() {
        let (rows, kv) = empty();
        for number in 0..2 * BYTES_MAX / OVERHEAD {
            rows.get(&kv, &[KEY, &number.to_be_bytes()].concat(), &mut |_| {}).unwrap();
        }
        assert!(rows.0.read().versions.len() <= BYTES_MAX / OVERHEAD);
    }
}
