//! Resident rows: the often read parts of the family `rows`, kept in memory as [extents](extent).
//!
//! An extent has *all* entries of its key range, so it also serves scans and lookups of absent keys. A read that finds
//! no extent may load one around its key. A hot table or index thus becomes resident as a whole if it fits, and with
//! its hot ranges otherwise. The store stays authoritative, and dropping an extent is always safe.
//!
//! Invariants:
//! - An extent agrees with the store, except that it may keep garbage that compaction has dropped.
//! - A write marks its extents as stale before it reaches the store, and updates them afterwards. Readers skip stale
//!   extents, so the write becomes visible at one instant in all families.
//! - A loaded extent is discarded if its range was written during the load, or if any write is in progress at its end.
//! - No lock is held during a load, a write, or a scan's visit. The callback of a lookup runs under the read lock, and
//!   must not use `rows`.

mod extent;
mod pool;

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_budget::uncharged;

use self::extent::Extent;
pub(crate) use self::pool::ResidentPool;
use self::pool::{ExtentMap, LoadSize};
use super::StoreError;
use super::kv::{Batch, Change, Cursor, Family, FoundCallback, KeyRange, Kv, Visitor};
use crate::protocol::{Span, is_system_key, next_key, table_prefix};

/// A larger value is never resident.
const VALUE_BYTES_MAX: usize = 256 << 10;
/// A batch with more resident keys drops their extents, because updating them would block readers for too long.
const UPDATED_KEYS_MAX: usize = 1024;
/// A lookup of more keys than this gives those from its first miss on to the store, which may walk them.
const SEPARATE_LOOKUPS_MAX: usize = 16;

/// The most loads that the scans of one cursor cause. A join that reads each row of a large table once hits the extents
/// that it has just loaded. Those hits would pay for further loads, until it had displaced all other rows. For the
/// same reason, a cursor's last load is the one that leaves the pool full.
const CURSOR_LOADS_MAX: usize = 16;
/// After this many misses in a row, a cursor that may load no more stops searching for extents.
const CURSOR_MISSES_MAX: usize = 32;

/// A load takes about as long as eight lookups in the store, so reads must earn it. A miss earns one credit. Once the
/// pool is full, random reads of a large table therefore lose only 3% to useless loads, and hits pay for further loads
/// with a quarter of the time that they save.
const HIT_CREDIT: isize = 8;
const LOAD_PRICE: isize = 8;
const EVICTING_LOAD_PRICE: isize = 256;
const CREDIT_MAX: isize = 16 * EVICTING_LOAD_PRICE;
/// Only one miss in this many may evict. Otherwise the first miss after a hit would get nearly all loads, and in a
/// transaction that is always the same statement.
const EVICTING_MISS_STRIDE: usize = 7;

/// The resident rows of one store. All writes to the store must pass through `write` or `wrap_ingest`, one at a time.
pub(super) struct ResidentRows {
    pool: Arc<ResidentPool>,
    map: Arc<RwLock<ExtentMap>>,
    credit: AtomicIsize,
    /// System rows are loaded for free. This credit only keeps one that cannot be loaded from being tried every time.
    system_credit: AtomicIsize,
    misses: AtomicUsize,
    /// Locked before `map`.
    activity: Mutex<Activity>,
}

/// The counts of extent loads and misses of one cursor.
#[derive(Default)]
pub(super) struct CursorUse {
    loads: usize,
    /// The number of consecutive scans that found no extent.
    misses: usize,
}

#[derive(Default)]
struct Activity {
    is_writing: bool,
    /// At most one load runs at a time.
    load: Option<RunningLoad>,
}

struct RunningLoad {
    /// The boundary from which the load reads in both directions.
    boundary: Bytes,
    /// The range around it that has no extent, and was not written since the load began.
    unwritten: Range<Bytes>,
}

impl RunningLoad {
    fn note_write(&mut self, start: &[u8], end: Option<&[u8]>) {
        let unwritten = &mut self.unwritten;
        if start >= unwritten.end || end.map_or(start < unwritten.start, |end| end <= unwritten.start) {
            return;
        }
        let end = end.map_or_else(|| next_key(start), Bytes::copy_from_slice);
        if end <= self.boundary { unwritten.start = end } else { unwritten.end = Bytes::copy_from_slice(start) }
    }
}

impl ResidentRows {
    pub(super) fn new(pool: &Arc<ResidentPool>) -> Self {
        let (credit, system_credit, misses, activity) = Default::default();
        ResidentRows { pool: pool.clone(), map: pool.add_store(), credit, system_credit, misses, activity }
    }

    /// [`Kv::get`] in [`Family::Rows`].
    pub(super) fn get(&self, kv: &dyn Kv, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        let mut exists = self.get_resident(key, found);
        if exists.is_none() && self.load_if_earned(kv, key, key, false) {
            exists = self.get_resident(key, found);
        }
        exists.map_or_else(|| kv.get(Family::Rows, key, found), Ok)
    }

    /// [`Kv::get_many`] in [`Family::Rows`].
    pub(super) fn get_many(&self, kv: &dyn Kv, keys: &[&[u8]], found: FoundCallback<'_>) -> Result<(), StoreError> {
        for (index, key) in keys.iter().enumerate() {
            if keys.len() <= SEPARATE_LOOKUPS_MAX {
                self.get(kv, key, &mut |value| found(index, value))?;
            } else if self.get_resident(key, &mut |value| found(index, value)).is_none() {
                self.load_if_earned(kv, key, key, false);
                return kv.get_many(Family::Rows, &keys[index..], &mut |offset, value| found(index + offset, value));
            }
        }
        Ok(())
    }

    /// Whether the key exists, or `None` if no extent can tell.
    fn get_resident(&self, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Option<bool> {
        let map = self.map.read();
        let extent = map.find(key, false)?.read()?;
        self.note_hit(key);
        Some(extent.get(key).map(found).is_some())
    }

    /// [`Kv::scan`] in [`Family::Rows`]. From the first key on that is not resident, the scan continues in `stored`.
    pub(super) fn scan(
        &self,
        kv: &dyn Kv,
        (stored, used): (&mut dyn Cursor, &mut CursorUse),
        range: KeyRange<'_>,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        let (Some(start), Some(end), reverse) = (range.start, range.end, range.reverse) else {
            return stored.scan(range, visit);
        };
        // One load at most, or a single scan of a large table would displace everything else.
        let (mut previous, mut may_load) = (None::<Arc<Extent>>, used.loads < CURSOR_LOADS_MAX);
        if !may_load && used.misses >= CURSOR_MISSES_MAX {
            return stored.scan(range, visit);
        }
        used.misses += 1;
        loop {
            let rest = match &previous {
                None => start..end,
                Some(extent) if reverse => start..&extent.keys.start,
                Some(extent) => &extent.keys.end[..]..end,
            };
            if rest.is_empty() {
                return Ok(());
            }
            let boundary = if reverse { rest.end } else { rest.start };
            let extent = self.map.read().find(boundary, reverse).and_then(|resident| resident.read().cloned());
            let Some(extent) = extent else {
                if std::mem::take(&mut may_load) && self.load_if_earned(kv, rest.start, boundary, reverse) {
                    used.loads = if self.pool.is_full() { CURSOR_LOADS_MAX } else { used.loads + 1 };
                    continue;
                }
                return stored.scan(KeyRange { start: Some(rest.start), end: Some(rest.end), reverse }, visit);
            };
            if previous.is_none() {
                used.misses = 0;
                self.note_hit(start);
            }
            if extent.scan(rest, reverse, visit)?.is_break() {
                return Ok(());
            }
            previous = Some(extent);
        }
    }

    /// Every statement reads system rows, so their hits say nothing about the use of loads.
    fn note_hit(&self, key: &[u8]) {
        if !is_system_key(key) && self.credit.load(Ordering::Relaxed) < CREDIT_MAX {
            self.credit.fetch_add(HIT_CREDIT, Ordering::Relaxed);
        }
    }

    /// Counts a miss in the table of `key`. Returns whether it has loaded the extent for a scan from `boundary`.
    fn load_if_earned(&self, kv: &dyn Kv, key: &[u8], boundary: &[u8], reverse: bool) -> bool {
        let (is_system, is_full) = (is_system_key(key), self.pool.is_full());
        let (credit, price) = match is_system {
            true => (&self.system_credit, 0),
            false => (&self.credit, if is_full { EVICTING_LOAD_PRICE } else { LOAD_PRICE }),
        };
        let is_passed_over =
            is_full && !is_system && !self.misses.fetch_add(1, Ordering::Relaxed).is_multiple_of(EVICTING_MISS_STRIDE);
        if is_passed_over || credit.load(Ordering::Relaxed) < price {
            credit.fetch_add(1, Ordering::Relaxed);
            return false;
        }
        uncharged(|| {
            let Some(vacant) = self.begin_load(table_prefix(key), boundary, reverse) else { return false };
            let extent = read_extent(kv, vacant, boundary, self.pool.load_size);
            let is_useful = if reverse { extent.keys.start < boundary } else { boundary < extent.keys.end };
            let is_loaded = self.finish_load(is_useful.then_some(extent));
            // The caller's own read of the new extent must not count as a hit.
            let own_hit = if is_loaded && !is_system { HIT_CREDIT } else { 0 };
            credit.fetch_sub(if is_useful { price + own_hit } else { EVICTING_LOAD_PRICE }, Ordering::Relaxed);
            is_loaded
        })
    }

    /// Registers a load, and returns the range that it may cover.
    fn begin_load(&self, table: &[u8], boundary: &[u8], reverse: bool) -> Option<Range<Bytes>> {
        let mut activity = self.activity.lock();
        if activity.is_writing || activity.load.is_some() {
            return None;
        }
        let Span { start, end } = Span::prefix(Bytes::copy_from_slice(table));
        let vacant = self.map.read().vacant_part(start..end?, boundary);
        let far_end = if reverse { &vacant.start } else { &vacant.end };
        if boundary < vacant.start || boundary > vacant.end || boundary == far_end {
            return None;
        }
        activity.load = Some(RunningLoad { boundary: Bytes::copy_from_slice(boundary), unwritten: vacant.clone() });
        Some(vacant)
    }

    fn finish_load(&self, extent: Option<Extent>) -> bool {
        let mut activity = self.activity.lock();
        let unwritten = activity.load.take().expect("the caller has begun the load").unwritten;
        let is_current = |extent: &Extent| {
            !activity.is_writing && unwritten.start <= extent.keys.start && extent.keys.end <= unwritten.end
        };
        let Some(extent) = extent.filter(is_current) else { return false };
        self.map.write().insert(extent, true);
        drop(activity);
        self.pool.enforce_limit();
        true
    }

    /// [`Kv::write`].
    pub(super) fn write(&self, kv: &dyn Kv, batch: &Batch) -> Result<(), StoreError> {
        let changes = || batch.changes().filter(|(_, family, ..)| *family == Family::Rows);
        if changes().next().is_none() {
            return kv.write(batch);
        }
        self.begin_write();
        let (mut updates, mut dropped) = (Vec::new(), Vec::new());
        let map = self.map.read();
        for (change, _, key, rest) in changes() {
            if matches!(change, Change::DeleteRange) {
                dropped.extend(map.overlapping(key..rest).map(|resident| resident.mark_stale()));
            } else if let Some(resident) = map.find(key, false) {
                let start = resident.mark_stale();
                if rest.len() <= VALUE_BYTES_MAX && updates.len() < UPDATED_KEYS_MAX {
                    updates.push((change, key, rest));
                } else if dropped.last() != Some(&start) {
                    dropped.push(start);
                }
            }
        }
        let mut dropped = Vec::from_iter(dropped.into_iter().cloned());
        drop(map);
        let written = kv.write(batch);
        if written.is_err() {
            let map = self.map.read();
            dropped
                .extend(updates.drain(..).filter_map(|(_, key, _)| Some(map.find(key, false)?.mark_stale().clone())));
        }
        let spans = changes().map(|(change, _, key, end)| (key, matches!(change, Change::DeleteRange).then_some(end)));
        self.finish_write(&dropped, &updates, spans);
        written
    }

    /// Calls `ingest`, which changes unknown keys of the range.
    pub(super) fn wrap_ingest<T>(&self, keys: Range<&[u8]>, ingest: impl FnOnce() -> T) -> T {
        self.begin_write();
        let dropped = Vec::from_iter(self.map.read().overlapping(keys.clone()).map(|it| it.mark_stale().clone()));
        let ingested = ingest();
        self.finish_write(&dropped, &[], [(keys.start, Some(keys.end))].into_iter());
        ingested
    }

    fn begin_write(&self) {
        assert!(!std::mem::replace(&mut self.activity.lock().is_writing, true), "a store has one writer");
    }

    /// Drops the extents with these start keys, and updates the others. `written` has all keys and ranges of the write.
    fn finish_write<'a>(
        &self,
        dropped: &[Bytes],
        updates: &[(Change, &[u8], &[u8])],
        written: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) {
        let has_changes = !dropped.is_empty() || !updates.is_empty();
        uncharged(|| {
            if has_changes {
                let mut map = self.map.write();
                dropped.iter().for_each(|start| drop(map.remove(start)));
                updates.iter().for_each(|(change, key, value)| map.change(*change, key, value));
            }
            let mut activity = self.activity.lock();
            if let Some(load) = &mut activity.load {
                written.for_each(|(start, end)| load.note_write(start, end));
            }
            activity.is_writing = false;
            drop(activity);
            if has_changes {
                self.pool.enforce_limit();
            }
        });
    }
}

/// Reads the entries on both sides of a boundary. The extent's range may be empty on either side.
fn read_extent(kv: &dyn Kv, vacant: Range<Bytes>, boundary: &[u8], size: LoadSize) -> Extent {
    let mut extent = Extent::default();
    let below = KeyRange { start: Some(&vacant.start), end: Some(boundary), reverse: true };
    let start = read_side(kv, below, size, &mut extent).unwrap_or_else(|| vacant.start.clone());
    extent.reverse();
    let above = KeyRange { start: Some(boundary), end: Some(&vacant.end), reverse: false };
    let end = read_side(kv, above, size, &mut extent).unwrap_or_else(|| vacant.end.clone());
    extent.keys = start..end;
    extent.shrunk()
}

/// Appends the first entries of a bounded range. Returns the boundary that they reach, or `None` if they are all.
fn read_side(kv: &dyn Kv, range: KeyRange<'_>, size: LoadSize, extent: &mut Extent) -> Option<Bytes> {
    let (entries_max, bytes_max) = (extent.len() + size.entries, extent.buffer_len() + size.bytes);
    let (mut reached, mut last) = (None, None::<Vec<u8>>);
    let is_complete = range.is_empty()
        || kv.scan_rows_briefly(range, &mut |key, value| {
            if extent.len() >= entries_max || extent.buffer_len() >= bytes_max || value.len() > VALUE_BYTES_MAX {
                reached = Some(if range.reverse { next_key(key) } else { Bytes::copy_from_slice(key) });
                return ControlFlow::Break(());
            }
            extent.push(key, value);
            key.clone_into(last.get_or_insert_default());
            ControlFlow::Continue(())
        });
    let given_up_at = || match (last, range.reverse) {
        (Some(last), true) => Bytes::from(last),
        (Some(last), false) => next_key(&last),
        (None, reverse) => Bytes::copy_from_slice(if reverse { range.end } else { range.start }.unwrap_or_default()),
    };
    reached.or_else(|| (!is_complete).then(given_up_at))
}

#[cfg(test)]
mod tests;
