//! Staged writes of transactions that have ended, until they are installed or dropped; and the newest versions of rows as they are with these (rule 24).
//!
//! A staged write of a transaction that is committed *is* the newest version of its key, and what `rows` has is the one before. Nothing else is written to the key
//! before it is installed. Installing moves it to `rows` in one batch, so whoever looks into `staged` first and then into `rows` misses nothing.
//!
//! A transaction is in the [`Backlog`] before anybody is told of its outcome, and until after its last write has left `staged`. So the backlog is taken first:
//! an entry whose transaction it lacks was not committed then.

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

/// A scan reads so many staged writes ahead at first, since most want few rows, and twice as many each time up to the most.
const PREFETCH_WRITES: (usize, usize) = (16, 2048);
const PREFETCH_BYTES: usize = 1 << 20;

/// What is left of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BacklogEntry {
    /// Its staged writes lie from this key on.
    pub(crate) start: Bytes,
    /// And before this one.
    pub(crate) end: Bytes,
    /// When it was prepared, committed, and its outcome applied; `None` if it is aborted.
    pub(crate) committed: Option<[Timestamp; 3]>,
}

impl BacklogEntry {
    pub(crate) fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        self.start < end && start < self.end
    }

    /// Whether a version of the key may be in it.
    fn may_contain(&self, key: &[u8]) -> bool {
        self.committed.is_some() && self.start <= key && key < self.end
    }

    /// Whether nobody can read the versions that it supersedes, if nothing before `readable_from` can be read.
    pub(crate) fn needs_no_history(&self, readable_from: Timestamp) -> bool {
        self.committed.is_none_or(|[_, commit, _]| commit <= readable_from)
    }

    /// The head of the version that a staged write of it is.
    pub(crate) fn head(&self, txn: TxnId, deleted: bool) -> Option<VersionHead> {
        self.committed.map(|[prepare, commit, outcome]| VersionHead { prepare, commit, outcome, txn, deleted })
    }
}

/// The transactions that have left something.
pub(crate) type Backlog = BTreeMap<TxnId, BacklogEntry>;

/// The backlog as readers find it. Nearly always it is empty, and costs them one load.
#[derive(Default)]
pub(super) struct SharedBacklog {
    is_non_empty: AtomicBool,
    backlog: RwLock<Arc<Backlog>>,
}

/// Versions that a scan has read ahead.
#[derive(Default)]
struct PrefetchedVersions {
    bytes: Vec<u8>,
    /// Where each key begins, where its version does, and where that ends.
    offsets: Vec<[usize; 3]>,
    /// Where it goes on, unless these are all.
    resume: Option<Bytes>,
}

impl Store {
    /// `None` if it is empty.
    pub(crate) fn backlog(&self) -> Option<Arc<Backlog>> {
        self.backlog.is_non_empty.load(Ordering::Acquire).then(|| self.backlog.backlog.read().clone())
    }

    /// To be called when the batch is written that has changed it.
    pub(crate) fn set_backlog(&self, backlog: &Backlog) {
        if !backlog.is_empty() || self.backlog.is_non_empty.load(Ordering::Acquire) {
            *self.backlog.backlog.write() = Arc::new(backlog.clone());
            self.backlog.is_non_empty.store(!backlog.is_empty(), Ordering::Release);
        }
    }

    /// The version of a key that is committed and not installed, encoded.
    pub(crate) fn backlog_version(&self, backlog: &Backlog, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let mut version = Ok(None);
        if backlog.values().any(|backlog_entry| backlog_entry.may_contain(key)) {
            self.kv.get(Family::Staged, key, &mut |entry| version = self.version_of(backlog, entry))?;
        }
        version
    }

    /// [`Store::backlog_version`] for many keys: the places of those that have one, each with it.
    pub(crate) fn backlog_versions(
        &self,
        backlog: &Backlog,
        keys: &[&[u8]],
    ) -> Result<Vec<(usize, Vec<u8>)>, StoreError> {
        let mut versions = Vec::new();
        let may_have = |key: &&[u8]| backlog.values().any(|backlog_entry| backlog_entry.may_contain(key));
        if let Some(first) = keys.iter().position(may_have) {
            self.kv.get_many(Family::Staged, &keys[first..], &mut |at, entry| {
                versions.extend(self.version_of(backlog, entry).transpose().map(|version| Ok((first + at, version?))));
            })?;
        }
        versions.into_iter().collect()
    }

    fn version_of(&self, backlog: &Backlog, entry: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let (txn, value) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
        Ok(backlog
            .get(&txn)
            .and_then(|backlog_entry| backlog_entry.head(txn, value.is_none()))
            .map(|head| head.encode(value)))
    }

    /// Visits the newest version of each key of a range, installed or not. One that comes meanwhile may or may not be seen, and so may a deletion
    /// that is visible at the snapshot.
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
            let PrefetchedVersions { bytes, offsets: places, resume } = self.read_ahead(backlog, rest, limit)?;
            let versions = places.iter().map(|[key, version, end]| (&bytes[*key..*version], &bytes[*version..*end]));
            let (mut ahead, mut flow) = (versions.peekable(), ControlFlow::Continue(()));
            let segment = resume.as_deref().map_or(rest, |resume| rest.split(resume).0);
            self.gaps.scan(&*self.kv, segment, snapshot, &mut |key, installed| {
                let is_due = |other: &[u8]| if reverse { other >= key } else { other <= key };
                while let Some((other, version)) = ahead.next_if(|(other, _)| is_due(other)) {
                    flow = visit(other, version)?;
                    if flow.is_break() || other == key {
                        return Ok(flow);
                    }
                }
                flow = visit(key, installed)?;
                Ok(flow)
            })?;
            while let (ControlFlow::Continue(()), Some((key, version))) = (flow, ahead.next()) {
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
        let mut ahead = PrefetchedVersions::default();
        let clipped =
            backlog.values().filter(|backlog_entry| backlog_entry.committed.is_some()).filter_map(|backlog_entry| {
                let start = range.start.map_or(&*backlog_entry.start, |start| start.max(&backlog_entry.start));
                let end = range.end.map_or(&*backlog_entry.end, |end| end.min(&backlog_entry.end));
                (start < end).then_some((start, end))
            });
        let Some((start, end)) = clipped.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))) else { return Ok(ahead) };
        let (mut visited, mut bytes) = (0, 0);
        self.kv.scan(Family::Staged, KeyRange { start: Some(start), end: Some(end), ..range }, &mut |key, entry| {
            let (txn, value) = record::decode_staged(entry).map_err(|_| self.malformed(Family::Staged))?;
            if let Some(head) = backlog.get(&txn).and_then(|backlog_entry| backlog_entry.head(txn, value.is_none())) {
                let start = ahead.bytes.len();
                ahead.bytes.extend_from_slice(key);
                head.encode_to(value, &mut ahead.bytes);
                ahead.offsets.push([start, start + key.len(), ahead.bytes.len()]);
            }
            (visited, bytes) = (visited + 1, bytes + entry.len());
            if visited < limit && bytes < PREFETCH_BYTES {
                return Ok(ControlFlow::Continue(()));
            }
            ahead.resume = Some(resume_after(key, range.reverse));
            Ok(ControlFlow::Break(()))
        })?;
        Ok(ahead)
    }
}

impl Batch {
    /// `None`: nothing is left of it.
    pub(crate) fn put_backlog_entry(&mut self, txn: TxnId, leftover: Option<&BacklogEntry>) {
        let key = prefixed(PREFIX_BACKLOG, &record::txn_key(txn));
        match leftover {
            Some(backlog_entry) => {
                self.put(Family::Meta, key, postcard::to_stdvec(backlog_entry).expect("it has no unserialisable parts"))
            }
            None => self.delete(Family::Meta, key),
        }
    }
}
