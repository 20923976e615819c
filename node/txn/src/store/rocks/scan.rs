//! Scans one range with an iterator of its own.
//!
//! A long scan of rows stops filling the block cache once the cache is full. Otherwise, scanning a table larger than
//! the cache would evict each of the table's blocks before it is read again, and the blocks of other sessions too.

use rocksdb::{DBRawIterator, ReadOptions};

use super::RocksKv;
use crate::store::StoreError;
use crate::store::kv::{BriefVisitor, Family, KeyRange, Visitor};
use crate::store::page::resume_after;

/// Every scan caches the blocks of this many entries, even if the cache is full. A table that is scanned often
/// therefore enters a full cache gradually.
const CACHED_ENTRIES: usize = 1024;
/// The cache counts as full from this percentage on.
const FULL_PERCENT: usize = 90;
const READ_AHEAD_BYTES: usize = 128 << 10;
/// The most tombstones and overwritten entries that one step of a brief scan skips.
const BRIEF_SKIPS_MAX: u64 = 256;

impl RocksKv {
    pub(super) fn scan_range(
        &self,
        family: Family,
        range: KeyRange<'_>,
        fills_cache: bool,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        let mut options = ReadOptions::default();
        if !fills_cache {
            options.fill_cache(false);
            options.set_readahead_size(READ_AHEAD_BYTES);
        }
        let mut iterator = self.seek_range(family, range, options);
        let mut entries = 0;
        while let Some((key, value)) = iterator.item() {
            if visit(key, value)?.is_break() {
                return Ok(());
            }
            entries += 1;
            // Rows are read by timestamp, so it does not matter that a second iterator may see later writes.
            if entries == CACHED_ENTRIES
                && fills_cache
                && family == Family::Rows
                && !range.reverse
                && self.is_cache_full()
            {
                let resume = resume_after(key, false);
                let rest = range.split(&resume).1;
                drop(iterator);
                return if rest.is_empty() { Ok(()) } else { self.scan_range(family, rest, false, visit) };
            }
            if range.reverse {
                iterator.prev();
            } else {
                iterator.next();
            }
        }
        iterator.status().map_err(|error| self.damaged(&error))
    }

    /// See [`crate::store::kv::Kv::scan_rows_briefly`].
    pub(super) fn scan_until_tombstones(&self, range: KeyRange<'_>, visit: BriefVisitor<'_>) -> bool {
        let mut options = ReadOptions::default();
        options.set_max_skippable_internal_keys(BRIEF_SKIPS_MAX);
        let mut iterator = self.seek_range(Family::Rows, range, options);
        while let Some((key, value)) = iterator.item() {
            if visit(key, value).is_break() {
                return true;
            }
            if range.reverse {
                iterator.prev();
            } else {
                iterator.next();
            }
        }
        iterator.status().is_ok()
    }

    /// An iterator that is bounded by the range, and stands on its first entry.
    fn seek_range(&self, family: Family, range: KeyRange<'_>, mut options: ReadOptions) -> DBRawIterator<'_> {
        options.set_total_order_seek(range.start.is_none());
        if let Some(start) = range.start {
            options.set_iterate_lower_bound(start);
        }
        if let Some(end) = range.end {
            options.set_iterate_upper_bound(end);
        }
        let mut iterator = self.iterator(family, options);
        match (range.reverse, range.start) {
            (false, Some(start)) => iterator.seek(start),
            (false, None) => iterator.seek_to_first(),
            (true, _) => iterator.seek_to_last(),
        }
        iterator
    }

    fn is_cache_full(&self) -> bool {
        self.memory.cache.get_usage() >= self.memory.overhead.cache_capacity() / 100 * FULL_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use super::*;
    use crate::store::StoreMemory;
    use crate::store::kv::{Batch, Kv as _};

    #[test]
    fn a_scan_beyond_a_full_cache_visits_every_key_once() {
        let folder = tempfile::tempdir().unwrap();
        let memory = StoreMemory::new(99, StoreMemory::WRITE_BUFFER_BYTES);
        let kv = RocksKv::open(&folder.path().join("store"), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let mut batch = Batch::default();
        (0..3 * CACHED_ENTRIES).map(usize::to_be_bytes).for_each(|key| batch.put(Family::Rows, key, key));
        kv.write(&batch).unwrap();
        assert!(kv.is_cache_full());
        for count in [CACHED_ENTRIES - 1, CACHED_ENTRIES, CACHED_ENTRIES + 1, 2 * CACHED_ENTRIES + 1] {
            let (start, end, mut keys) = (5_usize.to_be_bytes(), (5 + count).to_be_bytes(), Vec::new());
            let mut visit = |key: &[u8], _: &[u8]| {
                keys.push(usize::from_be_bytes(key.try_into().unwrap()));
                Ok(ControlFlow::Continue(()))
            };
            kv.scan(Family::Rows, KeyRange { start: Some(&start), end: Some(&end), reverse: false }, &mut visit)
                .unwrap();
            assert_eq!(keys, (5..5 + count).collect::<Vec<_>>());
        }
    }
}
