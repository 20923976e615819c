//! Loads: rows that a transaction writes as sorted files, each byte once (rule 34, ingested files).
//!
//! A file enters `rows` before its transaction has a timestamp. Its entries are therefore *indirect* versions, which
//! name only their transaction. The commit stores the timestamps once, in `meta`, and [`super::resolving`] joins the
//! two for every reader. While the load is *open*, its entries count as the transaction's staged writes.
//!
//! Invariants: a file replaces no version, so an abort has nothing to restore. A key is never both in an open load and
//! among its transaction's entries in `staged`. The timestamps of a load never change, and are never removed.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::kv::{Batch, Family, KeyRange, Kv};
use super::record::{self, VersionHead};
use super::{ReplicatedState, Store, StoreError, prefixed};
use crate::clock::Timestamp;
use crate::protocol::{TxnId, Write, is_system_key, next_key, table_prefix};

pub(super) const PREFIX_OPEN_LOAD: u8 = b'O';
pub(super) const PREFIX_ABORTED_LOAD: u8 = b'A';
/// Follows the journal's prefix, so that opening a store skips both at once.
pub(super) const PREFIX_COMMITTED_LOAD: u8 = super::journal::PREFIX_JOURNAL + 1;

/// The most aborted loads that compaction knows of. Entries of an older one stay invisible, but keep their space.
const ABORTED_MAX: usize = 1024;

/// Beyond this number, the ranges of a load are merged into one for each table. An incremental backup then examines the
/// older rows between the files too.
const RANGES_MAX: usize = if cfg!(test) { 2 } else { 256 };

/// A sorted file of indirect versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SortedFile {
    pub(crate) first: Bytes,
    pub(crate) last: Bytes,
    pub(crate) bytes: Bytes,
}

impl SortedFile {
    pub(crate) fn keys(&self) -> Range<Bytes> {
        // Copy the key, since it may be a slice of the log entry.
        Bytes::copy_from_slice(&self.first)..next_key(&self.last)
    }
}

/// The files of a transaction that has not ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OpenLoad {
    /// Ascending, disjoint ranges that contain all files. No range spans two tables, so that no read of the load has
    /// to pass the tables in between.
    pub(crate) ranges: Vec<Range<Bytes>>,
    pub(crate) files: u32,
}

impl OpenLoad {
    fn contains(&self, key: &[u8]) -> bool {
        self.ranges
            .get(self.ranges.partition_point(|range| *range.end <= *key))
            .is_some_and(|range| *range.start <= *key)
    }
}

/// Sorts ranges, and merges those that overlap, or for which `belong_together` is true.
pub(super) fn merge_ranges(ranges: &mut Vec<Range<Bytes>>, belong_together: impl Fn(&[u8], &[u8]) -> bool) {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    ranges.dedup_by(|later, earlier| {
        let merges = later.start <= earlier.end || belong_together(&earlier.end, &later.start);
        if merges && later.end > earlier.end {
            earlier.end = later.end.clone();
        }
        merges
    });
}

pub(crate) type OpenLoads = BTreeMap<TxnId, OpenLoad>;

/// The loads that have not committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loads {
    pub(crate) open: OpenLoads,
    /// Each with the log's highest timestamp at its abort.
    pub(crate) aborted: BTreeMap<TxnId, Timestamp>,
}

fn meta_key(prefix: u8, txn: TxnId) -> Vec<u8> {
    prefixed(prefix, &record::txn_key(txn))
}

pub(super) fn committed_key(txn: TxnId) -> Vec<u8> {
    meta_key(PREFIX_COMMITTED_LOAD, txn)
}

impl Loads {
    pub(crate) fn add_file(&mut self, batch: &mut Batch, txn: TxnId, keys: Range<Bytes>) {
        let load = self.open.entry(txn).or_default();
        load.ranges.push(keys);
        let has_too_many = load.ranges.len() > RANGES_MAX;
        merge_ranges(&mut load.ranges, |a, b| has_too_many && table_prefix(a) == table_prefix(b));
        load.files += 1;
        let value = postcard::to_vec(load).expect("it has no unserialisable parts");
        batch.put(Family::Meta, meta_key(PREFIX_OPEN_LOAD, txn), value);
    }

    /// Removes and returns the transaction's open load.
    pub(crate) fn close(&mut self, batch: &mut Batch, txn: TxnId) -> Option<OpenLoad> {
        self.open.remove(&txn).inspect(|_| batch.delete(Family::Meta, meta_key(PREFIX_OPEN_LOAD, txn)))
    }

    /// Lets compaction drop the entries of a closed load.
    pub(crate) fn abort(&mut self, batch: &mut Batch, txn: TxnId, at: Timestamp) {
        if self.aborted.len() >= ABORTED_MAX
            && let Some((&oldest, _)) = self.aborted.iter().min_by_key(|(_, at)| **at)
        {
            self.aborted.remove(&oldest);
            batch.delete(Family::Meta, meta_key(PREFIX_ABORTED_LOAD, oldest));
        }
        self.aborted.insert(txn, at);
        batch.put(Family::Meta, meta_key(PREFIX_ABORTED_LOAD, txn), at.0.to_be_bytes());
    }
}

impl Batch {
    /// Stores the timestamps of a load's versions, as the head of a version without a row.
    pub(crate) fn put_committed_load(&mut self, head: VersionHead) {
        self.put(Family::Meta, committed_key(head.txn), head.encode(Some(&[])));
    }
}

/// The callback of [`Store::scan_loaded`]: a key, and its value if it belongs to the load.
pub(super) type LoadedVisitor<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>) -> ControlFlow<()>;

impl Store {
    /// Whether a file may hold these ascending writes, and is worth it. The caller must check afterwards that none of
    /// their keys has been written or staged since.
    pub(crate) fn accepts_file(&self, writes: &[Write]) -> Result<bool, StoreError> {
        let ([first, ..], [.., last]) = (writes, writes) else { return Ok(false) };
        if writes.iter().any(|write| write.value.is_none() || is_system_key(&write.key)) {
            return Ok(false);
        }
        let (keys, mut accepts) = (Vec::from_iter(writes.iter().map(|write| &write.key[..])), true);
        // Read `staged` first, because installing moves a version from there to `rows`.
        self.kv.get_many(Family::Staged, &keys, &mut |_, _| accepts = false)?;
        if !accepts {
            return Ok(false);
        }
        let (end, mut rest, mut others) = (next_key(&last.key), &keys[..], 0);
        let range = KeyRange { start: Some(&first.key), end: Some(&end), reverse: false };
        self.kv.scan(Family::Rows, range, &mut |key, version| {
            rest = &rest[rest.iter().take_while(|wanted| **wanted < key).count()..];
            if rest.first() == Some(&key) {
                accepts = VersionHead::decode(version) == Some(VersionHead::NEVER_WRITTEN);
            } else {
                // A file among more rows than its own would be compacted at once, like a flushed write buffer.
                others += 1;
                accepts = others <= keys.len();
            }
            Ok(if accepts { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(accepts)
    }

    /// The store with its indirect versions as they are.
    pub(crate) fn unresolved(&self) -> &dyn Kv {
        self.resolving.unresolved()
    }

    /// Builds the file of writes that [`Store::accepts_file`] has accepted.
    pub(crate) fn build_file(&self, txn: TxnId, writes: &[Write]) -> Result<SortedFile, StoreError> {
        let mut rows = writes.iter().map(|write| (&write.key[..], write.value.as_deref().unwrap_or_default()));
        let bytes = self.kv.build_file(&record::indirect_head(txn), &mut rows)?;
        Ok(SortedFile { first: writes[0].key.clone(), last: writes[writes.len() - 1].key.clone(), bytes })
    }

    /// Adds a file to `rows`. `replicated` is the state of the written batches.
    pub(crate) fn ingest(&self, file: &SortedFile, replicated: &ReplicatedState) -> Result<(), StoreError> {
        // The file may hide a deletion that the leader has already dropped. After a crash, a lower threshold or an
        // older pinned epoch would admit the reads that need it.
        let durable = self.durable_thresholds.get();
        if durable.gc_threshold < replicated.gc_threshold
            || durable.pinned.first() != replicated.ledger.pinned().first()
        {
            self.flush(replicated)?;
        }
        self.kv.ingest(&file.first..&next_key(&file.last), &file.bytes)
    }

    /// [`Store::write`] for a batch that opens, commits or aborts loads. `committed` has the ranges of their keys.
    pub(crate) fn write_with_loads(
        &self,
        batch: Batch,
        open: &OpenLoads,
        committed: &[Range<Bytes>],
    ) -> Result<(), StoreError> {
        self.write_through_caches(batch, committed, |batch| {
            self.kv.write(&batch).map(|()| self.resolving.set_open_loads(open))
        })
    }

    /// Passes the position, transaction and value of each key that belongs to an open load to `found`.
    pub(crate) fn find_loaded(
        &self,
        keys: &[&[u8]],
        found: &mut dyn FnMut(usize, TxnId, &[u8]),
    ) -> Result<(), StoreError> {
        let Some(open) = self.resolving.open_loads() else { return Ok(()) };
        let may_be_loaded = |(_, key): &(usize, &[u8])| open.values().any(|load| load.contains(key));
        let (positions, keys): (Vec<_>, Vec<_>) = keys.iter().copied().enumerate().filter(may_be_loaded).unzip();
        self.unresolved().get_many(Family::Rows, &keys, &mut |index, version| {
            if let Some((txn, value)) = record::split_indirect(version).filter(|(txn, _)| open.contains_key(txn)) {
                found(positions[index], txn, value);
            }
        })
    }

    /// Visits the rows of `[start, end)` in the ranges of a transaction's open load, if it has one.
    pub(super) fn scan_loaded(
        &self,
        txn: TxnId,
        (start, end, reverse): (&Bytes, &Bytes, bool),
        visit: LoadedVisitor<'_>,
    ) -> Result<(), StoreError> {
        let open = self.resolving.open_loads();
        let Some(load) = open.as_ref().and_then(|open| open.get(&txn)) else { return Ok(()) };
        let mut parts = Vec::from_iter(load.ranges.iter().map(|keys| (start.max(&keys.start), end.min(&keys.end))));
        if reverse {
            parts.reverse();
        }
        let mut flow = ControlFlow::Continue(());
        for (start, end) in parts.into_iter().filter(|(start, end)| start < end) {
            let range = KeyRange { start: Some(start), end: Some(end), reverse };
            self.unresolved().scan(Family::Rows, range, &mut |key, version| {
                flow = visit(key, record::split_indirect(version).filter(|(owner, _)| *owner == txn).map(|it| it.1));
                Ok(flow)
            })?;
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}
