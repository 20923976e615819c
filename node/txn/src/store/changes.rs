//! Finds the rows that differ between two readable epochs, one page at a time.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::kv::{Family, KeyRange};
use super::record::VersionHead;
use super::versions::{ReadAt, RowAt};
use super::{Store, StoreError};
use crate::clock::Timestamp;
use crate::protocol::{Change, ChangePage, next_key};

/// A page ends at this many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// A page also ends after this much work, so that it does not occupy a thread for long. Visiting a row costs 1.
const PAGE_WORK: usize = 1 << 16;
/// The work of looking up a row's older versions.
const LOOKUP_COST: usize = 32;

/// Builds one page of the changes between two epochs.
pub(crate) struct EpochDiff<'a> {
    store: &'a Store,
    since: Option<Timestamp>,
    until: Timestamp,
    page: ChangePage,
    bytes: usize,
    work: usize,
}

static COMPARED_ROWS: AtomicU64 = AtomicU64::new(0);

/// The number of rows that all comparisons of this process have read.
pub fn compared_rows() -> u64 {
    COMPARED_ROWS.load(Ordering::Relaxed)
}

impl<'a> EpochDiff<'a> {
    /// Compares the epoch `until` with the earlier epoch `since`, or with an empty database.
    pub(crate) fn new(store: &'a Store, since: Option<Timestamp>, until: Timestamp) -> Self {
        EpochDiff { store, since, until, page: ChangePage::default(), bytes: 0, work: 0 }
    }

    /// Compares all rows of `[start, end)`.
    pub(crate) fn scan(mut self, start: &[u8], end: &[u8]) -> Result<ChangePage, StoreError> {
        let store = self.store;
        let range = KeyRange { start: Some(start), end: Some(end), reverse: false };
        store.scan_newest(store.backlog().as_deref(), range, Timestamp::ZERO, &mut |key, version| {
            let (head, value) = VersionHead::split(version).ok_or_else(|| store.malformed(Family::Rows))?;
            match self.since {
                Some(since) if head.commit <= since => {}
                None if head.commit <= self.until && head.deleted => {}
                None if head.commit <= self.until => self.push(key, Bytes::copy_from_slice(value), false),
                _ => self.compare_key(key)?,
            }
            Ok(self.count_row(key))
        })?;
        Ok(self.page)
    }

    /// Compares only these ascending keys. If all of them fit into the page, the next page starts at `rest`.
    pub(crate) fn compare_keys(mut self, keys: &[Bytes], rest: Option<Bytes>) -> Result<ChangePage, StoreError> {
        for key in keys {
            self.compare_key(key)?;
            if self.count_row(key).is_break() {
                break;
            }
        }
        Ok(ChangePage { changes: self.page.changes, resume: self.page.resume.or(rest) })
    }

    fn compare_key(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.work += LOOKUP_COST;
        let value_at = |snapshot| match self.store.row_at(ReadAt { snapshot, own_txn: None, is_global: true }, key)? {
            RowAt::Value(value) => Ok(Some(value)),
            RowAt::Absent | RowAt::Uncertain(_) => Ok(None),
        };
        match (self.since.map_or(Ok(None), value_at)?, value_at(self.until)?) {
            (before, Some(after)) if before.as_ref() != Some(&after) => self.push(key, after, false),
            (Some(before), None) => self.push(key, before, true),
            _ => {}
        }
        Ok(())
    }

    fn push(&mut self, key: &[u8], value: Bytes, deleted: bool) {
        self.bytes += key.len() + value.len();
        self.page.changes.push(Change { key: Bytes::copy_from_slice(key), value, deleted });
    }

    fn count_row(&mut self, key: &[u8]) -> ControlFlow<()> {
        self.work += 1;
        COMPARED_ROWS.fetch_add(1, Ordering::Relaxed);
        if self.bytes < PAGE_BYTES && self.work < PAGE_WORK {
            return ControlFlow::Continue(());
        }
        self.page.resume = Some(next_key(key));
        ControlFlow::Break(())
    }
}
