//! Reads the first rows of many ranges, each of which may be spread over several replica sets.
//!
//! [`RangeMerge`] sends nothing itself. The caller passes each of its batches to
//! [`Transaction::read_batch`](super::Transaction::read_batch), may drop rows from the pages, and hands them back. One
//! batch is usually enough. More follow if a range has too few rows because some were deleted or dropped.
//!
//! The rows of a range have no gaps: a row is kept only if every set of the range has been read up to its key.

use std::ops::Range;

use bytes::Bytes;

use super::{Page, ScanRange, SetReads, SetResults};
use crate::protocol::SetId;

const BATCH_RANGES: usize = 2048;
/// The limits of one set's page of one range.
const PAGE_ROWS: u32 = 4096;
const PAGE_BYTES: u32 = 1 << 20;
/// Pages grow by this factor with each further attempt, to get past runs of deleted or dropped rows quickly.
const PAGE_GROWTH: u32 = 8;
/// No further batch is read once the rows take this much memory.
const RESULT_BYTES: usize = 4 << 20;
/// Memory accounted for a row in addition to its key and value.
const ROW_OVERHEAD: usize = 64;

/// The first rows of one range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergedRange {
    /// Keys and values in scan order. There are fewer than `rows_wanted` only if the range is complete or the scan has
    /// reached its memory limit. Even at that limit, the scan's first range has a row or is complete, so a caller that
    /// repeats the scan makes progress.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The range has no further rows.
    pub complete: bool,
}

/// A multi-range scan in progress.
#[derive(Debug)]
pub struct RangeMerge {
    ranges: Vec<RangeState>,
    reverse: bool,
    rows_wanted: u32,
    bytes: usize,
    /// For each set of the last batch, the positions in `ranges` that were requested from it.
    requested: Vec<(SetId, Vec<usize>)>,
}

#[derive(Debug)]
struct RangeState {
    sets: Vec<SetId>,
    unread: Range<Bytes>,
    page_rows: u32,
    result: MergedRange,
    /// The responses to the last batch, while they are collected.
    pages: Vec<Page>,
}

impl RangeMerge {
    /// A scan for the first `rows_wanted` rows of each range, which is given with the sets that hold its rows.
    pub fn new(ranges: Vec<(Vec<SetId>, Range<Bytes>)>, reverse: bool, rows_wanted: u32) -> Self {
        let rows_wanted = rows_wanted.max(1);
        let state = |(sets, unread): (Vec<SetId>, Range<Bytes>)| RangeState {
            result: MergedRange { rows: Vec::new(), complete: sets.is_empty() || unread.is_empty() },
            sets,
            unread,
            page_rows: rows_wanted.min(PAGE_ROWS),
            pages: Vec::new(),
        };
        RangeMerge {
            ranges: ranges.into_iter().map(state).collect(),
            reverse,
            rows_wanted,
            bytes: 0,
            requested: Vec::new(),
        }
    }

    /// The batch to read next; `None` when the scan is done.
    pub fn next_batch(&mut self) -> Option<Vec<SetReads>> {
        let is_wanted = |(number, range): &(usize, &RangeState)| {
            let has_memory = self.bytes < RESULT_BYTES || (*number == 0 && range.result.rows.is_empty());
            has_memory && !range.result.complete && range.result.rows.len() < self.rows_wanted as usize
        };
        let mut batch: Vec<SetReads> = Vec::new();
        self.requested.clear();
        for (number, range) in self.ranges.iter().enumerate().filter(is_wanted).take(BATCH_RANGES) {
            for &set in &range.sets {
                let position = batch.iter().position(|reads| reads.set == set).unwrap_or_else(|| {
                    batch.push(SetReads { set, ..SetReads::default() });
                    self.requested.push((set, Vec::new()));
                    batch.len() - 1
                });
                self.requested[position].1.push(number);
                batch[position].ranges.push(ScanRange {
                    start: range.unread.start.clone(),
                    end: range.unread.end.clone(),
                    reverse: self.reverse,
                    rows_max: range.page_rows,
                    bytes_max: PAGE_BYTES,
                    pushdown: None,
                    predicate: None,
                });
            }
        }
        (!batch.is_empty()).then_some(batch)
    }

    /// The set of the entry at `position` in the last batch, and the indexes of the ranges requested from that set, in
    /// the order of their pages.
    pub fn requested(&self, position: usize) -> (SetId, &[usize]) {
        let (set, numbers) = &self.requested[position];
        (*set, numbers)
    }

    /// Takes the results of the last batch, in its order.
    pub fn add(&mut self, results: Vec<SetResults>) {
        for ((_, numbers), results) in self.requested.iter().zip(results) {
            for (number, page) in numbers.iter().zip(results.pages) {
                self.ranges[*number].pages.push(page);
            }
        }
        for number in self.requested.iter().flat_map(|(_, numbers)| numbers) {
            self.bytes += self.ranges[*number].merge_pages(self.reverse);
        }
    }

    /// One result for each range.
    pub fn finish(self) -> impl Iterator<Item = MergedRange> {
        self.ranges.into_iter().map(|range| range.result)
    }
}

impl RangeState {
    /// Moves the rows of the collected pages into the result, and returns their size.
    fn merge_pages(&mut self, reverse: bool) -> usize {
        let pages = std::mem::take(&mut self.pages);
        // A set's response was full before it reached this range. That set may hold the range's next row, so discard
        // the other sets' pages.
        if pages.len() < self.sets.len() {
            return 0;
        }
        let resumes = pages.iter().filter_map(|page| page.resume.clone());
        match if reverse { resumes.max() } else { resumes.min() } {
            None => self.result.complete = true,
            Some(edge) if reverse => self.unread.end = edge,
            Some(edge) => self.unread.start = edge,
        }
        let (MergedRange { rows, complete }, unread) = (&mut self.result, &self.unread);
        let before = rows.len();
        rows.extend(pages.into_iter().flat_map(|page| page.rows).filter(|(key, _)| *complete || !unread.contains(key)));
        rows[before..].sort_by(|a, b| if reverse { b.0.cmp(&a.0) } else { a.0.cmp(&b.0) });
        *complete |= unread.is_empty();
        self.page_rows = (self.page_rows * PAGE_GROWTH).min(PAGE_ROWS);
        rows[before..].iter().map(|(key, value)| key.len() + value.len() + ROW_OVERHEAD).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::next_key;
    use crate::rng::Rng;

    struct Row {
        set: SetId,
        key: Bytes,
        value: Bytes,
        /// The row counts towards its page's limit, but the caller drops it.
        hidden: bool,
    }

    fn key(number: usize) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn in_order<'a>(rows: &'a [Row], sets: &[SetId], keys: Range<Bytes>, reverse: bool) -> Vec<&'a Row> {
        let mut found = Vec::from_iter(rows.iter().filter(|row| sets.contains(&row.set) && keys.contains(&row.key)));
        if reverse {
            found.reverse();
        }
        found
    }

    fn visible(rows: &[&Row]) -> Vec<(Bytes, Bytes)> {
        rows.iter().filter(|row| !row.hidden).map(|row| (row.key.clone(), row.value.clone())).collect()
    }

    fn page(rows: &[Row], set: SetId, range: &ScanRange) -> Page {
        let mut found = in_order(rows, &[set], range.start.clone()..range.end.clone(), range.reverse);
        found.truncate(range.rows_max as usize);
        let last = found.get(range.rows_max as usize - 1);
        let resume = last.map(|row| if range.reverse { row.key.clone() } else { next_key(&row.key) });
        Page { rows: visible(&found), output: None, resume }
    }

    #[test]
    fn merge_returns_first_rows_despite_hidden_rows_and_short_responses() {
        let large = Bytes::from(vec![0; RESULT_BYTES / 8]);
        for seed in 0..500 {
            let rng = Rng::new(seed);
            let (hidden, is_large, is_cut_short) = (*rng.pick(&[0, 30, 95]), rng.chance(20), rng.chance(30));
            let value = if is_large { large.clone() } else { Bytes::new() };
            let row = |n| Row {
                set: rng.within(1, 3) as SetId,
                key: key(n),
                value: value.clone(),
                hidden: rng.chance(hidden),
            };
            let rows: Vec<Row> = (0..100).filter(|_| rng.chance(70)).map(row).collect();
            let range = |_| (rng.sample(&[1, 2, 3], rng.below(4)), key(rng.below(70))..key(30 + rng.below(80)));
            let ranges: Vec<_> = (0..rng.within(1, 12)).map(range).collect();
            let (reverse, wanted) = (rng.chance(50), *rng.pick(&[1, 2, 10, u32::MAX]));
            let (mut merge, mut batches) = (RangeMerge::new(ranges.clone(), reverse, wanted), 0);
            while let Some(batch) = merge.next_batch() {
                batches += 1;
                let respond = |reads: &SetReads| {
                    let answered = if is_cut_short { rng.within(1, reads.ranges.len()) } else { reads.ranges.len() };
                    let pages = reads.ranges[..answered].iter().map(|range| page(&rows, reads.set, range)).collect();
                    SetResults { values: Vec::new(), pages }
                };
                merge.add(batch.iter().map(respond).collect());
            }
            assert!(batches <= 1 || hidden > 0 || is_cut_short, "seed {seed}: {batches} batches");
            for (number, ((sets, keys), found)) in ranges.into_iter().zip(merge.finish()).enumerate() {
                let keys_of = |rows: Vec<(Bytes, Bytes)>| Vec::from_iter(rows.into_iter().map(|(key, _)| key));
                let (all, first) = (keys_of(visible(&in_order(&rows, &sets, keys, reverse))), keys_of(found.rows));
                let least = if is_large { usize::from(number == 0) } else { wanted as usize };
                assert!(all.starts_with(&first), "seed {seed}");
                assert!(if found.complete { first == all } else { first.len() >= least }, "seed {seed}");
            }
        }
    }

    #[test]
    fn reading_stops_when_the_result_is_large() {
        let value = Bytes::from(vec![0; PAGE_BYTES as usize]);
        let mut merge = RangeMerge::new(vec![(vec![1], key(0)..key(1000))], false, u32::MAX);
        for number in 0..1000 {
            if merge.next_batch().is_some() {
                let page =
                    Page { rows: vec![(key(number), value.clone())], output: None, resume: Some(key(number + 1)) };
                merge.add(vec![SetResults { values: Vec::new(), pages: vec![page] }]);
            }
        }
        let found = merge.finish().next().unwrap();
        assert_eq!((found.rows.len(), found.complete), (RESULT_BYTES / value.len(), false));
    }
}
