//! Lets scans skip *gaps*: ranges of the column family `rows` that contain almost only deletions. Examples are the head
//! of a queue table, or a table that was emptied. Compaction drops a deletion only once the row's history is
//! unreadable.
//!
//! A gap lists its *exceptions*: its live rows, and the keys written since it was created. A write adds its key to the
//! exceptions before the write becomes visible. Inside a gap, a scan looks up only the exceptions. A scan that has met
//! mostly deletions reserves their range, and *verifies* it by reading it again. The range becomes a gap if no write
//! was in progress when that read began, and no key in the range was written while it was reserved.
//!
//! Gaps exist only in memory, and forgetting one is always safe.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::StoreError;
use super::kv::{Batch, Change, Cursor, Family, KeyRange, Kv, SeparateScans, Visitor};
use super::page::resume_after;
use super::record::VersionHead;
use crate::clock::Timestamp;
use crate::protocol::next_key;

/// Walking fewer deletions than this is as fast as skipping them.
const DELETIONS_MIN: usize = 64;
/// A row lookup costs about as much as walking this many deletions. A new gap needs twice this many deletions per live
/// row.
const LOOKUP_COST: usize = 8;
/// The most deletions that one scan verifies. The next scan continues from there.
const VERIFIED_MAX: usize = 1 << 16;
/// Beyond this many gaps, the smallest is forgotten.
const GAPS_MAX: usize = 1024;
/// The memory for all exceptions of a store, and the overhead of one exception besides its key.
const EXCEPTION_BYTES_MAX: usize = 2 << 20;
const EXCEPTION_OVERHEAD: usize = 64;
/// A scan fetches this many exceptions under one lock.
const EXCEPTIONS_PER_FETCH: usize = 16;
/// A scan can skip a gap only if its snapshot sees the gap's newest deletion. So a gap absorbs further deletions, and
/// merges with adjacent gaps, only once their deletions are at least this old.
const MERGE_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Gap {
    end: Bytes,
    state: GapState,
    /// The approximate number of deletions in the gap.
    deletions: usize,
    exceptions: Exceptions,
}

#[derive(Debug, Default)]
struct Exceptions {
    /// Each key with the timestamp of its deletion, or `None` for a live row.
    keys: BTreeMap<Bytes, Option<Timestamp>>,
    live: usize,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GapState {
    /// A scan is verifying the range. The number identifies its reservation.
    Reserved(u64),
    /// All entries but the exceptions are deletions that are visible from this timestamp on.
    Verified(Timestamp),
}

/// The next part of a scan.
struct ScanSegment {
    /// The key where the segment ends. `None` if it extends to the end of the scan.
    boundary: Option<Bytes>,
    access: Access,
}

enum Access {
    /// Read every entry. The segment is outside all gaps, or in a gap that is unverified or too new for the snapshot.
    Walk { is_between_gaps: bool },
    /// Inside a gap, only these exceptions need to be read.
    LookUp(Vec<Bytes>),
}

/// A candidate for a gap: a run of consecutive entries. Its score rises with each deletion and falls with any other
/// entry.
#[derive(Default)]
struct TombstoneRun {
    first: Vec<u8>,
    last: Vec<u8>,
    score: usize,
    begins_walk: bool,
}

/// The gaps of one store. All writes to the store must pass through [`Gaps::wrap_write`], one at a time.
#[derive(Default)]
pub(super) struct Gaps {
    is_non_empty: AtomicBool,
    is_writing: AtomicBool,
    index: Mutex<GapIndex>,
}

#[derive(Default)]
struct GapIndex {
    /// By start key. Gaps never overlap.
    gaps: BTreeMap<Bytes, Gap>,
    reservations: u64,
    /// The sum of all [`Exceptions::bytes`].
    exception_bytes: usize,
    newest_deletion: Timestamp,
}

impl Gaps {
    /// Records the batch's keys as exceptions, forgets the gaps in the ranges of the `loads` that it commits, and then
    /// calls `write`.
    pub(super) fn wrap_write<T>(&self, batch: Batch, loads: &[Range<Bytes>], write: impl FnOnce(Batch) -> T) -> T {
        self.is_writing.store(true, Ordering::SeqCst);
        if self.is_non_empty.load(Ordering::SeqCst) {
            let mut index = self.index.lock();
            let puts = batch.changes().filter(|change| matches!(change, (Change::Put, Family::Rows, ..)));
            puts.for_each(|(_, _, key, version)| index.note_write(key, version));
            loads.iter().for_each(|keys| index.remove_overlapping(keys));
        }
        let written = write(batch);
        self.is_writing.store(false, Ordering::SeqCst);
        written
    }

    /// Like [`Kv::scan`] in [`Family::Rows`], but may skip deletions that are visible at the snapshot.
    pub(super) fn scan(
        &self,
        kv: &dyn Kv,
        range: KeyRange<'_>,
        snapshot: Timestamp,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        self.scan_with(kv, &mut SeparateScans(kv, Family::Rows), range, snapshot, visit)
    }

    /// [`Gaps::scan`] through a cursor. New gaps are still verified against the current rows.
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
            let ScanSegment { boundary, access } = match self.is_non_empty.load(Ordering::SeqCst) {
                true => self.index.lock().first_segment(rest.clone(), range.reverse, snapshot),
                false => ScanSegment { boundary: None, access: Access::Walk { is_between_gaps: false } },
            };
            let flow = match access {
                Access::LookUp(keys) => look_up(kv, &keys, visit)?,
                Access::Walk { is_between_gaps } => {
                    let rest = KeyRange { start: Some(rest.start), end: Some(rest.end), ..range };
                    let segment = boundary.as_deref().map_or(rest, |boundary| rest.split(boundary).0);
                    let (flow, candidate) = walk(rows, segment, is_between_gaps, snapshot, visit)?;
                    candidate.map_or(Ok(()), |keys| self.verify(kv, keys, range.reverse))?;
                    flow
                }
            };
            if flow.is_break() || boundary.is_none() {
                return Ok(());
            }
            from = boundary;
        }
    }

    /// Tries to turn the range into a gap. If the range is too large, only its first part in scan order becomes one.
    fn verify(&self, kv: &dyn Kv, keys: Range<Bytes>, reverse: bool) -> Result<(), StoreError> {
        let Some(reservation) = self.index.lock().reserve(&keys) else { return Ok(()) };
        self.is_non_empty.store(true, Ordering::SeqCst);
        let (mut verified, mut since, mut deletions) = (keys.clone(), Timestamp::ZERO, 0);
        let mut exceptions = Exceptions::default();
        let range = KeyRange { start: Some(&keys.start), end: Some(&keys.end), reverse };
        let scanned = (!self.is_writing.load(Ordering::SeqCst)).then(|| {
            kv.scan(Family::Rows, range, &mut |key, version| {
                if deletions >= VERIFIED_MAX || exceptions.bytes >= EXCEPTION_BYTES_MAX / 4 {
                    match reverse {
                        true => verified.start = next_key(key),
                        false => verified.end = Bytes::copy_from_slice(key),
                    }
                    return Ok(ControlFlow::Break(()));
                }
                match deleted_at(version) {
                    Some(at) => (since, deletions) = (since.max(at), deletions + 1),
                    None => exceptions.insert(key, None),
                }
                Ok(ControlFlow::Continue(()))
            })
        });
        let mut index = self.index.lock();
        if index.gaps.get(&keys.start).is_some_and(|gap| gap.state == reservation) {
            index.remove(&keys.start);
            if matches!(scanned, Some(Ok(()))) && index.exception_bytes + exceptions.bytes <= EXCEPTION_BYTES_MAX {
                index.exception_bytes += exceptions.bytes;
                index.newest_deletion = index.newest_deletion.max(since);
                let gap = Gap { end: verified.end, state: GapState::Verified(since), deletions, exceptions };
                index.gaps.insert(verified.start, gap);
                index.merge_and_trim();
            }
        }
        scanned.unwrap_or(Ok(()))
    }
}

fn look_up(kv: &dyn Kv, keys: &[Bytes], visit: Visitor<'_>) -> Result<ControlFlow<()>, StoreError> {
    // The visitor may use the store, which the callback of `get` must not. So copy the version and visit it afterwards.
    let mut version = Vec::new();
    for key in keys {
        if kv.get(Family::Rows, key, &mut |found| found.clone_into(&mut version))? && visit(key, &version)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Visits all entries of a bounded range. Also returns the part that is worth turning into a gap.
fn walk(
    rows: &mut dyn Cursor,
    range: KeyRange<'_>,
    is_between_gaps: bool,
    snapshot: Timestamp,
    visit: Visitor<'_>,
) -> Result<(ControlFlow<()>, Option<Range<Bytes>>), StoreError> {
    let (mut run, mut best) = (TombstoneRun::default(), TombstoneRun::default());
    let (mut visited, mut deletions, mut flow) = (0, 0, ControlFlow::Continue(()));
    rows.scan(range, &mut |key, version| {
        visited += 1;
        if deleted_at(version).is_some_and(|at| at <= snapshot) {
            if run.score == 0 {
                key.clone_into(&mut run.first);
                run.begins_walk = visited == 1;
            }
            (run.score, deletions) = (run.score + 1, deletions + 1);
            if run.score > best.score && run.score >= DELETIONS_MIN {
                best.first.clone_from(&run.first);
                key.clone_into(&mut best.last);
                (best.score, best.begins_walk) = (run.score, run.begins_walk);
            }
        } else {
            run.score = run.score.saturating_sub(2 * LOOKUP_COST);
        }
        flow = visit(key, version)?;
        Ok(flow)
    })?;
    let (Some(start), Some(end), copy) = (range.start, range.end, Bytes::copy_from_slice) else {
        return Ok((flow, None));
    };
    // Turn a range with few live rows between two gaps into a gap too, however short it is. Otherwise every later scan
    // would have to open an iterator just for this range.
    if is_between_gaps && flow.is_continue() && visited - deletions <= 1 + deletions / (2 * LOOKUP_COST) {
        return Ok((flow, Some(copy(start)..copy(end))));
    }
    // Start at the beginning of the walk if possible, so that the new gap adjoins the previous one.
    let candidate = (best.score > 0).then(|| match range.reverse {
        false => copy(if best.begins_walk { start } else { &best.first })..next_key(&best.last),
        true => copy(&best.last)..if best.begins_walk { copy(end) } else { next_key(&best.first) },
    });
    Ok((flow, candidate))
}

/// The timestamp from which a version is visible, if it is a deletion.
fn deleted_at(version: &[u8]) -> Option<Timestamp> {
    VersionHead::decode(version).filter(|head| head.deleted).map(|head| head.changed_at())
}

impl Exceptions {
    fn insert(&mut self, key: &[u8], deleted: Option<Timestamp>) {
        self.live += usize::from(deleted.is_none());
        match self.keys.get_mut(key) {
            Some(previous) => self.live -= usize::from(std::mem::replace(previous, deleted).is_none()),
            None => {
                self.keys.insert(Bytes::copy_from_slice(key), deleted);
                self.bytes += key.len() + EXCEPTION_OVERHEAD;
            }
        }
    }

    fn append(&mut self, other: Exceptions) {
        self.keys.extend(other.keys);
        self.live += other.live;
        self.bytes += other.bytes;
    }
}

impl Gap {
    /// Returns the range's first exceptions that may be live rows at `snapshot`. On the way, removes the exceptions
    /// that were deleted at or before both `snapshot` and `cutoff`.
    fn exceptions_in(&mut self, keys: Range<&[u8]>, reverse: bool, [snapshot, cutoff]: [Timestamp; 2]) -> Vec<Bytes> {
        let (mut found, mut absorbed) = (Vec::new(), Vec::new());
        let mut range = self.exceptions.keys.range::<[u8], _>((Bound::Included(keys.start), Bound::Excluded(keys.end)));
        while found.len() < EXCEPTIONS_PER_FETCH
            && let Some((key, deleted)) = if reverse { range.next_back() } else { range.next() }
        {
            match deleted.filter(|at| *at <= snapshot) {
                Some(at) if at <= cutoff => absorbed.push((key.clone(), at)),
                Some(_) => {}
                None => found.push(key.clone()),
            }
        }
        if let GapState::Verified(since) = &mut self.state {
            for (key, at) in absorbed {
                self.exceptions.keys.remove(&key);
                self.exceptions.bytes -= key.len() + EXCEPTION_OVERHEAD;
                (*since, self.deletions) = (at.max(*since), self.deletions + 1);
            }
        }
        found
    }
}

impl GapIndex {
    /// The last gap that starts within the bound.
    fn last_gap(&self, bound: Bound<&[u8]>) -> Option<(&Bytes, &Gap)> {
        self.gaps.range::<[u8], _>((Bound::Unbounded, bound)).next_back()
    }

    fn first_segment(&mut self, keys: Range<&[u8]>, reverse: bool, snapshot: Timestamp) -> ScanSegment {
        let inside = |boundary: &Bytes| (*keys.start < **boundary && **boundary < *keys.end).then(|| boundary.clone());
        let bound = if reverse { Bound::Excluded(keys.end) } else { Bound::Included(keys.start) };
        let cutoff = self.newest_deletion.minus(MERGE_AGE);
        let before = self.gaps.range_mut::<[u8], _>((Bound::Unbounded, bound)).next_back();
        let covers = |gap: &Gap| if reverse { *gap.end >= *keys.end } else { *gap.end > *keys.start };
        let end_before = match before {
            Some((start, gap)) if covers(gap) => {
                let boundary = inside(if reverse { start } else { &gap.end });
                if !matches!(gap.state, GapState::Verified(since) if since <= snapshot) {
                    return ScanSegment { boundary, access: Access::Walk { is_between_gaps: false } };
                }
                let bytes = gap.exceptions.bytes;
                let found = gap.exceptions_in(keys.clone(), reverse, [snapshot, cutoff]);
                self.exception_bytes -= bytes - gap.exceptions.bytes;
                let boundary = found.get(EXCEPTIONS_PER_FETCH - 1).map(|last| resume_after(last, reverse)).or(boundary);
                return ScanSegment { boundary, access: Access::LookUp(found) };
            }
            before => before.map(|(_, gap)| gap.end.clone()),
        };
        let (boundary, follows_gap) = if reverse {
            (end_before.as_ref().and_then(inside), self.gaps.contains_key(keys.end))
        } else {
            let next = self.gaps.range::<[u8], _>((Bound::Excluded(keys.start), Bound::Unbounded)).next();
            (next.and_then(|(start, _)| inside(start)), end_before.as_deref() == Some(keys.start))
        };
        ScanSegment { access: Access::Walk { is_between_gaps: follows_gap && boundary.is_some() }, boundary }
    }

    /// Reserves a range for verification. `None` if it overlaps a gap or another reservation.
    fn reserve(&mut self, keys: &Range<Bytes>) -> Option<GapState> {
        if self.last_gap(Bound::Excluded(&keys.end)).is_some_and(|(_, gap)| gap.end > keys.start) {
            return None;
        }
        self.reservations += 1;
        let state = GapState::Reserved(self.reservations);
        let gap = Gap { end: keys.end.clone(), state, deletions: 0, exceptions: Exceptions::default() };
        self.gaps.insert(keys.start.clone(), gap);
        Some(state)
    }

    fn remove(&mut self, start: &[u8]) {
        self.exception_bytes -= self.gaps.remove(start).map_or(0, |gap| gap.exceptions.bytes);
    }

    fn remove_overlapping(&mut self, keys: &Range<Bytes>) {
        while let Some((start, _)) = self.last_gap(Bound::Excluded(&keys.end)).filter(|(_, gap)| gap.end > keys.start) {
            self.remove(&start.clone());
        }
    }

    fn note_write(&mut self, key: &[u8], version: &[u8]) {
        let before = self.gaps.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        let Some((start, gap)) = before.filter(|(_, gap)| *key < *gap.end) else { return };
        let (deleted, bytes) = (deleted_at(version), gap.exceptions.bytes);
        gap.exceptions.insert(key, deleted);
        self.exception_bytes += gap.exceptions.bytes - bytes;
        self.newest_deletion = self.newest_deletion.max(deleted.unwrap_or(Timestamp::ZERO));
        let is_dense = gap.exceptions.live > 1 + gap.deletions / LOOKUP_COST;
        if is_dense || matches!(gap.state, GapState::Reserved(_)) || self.exception_bytes > EXCEPTION_BYTES_MAX {
            let start = start.clone();
            self.remove(&start);
        }
    }

    /// Merges adjacent old gaps, and enforces [`GAPS_MAX`].
    fn merge_and_trim(&mut self) {
        let cutoff = self.newest_deletion.minus(MERGE_AGE);
        let mut kept: Vec<(Bytes, Gap)> = Vec::with_capacity(self.gaps.len());
        for (start, gap) in std::mem::take(&mut self.gaps) {
            if let Some((_, before)) = kept.last_mut().filter(|(_, before)| before.end == start)
                && let (GapState::Verified(one), GapState::Verified(other)) = (before.state, gap.state)
                && one.max(other) <= cutoff
            {
                (before.end, before.state) = (gap.end, GapState::Verified(one.max(other)));
                before.deletions += gap.deletions;
                before.exceptions.append(gap.exceptions);
            } else {
                kept.push((start, gap));
            }
        }
        if kept.len() > GAPS_MAX
            && let Some(smallest) = (0..kept.len()).min_by_key(|index| kept[*index].1.deletions)
        {
            self.exception_bytes -= kept.remove(smallest).1.exceptions.bytes;
        }
        self.gaps = kept.into_iter().collect();
    }
}

#[cfg(test)]
mod tests;
