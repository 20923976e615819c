//! Reads rows: at a snapshot, in their newest version, or only to see whether they have changed.
//!
//! A version has three timestamps: prepare, commit, and outcome (when this set logged the transaction's outcome). It is
//! visible if its commit and outcome timestamps are at or below the snapshot. It is uncertain if its prepare timestamp
//! is at or below the snapshot, but one of the other two is above (rule 3, uncertainty interval). At a global snapshot,
//! the commit timestamp alone decides (rule 17, global read snapshots).
//!
//! `rows` has every key with a readable version. A scan therefore walks only `rows`, and looks into `history` for keys
//! whose newest version is too new. The two need no common RocksDB snapshot: a version reaches `history` in or before
//! the batch that writes the next one, so a reader that has seen the newer version also finds the older. The
//! [backlog](super::backlog) is overlaid on `rows`.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::kv::{Cursor, Family, KeyRange};
use super::page::Page;
use super::record::{self, VersionHead};
use super::staged::StagedPage;
use super::{Store, StoreError};
use crate::clock::Timestamp;
use crate::protocol::{LockedRow, RESPONSE_BYTES_MAX, ReadOp, ReadResponse, ReadResult, Span, TxnId};
use crate::traits::PushdownEngine;

/// The scans of one request share a cursor if there are at least this many.
const SHARED_CURSOR_SCANS: usize = 2;

/// A snapshot, and how to read at it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadAt {
    pub(crate) snapshot: Timestamp,
    /// The reading transaction, whose own staged writes are included.
    pub(crate) own_txn: Option<TxnId>,
    /// This is a global snapshot (rule 17, global read snapshots). A version is visible if its commit is at or below
    /// it, and nothing is uncertain.
    pub(crate) is_global: bool,
}

/// One row at a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RowAt {
    Absent,
    Value(Bytes),
    Uncertain(Timestamp),
}

pub(super) enum Visibility<'v> {
    Absent,
    Value(&'v [u8]),
    Uncertain(Timestamp),
    /// Prepared above the snapshot, so an older version applies.
    TooNew,
}

impl Visibility<'_> {
    /// The row, or `None` if an older version applies.
    fn row(&self) -> Option<RowAt> {
        match self {
            Visibility::Absent => Some(RowAt::Absent),
            Visibility::Value(value) => Some(RowAt::Value(Bytes::copy_from_slice(value))),
            Visibility::Uncertain(outcome) => Some(RowAt::Uncertain(*outcome)),
            Visibility::TooNew => None,
        }
    }
}

impl Store {
    /// Executes reads at a snapshot. The caller must check for intents.
    pub(crate) fn read(
        &self,
        at: ReadAt,
        reads: &[ReadOp],
        engine: &dyn PushdownEngine,
    ) -> Result<ReadResponse, StoreError> {
        let mut results = Vec::with_capacity(reads.len());
        let mut bytes = 0;
        // Share a cursor only without a backlog. A cursor may not see later writes, so it would miss rows that are
        // installed meanwhile.
        let scans = reads.iter().filter(|read| matches!(read, ReadOp::Scan { .. })).count();
        let mut cursor =
            (scans >= SHARED_CURSOR_SCANS && self.backlog().is_none()).then(|| self.kv.cursor(Family::Rows));
        for read in reads {
            if bytes >= RESPONSE_BYTES_MAX {
                break;
            }
            let result = match read {
                ReadOp::Get { key } => match self.row_at(at, key)? {
                    RowAt::Absent => ReadResult::Value(None),
                    RowAt::Value(value) => ReadResult::Value(Some(value)),
                    RowAt::Uncertain(outcome) => return Ok(ReadResponse::Uncertain(outcome)),
                },
                ReadOp::Scan { start, end, reverse, rows_max, bytes_max, pushdown } => {
                    let bounds = (*reverse, *rows_max, *bytes_max);
                    let page = match pushdown.as_ref().map(|pushdown| engine.begin(pushdown)) {
                        None => Page::new(bounds, None),
                        Some(Ok(pushdown)) => Page::new(bounds, Some(pushdown)),
                        Some(Err(error)) => {
                            results.push(ReadResult::Output { result: Err(error), resume: None, examined: 0 });
                            continue;
                        }
                    };
                    match self.scan_at(at, start, end, page, cursor.as_deref_mut())? {
                        Ok(result) => result,
                        Err(outcome) => return Ok(ReadResponse::Uncertain(outcome)),
                    }
                }
                ReadOp::Join(join) => match self.join_at(at, join, engine)? {
                    Ok(result) => result,
                    Err(outcome) => return Ok(ReadResponse::Uncertain(outcome)),
                },
            };
            bytes += result.bytes();
            results.push(result);
        }
        Ok(ReadResponse::Rows(results))
    }

    pub(crate) fn row_at(&self, at: ReadAt, key: &[u8]) -> Result<RowAt, StoreError> {
        if let Some(own) = at.own_txn
            && let Some((txn, value)) = self.staged(key)?
            && txn == own
        {
            return Ok(value.map_or(RowAt::Absent, RowAt::Value));
        }
        if let Some(backlog) = self.backlog()
            && let Some(version) = self.backlog_version(&backlog, key)?
            && let Some(row) = visibility(at, &version).and_then(|visible| visible.row())
        {
            return Ok(row);
        }
        self.installed_row_at(at, key)
    }

    pub(super) fn installed_row_at(&self, at: ReadAt, key: &[u8]) -> Result<RowAt, StoreError> {
        let mut visible = None;
        self.kv.get(Family::Rows, key, &mut |version| {
            visible = Some(visibility(at, version).map(|visible| visible.row()))
        })?;
        match visible {
            None => Ok(RowAt::Absent),
            Some(visible) => match visible.ok_or_else(|| self.malformed(Family::Rows))? {
                Some(row) => Ok(row),
                None => self.older_row_at(at, key),
            },
        }
    }

    pub(super) fn older_row_at(&self, at: ReadAt, key: &[u8]) -> Result<RowAt, StoreError> {
        let start = record::history_key(key, at.snapshot);
        let prefix = record::prefix_of_history_key(&start);
        let mut row = RowAt::Absent;
        let range = KeyRange { start: Some(&start), end: None, reverse: false };
        self.kv.scan(Family::History, range, &mut |entry, value| {
            if !entry.starts_with(prefix) {
                return Ok(ControlFlow::Break(()));
            }
            if record::superseded_at(value).ok_or_else(|| self.malformed(Family::History))? <= at.snapshot {
                // A later version is visible but was not found. It was a deletion that compaction has dropped.
                return Ok(ControlFlow::Break(()));
            }
            let visible = record::history_version(value).and_then(|version| visibility(at, version));
            match visible.ok_or_else(|| self.malformed(Family::History))?.row() {
                Some(found) => {
                    row = found;
                    Ok(ControlFlow::Break(()))
                }
                None => Ok(ControlFlow::Continue(())),
            }
        })?;
        Ok(row)
    }

    /// Reads a page of a range. The inner `Err` is the outcome timestamp of an uncertain version.
    pub(super) fn scan_at(
        &self,
        at: ReadAt,
        start: &Bytes,
        end: &Bytes,
        mut page: Page<'_>,
        cursor: Option<&mut (dyn Cursor + '_)>,
    ) -> Result<Result<ReadResult, Timestamp>, StoreError> {
        let own = match at.own_txn {
            Some(own) if start < end => self.staged_page(own, start, end, &page)?,
            _ => StagedPage::default(),
        };
        // If only some of the transaction's staged writes were fetched, end the scan where that fetch stopped.
        // Otherwise the page could miss the later ones.
        let (start, end) = match (&own.resume, page.reverse) {
            (Some(resume), false) => (start, resume),
            (Some(resume), true) => (resume, end),
            (None, _) => (start, end),
        };
        // A slice is cheap to check for each row. `Peekable::next_if` would move its item out and back.
        let mut own_rows = own.rows.as_slice();
        let mut uncertain = None;
        if start < end {
            let range = KeyRange { start: Some(start), end: Some(end), reverse: page.reverse };
            let backlog = self.backlog();
            let cursor = cursor.filter(|_| backlog.is_none());
            // If the newest version is in the backlog, the previous one is still in `rows`.
            let read_older = if backlog.is_some() { Self::installed_row_at } else { Self::older_row_at };
            let mut visit = |key: &[u8], version: &[u8]| {
                while let [(own_key, value), later @ ..] = own_rows
                    && !page.precedes(key, own_key)
                {
                    own_rows = later;
                    let flow = page.push(own_key, value.as_deref());
                    if flow.is_break() || own_key == key {
                        return Ok(flow);
                    }
                }
                if page.end_if_timed_out(key) {
                    return Ok(ControlFlow::Break(()));
                }
                match visibility(at, version).ok_or_else(|| self.malformed(Family::Rows))? {
                    Visibility::Absent => Ok(ControlFlow::Continue(())),
                    Visibility::Value(value) => Ok(page.push(key, Some(value))),
                    Visibility::Uncertain(outcome) => {
                        uncertain = Some(outcome);
                        Ok(ControlFlow::Break(()))
                    }
                    Visibility::TooNew => match read_older(self, at, key)? {
                        RowAt::Absent => Ok(ControlFlow::Continue(())),
                        RowAt::Value(value) => Ok(page.push(key, Some(&value))),
                        RowAt::Uncertain(outcome) => {
                            uncertain = Some(outcome);
                            Ok(ControlFlow::Break(()))
                        }
                    },
                }
            };
            match cursor {
                Some(cursor) => self.gaps.scan_with(&*self.kv, cursor, range, at.snapshot, &mut visit)?,
                None => self.scan_newest(backlog.as_deref(), range, at.snapshot, &mut visit)?,
            }
        }
        if let Some(outcome) = uncertain {
            return Ok(Err(outcome));
        }
        // Add the remaining own writes. Those that do not fit are read with the next page.
        for (key, value) in own_rows {
            if page.is_full() || page.push(key, value.as_deref()).is_break() {
                break;
            }
        }
        Ok(Ok(page.finish(own.resume)))
    }

    /// The newest committed value of a key.
    pub(crate) fn newest(&self, key: &[u8]) -> Result<LockedRow, StoreError> {
        let mut found = None;
        self.version(key, &mut |version| {
            found = Some(VersionHead::split(version).map(|(head, value)| LockedRow {
                value: (!head.deleted).then(|| Bytes::copy_from_slice(value)),
                changed_at: head.changed_at(),
                committed_at: head.commit,
                writer: Some(head.txn),
            }));
        })?;
        match found {
            None => {
                Ok(LockedRow { value: None, changed_at: Timestamp::ZERO, committed_at: Timestamp::ZERO, writer: None })
            }
            Some(row) => row.ok_or_else(|| self.malformed(Family::Rows)),
        }
    }

    /// The newest version of a key, deleted or not.
    pub(crate) fn newest_head(&self, key: &[u8]) -> Result<Option<VersionHead>, StoreError> {
        let mut head = None;
        self.version(key, &mut |version| head = Some(VersionHead::decode(version)))?;
        head.map(|head| head.ok_or_else(|| self.malformed(Family::Rows))).transpose()
    }

    /// Whether any version of the key that has committed after `since` is a deletion.
    pub(crate) fn is_deleted_since(&self, key: &[u8], since: Timestamp) -> Result<bool, StoreError> {
        let is_later_deletion = |head: &VersionHead| head.deleted && head.commit > since;
        match self.newest_head(key)? {
            Some(newest) if is_later_deletion(&newest) => return Ok(true),
            Some(newest) if newest.commit > since => {}
            _ => return Ok(false),
        }
        // If the newest version is in the backlog, the previous one is still in `rows`.
        let mut found = false;
        self.kv.get(Family::Rows, key, &mut |version| {
            found = VersionHead::decode(version).is_some_and(|head| is_later_deletion(&head));
        })?;
        let start = record::history_key(key, Timestamp(u64::MAX));
        let range = KeyRange { start: Some(&start), end: None, reverse: false };
        self.kv.scan(Family::History, range, &mut |entry, value| {
            if found || !entry.starts_with(record::prefix_of_history_key(&start)) {
                return Ok(ControlFlow::Break(()));
            }
            let head = record::history_version(value).and_then(VersionHead::decode);
            let head = head.ok_or_else(|| self.malformed(Family::History))?;
            found = is_later_deletion(&head);
            Ok(if head.commit > since { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(found)
    }

    /// Whether there is a row under each of the keys.
    pub(crate) fn exist(&self, keys: &[&[u8]]) -> Result<Vec<bool>, StoreError> {
        let uninstalled = self.backlog().map_or(Ok(Vec::new()), |backlog| self.backlog_versions(&backlog, keys))?;
        let mut exist = vec![Some(false); keys.len()];
        let mut note = |i: usize, version: &[u8]| exist[i] = VersionHead::decode(version).map(|head| !head.deleted);
        self.kv.get_many(Family::Rows, keys, &mut note)?;
        uninstalled.iter().for_each(|(i, version)| note(*i, version));
        exist.into_iter().map(|exists| exists.ok_or_else(|| self.malformed(Family::Rows))).collect()
    }

    /// A key in the span that has a version newer than the snapshot, and its writer.
    pub(crate) fn changed_since(&self, span: &Span, snapshot: Timestamp) -> Result<Option<(Bytes, TxnId)>, StoreError> {
        let Some(end) = &span.end else {
            let head = self.newest_head(&span.start)?;
            return Ok(head.filter(|head| head.changed_at() > snapshot).map(|head| (span.start.clone(), head.txn)));
        };
        let mut found = None;
        if span.start < *end {
            let range = KeyRange { start: Some(&span.start), end: Some(end), reverse: false };
            self.scan_newest(self.backlog().as_deref(), range, snapshot, &mut |key, version| {
                let head = VersionHead::decode(version).ok_or_else(|| self.malformed(Family::Rows))?;
                if head.changed_at() > snapshot {
                    found = Some((Bytes::copy_from_slice(key), head.txn));
                    return Ok(ControlFlow::Break(()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(found)
    }
}

/// The visibility of an encoded version at a snapshot. `None` if the version is malformed.
#[inline]
pub(super) fn visibility(at: ReadAt, version: &[u8]) -> Option<Visibility<'_>> {
    let (head, value) = VersionHead::split(version)?;
    if head.prepare > at.snapshot {
        return Some(Visibility::TooNew);
    }
    if head.changed_at() > at.snapshot {
        if !at.is_global {
            return Some(Visibility::Uncertain(head.changed_at()));
        }
        if head.commit > at.snapshot {
            return Some(Visibility::TooNew);
        }
    }
    Some(if head.deleted { Visibility::Absent } else { Visibility::Value(value) })
}
