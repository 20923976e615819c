//! The memory that the resident extents of all stores share, and their eviction by the clock algorithm.
//!
//! An [`ExtentMap`] counts its memory in the pool whenever it changes. The pool's list of stores is locked before a
//! store's map, never after.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;

use super::extent::Extent;
use crate::store::kv::Change;

/// The pool reports its size in steps of this many bytes.
const REPORT_STEP: usize = 256 << 10;
/// Eviction examines this many extents under one lock.
const SWEEP_EXTENTS: usize = 64;
/// An extent is split beyond this many times the size that it was loaded with.
const GROWTH_MAX: usize = 2;

/// How much a load reads on each side of the key that was missed.
#[derive(Clone, Copy)]
pub(super) struct LoadSize {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

pub(crate) struct ResidentPool {
    limit: usize,
    pub(super) load_size: LoadSize,
    used: AtomicUsize,
    reported: AtomicUsize,
    /// Held during a report, so that an older size cannot overtake a newer one. No other lock of the pool is taken
    /// under it.
    reporting: Mutex<()>,
    /// Called with the pool's approximate size after it has changed.
    report: Box<dyn Fn(usize) + Send + Sync>,
    /// The clock's hand is in the first store.
    stores: Mutex<VecDeque<Weak<RwLock<ExtentMap>>>>,
}

impl ResidentPool {
    pub(crate) fn new(limit: usize, report: impl Fn(usize) + Send + Sync + 'static) -> Self {
        let (used, reported, reporting, stores) = Default::default();
        let load_size = LoadSize { entries: 32, bytes: 6 << 10 };
        ResidentPool { limit, load_size, used, reported, reporting, report: Box::new(report), stores }
    }

    /// A pool in which the few rows of a simulation are split among extents, and evicted.
    pub(crate) fn tiny() -> Self {
        ResidentPool { load_size: LoadSize { entries: 1, bytes: 256 }, ..Self::new(4 << 10, |_| {}) }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Whether a load would probably evict something.
    pub(super) fn is_full(&self) -> bool {
        self.bytes() >= self.limit - self.limit / 16
    }

    pub(super) fn add_store(self: &Arc<Self>) -> Arc<RwLock<ExtentMap>> {
        let map = Arc::new(RwLock::new(ExtentMap { pool: self.clone(), extents: BTreeMap::new(), hand: Bytes::new() }));
        let mut stores = self.stores.lock();
        stores.retain(|store| store.strong_count() > 0);
        stores.push_back(Arc::downgrade(&map));
        map
    }

    /// Evicts extents until the pool is within its limit. The caller must hold no map's lock.
    pub(super) fn enforce_limit(&self) {
        if self.bytes() > self.limit {
            let (mut stores, mut finished) = (self.stores.lock(), 0);
            // The first round may begin within a store, and the second may only clear the marks. Later rounds ignore
            // the marks, because readers can set them as fast as they are cleared.
            while self.bytes() > self.limit && finished < 3 * stores.len() {
                let spares_used = finished < 2 * stores.len();
                if stores[0].upgrade().is_none_or(|map| map.write().sweep(spares_used)) {
                    stores.rotate_left(1);
                    finished += 1;
                }
            }
        }
        self.report_size();
    }

    fn report_size(&self) {
        if self.bytes().abs_diff(self.reported.load(Ordering::Relaxed)) >= REPORT_STEP {
            let (_reporting, used) = (self.reporting.lock(), self.bytes());
            self.reported.store(used, Ordering::Relaxed);
            (self.report)(used);
        }
    }
}

/// An extent and its state. A scan clones the `Arc`, so that it holds no lock, and a write then changes a copy.
pub(super) struct Resident {
    extent: Arc<Extent>,
    /// A write to the extent's range is in progress, so readers must use the store.
    is_stale: AtomicBool,
    /// The extent was read since the clock's hand last passed it.
    is_used: AtomicBool,
}

impl Resident {
    /// The extent for a reader, unless it is stale.
    pub(super) fn read(&self) -> Option<&Arc<Extent>> {
        // An unconditional store would move the cache line between the readers' cores.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        (!self.is_stale.load(Ordering::SeqCst)).then_some(&self.extent)
    }

    /// Returns the extent's start key.
    pub(super) fn mark_stale(&self) -> &Bytes {
        self.is_stale.store(true, Ordering::SeqCst);
        &self.extent.keys.start
    }
}

/// Short keys are stored inline, which avoids a cache miss for each comparison.
type StartKey = SmallVec<[u8; 32]>;

/// The extents of one store.
pub(super) struct ExtentMap {
    pool: Arc<ResidentPool>,
    /// By start key. Extents never overlap.
    extents: BTreeMap<StartKey, Resident>,
    /// The key at which eviction continues.
    hand: Bytes,
}

impl ExtentMap {
    fn last(&self, bound: Bound<&[u8]>) -> Option<&Resident> {
        self.extents.range::<[u8], _>((Bound::Unbounded, bound)).next_back().map(|(_, resident)| resident)
    }

    /// The extent in which a scan from this boundary begins. A forward scan includes the boundary as a key.
    pub(super) fn find(&self, boundary: &[u8], reverse: bool) -> Option<&Resident> {
        match reverse {
            false => self.last(Bound::Included(boundary)).filter(|found| boundary < found.extent.keys.end),
            true => self.last(Bound::Excluded(boundary)).filter(|found| boundary <= found.extent.keys.end),
        }
    }

    pub(super) fn overlapping<'a>(&'a self, keys: Range<&'a [u8]>) -> impl Iterator<Item = &'a Resident> {
        let below_end = self.extents.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(keys.end))).rev();
        below_end.map(|(_, resident)| resident).take_while(move |resident| resident.extent.keys.end > keys.start)
    }

    /// Shortens a range around the boundary, so that it overlaps no extent. The result may be empty.
    pub(super) fn vacant_part(&self, mut keys: Range<Bytes>, boundary: &[u8]) -> Range<Bytes> {
        if let Some(below) = self.last(Bound::Excluded(boundary)) {
            keys.start = keys.start.max(below.extent.keys.end.clone());
        }
        if let Some((_, above)) = self.extents.range::<[u8], _>((Bound::Included(boundary), Bound::Unbounded)).next() {
            keys.end = keys.end.min(above.extent.keys.start.clone());
        }
        keys
    }

    pub(super) fn insert(&mut self, extent: Extent, is_used: bool) {
        debug_assert!(self.overlapping(&extent.keys.start..&extent.keys.end).next().is_none(), "extents are disjoint");
        self.pool.used.fetch_add(extent.memory(), Ordering::Relaxed);
        let (start, is_used) = (StartKey::from_slice(&extent.keys.start), is_used.into());
        self.extents.insert(start, Resident { extent: Arc::new(extent), is_stale: false.into(), is_used });
    }

    pub(super) fn remove(&mut self, start: &[u8]) -> Option<Resident> {
        let removed = self.extents.remove(start)?;
        self.pool.used.fetch_sub(removed.extent.memory(), Ordering::Relaxed);
        Some(removed)
    }

    /// Applies a put or a delete to the extent that has the key, if there is one, and makes it readable again.
    pub(super) fn change(&mut self, change: Change, key: &[u8], value: &[u8]) {
        let last = self.extents.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        let Some((start, resident)) = last.filter(|(_, found)| key < found.extent.keys.end) else { return };
        *resident.is_stale.get_mut() = false;
        let before = resident.extent.memory();
        let extent = Arc::make_mut(&mut resident.extent);
        if matches!(change, Change::Put) {
            extent.put(key, value)
        } else {
            extent.delete(key)
        }
        if extent.memory() != before {
            self.pool.used.fetch_add(extent.memory(), Ordering::Relaxed);
            self.pool.used.fetch_sub(before, Ordering::Relaxed);
        }
        let LoadSize { entries, bytes } = self.pool.load_size;
        if extent.len() > 2 * GROWTH_MAX * entries || (extent.len() > 1 && extent.buffer_len() > 2 * GROWTH_MAX * bytes)
        {
            let start = start.clone();
            self.split(&start);
        }
    }

    /// An extent of mostly deletions is dropped instead, or those that compaction has removed would pile up here.
    fn split(&mut self, start: &[u8]) {
        let Some(Resident { extent, is_used, .. }) = self.remove(start) else { return };
        if 2 * extent.deletions() <= extent.len() {
            let is_used = is_used.into_inner();
            extent.halves().into_iter().for_each(|half| self.insert(half, is_used));
        }
    }

    /// Advances the hand over some extents, and evicts while the pool is too large. Returns whether the hand has
    /// passed the last extent.
    fn sweep(&mut self, spares_used: bool) -> bool {
        for _ in 0..SWEEP_EXTENTS {
            if self.pool.bytes() <= self.pool.limit {
                break;
            }
            let from_hand = (Bound::Included(&self.hand[..]), Bound::Unbounded);
            let Some((start, resident)) = self.extents.range_mut::<[u8], _>(from_hand).next() else {
                self.hand.clear();
                return true;
            };
            self.hand = resident.extent.keys.end.clone();
            if !(std::mem::take(resident.is_used.get_mut()) && spares_used) {
                let start = start.clone();
                self.remove(&start);
            }
        }
        false
    }
}

impl Drop for ExtentMap {
    fn drop(&mut self) {
        let bytes = self.extents.values().map(|resident| resident.extent.memory()).sum();
        self.pool.used.fetch_sub(bytes, Ordering::Relaxed);
        self.pool.report_size();
    }
}
