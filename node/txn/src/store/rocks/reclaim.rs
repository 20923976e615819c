//! Compactions on request, to free disk space. RocksDB itself compacts only ranges that are written to.
//!
//! A compaction removes its inputs only when its outputs are complete, so it needs disk space before it frees any. It
//! therefore proceeds about one file at a time, and checks for space before each step.

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, Range};

use super::RocksKv;
use crate::protocol::next_key;
use crate::store::StoreError;
use crate::store::kv::{Family, ReclaimRequest};

/// A file is not worth rewriting for fewer bytes of garbage than this. The next regular compaction removes it.
pub(super) const DEAD_BYTES_MIN: u64 = 256 << 10;

pub(super) struct File {
    pub(super) level: i32,
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    pub(super) bytes: u64,
}

impl File {
    fn overlaps(&self, first: &[u8], last: &[u8]) -> bool {
        &*self.first <= last && first <= &*self.last
    }
}

/// The most bytes that a compaction of `first..=last` writes: the size of its input files on all levels, except those
/// that lie wholly in `dead`, a key range whose rows are all deleted.
pub(super) fn disk_space_needed<'a>(
    files: &'a [File],
    (first, last): (&'a [u8], &'a [u8]),
    dead: Option<(&[u8], &[u8])>,
) -> u64 {
    // Files of level 0 pull in all files that they overlap in the next non-empty level.
    let base = files.iter().map(|file| file.level).filter(|level| *level > 0).min().unwrap_or(0);
    let level_0 = files.iter().filter(|file| file.level == 0 && file.overlaps(first, last));
    let widened = level_0.fold((first, last), |(first, last), file| (first.min(&file.first), last.max(&file.last)));
    let is_input =
        |file: &File| if file.level <= base { file.overlaps(widened.0, widened.1) } else { file.overlaps(first, last) };
    let is_dead = |file: &File| dead.is_some_and(|(start, end)| start <= &*file.first && &*file.last <= end);
    files.iter().filter(|file| is_input(file) && !is_dead(file)).map(|file| file.bytes).sum()
}

impl RocksKv {
    pub(super) fn files(&self, family: Family) -> Result<Vec<File>, StoreError> {
        let all = self.db.live_files().map_err(|error| self.damaged(&error))?;
        let file = |LiveFile { level, start_key, end_key, size, .. }| {
            Some(File { level, first: start_key?, last: end_key?, bytes: size as u64 })
        };
        Ok(all.into_iter().filter(|file| file.column_family_name == family.name()).filter_map(file).collect())
    }

    /// See [`Kv::reclaim`](crate::store::kv::Kv::reclaim).
    pub(super) fn compact_in_steps(
        &self,
        ReclaimRequest { family, dead, may_write }: ReclaimRequest<'_>,
    ) -> Result<(), StoreError> {
        let bytes_in =
            |(start, end)| self.db.get_approximate_sizes_cf(self.family(family), &[Range::new(start, end)])[0];
        if dead.is_some_and(|dead| bytes_in(dead) < DEAD_BYTES_MIN) {
            return Ok(());
        }
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let mut first = dead.map_or_else(Vec::new, |(start, _)| start.to_vec());
        while dead.is_none_or(|(_, end)| &*first < end) {
            let files = self.files(family)?;
            let remaining =
                files.iter().filter(|file| file.last >= first && dead.is_none_or(|(_, end)| &*file.first < end));
            let Some(lowest) = remaining.min_by_key(|file| (-file.level, &file.last)) else { break };
            let last = dead.map_or(&*lowest.last, |(_, end)| end.min(&lowest.last));
            if may_write(disk_space_needed(&files, (&first, last), dead)) {
                self.db.compact_range_cf_opt(self.family(family), Some(&first), Some(last), &options);
            }
            first = next_key(last).into();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::StoreMemory;
    use crate::store::kv::{Batch, Kv};

    #[test]
    fn dead_rows_are_reclaimed_only_with_enough_disk_space() {
        let folder = tempfile::tempdir().unwrap();
        let (path, family) = (folder.path().join("store"), Family::Rows);
        let kv = RocksKv::open(&path, &StoreMemory::default(), &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let mut batch = Batch::default();
        for (table, rows) in [(1, 1000), (2, 50_000), (3, 1000)] {
            for row in 0..rows {
                let noise = xxhash_rust::xxh3::xxh3_128(&u32::to_be_bytes(row)).to_be_bytes();
                batch.put(family, [&[table][..], &noise].concat(), noise);
            }
        }
        kv.write(&batch).unwrap();
        kv.compact().unwrap();
        let mut batch = Batch::default();
        batch.delete_range(family, [2], [3]);
        kv.write(&batch).unwrap();
        kv.flush().unwrap();
        let bytes = || kv.files(family).unwrap().iter().map(|file| file.bytes).sum::<u64>();
        let (before, dead) = (bytes(), Some((&[2][..], &[3][..])));

        kv.reclaim(ReclaimRequest { family, dead, may_write: &|_| false }).unwrap();
        assert_eq!(bytes(), before);
        kv.reclaim(ReclaimRequest { family, dead, may_write: &|bytes| bytes <= before }).unwrap();
        assert!(bytes() < before / 10, "{} of {before} bytes are left", bytes());
        for table in [1, 3] {
            let key = [&[table][..], &xxhash_rust::xxh3::xxh3_128(&[0; 4]).to_be_bytes()].concat();
            assert!(kv.get(family, &key, &mut |_| {}).unwrap());
        }
    }
}
