//! The key ranges in which a transaction has staged writes (sent them ahead of its commit) in one set. A read outside
//! these ranges need not wait for the staged batches to be acknowledged.
//!
//! Each table and index has a range of its own. With a single range, a large UPDATE would wait at every read: its
//! staged index entries sort after the table rows that it has yet to read.

use bytes::Bytes;

use crate::protocol::{ReadOp, Write, table_prefix};

/// The most ranges. The keys of further tables and indexes widen the last range.
const RANGES_MAX: usize = 16;

/// The lowest and highest key of each range.
#[derive(Clone, Debug, Default)]
pub(super) struct StagedRanges(Vec<(Bytes, Bytes)>);

impl StagedRanges {
    /// Adds writes whose keys ascend.
    pub(super) fn add<'a>(&mut self, writes: impl IntoIterator<Item = &'a Write>) {
        let writes = Vec::from_iter(writes);
        for group in writes.chunk_by(|a, b| table_prefix(&a.key) == table_prefix(&b.key)) {
            let (first, last) = (&group[0].key, &group[group.len() - 1].key);
            let known = self.0.iter().position(|(low, _)| table_prefix(low) == table_prefix(first));
            // Copy the keys, since they may be slices of a large buffer.
            let (first, last) = (Bytes::copy_from_slice(first), Bytes::copy_from_slice(last));
            match self.0.get_mut(known.unwrap_or(RANGES_MAX - 1)) {
                Some((low, high)) => (*low, *high) = (first.min(low.clone()), last.max(high.clone())),
                None => self.0.push((first, last)),
            }
        }
    }

    /// Whether the key may be staged.
    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.overlaps_keys(key, key)
    }

    /// Whether a key of `[first, last]` may be staged.
    pub(super) fn overlaps_keys(&self, first: &Bytes, last: &Bytes) -> bool {
        self.0.iter().any(|(low, high)| low <= last && first <= high)
    }

    /// Whether the read may cover a staged key.
    pub(super) fn overlaps(&self, read: &ReadOp) -> bool {
        match read {
            ReadOp::Get { key } => self.contains(key),
            ReadOp::Scan { start, end, .. } => self.overlaps_range(start, end),
            // A join does not see its transaction's writes.
            ReadOp::Join(_) => false,
        }
    }

    /// Whether a key of `[start, end)` may be staged.
    pub(super) fn overlaps_range(&self, start: &Bytes, end: &Bytes) -> bool {
        self.0.iter().any(|(low, high)| start <= high && low < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn key(table: usize, row: usize) -> Bytes {
        [(table as u32).to_be_bytes(), (row as u32).to_be_bytes()].concat().into()
    }

    fn write(key: Bytes) -> Write {
        Write { key, value: None, insert: false }
    }

    #[test]
    fn ranges_cover_all_staged_keys_but_not_the_rest_of_a_table() {
        let (mut ranges, random) = (StagedRanges::default(), Rng::new(3));
        let mut all = Vec::from([key(1, 1), key(1, 5), key(2, 9)].map(write));
        ranges.add(&all);
        assert!(ranges.contains(&key(1, 3)) && !ranges.contains(&key(1, 6)));
        for _ in 0..50 {
            let mut batch = Vec::from_iter((0..5).map(|_| write(key(random.below(40), random.below(1000)))));
            batch.sort_by(|a, b| a.key.cmp(&b.key));
            ranges.add(&batch);
            all.extend(batch);
            assert!(all.iter().all(|write| ranges.contains(&write.key)) && ranges.0.len() <= RANGES_MAX);
        }
    }
}
