//! The ordered key-value interface below an element's store, and its in-memory implementation.
//!
//! [`Kv`] hides RocksDB behind point reads, scans and atomic batches. The simulation, which opens and crashes thousands
//! of stores, runs the same code over [`MemoryKv`]. After a crash, all column families are at the same point: the last
//! flush.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RecursiveRwLock};

use super::StoreError;
use super::thresholds::DurableThresholds;

/// A column family. The order of the variants is part of the on-disk format, and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Family {
    /// Newest version by row key.
    Rows,
    /// Older versions by escaped key and inverted prepare timestamp.
    History,
    /// Prepare records by transaction.
    Prepared,
    /// Outcomes by transaction.
    Outcomes,
    /// Staged writes by row key.
    Staged,
    /// Everything else: format, positions, thresholds, gateways, transactions with staged writes.
    Meta,
}

impl Family {
    pub(crate) const ALL: [Family; 6] =
        [Family::Rows, Family::History, Family::Prepared, Family::Outcomes, Family::Staged, Family::Meta];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Family::Rows => "rows",
            Family::History => "history",
            Family::Prepared => "prepared",
            Family::Outcomes => "outcomes",
            Family::Staged => "staged",
            Family::Meta => "meta",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Change {
    Put,
    Delete,
    /// Deletes all keys of `[start, end)`.
    DeleteRange,
}

/// Changes that are written atomically. Their bytes share one buffer, so that a change needs no allocation.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Each change with two offsets in `bytes`: the end of its key, and the end of its value or end key.
    changes: Vec<(Change, Family, usize, usize)>,
    bytes: Vec<u8>,
}

/// Refers to a value in its [`Batch`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct PutHandle(usize);

impl Batch {
    /// A batch with capacity for a few small transactions.
    pub(crate) fn preallocated() -> Self {
        Batch { changes: Vec::with_capacity(40), bytes: Vec::with_capacity(2048) }
    }

    pub(crate) fn put(&mut self, family: Family, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.push(Change::Put, family, key.as_ref(), value.as_ref());
    }

    /// Like [`Batch::put`], but the closures append the key and the value directly to the batch's buffer.
    pub(crate) fn put_with(
        &mut self,
        family: Family,
        key: impl FnOnce(&mut Vec<u8>),
        value: impl FnOnce(&mut Vec<u8>),
    ) -> PutHandle {
        key(&mut self.bytes);
        let key_end = self.bytes.len();
        value(&mut self.bytes);
        self.changes.push((Change::Put, family, key_end, self.bytes.len()));
        PutHandle(self.changes.len() - 1)
    }

    pub(crate) fn delete(&mut self, family: Family, key: impl AsRef<[u8]>) {
        self.push(Change::Delete, family, key.as_ref(), &[]);
    }

    pub(crate) fn delete_range(&mut self, family: Family, start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) {
        self.push(Change::DeleteRange, family, start.as_ref(), end.as_ref());
    }

    fn push(&mut self, change: Change, family: Family, key: &[u8], rest: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(rest);
        self.changes.push((change, family, self.bytes.len() - rest.len(), self.bytes.len()));
    }

    pub(crate) fn value(&self, put: PutHandle) -> &[u8] {
        let (_, _, key_end, end) = self.changes[put.0];
        &self.bytes[key_end..end]
    }

    /// Bytes of keys and values.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The changes in order, each with its key, and its value or end key.
    pub(super) fn changes(&self) -> impl ExactSizeIterator<Item = (Change, Family, &[u8], &[u8])> {
        let mut next = 0;
        self.changes.iter().map(move |&(change, family, key_end, end)| {
            let start = std::mem::replace(&mut next, end);
            (change, family, &self.bytes[start..key_end], &self.bytes[key_end..end])
        })
    }
}

/// Keys to scan: start inclusive, end exclusive, either may be open.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyRange<'a> {
    pub(crate) start: Option<&'a [u8]>,
    pub(crate) end: Option<&'a [u8]>,
    pub(crate) reverse: bool,
}

impl<'a> KeyRange<'a> {
    /// Splits the range into the parts before and after `boundary`, in scan order.
    pub(crate) fn split(self, boundary: &'a [u8]) -> (Self, Self) {
        let (low, high) = (KeyRange { end: Some(boundary), ..self }, KeyRange { start: Some(boundary), ..self });
        if self.reverse { (high, low) } else { (low, high) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start.zip(self.end).is_some_and(|(start, end)| start >= end)
    }
}

/// The callback of a scan, with each entry's key and value.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, StoreError>;

/// The callback of [`Kv::scan_rows_briefly`].
pub(crate) type BriefVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

/// The callback of [`Kv::get_many`].
pub(crate) type FoundCallback<'a> = &'a mut dyn FnMut(usize, &[u8]);

/// The callback of [`Kv::visit_snapshot`], with each entry's key and value.
pub(crate) type EntryVisitor = Box<dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + Send>;

/// Called when [`Kv::visit_snapshot`] has finished or failed.
pub(crate) type Completion = Box<dyn FnOnce(Result<(), StoreError>) + Send>;

/// The ascending keys and values for [`Kv::build_file`].
pub(crate) type FileRows<'a, 'r> = &'a mut dyn Iterator<Item = (&'r [u8], &'r [u8])>;

/// Writes the initial contents of a new store.
pub(crate) type InitStore<'a> = &'a dyn Fn(&dyn Kv) -> Result<(), StoreError>;

/// A compaction that is requested to free disk space.
pub(crate) struct ReclaimRequest<'a> {
    pub(crate) family: Family,
    /// Compact only this range, `[start, end)`, which has no live keys.
    pub(crate) dead: Option<(&'a [u8], &'a [u8])>,
    /// Called before each step with the most bytes that it may write. `false` skips the step.
    pub(crate) may_write: &'a dyn Fn(u64) -> bool,
}

/// Scans ranges of one family, one after the other. Entries written after its creation may or may not be seen.
pub(crate) trait Cursor {
    /// As [`Kv::scan`].
    fn scan(&mut self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError>;
}

/// A cursor that runs an independent `Kv::scan` for each range.
pub(crate) struct SeparateScans<'a, K: ?Sized>(pub(crate) &'a K, pub(crate) Family);

impl<K: Kv + ?Sized> Cursor for SeparateScans<'_, K> {
    fn scan(&mut self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        self.0.scan(self.1, range, visit)
    }
}

/// An ordered key-value store with column families.
pub(crate) trait Kv: Send + Sync {
    /// Passes a key's value to `found` without copying it, and returns whether the key exists. `found` must not use the
    /// store.
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError>;

    /// [`Kv::get`] for many keys. `found` gets the position and value of each existing key, in order. Faster if the
    /// keys ascend and lie close together.
    fn get_many(&self, family: Family, keys: &[&[u8]], found: FoundCallback<'_>) -> Result<(), StoreError> {
        let mut numbered = keys.iter().enumerate();
        numbered.try_for_each(|(index, key)| self.get(family, key, &mut |value| found(index, value)).map(drop))
    }

    /// Visits entries in order until the visitor breaks. Entries written meanwhile may or may not be seen. In
    /// [`Family::History`], a scan with a start key finds the versions of that key's row, but may miss those of other
    /// rows.
    fn scan(&self, family: Family, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError>;

    /// Like [`Kv::scan`] in [`Family::Rows`], for optional work. It may give up at a long run of tombstones or at an
    /// error, and then returns `false`.
    fn scan_rows_briefly(&self, range: KeyRange<'_>, visit: BriefVisitor<'_>) -> bool {
        self.scan(Family::Rows, range, &mut |key, value| Ok(visit(key, value))).is_ok()
    }

    /// A cursor for many short scans.
    fn cursor(&self, family: Family) -> Box<dyn Cursor + '_> {
        Box::new(SeparateScans(self, family))
    }

    /// Writes a batch. It is visible at once and durable after a flush.
    fn write(&self, batch: &Batch) -> Result<(), StoreError>;

    /// Builds a file for [`Kv::ingest`] from at least one row. Each value gets `head` before it.
    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError>;

    /// Adds a file's entries, which lie within `keys`, to [`Family::Rows`]. They are visible and durable at once. If
    /// their range has unflushed changes, the store is flushed first.
    fn ingest(&self, keys: Range<&[u8]>, file: &Bytes) -> Result<(), StoreError>;

    /// Makes all earlier writes durable.
    fn flush(&self) -> Result<(), StoreError>;

    /// Whether the caller should flush now, because that would speed up the store.
    fn is_flush_due(&self) -> bool {
        false
    }

    /// Drops the entries that are garbage according to the [`DurableThresholds`]. RocksDB also does so in its own
    /// compactions.
    fn compact(&self) -> Result<(), StoreError>;

    /// Like [`Kv::compact`] for the flushed data, in steps that need little disk space.
    fn reclaim(&self, _request: ReclaimRequest<'_>) -> Result<(), StoreError> {
        self.compact()
    }

    /// Merges small files, and compacts some ranges that are mostly garbage. Before each compaction, calls `may_write`
    /// with the most bytes that the compaction may write. Returns whether this call has completed a round over all
    /// keys.
    fn sweep(&self, _may_write: &dyn Fn(u64) -> bool) -> Result<bool, StoreError> {
        Ok(true)
    }

    /// An estimate of the garbage that the last round of [`Kv::sweep`] has left in the files.
    fn dead_bytes(&self) -> u64 {
        0
    }

    /// The size of a family's files, including garbage.
    fn bytes_on_disk(&self, _family: Family) -> u64 {
        0
    }

    /// The approximate size of a range of rows on disk.
    fn row_bytes_in(&self, _start: &[u8], _end: &[u8]) -> u64 {
        0
    }

    /// The approximate size of a range of rows on disk, as a fraction of the block cache.
    fn cache_share(&self, _start: &[u8], _end: &[u8]) -> f64 {
        0.0
    }

    /// Copies a consistent state of the store, including all earlier writes, to a directory that does not exist yet.
    fn checkpoint(&self, target: &Path) -> Result<(), StoreError>;

    /// Takes a snapshot of a family now, and visits it from `start` on, possibly on another thread. Calls `done` at the
    /// end.
    fn visit_snapshot(self: Arc<Self>, family: Family, start: Bytes, visit: EntryVisitor, done: Completion);

    /// A token that lives until the store's files are closed, which is some time after its last reference is dropped.
    fn open_files(&self) -> std::sync::Weak<()> {
        std::sync::Weak::new()
    }
}

type Families = BTreeMap<Family, BTreeMap<Bytes, Bytes>>;

/// The flushed data of an in-memory store. It outlives the store, as a disk outlives a process.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk(Arc<Mutex<Families>>);

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// A copy that later flushes do not change.
    pub fn copy(&self) -> MemoryDisk {
        MemoryDisk(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// Whether nothing was ever flushed to it.
    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// An in-memory replacement for RocksDB.
pub(crate) struct MemoryKv {
    disk: MemoryDisk,
    current: RecursiveRwLock<Families>,
    thresholds: Arc<DurableThresholds>,
}

impl MemoryKv {
    /// Opens a copy of the data that was flushed to `disk`.
    pub(crate) fn open(disk: &MemoryDisk, thresholds: &Arc<DurableThresholds>) -> Self {
        let mut families = disk.0.lock().clone();
        for family in Family::ALL {
            families.entry(family).or_default();
        }
        MemoryKv { disk: disk.clone(), current: RecursiveRwLock::new(families), thresholds: thresholds.clone() }
    }

    /// The first entry after `last`, in the direction of the range.
    fn next_entry(&self, family: Family, range: &KeyRange<'_>, last: Option<&Bytes>) -> Option<(Bytes, Bytes)> {
        let families = self.current.read();
        let map = families.get(&family).expect("all families are there from the start");
        let start = range.start.map_or(Bound::Unbounded, Bound::Included);
        let end = range.end.map_or(Bound::Unbounded, Bound::Excluded);
        let (start, end) = match (last, range.reverse) {
            (Some(last), false) => (Bound::Excluded(last.as_ref()), end),
            (Some(last), true) => (start, Bound::Excluded(last.as_ref())),
            (None, _) => (start, end),
        };
        if let (Bound::Included(a) | Bound::Excluded(a), Bound::Excluded(b)) = (start, end)
            && a >= b
        {
            return None;
        }
        let mut entries = map.range::<[u8], _>((start, end));
        let found = if range.reverse { entries.next_back() } else { entries.next() };
        found.map(|(key, value)| (key.clone(), value.clone()))
    }
}

impl Kv for MemoryKv {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        // The callback may read another family.
        let families = self.current.read();
        let value = families.get(&family).expect("all families are there from the start").get(key);
        if let Some(value) = value {
            found(value);
        }
        Ok(value.is_some())
    }

    fn scan(&self, family: Family, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        let mut last = None;
        while let Some((key, value)) = self.next_entry(family, &range, last.as_ref()) {
            if visit(&key, &value)?.is_break() {
                break;
            }
            last = Some(key);
        }
        Ok(())
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let mut families = self.current.write();
        for (change, family, key, rest) in batch.changes() {
            let entries = families.entry(family).or_default();
            match change {
                Change::Put => drop(entries.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(rest))),
                Change::Delete => drop(entries.remove(key)),
                Change::DeleteRange => entries.retain(|other, _| !(key..rest).contains(&&other[..])),
            }
        }
        Ok(())
    }

    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        let entries = Vec::from_iter(rows.map(|(key, value)| (key, [head, value].concat())));
        Ok(postcard::to_vec(&entries).expect("it has no unserialisable parts").into())
    }

    fn ingest(&self, _keys: Range<&[u8]>, file: &Bytes) -> Result<(), StoreError> {
        let entries: Vec<(Bytes, Bytes)> = postcard::from_bytes(file).expect("`build_file` has encoded it");
        let range = entries[0].0.clone()..=entries[entries.len() - 1].0.clone();
        let in_range = |families: &Families| {
            Vec::from_iter(
                families[&Family::Rows].range(range.clone()).map(|(key, value)| (key.clone(), value.clone())),
            )
        };
        if in_range(&self.current.read()) != in_range(&self.disk.0.lock()) {
            self.flush()?;
        }
        self.disk.0.lock().entry(Family::Rows).or_default().extend(entries.clone());
        self.current.write().entry(Family::Rows).or_default().extend(entries);
        Ok(())
    }

    fn compact(&self) -> Result<(), StoreError> {
        let thresholds = self.thresholds.get();
        for (family, entries) in self.current.write().iter_mut() {
            entries.retain(|key, value| !thresholds.is_garbage(*family, key, value));
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), StoreError> {
        // Compact at every flush, so that simulations exercise reads after garbage collection.
        self.compact()?;
        *self.disk.0.lock() = self.current.read().clone();
        Ok(())
    }

    fn checkpoint(&self, _target: &Path) -> Result<(), StoreError> {
        Err(StoreError::Unsupported("a store in memory is copied with MemoryDisk::copy"))
    }

    fn visit_snapshot(self: Arc<Self>, family: Family, start: Bytes, mut visit: EntryVisitor, done: Completion) {
        for (key, value) in self.current.read().get(&family).expect("all families are there from the start") {
            if **key >= *start && visit(key, value).is_break() {
                break;
            }
        }
        done(Ok(()));
    }
}
