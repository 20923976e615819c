//! Ranges in which `rows` has nothing but deletions, so that scans need not walk them: the head of a table that is used as a queue, or all of one that was emptied.
//! Compaction drops deletions only when nobody can read their past any more, and when it comes by.
//!
//! Gaps are in memory, and nothing is lost with them. A write cuts its key out of a gap before it is visible. A scan that has met many deletions in a row
//! claims their range, goes through it again, and has a gap if no write has hit the claim meanwhile. No claim is made during a write.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::StoreError;
use super::kv::{Batch, Change, Cursor, Family, KeyRange, Kv, SeparateScans, Visitor};
use super::record::VersionHead;
use crate::apply::next_key;
use crate::clock::Timestamp;

/// Fewer deletions are walked as quickly as they are jumped over.
const DELETIONS_LEAST: usize = 64;
/// One scan goes through no more of them again; the next one goes on from there.
const PROVEN_MAX: usize = 1 << 16;
/// Beyond so many gaps the smallest is forgotten.
const GAPS_MAX: usize = 1024;
/// Two gaps become one only when both are so old: it serves no snapshot below its last deletion.
const JOINED_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
struct Gap {
    end: Bytes,
    state: State,
    /// About how many it has.
    deletions: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// By the scan with this number.
    Claimed(u64),
    /// All its deletions are visible from this timestamp on.
    Proven(Timestamp),
}

/// Of one store, all of whose writes go through it, one at a time.
#[derive(Default)]
pub(super) struct Gaps {
    any: AtomicBool,
    is_writing: AtomicBool,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// By their starts; none overlaps another.
    gaps: BTreeMap<Bytes, Gap>,
    claims: u64,
}

impl Gaps {
    /// Has `write` write the batch.
    pub(super) fn around<T>(&self, batch: Batch, write: impl FnOnce(Batch) -> T) -> T {
        self.is_writing.store(true, Ordering::SeqCst);
        if self.any.load(Ordering::SeqCst) {
            let mut known = self.known.lock();
            let puts = batch.changes().filter(|change| matches!(change, (Change::Put, Family::Rows, ..)));
            puts.for_each(|(_, _, key, _)| known.cut_out(key));
        }
        let written = write(batch);
        self.is_writing.store(false, Ordering::SeqCst);
        written
    }

    /// [`Kv::scan`] in [`Family::Rows`], perhaps without deletions that are visible at the snapshot.
    pub(super) fn scan(
        &self,
        kv: &dyn Kv,
        range: KeyRange<'_>,
        snapshot: Timestamp,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        self.scan_with(kv, &mut SeparateScans(kv, Family::Rows), range, snapshot, visit)
    }

    /// [`Gaps::scan`] through a cursor. New gaps are still proven against the current rows.
    pub(super) fn scan_with(
        &self,
        kv: &dyn Kv,
        rows: &mut dyn Cursor,
        range: KeyRange<'_>,
        snapshot: Timestamp,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        let (Some(start), Some(end)) = (range.start, range.end) else { return rows.scan(range, visit) };
        let mut from = None::<Bytes>;
        loop {
            let rest = match from.as_deref() {
                Some(from) if range.reverse => start..from,
                from => from.unwrap_or(start)..end,
            };
            if rest.is_empty() {
                return Ok(());
            }
            let (border, state) = match self.any.load(Ordering::SeqCst) {
                true => self.known.lock().first_piece(rest.clone(), range.reverse),
                false => (None, None),
            };
            let rest = KeyRange { start: Some(rest.start), end: Some(rest.end), ..range };
            let piece = border.as_deref().map_or(rest, |border| rest.split(border).0);
            let flow = match state {
                Some(State::Proven(since)) if since <= snapshot => ControlFlow::Continue(()),
                _ => self.walk(kv, rows, piece, snapshot, visit)?,
            };
            if flow.is_break() || border.is_none() {
                return Ok(());
            }
            from = border;
        }
    }

    /// Visits all entries of a range that has both ends, and looks into the longest run of deletions afterwards.
    fn walk(
        &self,
        kv: &dyn Kv,
        rows: &mut dyn Cursor,
        range: KeyRange<'_>,
        snapshot: Timestamp,
        visit: Visitor<'_>,
    ) -> Result<ControlFlow<()>, StoreError> {
        // Its first and its last key, and how many deletions it has.
        let [mut run, mut longest]: [(Vec<u8>, Vec<u8>, usize); 2] = Default::default();
        let (mut met, mut leads, mut flow) = (0, false, ControlFlow::Continue(()));
        rows.scan(range, &mut |key, version| {
            met += 1;
            if deleted_at(version).is_some_and(|at| at <= snapshot) {
                if run.2 == 0 {
                    key.clone_into(&mut run.0);
                }
                run.2 += 1;
                if run.2 > longest.2 && run.2 >= DELETIONS_LEAST {
                    longest.0.clone_from(&run.0);
                    key.clone_into(&mut longest.1);
                    (longest.2, leads) = (run.2, run.2 == met);
                }
            } else {
                run.2 = 0;
            }
            flow = visit(key, version)?;
            Ok(flow)
        })?;
        if let ((first, last, DELETIONS_LEAST..), Some(start), Some(end)) = (longest, range.start, range.end) {
            // From the very beginning if it can, so that it touches the gap before it.
            let copy = Bytes::copy_from_slice;
            let keys = match range.reverse {
                false => copy(if leads { start } else { &first })..next_key(&last),
                true => copy(&last)..if leads { copy(end) } else { next_key(&first) },
            };
            self.prove(kv, keys, range.reverse)?;
        }
        Ok(flow)
    }

    /// Makes a gap of as much of the range as has only deletions, seen from its start, or in `reverse` from its end.
    fn prove(&self, kv: &dyn Kv, keys: Range<Bytes>, reverse: bool) -> Result<(), StoreError> {
        let Some(claim) = self.known.lock().claim(&keys) else { return Ok(()) };
        self.any.store(true, Ordering::SeqCst);
        let (mut proven, mut since, mut deletions) = (keys.clone(), Timestamp::ZERO, 0);
        let mut scanned = Ok(());
        if !self.is_writing.load(Ordering::SeqCst) {
            let range = KeyRange { start: Some(&keys.start), end: Some(&keys.end), reverse };
            scanned = kv.scan(Family::Rows, range, &mut |key, version| {
                match deleted_at(version).filter(|_| deletions < PROVEN_MAX) {
                    Some(at) => {
                        (since, deletions) = (since.max(at), deletions + 1);
                        return Ok(ControlFlow::Continue(()));
                    }
                    None if reverse => proven.start = next_key(key),
                    None => proven.end = Bytes::copy_from_slice(key),
                }
                Ok(ControlFlow::Break(()))
            });
        }
        let mut known = self.known.lock();
        if known.gaps.get(&keys.start).is_some_and(|gap| gap.state == claim) {
            known.gaps.remove(&keys.start);
            if scanned.is_ok() {
                known.add(proven.start, Gap { end: proven.end, state: State::Proven(since), deletions });
                known.tidy(since.minus(JOINED_AFTER));
            }
        }
        scanned
    }
}

/// From when on a version is visible, if it is a deletion.
fn deleted_at(version: &[u8]) -> Option<Timestamp> {
    VersionHead::decode(version).filter(|head| head.deleted).map(|head| head.changed())
}

impl Known {
    /// The last gap that starts within the bound.
    fn last(&self, bound: Bound<&[u8]>) -> Option<(&Bytes, &Gap)> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, bound)).next_back()
    }

    /// Where the first piece of a scan ends, unless that is all of it, and its state if it is in a gap.
    fn first_piece(&self, keys: Range<&[u8]>, reverse: bool) -> (Option<Bytes>, Option<State>) {
        let (border, state) = if reverse {
            match self.last(Bound::Excluded(keys.end)) {
                Some((start, gap)) if *gap.end >= *keys.end => (Some(start), Some(gap.state)),
                before => (before.map(|(_, gap)| &gap.end), None),
            }
        } else {
            match self.last(Bound::Included(keys.start)) {
                Some((_, gap)) if *gap.end > *keys.start => (Some(&gap.end), Some(gap.state)),
                _ => {
                    let mut behind = self.gaps.range::<[u8], _>((Bound::Excluded(keys.start), Bound::Unbounded));
                    (behind.next().map(|(start, _)| start), None)
                }
            }
        };
        (border.filter(|border| *keys.start < ***border && ***border < *keys.end).cloned(), state)
    }

    /// `None` if a part of the range is taken.
    fn claim(&mut self, keys: &Range<Bytes>) -> Option<State> {
        if self.last(Bound::Excluded(&keys.end)).is_some_and(|(_, gap)| gap.end > keys.start) {
            return None;
        }
        self.claims += 1;
        let state = State::Claimed(self.claims);
        self.gaps.insert(keys.start.clone(), Gap { end: keys.end.clone(), state, deletions: 0 });
        Some(state)
    }

    fn add(&mut self, start: Bytes, gap: Gap) {
        if gap.deletions >= DELETIONS_LEAST && start < gap.end {
            self.gaps.insert(start, gap);
        }
    }

    fn cut_out(&mut self, key: &[u8]) {
        let Some((start, gap)) = self.last(Bound::Included(key)).filter(|(_, gap)| *key < *gap.end) else { return };
        let (start, half) = (start.clone(), Gap { deletions: gap.deletions / 2, ..gap.clone() });
        self.gaps.remove(&start);
        if self.gaps.len() < GAPS_MAX {
            self.add(start, Gap { end: Bytes::copy_from_slice(key), ..half.clone() });
            self.add(next_key(key), half);
        }
    }

    /// Joins neighbours whose deletions are all at or below `old`, and keeps to the bound.
    fn tidy(&mut self, old: Timestamp) {
        let mut kept: Vec<(Bytes, Gap)> = Vec::with_capacity(self.gaps.len());
        for (start, gap) in std::mem::take(&mut self.gaps) {
            if let Some((_, before)) = kept.last_mut().filter(|(_, before)| before.end == start)
                && let (State::Proven(one), State::Proven(other)) = (before.state, gap.state)
                && one.max(other) <= old
            {
                let (state, deletions) = (State::Proven(one.max(other)), before.deletions + gap.deletions);
                *before = Gap { end: gap.end, state, deletions };
            } else {
                kept.push((start, gap));
            }
        }
        if kept.len() > GAPS_MAX
            && let Some(smallest) = (0..kept.len()).min_by_key(|at| kept[*at].1.deletions)
        {
            kept.remove(smallest);
        }
        self.gaps = kept.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::protocol::TxnId;
    use crate::sim::rng::Rng;
    use crate::store::kv::{MemoryDisk, MemoryKv};

    struct Table {
        kv: MemoryKv,
        gaps: Gaps,
        milliseconds: Cell<u64>,
    }

    impl Table {
        fn new() -> Table {
            let kv = MemoryKv::open(&MemoryDisk::new(), &Arc::default());
            Table { kv, gaps: Gaps::default(), milliseconds: Cell::new(0) }
        }

        fn ago(&self, milliseconds: u64) -> Timestamp {
            Timestamp(self.milliseconds.get().saturating_sub(milliseconds) << 16)
        }

        fn write(&self, rows: Range<usize>, deleted: bool) {
            self.milliseconds.update(|now| now + 10);
            let version = VersionHead::single(self.ago(0), TxnId(1), deleted).encode((!deleted).then_some(b"row"));
            let mut batch = Batch::default();
            rows.for_each(|row| batch.put(Family::Rows, row.to_be_bytes(), &version));
            self.gaps.around(batch, |batch| self.kv.write(batch)).unwrap();
        }

        /// The first keys that matter at the snapshot, and how many entries were met.
        fn scan(
            &self,
            gaps: &Gaps,
            rows: Range<usize>,
            reverse: bool,
            at: Timestamp,
            most: usize,
        ) -> (Vec<Vec<u8>>, usize) {
            let (start, end, mut keys, mut met) = (rows.start.to_be_bytes(), rows.end.to_be_bytes(), Vec::new(), 0);
            let range = KeyRange { start: Some(&start), end: Some(&end), reverse };
            let mut visit = |key: &[u8], version: &[u8]| {
                met += 1;
                keys.extend(deleted_at(version).is_none_or(|since| since > at).then(|| key.to_vec()));
                Ok(if keys.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
            };
            gaps.scan(&self.kv, range, at, &mut visit).unwrap();
            (keys, met)
        }
    }

    #[test]
    fn the_head_of_a_queue_is_found_without_walking_its_past() {
        const JOBS: usize = 20_000;
        for reverse in [false, true] {
            let table = Table::new();
            table.write(0..JOBS, false);
            for done in 0..JOBS {
                let (head, met) = table.scan(&table.gaps, 0..JOBS, reverse, table.ago(0), 1);
                let job = if reverse { JOBS - 1 - done } else { done };
                assert!(head == [job.to_be_bytes()] && met <= DELETIONS_LEAST + 1, "{met} entries for job {done}");
                let (_, met) = table.scan(&table.gaps, 0..JOBS, reverse, table.ago(100), 1);
                assert!(met <= 2 * DELETIONS_LEAST, "{met} entries at a snapshot that is a little older");
                table.write(job..job + 1, true);
            }
            assert!(table.gaps.known.lock().gaps.len() < 5);
        }
    }

    #[test]
    fn only_deletions_that_the_snapshot_sees_are_left_out() {
        let (random, table, mut spared) = (Rng::new(3), Table::new(), 0);
        let rows = |most| {
            let start = random.below(2000);
            start..start + random.within(1, most)
        };
        for _ in 0..3000 {
            match random.below(10) {
                0 => table.write(rows(600), true),
                1 => table.write(rows(2), random.chance(30)),
                _ => {}
            }
            let (rows, reverse, at) = (rows(1000), random.chance(50), table.ago(*random.pick(&[0, 0, 30, 2000])));
            let most = *random.pick(&[1, 3, usize::MAX]);
            let (plain, all) = table.scan(&Gaps::default(), rows.clone(), reverse, at, most);
            let (found, met) = table.scan(&table.gaps, rows, reverse, at, most);
            assert_eq!(found, plain);
            spared += all - met;
        }
        assert!(spared > 100_000, "{spared}");
    }

    #[test]
    fn a_row_that_comes_while_its_neighbours_are_looked_at_is_not_lost() {
        let table = Table::new();
        table.write(0..500, true);
        let mut batch = Batch::default();
        batch.put(
            Family::Rows,
            7usize.to_be_bytes(),
            VersionHead::single(table.ago(0), TxnId(2), false).encode(Some(b"")),
        );
        table.gaps.around(batch, |batch| {
            assert_eq!(table.scan(&table.gaps, 0..500, false, table.ago(0), 1).0.len(), 0);
            table.kv.write(batch).unwrap();
        });
        assert_eq!(table.scan(&table.gaps, 0..500, false, table.ago(0), 1).0, [7usize.to_be_bytes()]);

        let keys = Bytes::copy_from_slice(&8usize.to_be_bytes())..Bytes::copy_from_slice(&500usize.to_be_bytes());
        table.gaps.known.lock().claim(&keys).unwrap();
        table.write(100..101, false);
        assert!(table.gaps.known.lock().gaps.is_empty(), "the claim is void");
    }
}
