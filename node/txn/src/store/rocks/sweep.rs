//! Compactions that RocksDB does not start by itself, although the store degrades without them.
//!
//! RocksDB moves a file that overlaps no other to the next level unchanged, so ascending keys leave one file per flush.
//! RocksDB also cannot know that a deleted row or an old version has expired. A sweep therefore merges neighboring
//! small files, and compacts the ranges in which sampling finds mostly garbage. A sweep keeps no state on disk, and
//! needs no help from writers.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::{BottommostLevelCompaction, CompactOptions, ReadOptions};

use super::RocksKv;
use super::reclaim::{DEAD_BYTES_MIN, File, disk_space_needed};
use crate::protocol::next_key;
use crate::store::StoreError;
use crate::store::kv::Family;

/// The families that are swept. The others use universal compaction, which merges all files in turn.
const FAMILIES: [Family; 4] = [Family::Rows, Family::History, Family::Staged, Family::Meta];
/// A merge needs at least this many neighboring files, none of which is larger than the others together.
const MERGED_FILES_MIN: usize = 4;
/// When files are chosen for a merge, a smaller file counts as having this size.
const FILE_BYTES_MIN: u64 = 64 << 10;
/// A merge writes every byte again, and would double the cost of a load. So while a store has few files of rows, it
/// merges only those that are this small together.
const EAGER_MERGE_BYTES: u64 = 1 << 20;
const FEW_FILES_MAX: usize = 1024;
/// A range is compacted when at least one in this many bytes is garbage.
const GARBAGE_ONE_IN: u64 = 3;
/// One call examines this many ranges of a family, each about as wide as a file of the lowest level.
const RANGES_PER_CALL: usize = 8;
/// Smaller files share a range, up to the full size of a file divided by this.
const RANGES_PER_FILE: u64 = 4;
/// A range is split into about this many pieces of equal size on disk, and the first entries of each are read.
const PIECES: u64 = 16;
const ENTRIES_SAMPLED: u64 = 32;
/// The most times that a range is bisected to find its [`PIECES`].
const SPLITS_MAX: usize = 4096;

/// The progress of the current round over all keys.
#[derive(Default)]
pub(super) struct Sweep {
    /// The next key to examine in each of [`FAMILIES`]. `None` once the family is done.
    next: Mutex<[Option<Vec<u8>>; FAMILIES.len()]>,
    dead_in_round: AtomicU64,
    /// The estimated bytes of garbage that the last complete round found but did not compact.
    pub(super) dead_bytes: AtomicU64,
}

/// The key halfway between two, if keys are read as binary fractions.
fn midpoint(low: &[u8], high: &[u8]) -> Vec<u8> {
    let digit = |key: &[u8], at: usize| u16::from(key.get(at).copied().unwrap_or(0));
    let (mut middle, mut carry) = (vec![0; low.len().max(high.len()) + 1], 0);
    for at in (0..middle.len()).rev() {
        let [overflow, sum] = (digit(low, at) + digit(high, at) + carry).to_be_bytes();
        (middle[at], carry) = (sum, u16::from(overflow));
    }
    for byte in &mut middle {
        let value = carry << 8 | u16::from(*byte);
        (*byte, carry) = ((value >> 1) as u8, value & 1);
    }
    middle.truncate(middle.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    middle
}

/// The first run of neighboring files in one level that is worth merging. Each merge at least doubles the size of its
/// files, so a byte is rewritten only a few times.
fn mergeable_files(files: &[File], bytes_max: u64) -> Option<&[File]> {
    let weight = |file: &File| file.bytes.max(FILE_BYTES_MIN);
    (0..files.len()).filter(|start| files[*start].level > 0).find_map(|start| {
        let (mut sum, mut largest, mut found) = (0, 0, None);
        for (at, file) in files.iter().enumerate().skip(start).take_while(|(_, it)| it.level == files[start].level) {
            (sum, largest) = (sum + weight(file), largest.max(weight(file)));
            if sum > bytes_max {
                break;
            }
            if at + 1 - start >= MERGED_FILES_MIN && 2 * largest <= sum {
                found = Some(&files[start..=at]);
            }
        }
        found
    })
}

/// The file that ends the next range: the first one of the lowest level, or a later one if they are all within `bytes`.
fn last_of_range<'a>(files: impl Iterator<Item = &'a File>, bytes: u64) -> Option<&'a File> {
    let mut files = Vec::from_iter(files);
    files.sort_unstable_by_key(|file| (-file.level, &file.last));
    let (&first, mut sum) = (files.first()?, 0);
    let fits = |file: &&File| {
        sum += file.bytes;
        file.level == first.level && sum <= bytes
    };
    Some(files.iter().copied().take_while(fits).last().unwrap_or(first))
}

impl RocksKv {
    /// See [`Kv::sweep`](crate::store::kv::Kv::sweep).
    pub(super) fn sweep_once(&self, may_write: &dyn Fn(u64) -> bool) -> Result<bool, StoreError> {
        let mut next = self.sweep.next.lock();
        if next.iter().all(Option::is_none) {
            next.fill(Some(Vec::new()));
        }
        for (family, next) in FAMILIES.into_iter().zip(next.iter_mut()) {
            for _ in 0..RANGES_PER_CALL {
                let Some(start) = next.take() else { break };
                *next = self.remove_garbage(family, start, may_write)?;
            }
            self.merge_small_files(family, may_write)?;
        }
        let is_complete = next.iter().all(Option::is_none);
        if is_complete {
            self.sweep.dead_bytes.store(self.sweep.dead_in_round.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        }
        Ok(is_complete)
    }

    fn rewrite(&self, family: Family, first: &[u8], last: &[u8]) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        options.set_exclusive_manual_compaction(false);
        self.db.compact_range_cf_opt(self.family(family), Some(first), Some(last), &options);
    }

    /// The number of files that are cheap to keep open. The stores of a process share one limit on open files.
    fn few_files(&self) -> usize {
        let open_files = usize::try_from(self.memory.open_files).unwrap_or(0);
        (4 * open_files / self.memory.overhead.stores().max(8)).min(FEW_FILES_MAX)
    }

    fn merge_small_files(&self, family: Family, may_write: &dyn Fn(u64) -> bool) -> Result<(), StoreError> {
        for _ in 0..RANGES_PER_CALL {
            let mut files = self.files(family)?;
            files.sort_unstable_by(|a, b| (a.level, &a.first).cmp(&(b.level, &b.first)));
            // Consider only the lowest level. Compacting a file of a higher level would also rewrite all overlapping
            // files below it, and RocksDB merges such files eventually.
            let lowest = files.partition_point(|file| Some(file.level) < files.last().map(|last| last.level));
            let are_few = family == Family::Rows && files.len() <= self.few_files();
            let bytes_max = if are_few { EAGER_MERGE_BYTES } else { self.memory.file_bytes };
            let Some([first, .., last]) = mergeable_files(&files[lowest..], bytes_max) else { break };
            if !may_write(disk_space_needed(&files, (&first.first, &last.last), None)) {
                break;
            }
            self.rewrite(family, &first.first, &last.last);
        }
        Ok(())
    }

    /// Examines the range from `start` to the end of the next files of the lowest level. Returns the first key after
    /// that range.
    fn remove_garbage(
        &self,
        family: Family,
        start: Vec<u8>,
        may_write: &dyn Fn(u64) -> bool,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let files = self.files(family)?;
        let remaining = || files.iter().filter(|file| file.last >= start);
        let Some(lowest) = last_of_range(remaining(), self.memory.file_bytes / RANGES_PER_FILE) else {
            return Ok(None);
        };
        let first = remaining().map(|file| &file.first).min().map_or(&start, |first| first.max(&start));
        let range = first.clone()..next_key(&lowest.last).into();
        let bytes = self.bytes_in(family, &range);
        let dead = if bytes < DEAD_BYTES_MIN { 0 } else { self.estimate_dead(family, range.clone(), bytes)? };
        let is_due = dead >= DEAD_BYTES_MIN && dead * GARBAGE_ONE_IN >= bytes;
        if is_due && may_write(disk_space_needed(&files, (first, &lowest.last), None)) {
            self.rewrite(family, first, &lowest.last);
        } else {
            self.sweep.dead_in_round.fetch_add(dead, Ordering::Relaxed);
        }
        Ok(Some(range.end))
    }

    fn bytes_in(&self, family: Family, keys: &Range<Vec<u8>>) -> u64 {
        self.db.get_approximate_sizes_cf(self.family(family), &[rocksdb::Range::new(&keys.start, &keys.end)])[0]
    }

    /// Estimates the garbage in a range. Samples are spread evenly over the bytes on disk, so a deletion, although
    /// small, is weighted by the size of the row that it hides.
    fn estimate_dead(&self, family: Family, keys: Range<Vec<u8>>, bytes: u64) -> Result<u64, StoreError> {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.set_iterate_upper_bound(keys.end.clone());
        options.fill_cache(false);
        let mut entries = self.db.raw_iterator_cf_opt(self.family(family), options);
        let (thresholds, mut pieces, mut splits, mut dead) = (self.thresholds.get(), vec![(keys, bytes)], 0, 0);
        while let Some((piece, size)) = pieces.pop() {
            let middle = midpoint(&piece.start, &piece.end);
            if size > bytes / PIECES && splits < SPLITS_MAX && piece.start < middle && middle < piece.end {
                splits += 1;
                let halves = [piece.start..middle.clone(), middle..piece.end];
                let sized = halves.into_iter().map(|half| (self.bytes_in(family, &half), half));
                pieces.extend(sized.filter(|(size, _)| *size > 0).map(|(size, half)| (half, size)));
                continue;
            }
            let (mut visited, mut garbage, mut read) = (0, 0, 0);
            entries.seek(&piece.start);
            while visited < ENTRIES_SAMPLED
                && read < size
                && let Some((key, value)) = entries.item().filter(|(key, _)| **key < *piece.end)
            {
                (visited, garbage) = (visited + 1, garbage + u64::from(thresholds.is_garbage(family, key, value)));
                read += value.len() as u64;
                entries.next();
            }
            entries.status().map_err(|error| self.damaged(&error))?;
            if visited == 0 {
                // RocksDB attributes a block's size to the block's end key. If the block has one large row, that row
                // can lie before this piece.
                entries.seek_for_prev(&piece.start);
                if let Some((key, value)) = entries.item().filter(|(_, value)| 2 * value.len() as u64 >= size) {
                    (visited, garbage) = (1, thresholds.is_garbage(family, key, value).into());
                }
            }
            // A piece that takes space and shows no entry is covered by tombstones.
            dead += (size * garbage).checked_div(visited).unwrap_or(size);
        }
        Ok(dead)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::clock::Timestamp;
    use crate::protocol::TxnId;
    use crate::rng::Rng;
    use crate::store::StoreMemory;
    use crate::store::kv::{Batch, Kv};
    use crate::store::record::{self, VersionHead};
    use crate::store::thresholds::Thresholds;

    fn open(folder: &Path) -> RocksKv {
        RocksKv::open(&folder.join("store"), &StoreMemory::default(), &Arc::default(), Some(&|_| Ok(()))).unwrap()
    }

    fn sweep(kv: &RocksKv) {
        kv.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        while !kv.sweep(&|_| true).unwrap() {}
    }

    fn version(at: u64, row: Option<u32>) -> Vec<u8> {
        let hash = |part: u32| xxhash_rust::xxh3::xxh3_128(&part.to_be_bytes()).to_be_bytes();
        let noise = row.map(|row| (0..20).flat_map(|part| hash(row * 20 + part)).collect::<Vec<u8>>());
        VersionHead::single(Timestamp(at), TxnId(1), row.is_none()).encode(noise.as_deref())
    }

    fn key(row: u32) -> Vec<u8> {
        [&[0, 0, 1, 7][..], &u64::from(row).to_be_bytes()].concat()
    }

    #[test]
    fn a_midpoint_lies_between_its_keys() {
        let random = Rng::new(9);
        let key = || Vec::from_iter((0..random.below(6)).map(|_| *random.pick(&[0, 1, 127, 128, 254, 255])).chain([1]));
        for _ in 0..5000 {
            let mut keys = [key(), key()];
            keys.sort();
            let middle = midpoint(&keys[0], &keys[1]);
            assert!(keys[0] == keys[1] || (keys[0] < middle && middle < keys[1]), "{keys:?}: {middle:?}");
        }
        assert_eq!(midpoint(&[0, 2], &[1]), [0, 129]);
    }

    #[test]
    fn ascending_keys_do_not_leave_a_file_for_every_flush() {
        for family in [Family::Rows, Family::History] {
            let folder = tempfile::tempdir().unwrap();
            let kv = open(folder.path());
            for row in 0..40 {
                let mut batch = Batch::default();
                batch.put(family, record::history_key(&key(row), Timestamp(1)), [0xff; 100]);
                kv.write(&batch).unwrap();
                kv.flush().unwrap();
                sweep(&kv);
            }
            assert!(kv.files(family).unwrap().len() < 2 * MERGED_FILES_MIN, "{family:?}");
        }
    }

    #[test]
    fn the_files_of_a_load_are_merged_only_when_they_become_many() {
        let (folder, memory) = (tempfile::tempdir().unwrap(), StoreMemory::default().with_open_files(20));
        let kv = RocksKv::open(&folder.path().join("store"), &memory, &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let files_after_loading = |files: Range<u32>| {
            for file in files {
                let rows = Vec::from_iter((file * 1000..(file + 1) * 1000).map(|it| (key(it), version(1, Some(it)))));
                let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
                kv.ingest(&[]..&[0xff], &kv.build_file(&[], &mut rows).unwrap()).unwrap();
            }
            sweep(&kv);
            kv.files(Family::Rows).unwrap().len()
        };
        assert_eq!([files_after_loading(0..10), files_after_loading(10..11)], [10, 1]);
    }

    #[test]
    fn small_files_of_the_lowest_level_share_a_range() {
        let file = |(level, last): (i32, u8)| File { level, first: vec![last], last: vec![last], bytes: 10 };
        let files = [(0, 9), (6, 3), (6, 1), (5, 0), (6, 2)].map(file);
        assert_eq!([5, 25, 99].map(|bytes| last_of_range(files.iter(), bytes).unwrap().last[0]), [1, 2, 3]);
    }

    #[test]
    fn large_live_rows_are_not_taken_for_garbage() {
        let folder = tempfile::tempdir().unwrap();
        let (kv, mut batch) = (open(folder.path()), Batch::default());
        for row in 0..5 {
            let noise = Vec::from_iter((0..1000).flat_map(|part| version(1, Some(row * 1000 + part))));
            batch.put(Family::Rows, key(row * 1000), noise);
        }
        kv.write(&batch).unwrap();
        kv.compact().unwrap();
        while !kv.sweep(&|_| panic!("a compaction is asked for")).unwrap() {}
        assert_eq!(kv.dead_bytes(), 0);
    }

    #[test]
    fn sweep_reclaims_expired_tombstones_and_history() {
        const ROWS: u32 = 10_000;
        let folder = tempfile::tempdir().unwrap();
        let kv = open(folder.path());
        let mut batch = Batch::default();
        (0..ROWS).for_each(|row| batch.put(Family::Rows, key(row), version(1, Some(row))));
        kv.write(&batch).unwrap();
        kv.compact().unwrap();
        let bytes = || kv.bytes_on_disk(Family::Rows) + kv.bytes_on_disk(Family::History);
        let (full, mut batch) = (bytes(), Batch::default());
        for row in (0..ROWS).filter(|row| row % 10 > 0) {
            batch.put(Family::Rows, key(row), version(5, None));
            let older = |out: &mut Vec<u8>| record::put_history_value(out, Timestamp(5), &version(1, Some(row)));
            batch.put_with(Family::History, |out| record::put_history_key(out, &key(row), Timestamp(1)), older);
        }
        kv.write(&batch).unwrap();
        kv.flush().unwrap();

        let names = || Vec::from_iter(kv.db.live_files().unwrap().into_iter().map(|file| file.name));
        let before = names();
        sweep(&kv);
        assert_eq!(names(), before, "nothing has expired, so nothing is rewritten");
        kv.thresholds.set(Thresholds { gc_threshold: Timestamp(6), ..Thresholds::default() });
        while !kv.sweep(&|_| false).unwrap() {}
        assert!(names() == before && kv.dead_bytes() > full, "{} of {} bytes", kv.dead_bytes(), bytes());
        sweep(&kv);
        assert!(bytes() < full / 5 && kv.dead_bytes() == 0, "{} of {full} bytes are left", bytes());
        assert!((0..ROWS).all(|row| kv.get(Family::Rows, &key(row), &mut |_| {}).unwrap() == (row % 10 == 0)));
    }
}
