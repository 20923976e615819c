//! Reads a page of a join: a scan whose pushdown plan looks up rows in other ranges of the store.
//!
//! Lookups see the same snapshot as the scan. If one meets an uncertain version or an error, so does the whole page,
//! whatever the plan makes of the failed lookup.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::kv::{Cursor, Family, KeyRange};
use super::page::Page;
use super::versions::{ReadAt, RowAt, Visibility, visibility};
use super::{Store, StoreError};
use crate::clock::Timestamp;
use crate::protocol::{JoinRead, ReadResult};
use crate::traits::{JoinedRows, PushdownEngine, PushdownRunner};

/// A page ends once its lookups have visited this many entries.
const ENTRIES_MAX: usize = 65_536;
/// A lookup that has its match steps over this many more entries. If it reaches its end, the next one needs no seek.
const SKIPPED_MAX: usize = 8;

/// The joined ranges of one page.
struct Lookups<'a> {
    store: &'a Store,
    at: ReadAt,
    ranges: &'a [(Bytes, Bytes)],
    /// One for each range. There are none if the store had a backlog, whose installation a cursor could miss.
    cursors: Vec<Box<dyn Cursor + 'a>>,
    prefix_end: Vec<u8>,
    entries: usize,
    rows: u32,
    failure: Option<Result<Timestamp, StoreError>>,
}

impl Lookups<'_> {
    /// Returns the outcome timestamp of an uncertain version, if it meets one.
    fn read(
        &mut self,
        number: usize,
        prefix: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<Option<Timestamp>, StoreError> {
        let Lookups { store, at, ranges, cursors, prefix_end, entries, rows, .. } = self;
        let (start, end) = &ranges[number];
        let start = prefix.max(start);
        let end = end_of_prefix(prefix, prefix_end).map_or(&end[..], |after| after.min(end));
        if start >= end {
            return Ok(None);
        }
        let backlog = if cursors.is_empty() { store.backlog() } else { None };
        // If the newest version is in the backlog, the previous one is still in `rows`.
        let read_older = if backlog.is_some() { Store::installed_row_at } else { Store::older_row_at };
        let (mut uncertain, mut skipped) = (None, None);
        let mut visit_version = |key: &[u8], version: &[u8]| {
            *entries += 1;
            if let Some(skipped) = &mut skipped {
                *skipped += 1;
                return Ok(if *skipped < SKIPPED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) });
            }
            let row = match visibility(*at, version).ok_or_else(|| store.malformed(Family::Rows))? {
                Visibility::Value(value) => {
                    (*rows, skipped) = (rows.saturating_add(1), visit(value).is_break().then_some(0));
                    return Ok(ControlFlow::Continue(()));
                }
                Visibility::Absent => RowAt::Absent,
                Visibility::Uncertain(outcome) => RowAt::Uncertain(outcome),
                Visibility::TooNew => read_older(store, *at, key)?,
            };
            match row {
                RowAt::Absent => {}
                RowAt::Value(value) => {
                    (*rows, skipped) = (rows.saturating_add(1), visit(&value).is_break().then_some(0))
                }
                RowAt::Uncertain(outcome) => uncertain = Some(outcome),
            }
            Ok(if uncertain.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let range = KeyRange { start: Some(start), end: Some(end), reverse: false };
        match cursors.get_mut(number) {
            Some(cursor) => store.gaps.scan_with(&*store.kv, &mut **cursor, range, at.snapshot, &mut visit_version)?,
            None => store.scan_newest(backlog.as_deref(), range, at.snapshot, &mut visit_version)?,
        }
        Ok(uncertain)
    }
}

/// The first key after all that begin with `prefix`, built in `buffer`. `None` if there is no such key.
fn end_of_prefix<'b>(prefix: &[u8], buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    prefix[..=last].clone_into(buffer);
    buffer[last] += 1;
    Some(buffer)
}

impl JoinedRows for Lookups<'_> {
    fn look_up(&mut self, range: usize, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> bool {
        if range >= self.ranges.len() {
            return false;
        }
        if self.failure.is_none() {
            self.failure = self.read(range, prefix, visit).transpose();
        }
        self.failure.is_none()
    }
}

/// A running plan together with its lookups.
struct JoinRunner<'l, 'a> {
    runner: Box<dyn PushdownRunner>,
    lookups: &'l mut Lookups<'a>,
}

impl PushdownRunner for JoinRunner<'_, '_> {
    #[inline]
    fn push_row(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Bytes> {
        let is_full = self.runner.push_driving_row(key, value, self.lookups)?;
        Ok(is_full || self.lookups.entries >= ENTRIES_MAX)
    }

    fn finish(self: Box<Self>) -> Result<Bytes, Bytes> {
        self.runner.finish()
    }
}

impl Store {
    /// Reads a page of a join. The inner `Err` is the outcome timestamp of an uncertain version.
    pub(super) fn join_at(
        &self,
        at: ReadAt,
        join: &JoinRead,
        engine: &dyn PushdownEngine,
    ) -> Result<Result<ReadResult, Timestamp>, StoreError> {
        let runner = match engine.begin(&join.plan) {
            Ok(runner) => runner,
            Err(error) => return Ok(Ok(ReadResult::Output { result: Err(error), resume: None, examined: 0 })),
        };
        let (at, ranges) = (ReadAt { own_txn: None, ..at }, &join.joined[..]);
        let cursors = if self.backlog().is_none() { ranges.len() } else { 0 };
        let cursors = Vec::from_iter((0..cursors).map(|_| self.kv.cursor(Family::Rows)));
        let mut lookups =
            Lookups { store: self, at, ranges, cursors, prefix_end: Vec::new(), entries: 0, rows: 0, failure: None };
        let runner = Box::new(JoinRunner { runner, lookups: &mut lookups });
        let page = Page::new((false, join.rows_max, join.bytes_max), Some(runner));
        let mut result = self.scan_at(at, &join.start, &join.end, page, None)?;
        if let Ok(ReadResult::Output { examined, .. }) = &mut result {
            *examined = examined.saturating_add(lookups.rows);
        }
        lookups.failure.map_or(Ok(result), |failure| failure.map(Err))
    }
}
