//! Scans over replica sets, a page at a time: one set after the other, or all merged in key order.
//!
//! Either way, a long scan has the next pages of its sets, or of parts of its only set, read ahead in parallel. That
//! does not change its result.

mod merged;
mod progress;
mod ranges;
mod splits;

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_levels::Feature;
use quorate_sql::error::Error;
use quorate_sql::pushdown_plan;
use quorate_sql::storage::{JoinedRange, Placement, Scan, ScanCursor, ScanPage, StoredRow};
use quorate_txn::coordinator::{self, ReadAhead, ReadAheadExtent, ScanPushdown, ScanRange, SetReads};
use quorate_txn::protocol::SetId;

use super::SessionTransaction;
use crate::database::errors::map_changed_error;
use merged::SetPage;
pub(super) use progress::OpenScans;
use progress::ScanProgress;

/// Bounds of one page of a scan.
const PAGE_ROWS: u32 = 4096;
const PAGE_BYTES: u32 = 1 << 20;
/// Bounds of a pushdown plan's input for one page.
const PUSHDOWN_ROWS: u32 = 65_536;
const PUSHDOWN_BYTES: u32 = 16 << 20;
/// The first page is short, because nothing is read in parallel with it.
const FIRST_PUSHDOWN_ROWS: u32 = 4096;
/// An unordered scan reads ahead in this many sets at a time.
const SETS_AHEAD: usize = 16;
/// The minimum number of rows in a page that is filtered by slot.
const FILTERED_ROWS_MIN: u32 = 64;

impl SessionTransaction {
    /// The request for a set's page of `[start, end)`.
    fn page_request(&self, set: SetId, (start, end): (Bytes, Bytes), scan: &Scan, is_first: bool) -> SetReads {
        let wanted = scan.limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(PAGE_ROWS);
        let filters_slots = self.filters_slots(set, scan.placement);
        let plan = match &scan.pushdown {
            Some(plan) if filters_slots => self.with_slot_mask(set, &scan.range.start, plan),
            plan => plan.clone(),
        };
        let range = ScanRange {
            start,
            end,
            reverse: scan.reverse,
            rows_max: wanted.clamp(if filters_slots { FILTERED_ROWS_MIN } else { 1 }, PAGE_ROWS),
            bytes_max: PAGE_BYTES,
            pushdown: plan.map(|plan| ScanPushdown {
                plan,
                rows_max: if is_first { FIRST_PUSHDOWN_ROWS } else { PUSHDOWN_ROWS },
                bytes_max: PUSHDOWN_BYTES,
                joined: scan.joined.as_ref().map(|joined| joined.iter().map(joined_range).collect()),
            }),
            predicate: scan.condition.clone(),
        };
        SetReads { set, keys: Vec::new(), ranges: vec![range] }
    }

    /// Whether a scan has proved to be long enough for read-ahead. The engine raises a limit with every page.
    /// A transaction that may hold locks must not wait for threads of low priority.
    fn reads_ahead(&self, scan: &Scan, progress: &ScanProgress) -> bool {
        progress.had_full_page
            && scan.limit.is_none_or(|limit| limit > PAGE_ROWS.into())
            && !self.statement.partial.allowed
            && self.wrote_to.is_empty()
            && self.tables.locked_rows.is_empty()
    }

    fn start_read_ahead(&mut self, scan: &Scan, ahead: &mut ReadAhead, batch: &[SetReads], extent: ReadAheadExtent) {
        let view = self.weak.as_mut().filter(|_| scan.client).map(|weak| &mut weak.read_view.view);
        self.txn.start_read_ahead(view, ahead, batch, extent);
    }

    /// Reads a page in each set of the batch, in parallel.
    async fn scan_sets(
        &mut self,
        mut batch: Vec<SetReads>,
        scan: &Scan,
        progress: &mut ScanProgress,
    ) -> Result<Vec<coordinator::Page>, Error> {
        let sets: Vec<SetId> = batch.iter().map(|reads| reads.set).collect();
        if self.reads_ahead(scan, progress) {
            let view = self.weak.as_mut().filter(|_| scan.client).map(|weak| &mut weak.read_view.view);
            Box::pin(self.txn.await_read_ahead(view, &mut progress.ahead, &batch)).await;
        } else {
            progress.ahead = ReadAhead::default();
        }
        // In a short scan, the further round trips would cost more than the rows. A merge of several sets keeps only
        // what precedes the end of its shortest page.
        let shortens = progress.had_full_page && batch.len() == 1;
        let mut shorten = |reads: &mut SetReads| self.txn.end_before_own_write(reads.set, &mut reads.ranges[0]);
        let rests = if shortens { Vec::from_iter(batch.iter_mut().map(&mut shorten)) } else { Vec::new() };
        let mut rests = rests.into_iter();
        let results = self.read_batch(batch, scan.client && self.weak.is_some()).await?;
        let mut pages = Vec::with_capacity(sets.len());
        for (&set, mut results) in sets.iter().zip(results) {
            let mut page = results.pages.pop().ok_or_else(|| Error::internal("a scan returned no page"))?;
            let rest = rests.next().flatten().filter(|_| !matches!(page.output, Some(Err(_))));
            page.resume = page.resume.or(rest);
            if self.filters_slots(set, scan.placement) {
                page.rows = self.filter_owned_rows(set, page.rows)?;
            }
            progress.had_full_page |= page.resume.is_some();
            pages.push(page);
        }
        Ok(pages)
    }

    /// Whether a scan of the set may find rows that must be dropped, because their slots are moving or closed.
    fn filters_slots(&self, set: SetId, placement: Placement) -> bool {
        placement != Placement::Duplicate && self.may_hold_unowned_rows(set)
    }

    /// See [`quorate_sql::storage::Transaction::can_join`].
    pub(super) fn can_join_at_replicas(&self, ranges: &[Range<Bytes>]) -> bool {
        self.database.feature_level() >= Feature::JoinPushdown.level()
            && !self.statement.partial.allowed
            && !self.catalog_snapshot.sets_from(0).any(|set| self.may_hold_unowned_rows(set))
            && !ranges.iter().any(|range| self.txn.has_written_in(&range.start, &range.end))
    }

    /// An unordered scan: one set after the other, unless it is short.
    ///
    /// The cursor names the map's routing (8 bytes), the set (4) and the position in it. A cursor from a transaction
    /// with another map starts over, since unseen rows may have moved behind it.
    pub(super) async fn scan_sequentially(
        &mut self,
        sets: &[SetId],
        scan: &Scan,
        from: Option<ScanCursor>,
    ) -> Result<ScanPage, Error> {
        if scan.joined.is_some() && sets.iter().any(|set| self.filters_slots(*set, scan.placement)) {
            // The transaction has adopted a newer map since the join began.
            return Err(map_changed_error());
        }
        if scan.short && sets.len() > 1 {
            // The outputs of an unordered pushdown plan cannot be merged, and a few rows are cheap to send as they are.
            return self.scan_merged(sets, &Scan { pushdown: None, ..scan.clone() }, from).await;
        }
        let (mut progress, is_first) = (self.scans.resume(from.as_ref()), from.is_none());
        let (routing, mut at, mut position) = (self.catalog_snapshot.map.routing_version, 0, None);
        if let Some(ScanCursor(mut cursor)) = from
            && cursor.try_get_u64() == Ok(routing)
            && let Ok(set) = cursor.try_get_u32()
        {
            // A scan of duplicated rows can continue in any set.
            let is_anywhere = scan.placement == Placement::Duplicate;
            at = if is_anywhere { 0 } else { sets.partition_point(|other| *other < set) };
            position = (!cursor.is_empty() && (is_anywhere || sets.get(at) == Some(&set))).then_some(cursor);
        }
        let Some(set) = sets.get(at).copied() else { return Ok(ScanPage::default()) };
        let ((start, end), reads_ahead) = (bounds(scan, position), self.reads_ahead(scan, &progress));
        let mut points = Vec::new();
        if reads_ahead && sets.len() == 1 && !scan.reverse {
            let advance = progress.splits.advance((&self.database, set), &scan.range, &start, &progress.ahead);
            points = Box::pin(advance).await.to_vec();
        }
        let parts = [start].into_iter().chain(points.clone()).zip(points.iter().cloned().chain([end]));
        let mut batch = Vec::from_iter(parts.map(|part| self.page_request(set, part, scan, is_first)));
        if reads_ahead {
            let later = sets[at..].iter().take(SETS_AHEAD).skip(1);
            batch.extend(later.map(|set| self.page_request(*set, bounds(scan, None), scan, false)));
            self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Range);
            batch.truncate(1);
        }
        let mut page = self.scan_sets(batch, scan, &mut progress).await?.remove(0);
        page.resume = page.resume.or_else(|| points.first().cloned());
        let (page, output) = match page {
            // An ordered plan that was not pushed down runs here. As at the element, the page ends before the first
            // failing row.
            page if scan.ordered && scan.pushdown.is_some() && page.output.is_none() => {
                let part = SetPage::new(page, scan)?;
                if let Some(error) = part.row_error {
                    return Err(error);
                }
                let output = Some(pushdown_plan::from_keyed_rows(&part.rows)?);
                (coordinator::Page { rows: Vec::new(), output: None, resume: part.resume }, output)
            }
            mut page => {
                let output =
                    page.output.take().transpose().map_err(|row_error| pushdown_plan::decode_error(&row_error))?;
                (page, output)
            }
        };
        let next = match page.resume {
            Some(resume) => Some(cursor(routing, set, &resume)),
            None => sets.get(at + 1).map(|next| cursor(routing, *next, &[])),
        };
        Ok(ScanPage { rows: rows(page.rows), output, next: next.map(|next| self.scans.suspend(next, progress)) })
    }
}

fn joined_range(JoinedRange { range, condition }: &JoinedRange) -> coordinator::JoinedRange {
    coordinator::JoinedRange { start: range.start.clone(), end: range.end.clone(), predicate: condition.clone() }
}

fn bounds(scan: &Scan, position: Option<Bytes>) -> (Bytes, Bytes) {
    let (start, end) = (scan.range.start.clone(), scan.range.end.clone());
    match position {
        None => (start, end),
        Some(position) if scan.reverse => (start, position),
        Some(position) => (position, end),
    }
}

fn cursor(routing: u64, set: SetId, position: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(12 + position.len());
    out.put_u64(routing);
    out.put_u32(set);
    out.put_slice(position);
    out.freeze()
}

fn rows(pairs: Vec<(Bytes, Bytes)>) -> Vec<StoredRow> {
    pairs.into_iter().map(|(key, value)| StoredRow { key, value }).collect()
}
