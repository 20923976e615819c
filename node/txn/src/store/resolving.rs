//! A [`Kv`] that shows each indirect version in `rows` as an ordinary one (rule 34, ingested files).
//!
//! A version of a committed [load](super::loads) gets that load's timestamps. Any other reads as
//! [`VersionHead::NEVER_WRITTEN`], which no snapshot can tell from a key without a version. Readers above this module
//! therefore know only ordinary versions. But a key in `rows` does not prove that anything has committed under it.
//!
//! A load's timestamps are written before it leaves the open loads, so a reader that checks the staged writes first and
//! the rows second misses nothing.
//!
//! The versions come from the [resident rows](super::resident) where possible, which keep them unresolved.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::StoreError;
use super::kv::{
    Batch, Completion, Cursor, EntryVisitor, Family, FileRows, FoundCallback, KeyRange, Kv, ReclaimRequest,
    SeparateScans, Visitor,
};
use super::loads::{OpenLoads, committed_key};
use super::record::{self, VersionHead};
use super::resident::{CursorUse, ResidentPool, ResidentRows};
use crate::protocol::TxnId;

/// Beyond this many loads, the cache of their timestamps is cleared.
const CACHED_LOADS_MAX: usize = 16 << 10;

pub(super) struct ResolvingKv {
    kv: Arc<dyn Kv>,
    resident: ResidentRows,
    path: PathBuf,
    has_open_loads: AtomicBool,
    open_loads: RwLock<Arc<OpenLoads>>,
    committed: RwLock<BTreeMap<TxnId, VersionHead>>,
}

/// Resolves the versions of one read. Neighboring rows usually belong to the same load.
#[derive(Default)]
struct Resolver {
    /// The load of the last indirect version, whether it has committed, and the length of its head in `version`.
    last: Option<(TxnId, bool, usize)>,
    version: Vec<u8>,
}

impl Resolver {
    #[inline]
    fn resolve<'a>(
        &'a mut self,
        stored: &'a [u8],
        head_of: impl FnOnce(TxnId) -> Result<VersionHead, StoreError>,
    ) -> Result<&'a [u8], StoreError> {
        let Some((txn, value)) = record::split_indirect(stored) else { return Ok(stored) };
        let (_, is_committed, head_length) = match self.last.filter(|(last, ..)| *last == txn) {
            Some(last) => last,
            None => self.begin_load(txn, head_of(txn)?, value.len()),
        };
        self.version.truncate(head_length);
        if is_committed {
            self.version.extend_from_slice(value);
        }
        Ok(&self.version)
    }

    fn begin_load(&mut self, txn: TxnId, head: VersionHead, value_length: usize) -> (TxnId, bool, usize) {
        self.version.clear();
        self.version.reserve(record::HEAD_BYTES_MAX + value_length);
        head.encode_to((!head.deleted).then_some(&[]), &mut self.version);
        *self.last.insert((txn, !head.deleted, self.version.len()))
    }
}

impl ResolvingKv {
    pub(super) fn new(kv: Arc<dyn Kv>, pool: &Arc<ResidentPool>, path: PathBuf) -> Self {
        let (has_open_loads, open_loads, committed) = Default::default();
        ResolvingKv { kv, resident: ResidentRows::new(pool), path, has_open_loads, open_loads, committed }
    }

    /// The store with its indirect versions as they are. Only for reads, since it bypasses the resident rows.
    pub(super) fn unresolved(&self) -> &dyn Kv {
        &*self.kv
    }

    /// The open loads, or `None` if there are none.
    pub(super) fn open_loads(&self) -> Option<Arc<OpenLoads>> {
        self.has_open_loads.load(Ordering::Acquire).then(|| self.open_loads.read().clone())
    }

    /// Publishes the open loads. Must be called after the batch that changed them is written.
    pub(super) fn set_open_loads(&self, open: &OpenLoads) {
        *self.open_loads.write() = Arc::new(open.clone());
        self.has_open_loads.store(!open.is_empty(), Ordering::Release);
    }

    /// The head of the versions of a transaction's load. Reading `meta` bypasses the row cache, so this may be called
    /// from the callback of [`Kv::get`].
    fn head_of(&self, txn: TxnId) -> Result<VersionHead, StoreError> {
        if let Some(head) = self.committed.read().get(&txn) {
            return Ok(*head);
        }
        let mut stored = None;
        if self.open_loads().is_some_and(|open| open.contains_key(&txn))
            || !self.kv.get(Family::Meta, &committed_key(txn), &mut |value| stored = VersionHead::decode(value))?
        {
            return Ok(VersionHead::NEVER_WRITTEN);
        }
        let head = stored.ok_or_else(|| StoreError::Record { path: self.path.clone(), family: Family::Meta.name() })?;
        let mut committed = self.committed.write();
        quorate_budget::uncharged(|| {
            if committed.len() >= CACHED_LOADS_MAX {
                committed.clear();
            }
            committed.insert(txn, head);
        });
        Ok(head)
    }
}

/// A cursor over the stored rows that is opened by its first scan, since resident rows often make it unnecessary.
struct LazyCursor<'a>(&'a dyn Kv, Option<Box<dyn Cursor + 'a>>);

impl Cursor for LazyCursor<'_> {
    fn scan(&mut self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        self.1.get_or_insert_with(|| self.0.cursor(Family::Rows)).scan(range, visit)
    }
}

/// Scans `rows`, with `stored` for the parts that are not resident.
struct ResolvingCursor<'a, C> {
    kv: &'a ResolvingKv,
    stored: C,
    resolver: Resolver,
    used: CursorUse,
}

impl<'a, C> ResolvingCursor<'a, C> {
    fn new(kv: &'a ResolvingKv, stored: C) -> Self {
        ResolvingCursor { kv, stored, resolver: Resolver::default(), used: CursorUse::default() }
    }
}

impl<C: Cursor> Cursor for ResolvingCursor<'_, C> {
    fn scan(&mut self, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        let ResolvingCursor { kv, stored, resolver, used } = self;
        // Only a commit is final: an open load may have committed since the previous scan.
        resolver.last.take_if(|(_, is_committed, _)| !*is_committed);
        let mut visit = |key: &[u8], version: &[u8]| visit(key, resolver.resolve(version, |txn| kv.head_of(txn))?);
        kv.resident.scan(&*kv.kv, (stored, used), range, &mut visit)
    }
}

impl Kv for ResolvingKv {
    fn get(&self, family: Family, key: &[u8], found: &mut dyn FnMut(&[u8])) -> Result<bool, StoreError> {
        if family != Family::Rows {
            return self.kv.get(family, key, found);
        }
        let mut result = Ok(());
        let exists = self.resident.get(&*self.kv, key, &mut |stored| {
            result = Resolver::default().resolve(stored, |txn| self.head_of(txn)).map(&mut *found);
        })?;
        result.map(|()| exists)
    }

    fn get_many(&self, family: Family, keys: &[&[u8]], found: FoundCallback<'_>) -> Result<(), StoreError> {
        if family != Family::Rows {
            return self.kv.get_many(family, keys, found);
        }
        let (mut resolver, mut result) = (Resolver::default(), Ok(()));
        self.resident.get_many(&*self.kv, keys, &mut |index, stored| match resolver
            .resolve(stored, |txn| self.head_of(txn))
        {
            Ok(version) => found(index, version),
            Err(error) => result = Err(error),
        })?;
        result
    }

    fn scan(&self, family: Family, range: KeyRange<'_>, visit: Visitor<'_>) -> Result<(), StoreError> {
        match family {
            Family::Rows => ResolvingCursor::new(self, SeparateScans(&*self.kv, family)).scan(range, visit),
            _ => self.kv.scan(family, range, visit),
        }
    }

    fn cursor(&self, family: Family) -> Box<dyn Cursor + '_> {
        match family {
            Family::Rows => Box::new(ResolvingCursor::new(self, LazyCursor(&*self.kv, None))),
            _ => self.kv.cursor(family),
        }
    }

    /// The rows of a load that commits during the visit may appear, with their later timestamps.
    fn visit_snapshot(self: Arc<Self>, family: Family, start: Bytes, mut visit: EntryVisitor, done: Completion) {
        let kv = self.kv.clone();
        if family != Family::Rows {
            return kv.visit_snapshot(family, start, visit, done);
        }
        let (mut resolver, failure) = (Resolver::default(), Arc::new(Mutex::new(None)));
        let visit_failure = failure.clone();
        let visit_resolved = move |key: &[u8], stored: &[u8]| {
            resolver.resolve(stored, |txn| self.head_of(txn)).map(|version| visit(key, version)).unwrap_or_else(
                |error| {
                    *visit_failure.lock() = Some(error);
                    ControlFlow::Break(())
                },
            )
        };
        let done = move |result| done(failure.lock().take().map_or(result, Err));
        kv.visit_snapshot(family, start, Box::new(visit_resolved), Box::new(done));
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        self.resident.write(&*self.kv, batch)
    }

    fn build_file(&self, head: &[u8], rows: FileRows<'_, '_>) -> Result<Bytes, StoreError> {
        self.kv.build_file(head, rows)
    }

    fn ingest(&self, keys: Range<&[u8]>, file: &Bytes) -> Result<(), StoreError> {
        self.resident.wrap_ingest(keys.clone(), || self.kv.ingest(keys, file))
    }

    fn flush(&self) -> Result<(), StoreError> {
        self.kv.flush()
    }

    fn is_flush_due(&self) -> bool {
        self.kv.is_flush_due()
    }

    fn compact(&self) -> Result<(), StoreError> {
        self.kv.compact()
    }

    fn reclaim(&self, request: ReclaimRequest<'_>) -> Result<(), StoreError> {
        self.kv.reclaim(request)
    }

    fn sweep(&self, may_write: &dyn Fn(u64) -> bool) -> Result<bool, StoreError> {
        self.kv.sweep(may_write)
    }

    fn dead_bytes(&self) -> u64 {
        self.kv.dead_bytes()
    }

    fn bytes_on_disk(&self, family: Family) -> u64 {
        self.kv.bytes_on_disk(family)
    }

    fn row_bytes_in(&self, start: &[u8], end: &[u8]) -> u64 {
        self.kv.row_bytes_in(start, end)
    }

    fn cache_share(&self, start: &[u8], end: &[u8]) -> f64 {
        self.kv.cache_share(start, end)
    }

    fn checkpoint(&self, target: &Path) -> Result<(), StoreError> {
        self.kv.checkpoint(target)
    }

    fn open_files(&self) -> Weak<()> {
        self.kv.open_files()
    }
}
