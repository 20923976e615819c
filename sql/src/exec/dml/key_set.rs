//! A set of row keys that moves to disk whenever its newest keys have used up the work memory.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use quorate_spill::{SpillMap, SpillSpace};
use xxhash_rust::xxh3::xxh3_128;

use crate::error::Error;
use crate::exec::query::Run;
use crate::scratch::spill_map_error;

/// The memory of a key in the set, besides its bytes.
const KEY_OVERHEAD: usize = 80;
/// The Bloom filter takes the work memory divided by this.
const FILTER_FRACTION: usize = 4;

#[derive(Default)]
pub(super) struct KeySet {
    newest: HashSet<Bytes>,
    newest_bytes: usize,
    spilled: SpillMap,
    /// The greatest spilled key. It spares the disk reads for keys that arrive in ascending order.
    spilled_max: Bytes,
    /// It spares most disk reads for other keys that were not spilled.
    spilled_filter: BloomFilter,
}

/// Has two bits for each key. Its size is fixed, so it only gets less selective as keys are added.
#[derive(Default)]
struct BloomFilter(Vec<u8>);

impl BloomFilter {
    /// The position of each bit's byte, and its mask.
    fn bits(&self, key: &[u8]) -> [(usize, u8); 2] {
        let hash = xxh3_128(key);
        [hash as u64, (hash >> 64) as u64].map(|half| ((half >> 3) as usize % self.0.len(), 1 << (half & 7)))
    }

    fn insert(&mut self, key: &[u8]) {
        self.bits(key).into_iter().for_each(|(byte, mask)| self.0[byte] |= mask);
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        !self.0.is_empty() && self.bits(key).into_iter().all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}

impl KeySet {
    pub(super) fn contains(&self, key: &[u8]) -> Result<bool, Error> {
        let may_be_spilled = key <= &self.spilled_max[..] && self.spilled_filter.may_contain(key);
        Ok(self.newest.contains(key) || (may_be_spilled && self.spilled.get(key).map_err(spill_map_error)?.is_some()))
    }

    /// Whether the next insertion spills.
    pub(super) fn is_full(&self, run: &Run) -> bool {
        self.newest_bytes >= run.spill_threshold()
    }

    pub(super) fn insert(&mut self, key: &[u8], run: &Run) -> Result<(), Error> {
        let scratch = &run.context.session_state.scratch;
        if self.is_full(run) && scratch.has_disk() {
            let space: Arc<dyn SpillSpace> = scratch.clone();
            if self.spilled_filter.0.is_empty() {
                self.spilled_filter = BloomFilter(vec![0; run.spill_threshold() / FILTER_FRACTION + 1]);
            }
            quorate_budget::run_blocking(|| {
                self.newest.iter().for_each(|key| self.spilled_filter.insert(key));
                let mut entries = Vec::from_iter(self.newest.drain().map(|key| (key, b"")));
                entries.sort_unstable();
                if let Some((last, _)) = entries.last().filter(|(last, _)| *last > self.spilled_max) {
                    self.spilled_max = last.clone();
                }
                self.spilled.extend(&space, &entries).map_err(spill_map_error)
            })?;
            self.newest_bytes = 0;
        }
        self.newest_bytes += key.len() + KEY_OVERHEAD;
        // A scanned key shares the memory of its whole page.
        self.newest.insert(Bytes::copy_from_slice(key));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_filter_has_all_its_keys_and_few_others() {
        assert!(!BloomFilter::default().may_contain(b""));
        let (mut filter, key) = (BloomFilter(vec![0; 20_001]), u32::to_be_bytes);
        (0..10_000).for_each(|number| filter.insert(&key(number)));
        assert!((0..10_000).all(|number| filter.may_contain(&key(number))));
        assert!((10_000..20_000).filter(|number| filter.may_contain(&key(*number))).count() < 300);
    }
}
