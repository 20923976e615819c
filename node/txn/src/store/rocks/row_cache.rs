//! An LRU cache of short rows, and of the prepare records of transactions that have no outcome yet. RocksDB takes about
//! 15,000 instructions for a lookup, even on a hit in its own cache.
//!
//! The cache always agrees with the store. A key is removed from the cache before it is written to the store, and put
//! back afterwards. A value that was read during any write to its store is not cached. Neither are deleted rows, since
//! compaction drops them without notice. No lock is held while the store is read.

use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::quality::RandomState;
use parking_lot::Mutex;

use crate::store::StoreError;
use crate::store::kv::{Batch, Change, Family};
use crate::store::record::{self, VersionHead};

/// The most that a bucket holds: bytes of keys and values, and entries.
const BUCKET_BYTES: usize = 1024;
const WAYS: usize = 8;
/// A large write prefetches the buckets of this many keys at once.
const PREFETCH_DISTANCE: usize = 16;

/// The cache for all stores of a process. Each key maps to one bucket, which evicts its least recently used entry.
pub(super) struct RowCache {
    buckets: Box<[Mutex<Bucket>]>,
    hasher: RandomState,
    generations: AtomicU64,
}

/// Entries from the most to the least recently used, followed by `None`s.
type Bucket = [Option<Entry>; WAYS];

struct Entry {
    generation: u64,
    /// Part of the hash, which avoids most key comparisons.
    tag: u32,
    family: Family,
    key_length: u16,
    bytes: Box<[u8]>,
}

struct CacheKey<'a> {
    generation: u64,
    family: Family,
    key: &'a [u8],
    hash: u64,
}

impl CacheKey<'_> {
    fn tag(&self) -> u32 {
        (self.hash >> 32) as u32
    }

    fn position_in(&self, bucket: &Bucket) -> Option<usize> {
        let is_match = |entry: &Entry| {
            (entry.tag, entry.generation, entry.family) == (self.tag(), self.generation, self.family)
                && entry.bytes[..entry.key_length.into()] == *self.key
        };
        bucket.iter().map_while(Option::as_ref).position(is_match)
    }

    /// Returns whether the bucket had the entry.
    fn remove_from(&self, bucket: &mut Bucket) -> bool {
        let Some(index) = self.position_in(bucket) else { return false };
        bucket[index] = None;
        bucket[index..].rotate_left(1);
        true
    }

    /// Replaces the key's entry. If the value is a deletion or too large, removes the old entry and adds none.
    fn put_into(&self, bucket: &mut Bucket, value: &[u8]) {
        self.remove_from(bucket);
        let &CacheKey { generation, family, key, .. } = self;
        // Compaction drops the indirect versions of an aborted load too, but they read as absent anyway.
        let is_deleted = family == Family::Rows
            && VersionHead::decode(value).map_or_else(|| record::split_indirect(value).is_none(), |head| head.deleted);
        if is_deleted || key.len() + value.len() > BUCKET_BYTES {
            return;
        }
        bucket.rotate_right(1);
        let bytes = [key, value].concat().into();
        bucket[0] = Some(Entry { generation, tag: self.tag(), family, key_length: key.len() as u16, bytes });
        let mut bytes_so_far = 0;
        for way in bucket {
            bytes_so_far += way.as_ref().map_or(0, |entry| entry.bytes.len());
            way.take_if(|_| bytes_so_far > BUCKET_BYTES);
        }
    }
}

impl RowCache {
    /// A cache for this many bytes of keys and values. Its own structures take another quarter of that.
    pub(super) fn new(bytes: usize) -> Self {
        RowCache {
            buckets: (0..=bytes / BUCKET_BYTES).map(|_| Mutex::default()).collect(),
            hasher: RandomState::default(),
            generations: AtomicU64::new(0),
        }
    }

    fn new_generation(&self) -> u64 {
        self.generations.fetch_add(1, Ordering::Relaxed)
    }

    /// Loads a bucket into the CPU's cache. This reads the bucket's mutex without locking it, because the CPU can
    /// overlap the cache misses of plain loads, but not those of lock operations.
    fn prefetch(&self, name: &CacheKey<'_>) {
        std::hint::black_box(self.bucket(name).is_locked());
    }

    fn bucket(&self, name: &CacheKey<'_>) -> &Mutex<Bucket> {
        &self.buckets[name.hash as usize % self.buckets.len()]
    }
}

/// One store's part of the cache. All writes to the store must pass through `wrap_write` or `wrap_ingest`, one at a
/// time.
pub(super) struct CachedRows {
    cache: Arc<RowCache>,
    /// Unique among all stores. A new generation invalidates all of the store's entries, which are evicted over time.
    generation: AtomicU64,
    /// Incremented before and after each write, so it is odd during one.
    write_seq: AtomicU64,
}

fn is_cached(family: Family) -> bool {
    matches!(family, Family::Rows | Family::Prepared)
}

impl CachedRows {
    pub(super) fn new(cache: &Arc<RowCache>) -> Self {
        CachedRows { cache: cache.clone(), generation: cache.new_generation().into(), write_seq: AtomicU64::new(0) }
    }

    fn cache_key<'a>(&self, family: Family, key: &'a [u8]) -> CacheKey<'a> {
        let generation = self.generation.load(Ordering::SeqCst);
        CacheKey { generation, family, key, hash: self.cache.hasher.hash_one((generation, key)) }
    }

    /// Passes a key's value to `found`, and returns whether there is one. On a miss, `read` reads the store. `found`
    /// must not use any store.
    pub(super) fn get<V: AsRef<[u8]>>(
        &self,
        family: Family,
        key: &[u8],
        found: &mut dyn FnMut(&[u8]),
        read: impl FnOnce() -> Result<Option<V>, StoreError>,
    ) -> Result<bool, StoreError> {
        let write_seq = self.write_seq.load(Ordering::SeqCst);
        let name = is_cached(family).then(|| self.cache_key(family, key));
        if let Some(name) = &name {
            let mut bucket = self.cache.bucket(name).lock();
            if let Some(index) = name.position_in(&bucket) {
                bucket[..=index].rotate_right(1);
                bucket[0].iter().for_each(|entry| found(&entry.bytes[key.len()..]));
                return Ok(true);
            }
        }
        let Some(value) = read()? else { return Ok(false) };
        if let Some(name) = &name {
            let mut bucket = self.cache.bucket(name).lock();
            // Check under the bucket's lock, so that a write that begins afterwards finds and removes the entry.
            if write_seq.is_multiple_of(2) && write_seq == self.write_seq.load(Ordering::SeqCst) {
                quorate_budget::uncharged(|| name.put_into(&mut bucket, value.as_ref()));
            }
        }
        found(value.as_ref());
        Ok(true)
    }

    /// Invalidates all of the store's entries, since the keys of a file are not known here, and calls `ingest`.
    pub(super) fn wrap_ingest<T>(&self, ingest: impl FnOnce() -> T) -> T {
        assert!(self.write_seq.fetch_add(1, Ordering::SeqCst).is_multiple_of(2), "a store has one writer");
        self.generation.store(self.cache.new_generation(), Ordering::SeqCst);
        let ingested = ingest();
        self.write_seq.fetch_add(1, Ordering::SeqCst);
        ingested
    }

    /// Calls `write`, and updates the batch's keys in the cache. If the write fails, the keys are removed from the
    /// cache and not put back.
    pub(super) fn wrap_write(
        &self,
        batch: &Batch,
        write: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let changes = || batch.changes().filter(|(_, family, ..)| is_cached(*family));
        let keyed_changes =
            || changes().map(|(change, family, key, value)| (change, self.cache_key(family, key), value));
        assert!(self.write_seq.fetch_add(1, Ordering::SeqCst).is_multiple_of(2), "a store has one writer");
        let mut recache = HashSet::with_hasher(self.cache.hasher.clone());
        if changes().any(|(change, ..)| matches!(change, Change::DeleteRange)) {
            self.generation.store(self.cache.new_generation(), Ordering::SeqCst);
        } else {
            let mut ahead = keyed_changes().skip(PREFETCH_DISTANCE);
            for (index, (_, name, _)) in keyed_changes().enumerate() {
                if index > 0 && index % PREFETCH_DISTANCE == 0 {
                    ahead.by_ref().take(PREFETCH_DISTANCE).for_each(|(_, name, _)| self.cache.prefetch(&name));
                }
                if name.remove_from(&mut self.cache.bucket(&name).lock()) || name.family == Family::Prepared {
                    recache.insert(name.hash);
                }
            }
        }
        let written = write();
        if written.is_ok() && !recache.is_empty() {
            // Cache only the last change of each key, since no reader may see an earlier one.
            let kept: Vec<_> = keyed_changes().filter(|(_, name, _)| recache.contains(&name.hash)).collect();
            for (change, name, value) in kept.into_iter().rev() {
                if recache.remove(&name.hash) && matches!(change, Change::Put) {
                    name.put_into(&mut self.cache.bucket(&name).lock(), value);
                }
            }
        }
        self.write_seq.fetch_add(1, Ordering::SeqCst);
        written
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::clock::Timestamp;
    use crate::protocol::TxnId;
    use crate::rng::Rng;

    fn version(number: u64, length: Option<usize>) -> Vec<u8> {
        let (mut version, value) = (Vec::new(), length.map(|length| vec![7; length]));
        VersionHead::single(Timestamp(number), TxnId(1), value.is_none()).encode_to(value.as_deref(), &mut version);
        version
    }

    fn get(rows: &CachedRows, (family, key): (Family, u8), read: impl FnOnce() -> Option<Vec<u8>>) -> Option<Vec<u8>> {
        let mut value = None;
        let exists = rows.get(family, &[key], &mut |found| value = Some(found.to_vec()), || Ok(read())).unwrap();
        assert_eq!(exists, value.is_some());
        value
    }

    fn put(rows: &CachedRows, (family, key): (Family, u8), value: &[u8], meanwhile: impl FnOnce()) {
        let mut batch = Batch::default();
        batch.put(family, [key], value);
        let write = || {
            meanwhile();
            Ok(())
        };
        rows.wrap_write(&batch, write).unwrap();
    }

    #[test]
    fn cached_row_is_updated_by_writes_and_evicted_by_deletion() {
        let (rows, row) = (CachedRows::new(&Arc::new(RowCache::new(4096))), (Family::Rows, 1));
        let [one, two] = [1, 2].map(|number| version(number, Some(5)));
        put(&rows, row, &one, || ());
        assert_eq!(get(&rows, row, || None), None, "what is only written pushes nothing out");
        get(&rows, row, || Some(one));
        put(&rows, row, &two, || assert_eq!(get(&rows, row, || None), None));
        assert_eq!(get(&rows, row, || None), Some(two));
        put(&rows, row, &version(3, None), || ());
        assert_eq!(get(&rows, row, || None), None);
    }

    #[test]
    fn read_concurrent_with_a_write_is_not_cached() {
        let (rows, row) = (CachedRows::new(&Arc::new(RowCache::new(4096))), (Family::Rows, 1));
        let [one, two, three] = [1, 2, 3].map(|number| version(number, Some(5)));
        put(&rows, row, &two, || drop(get(&rows, row, || Some(one))));
        assert_eq!(get(&rows, row, || None), None);
        get(&rows, row, || {
            put(&rows, row, &three, || ());
            Some(two)
        });
        assert_eq!(get(&rows, row, || None), None);
    }

    #[test]
    fn stores_that_share_a_small_cache_read_their_own_writes() {
        let bytes = |bucket: &Bucket| bucket.iter().flatten().map(|entry| entry.bytes.len()).sum::<usize>();
        let (rng, cache, mut misses) = (Rng::new(1), Arc::new(RowCache::new(4096)), 0);
        let mut stores = [(); 2].map(|()| (CachedRows::new(&cache), BTreeMap::new()));
        let any_key = || (*rng.pick(&[Family::Rows, Family::Prepared]), rng.below(8) as u8);
        for _ in 0..20_000 {
            let ((rows, stored), mut batch) = (&mut stores[rng.below(2)], Batch::default());
            for (family, key) in std::iter::repeat_with(any_key).take(rng.below(4)) {
                if rng.chance(1) {
                    batch.delete_range(family, [0], [key]);
                    stored.retain(|name, _| !((family, 0)..(family, key)).contains(name));
                } else if rng.chance(10) {
                    batch.delete(family, [key]);
                    stored.remove(&(family, key));
                } else {
                    let value = version(rng.next(), Some(*rng.pick(&[0, 10, 50, 100, 900, BUCKET_BYTES])));
                    batch.put(family, [key], &value);
                    stored.insert((family, key), value);
                }
            }
            rows.wrap_write(&batch, || Ok(())).unwrap();
            let key = any_key();
            let read = || {
                misses += 1;
                stored.get(&key).cloned()
            };
            assert_eq!(get(rows, key, read).as_ref(), stored.get(&key));
            assert!(cache.buckets.iter().all(|bucket| bytes(&bucket.lock()) <= BUCKET_BYTES));
        }
        assert!(misses < 18_000, "{misses} misses");
    }
}
