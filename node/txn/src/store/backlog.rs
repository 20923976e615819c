//! The backlog: staged writes of ended transactions that are not yet installed or dropped (rule 24, staged write
//! visibility).
//!
//! A staged write of a committed transaction *is* the newest version of its key, and the column family `rows` has the
//! previous version. The staged write is *installed* before any other write to the key. Installing moves it from the
//! family `staged` to `rows` in one batch, so a reader that checks `staged` first and `rows` second misses nothing.
//!
//! A transaction is added to the [`Backlog`] before its outcome is published, and is removed once `staged` has none of
//! its writes. A reader therefore fetches the backlog before it reads `staged`. A staged write whose transaction is not
//! in that backlog was not committed when the backlog was fetched.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::kv::{Batch, Family, KeyRange, Visitor};
use super::page::resume_after;
use super::record::{self, VersionHead};
use super::{Store, StoreError, prefixed};
use crate::clock::Timestamp;
use crate::protocol::TxnId;

pub(super) const PREFIX_BACKLOG: u8 = b'B';

/// The initial and the maximum number of staged writes that a scan prefetches at a time. The number starts small
/// because most scans need few rows, and doubles with each prefetch.
const PREFETCH_WRITES: (usize, usize) = (16, 2048);
const PREFETCH_BYTES: usize = 1 << 20;

/// The remaining staged writes of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BacklogEntry {
    /// The first key of the range that contains the writes.
    pub(crate) start: Bytes,
    /// The first key after that range.
    pub(crate) end: Bytes,
    /// The prepare, commit and outcome timestamps. `None` if the transaction has aborted.
    pub(crate) committed: Option<[Timestamp; 3]>,
}

impl BacklogEntry {
    pub(crate) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        self.start < end && start < self.end
    }

    fn may_contain(&self, key: &[u8]) -> bool {
        self.committed.is_some() && self.start <= key && key < self.end
    }

    /// Whether no reader can need the versions that this transaction overwrites. `readable_from` is the oldest readable
    /// timestamp.
    pub(crate) fn needs_no_history(&self, readable_from: Timestamp) -> bool {
        self.committed.is_none_or(|[_, commit, _]| commit <= readable_from)
    }

    /// The version head for one of the transaction's writes. `None` if the transaction has aborted.
    pub(crate) fn head(&self, txn: TxnId, deleted: bool) -> Option<VersionHead> {
        self.committed.map(|[prepare, commit, outcome]| VersionHead { prepare, commit, outcome, txn, deleted })
    }
}

/// The ended transactions that have staged writes left.
pub(crate) type Backlog = BTreeMap<TxnId, BacklogEntry>;

/// The backlog for readers. It is nearly always empty, and then costs one atomic load.
#[derive(Default)]
pub(super) struct SharedBacklog {
    is_non_empty: AtomicBool,
    backlog: RwLock<Arc<Backlog>>,
}

/// Versions that a scan has read ahead.
#[derive(Default)]
struct PrefetchedVersions {
    bytes: Vec<u8>,
    /// The offsets of each key, of its version, and of the version's end.
    offsets: Vec<[usize; 3]>,
    /// Where to continue, or `None` if there are no further versions.
    resume: Option<Bytes>,
}

impl Store {
    /// The current backlog, or `None` if it is empty.
    pub(crate) fn backlog(&self) -> Option<Arc<Backlog>> {
        self.backlog.is_non_empty.load(Ordering::Acquire).then(|| self.backlog.backlog.read().clone())
    }

    /// Publishes the backlog. Must be called after the batch that changed it is written.
    pub(crate) fn set_backlog(&self, backlog: &Backlog) {
        if !backlog.is_empty() || self.backlog.is_non_empty.load(Ordering::Acquire) {
            *self.backlog.backlog.write() = Arc::new(backlog.clone());
            self.backlog.is_non_empty.store(!backlog.is_empty(), Ordering::Release);
        }
    }

    /// The key's encoded version that is committed but not installed, if there is one.
    pub(crate) fn backlog_version(&self, backlog: &Backlog, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut version = Ok(None);
        if backlog.values().any(|backlog_entry| backlog_entry.may_contain(key)) {
            self.kv.get(Family::Staged, key, &mut |entry| version = self.to_version(backlog, entry))?;
        }
        version
    }

    /// [`Store::backlog_version`] for many keys. Returns each version with the position of its key.
    pub(crate) fn backlog_versions(
        &self,
        backlog: &Backlog,
        keys: &[&[u8]],
    ) -> Result<Vec<(usize, Vec<u8>)>, StoreError> {
        let mut versions = Vec::new();
        let may_contain = |key: &&[u8]| backlog.values().any(|backlog_entry| backlog_entry.may_contain(key));
        if let Some(first) = keys.iter().position(may_contain) {
            self.kv.get_many(Family::Staged, &keys[first..], &mut |index, entry| {
                versions
                    .extend(self.to_version(backlog, entry).transpose().map(|version| Ok((first + index, version?))));
            })?;
        }
        versions.into_iter().collect()
    }

    fn to_version(&self, backlog: &Backlog, entry: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let (txn, value) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
        Ok(backlog
            .get(&txn)
            .and_then(|backlog_entry| backlog_entry.head(txn, value.is_none()))
            .map(|head| head.encode(value)))
    }

    /// Visits the newest version of each key in a range, installed or not. May skip versions that are written during
    /// the scan, and deletions that are visible at the snapshot.
    pub(crate) fn scan_newest(
        &self,
        backlog: Option<&Backlog>,
        range: KeyRange<'_>,
        snapshot: Timestamp,
        visit: Visitor<'_>,
    ) -> Result<(), StoreError> {
        let Some(backlog) = backlog else { return self.gaps.scan(&*self.kv, range, snapshot, visit) };
        let (reverse, mut limit, mut from) = (range.reverse, PREFETCH_WRITES.0, None::<Bytes>);
        loop {
            let rest = from.as_deref().map_or(range, |from| range.split(from).1);
            let PrefetchedVersions { bytes, offsets, resume } = self.read_ahead(backlog, rest, limit)?;
            let versions = offsets.iter().map(|[key, version, end]| (&bytes[*key..*version], &bytes[*version..*end]));
            let (mut prefetched, mut flow) = (versions.peekable(), ControlFlow::Continue(()));
            let segment = resume.as_deref().map_or(rest, |resume| rest.split(resume).0);
            self.gaps.scan(&*self.kv, segment, snapshot, &mut |key, installed| {
                let is_reached = |other: &[u8]| if reverse { other >= key } else { other <= key };
                while let Some((other, version)) = prefetched.next_if(|(other, _)| is_reached(other)) {
                    flow = visit(other, version)?;
                    if flow.is_break() || other == key {
                        return Ok(flow);
                    }
                }
                flow = visit(key, installed)?;
                Ok(flow)
            })?;
            while let (ControlFlow::Continue(()), Some((key, version))) = (flow, prefetched.next()) {
                flow = visit(key, version)?;
            }
            if flow.is_break() || resume.is_none_or(|resume| range.split(from.insert(resume)).1.is_empty()) {
                return Ok(());
            }
            limit = PREFETCH_WRITES.1.min(limit * 2);
        }
    }

    /// The uninstalled versions among the first staged writes of a range.
    fn read_ahead(
        &self,
        backlog: &Backlog,
        range: KeyRange<'_>,
        limit: usize,
    ) -> Result<PrefetchedVersions, StoreError> {
        let mut prefetched = PrefetchedVersions::default();
        let clipped =
            backlog.values().filter(|backlog_entry| backlog_entry.committed.is_some()).filter_map(|backlog_entry| {
                let start = range.start.map_or(&*backlog_entry.start, |start| start.max(&backlog_entry.start));
                let end = range.end.map_or(&*backlog_entry.end, |end| end.min(&backlog_entry.end));
                (start < end).then_some((start, end))
            });
        let Some((start, end)) = clipped.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else { return Ok(prefetched) };
        let (mut visited, mut bytes) = (0, 0);
        self.kv.scan(Family::Staged, KeyRange { start: Some(start), end: Some(end), ..range }, &mut |key, entry| {
            let (txn, value) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
            if let Some(head) = backlog.get(&txn).and_then(|backlog_entry| backlog_entry.head(txn, value.is_none())) {
                let start = prefetched.bytes.len();
                prefetched.bytes.extend_from_slice(key);
                head.encode_to(value, &mut prefetched.bytes);
                prefetched.offsets.push([start, start + key.len(), prefetched.bytes.len()]);
            }
            (visited, bytes) = (visited + 1, bytes + entry.len());
            if visited < limit && bytes < PREFETCH_BYTES {
                return Ok(ControlFlow::Continue(()));
            }
            prefetched.resume = Some(resume_after(key, range.reverse));
            Ok(ControlFlow::Break(()))
        })?;
        Ok(prefetched)
    }
}

impl Batch {
    /// Stores a transaction's backlog entry, or deletes it if `None`.
    pub(crate) fn put_backlog_entry(&mut self, txn: TxnId, entry: Option<&BacklogEntry>) {
        let key = prefixed(PREFIX_BACKLOG, &record::txn_key(txn));
        match entry {
            Some(backlog_entry) => {
                self.put(Family::Meta, key, postcard::to_vec(backlog_entry).expect("it has no unserialisable parts"))
            }
            None => self.delete(Family::Meta, key),
        }
    }
}
