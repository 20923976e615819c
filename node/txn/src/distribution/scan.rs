//! Scans an extent for the mover, in one set or in several at once.
//!
//! Each page has its own snapshot, taken after the page was requested, so concurrent writes cannot fail a long scan.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::try_join_all;

use super::mover::Mover;
use super::rows::with_retries;
use crate::clock::Timestamp;
use crate::coordinator::{Options, ScanRange, TxnError};
use crate::protocol::SetId;

/// The limits of a scanned page, and so of the rows that the mover locks at once.
pub(super) const PAGE_ROWS: u32 = 1024;
pub(super) const PAGE_BYTES: u32 = 512 << 10;

pub(super) fn scan_range((start, end): (Bytes, Bytes)) -> ScanRange {
    ScanRange {
        start,
        end,
        reverse: false,
        rows_max: PAGE_ROWS,
        bytes_max: PAGE_BYTES,
        pushdown: None,
        predicate: None,
    }
}

/// The keys `[start, end)`.
pub(super) type KeyRange = (Bytes, Bytes);

pub(super) struct ScannedPage {
    pub(super) rows: Vec<(Bytes, Bytes)>,
    snapshot: Timestamp,
}

/// Scans an extent in one set.
pub(super) struct RowScanner<'a> {
    mover: &'a Mover<'a>,
    set: SetId,
    remaining: Option<ScanRange>,
}

impl<'a> RowScanner<'a> {
    pub(super) fn new(mover: &'a Mover<'a>, set: SetId, range: &KeyRange) -> Self {
        RowScanner { mover, set, remaining: Some(scan_range(range.clone())) }
    }

    pub(super) async fn next(&mut self) -> Result<Option<ScannedPage>, TxnError> {
        let Some(range) = self.remaining.take() else { return Ok(None) };
        let page = with_retries(self.mover.schema, || async {
            let mut reader = self.mover.coordinator.begin(Options::default());
            let page = reader.scan(self.set, &range).await?;
            let snapshot = reader.snapshot().unwrap_or(Timestamp::ZERO);
            reader.commit().await.map(|_| (page, snapshot))
        });
        let (page, snapshot) = page.await?;
        self.remaining = page.resume.map(|start| ScanRange { start, ..range });
        Ok(Some(ScannedPage { rows: page.rows, snapshot }))
    }

    /// The first key that has not been scanned, unless the scan has ended.
    pub(super) fn position(&self) -> Option<&Bytes> {
        self.remaining.as_ref().map(|range| &range.start)
    }
}

/// A row, with the set and the snapshot in which it was found.
pub(super) struct ScannedRow {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) set: SetId,
    pub(super) snapshot: Timestamp,
}

/// One set of a [`MergedScanner`]. It buffers at most two pages.
struct Source<'a> {
    scanner: RowScanner<'a>,
    rows: VecDeque<ScannedRow>,
    /// Where the newest buffered page begins.
    page_start: Bytes,
}

impl Source<'_> {
    /// Reads the next page, if the rows before the newest page have all been returned.
    async fn refill(&mut self) -> Result<(), TxnError> {
        if self.rows.front().is_some_and(|row| row.key < self.page_start) {
            return Ok(());
        }
        let Some(start) = self.scanner.position().cloned() else { return Ok(()) };
        let Some(ScannedPage { rows, snapshot }) = self.scanner.next().await? else { return Ok(()) };
        let set = self.scanner.set;
        self.rows.extend(rows.into_iter().map(|(key, value)| ScannedRow { key, value, set, snapshot }));
        self.page_start = start;
        Ok(())
    }
}

/// Scans an extent in several sets in parallel, and returns their rows in one ascending order.
pub(super) struct MergedScanner<'a> {
    sources: Vec<Source<'a>>,
}

impl<'a> MergedScanner<'a> {
    pub(super) fn new(mover: &'a Mover<'a>, sets: &[SetId], range: &KeyRange) -> Self {
        let source = |set: &SetId| Source {
            scanner: RowScanner::new(mover, *set, range),
            rows: VecDeque::new(),
            page_start: range.0.clone(),
        };
        MergedScanner { sources: sets.iter().map(source).collect() }
    }

    /// The key up to which every set has been scanned, unless the scan has ended.
    pub(super) fn position(&self) -> Option<&Bytes> {
        self.sources.iter().filter_map(|source| source.scanner.position()).min()
    }

    /// The next rows, which may be none, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<ScannedRow>>, TxnError> {
        if self.position().is_none() {
            return Ok(None);
        }
        try_join_all(self.sources.iter_mut().map(Source::refill)).await?;
        // The set that limits the position is left empty, and so is refilled next.
        let end = self.position().cloned();
        let mut rows = Vec::new();
        for source in &mut self.sources {
            let count = source.rows.partition_point(|row| end.as_ref().is_none_or(|end| row.key < *end));
            rows.extend(source.rows.drain(..count));
        }
        // A stable sort merges the sorted runs.
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(Some(rows))
    }
}
