//! Scans many short ranges with one RocksDB iterator, since creating an iterator costs more than a seek.
//!
//! The iterator has no bounds, so it could walk any number of tombstones beyond the end of a range. It therefore stops
//! after `SKIPPED_MAX` of them, and the rest of that range is read with a bounded iterator of its own.
//!
//! A seek in turn costs more than a few steps, so the iterator steps to a range that closely follows the previous one.

use rocksdb::{DBRawIterator, ReadOptions};

use super::RocksKv;
use crate::store::StoreError;
use crate::store::kv::{Cursor, Family, KeyRange, Kv, Visitor};
use crate::store::page::resume_after;

/// The most tombstones and overwritten entries that one seek or step skips.
const SKIPPED_MAX: u64 = 128;
/// The most steps that are tried in place of a seek.
const STEPS_MAX: usize = 8;
/// After stepping has failed to reach a range, the cursor seeks directly to this many further ranges.
const SEEKS_AFTER_MISS: usize = 16;

pub(super) struct RocksCursor<'a> {
    kv: &'a RocksKv,
    family: Family,
    iterator: DBRawIterator<'a>,
    /// The key that was visited last.
    last: Vec<u8>,
    /// The end key of the previous range, if the iterator is on the first entry at or after that key. Otherwise empty.
    previous_end: Vec<u8>,
    /// The number of further ranges that the cursor seeks to directly, without trying to step.
    seeks_left: usize,
}

impl<'a> RocksCursor<'a> {
    pub(super) fn new(kv: &'a RocksKv, family: Family) -> Self {
        let mut options = ReadOptions::default();
        options.set_total_order_seek(true);
        options.set_max_skippable_internal_keys(SKIPPED_MAX);
        let iterator = kv.iterator(family, options);
        RocksCursor { kv, family, iterator, last: Vec::new(), previous_end: Vec::new(), seeks_left: 0 }
    }

    /// Tries to reach the first entry from `start` on without a seek.
    fn step_to(&mut self, start: &[u8]) -> bool {
        if self.previous_end.is_empty() || start < self.previous_end.as_slice() {
            return false;
        }
        let mut steps = 0;
        while let Some(key) = self.iterator.key() {
            if key >= start {
                return true;
            }
            if self.seeks_left > 0 || steps == STEPS_MAX {
                self.seeks_left = self.seeks_left.checked_sub(1).unwrap_or(SEEKS_AFTER_MISS);
                break;
            }
            self.iterator.next();
            steps += 1;
        }
        false
    }
}

impl Cursor for RocksCursor<'_> {
    fn scan(&mut self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        let (Some(start), Some(end)) = (range.start, range.end) else { return self.kv.scan(self.family, range, visit) };
        let is_at_start = !range.reverse && self.step_to(start);
        self.previous_end.clear();
        let (iterator, mut has_visited) = (&mut self.iterator, false);
        if range.reverse {
            iterator.seek_for_prev(end);
            if iterator.key() == Some(end) {
                iterator.prev();
            }
        } else if !is_at_start {
            iterator.seek(start);
        }
        while let Some((key, value)) = iterator.item() {
            if !(start..end).contains(&key) {
                if !range.reverse && start < end {
                    self.previous_end.extend_from_slice(end);
                }
                return Ok(());
            }
            if visit(key, value)?.is_break() {
                return Ok(());
            }
            key.clone_into(&mut self.last);
            has_visited = true;
            if range.reverse {
                iterator.prev();
            } else {
                iterator.next();
            }
        }
        if iterator.status().is_ok() {
            return Ok(());
        }
        // Fall back to a bounded scan. It reports the error again, unless the iterator had only reached `SKIPPED_MAX`.
        let resume = has_visited.then(|| resume_after(&self.last, range.reverse));
        let rest = resume.as_deref().map_or(range, |resume| range.split(resume).1);
        if rest.is_empty() { Ok(()) } else { self.kv.scan(self.family, rest, visit) }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use super::*;
    use crate::rng::Rng;
    use crate::store::StoreMemory;
    use crate::store::kv::Batch;

    #[test]
    fn a_cursor_finds_what_separate_scans_find_among_runs_of_tombstones() {
        let (folder, rng) = (tempfile::tempdir().unwrap(), Rng::new(7));
        let path = folder.path().join("store");
        let kv = RocksKv::open(&path, &StoreMemory::default(), &Arc::default(), Some(&|_| Ok(()))).unwrap();
        let key_run = |limit: usize| (rng.below(3000)..).take(rng.below(limit)).map(usize::to_be_bytes);
        for round in 0..40 {
            let mut batch = Batch::default();
            key_run(900).for_each(|key| batch.put(Family::Staged, key, key));
            key_run(600).for_each(|key| batch.delete(Family::Staged, key));
            kv.write(&batch).unwrap();
            if round % 10 == 9 {
                kv.flush().unwrap();
            }
            let (mut cursor, mut previous_end) = (kv.cursor(Family::Staged), 0usize);
            for _ in 0..300 {
                let nearby = (previous_end + rng.below(14)).saturating_sub(2);
                let first = if rng.chance(70) { nearby % 4000 } else { rng.below(4000) };
                let length = 1 + rng.below(*rng.pick(&[3, 3, 700]));
                previous_end = first + length;
                let (start, end) = (first.to_be_bytes(), (first + length).to_be_bytes());
                let range = KeyRange { start: Some(&start), end: Some(&end), reverse: rng.chance(30) };
                let limit = *rng.pick(&[1, 5, usize::MAX]);
                let [shared, separate] = [true, false].map(|is_shared| {
                    let mut keys = Vec::new();
                    let mut visit = |key: &[u8], _: &[u8]| {
                        keys.push(key.to_vec());
                        Ok(if keys.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
                    };
                    match is_shared {
                        true => cursor.scan(range, &mut visit).unwrap(),
                        false => kv.scan(Family::Staged, range, &mut visit).unwrap(),
                    }
                    keys
                });
                assert_eq!(shared, separate, "{range:?}");
            }
        }
    }
}
