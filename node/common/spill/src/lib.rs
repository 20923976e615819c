//! An ordered map in temporary files, for sets of keys that outgrow memory and must still be searched.
//!
//! Entries are added in sorted batches, and a key keeps its first value. Each batch becomes a *run*. A run is merged
//! into the one before it once it is more than half as large, so a search visits a logarithmic number of runs. Only a
//! sparse index of each run stays in memory. All methods do blocking I/O.

mod memory;
mod run;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

pub use memory::MemorySpace;
use run::{Run, RunWriter};

/// A place for temporary files.
pub trait SpillSpace: Send + Sync {
    /// Creates an empty file, which is deleted when it is dropped.
    fn create_file(self: Arc<Self>) -> io::Result<Box<dyn SpillFile>>;
}

/// A temporary file.
pub trait SpillFile: Send + Sync {
    /// Writes at the end.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Fills `buffer` with the bytes at `offset`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
}

/// The map.
#[derive(Default)]
pub struct SpillMap {
    /// The oldest first. None is empty.
    runs: Vec<Run>,
}

/// The first entries of a range, in either direction.
#[derive(Debug, Default)]
pub struct SpillPage {
    /// All entries of the range up to `resume`. There may be none although the range continues.
    pub entries: BTreeMap<Bytes, Bytes>,
    /// The next page's start, or its end in a descending scan. `None` if the range is complete.
    pub resume: Option<Bytes>,
}

impl SpillMap {
    /// Whether the map has no entry.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Adds entries whose keys ascend strictly. A key that the map already has keeps its value. After an error, the map
    /// has either all of the entries or none.
    pub fn extend<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &mut self,
        space: &Arc<dyn SpillSpace>,
        entries: &[(K, V)],
    ) -> io::Result<()> {
        debug_assert!(entries.is_sorted_by(|a, b| a.0.as_ref() < b.0.as_ref()), "the keys ascend");
        if entries.is_empty() {
            return Ok(());
        }
        let mut writer = RunWriter::new(space)?;
        entries.iter().try_for_each(|(key, value)| writer.push(key.as_ref(), value.as_ref()))?;
        self.runs.push(writer.finish()?);
        while let [.., older, newer] = &self.runs[..]
            && 2 * newer.bytes() > older.bytes()
        {
            let merged = older.merge(newer, RunWriter::new(space)?)?;
            self.runs.truncate(self.runs.len() - 2);
            self.runs.push(merged);
        }
        Ok(())
    }

    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.runs.iter().find_map(|run| run.get(key).transpose()).transpose()
    }

    /// The first entries of a range, or with `reverse` the last. Reads at most one block of each run.
    pub fn page(&self, range: Range<&Bytes>, reverse: bool) -> io::Result<SpillPage> {
        let (mut start, mut end, mut page) = (range.start, range.end, SpillPage::default());
        if start >= end {
            return Ok(page);
        }
        for run in &self.runs {
            let Some(block) = run.leading_block(start, end, reverse) else { continue };
            let (first, next) = run.bounds_of(block);
            if reverse {
                start = start.max(first);
            } else {
                end = end.min(next.unwrap_or(end));
            }
            for entry in run.read_block(block)? {
                let (key, value) = entry?;
                if (start..end).contains(&&key) {
                    page.entries.entry(key).or_insert(value);
                }
            }
        }
        page.entries.retain(|key, _| (start..end).contains(&key));
        page.resume = ((start..end) != range).then(|| if reverse { start.clone() } else { end.clone() });
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    fn random_key(random: &mut StdRng) -> Bytes {
        (0..random.random_range(0..8)).map(|_| random.random_range(0..4_u8)).collect()
    }

    fn scan(map: &SpillMap, (mut start, mut end): (Bytes, Bytes), reverse: bool) -> BTreeMap<Bytes, Bytes> {
        let mut found = BTreeMap::new();
        loop {
            let page = map.page(&start..&end, reverse).unwrap();
            page.entries.into_iter().for_each(|(key, value)| assert_eq!(found.insert(key, value), None));
            let Some(resume) = page.resume else { return found };
            assert!(start < resume && resume < end, "the scan advances");
            *(if reverse { &mut end } else { &mut start }) = resume;
        }
    }

    #[test]
    fn searches_and_scans_agree_with_a_map_in_memory() {
        for seed in 0..10 {
            let (mut random, space) = (StdRng::seed_from_u64(seed), MemorySpace::with_capacity(usize::MAX));
            let (mut map, mut model) = (SpillMap::default(), BTreeMap::new());
            for round in 0..20_u8 {
                let count = random.random_range(0..400) / (usize::from(round % 7) + 1);
                let batch = BTreeMap::from_iter((0..count).map(|_| {
                    let length = if random.random_bool(0.01) { 20_000 } else { random.random_range(0..200) };
                    (random_key(&mut random), Bytes::from(vec![round; length]))
                }));
                map.extend(&space, &Vec::from_iter(&batch)).unwrap();
                batch.into_iter().for_each(|(key, value)| _ = model.entry(key).or_insert(value));
                assert!(map.runs.is_sorted_by(|older, newer| older.bytes() >= 2 * newer.bytes()), "seed {seed}");
                for key in (0..30).map(|_| random_key(&mut random)) {
                    assert_eq!(map.get(&key).unwrap().as_ref(), model.get(&key), "seed {seed}");
                }
                let (start, end) = (random_key(&mut random), random_key(&mut random));
                let mut wanted = model.clone();
                wanted.retain(|key, _| (&start..&end).contains(&key));
                assert!(scan(&map, (start, end), random.random()) == wanted, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_failed_write_leaves_the_earlier_entries() {
        let (space, mut map) = (MemorySpace::with_capacity(1000), SpillMap::default());
        map.extend(&space, &[("a", "1")]).unwrap();
        assert_eq!(map.extend(&space, &[("b", [0; 1000])]).unwrap_err().kind(), io::ErrorKind::StorageFull);
        assert_eq!((map.get(b"a").unwrap(), map.get(b"b").unwrap()), (Some("1".into()), None));
    }
}
