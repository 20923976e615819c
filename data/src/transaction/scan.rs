//! Scans over replica sets, a page at a time: one set after the other, or all merged in key order.
//!
//! Either way, a long scan has the next pages of its sets read ahead in parallel. That does not change its result.

mod progress;
mod ranges;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_sql::error::Error;
use quorate_sql::program;
use quorate_sql::storage::{Placement, Scan, ScanCursor, ScanPage, StoredRow};
use quorate_txn::apply::next_key;
use quorate_txn::coordinator::{self, ReadAhead, ReadAheadExtent, ScanProgram, ScanRange, SetReads};
use quorate_txn::protocol::SetId;

use super::SessionTransaction;
pub(super) use progress::OpenScans;
use progress::ScanProgress;

/// Bounds of one page of a scan.
const PAGE_ROWS: u32 = 4096;
const PAGE_BYTES: u32 = 1 << 20;
/// Bounds of a pushdown plan's input for one page.
const PROGRAM_ROWS: u32 = 65_536;
const PROGRAM_BYTES: u32 = 16 << 20;
/// The first page is short, because nothing is read in parallel with it.
const FIRST_PROGRAM_ROWS: u32 = 4096;
/// An unordered scan reads ahead in so many sets at a time.
const SETS_AHEAD: usize = 16;
/// The minimum number of rows in a page that is filtered by slot.
const FILTERED_ROWS_MIN: u32 = 64;

impl SessionTransaction {
    /// The request for a set's page of `[start, end)`.
    fn page_request(&self, set: SetId, (start, end): (Bytes, Bytes), scan: &Scan, is_first: bool) -> SetReads {
        let wanted = scan.limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(PAGE_ROWS);
        let filters_slots = self.filters_slots(set, scan.placement);
        let range = ScanRange {
            start,
            end,
            reverse: scan.reverse,
            rows_max: wanted.clamp(if filters_slots { FILTERED_ROWS_MIN } else { 1 }, PAGE_ROWS),
            bytes_max: PAGE_BYTES,
            program: scan.program.clone().filter(|_| !filters_slots).map(|code| ScanProgram {
                code,
                rows_max: if is_first { FIRST_PROGRAM_ROWS } else { PROGRAM_ROWS },
                bytes_max: PROGRAM_BYTES,
            }),
            condition: scan.condition.clone(),
        };
        SetReads { set, keys: Vec::new(), ranges: vec![range] }
    }

    /// Whether a scan has proved to be long enough for read-ahead. The engine raises a limit with every page.
    /// A transaction that may hold locks must not wait for threads of low priority.
    fn reads_ahead(&self, scan: &Scan, progress: &ScanProgress) -> bool {
        progress.had_full_page
            && scan.limit.is_none_or(|limit| limit > PAGE_ROWS.into())
            && !self.partial.allowed
            && self.wrote_to.is_empty()
            && self.holding.is_empty()
    }

    fn start_read_ahead(&mut self, scan: &Scan, ahead: &mut ReadAhead, batch: &[SetReads], extent: ReadAheadExtent) {
        let view = self.weak.as_mut().filter(|_| scan.client).map(|weak| &mut weak.read_view.view);
        self.txn.start_read_ahead(view, ahead, batch, extent);
    }

    /// Reads a page in each set of the batch, in parallel.
    async fn scan_sets(
        &mut self,
        batch: Vec<SetReads>,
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
        let results = self.read_batch(batch, scan.client && self.weak.is_some()).await?;
        let mut pages = Vec::with_capacity(sets.len());
        for (&set, mut results) in sets.iter().zip(results) {
            let mut page = results.pages.pop().ok_or_else(|| Error::internal("a scan returned no page"))?;
            if self.filters_slots(set, scan.placement) {
                page.rows = self.served_by(set, page.rows)?;
            }
            progress.had_full_page |= page.resume.is_some();
            pages.push(page);
        }
        Ok(pages)
    }

    /// Whether a scan of the set may find rows that must be dropped, because their slots are moving or closed.
    fn filters_slots(&self, set: SetId, placement: Placement) -> bool {
        placement != Placement::Duplicate && self.hides_rows(set)
    }

    /// An unordered scan: one set after the other, unless it is short.
    ///
    /// The cursor names the map's routing (8 bytes), the set (4) and the position in it. A cursor from a transaction
    /// with another map starts over, since unseen rows may have moved behind it.
    pub(super) async fn scan_in_turn(
        &mut self,
        sets: &[SetId],
        scan: &Scan,
        from: Option<ScanCursor>,
    ) -> Result<ScanPage, Error> {
        if scan.short && sets.len() > 1 {
            // The outputs of an unordered program cannot be merged, and a few rows are cheap to send as they are.
            return self.scan_merged(sets, &Scan { program: None, ..scan.clone() }, from).await;
        }
        let (mut progress, is_first) = (self.scans.resume(from.as_ref()), from.is_none());
        let (routing, mut at, mut position) = (self.known.map.routing, 0, None);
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
        let mut batch = vec![self.page_request(set, bounds(scan, position), scan, is_first)];
        if self.reads_ahead(scan, &progress) {
            let later = sets[at..].iter().take(SETS_AHEAD).skip(1);
            batch.extend(later.map(|set| self.page_request(*set, bounds(scan, None), scan, false)));
            self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Range);
            batch.truncate(1);
        }
        let page = self.scan_sets(batch, scan, &mut progress).await?.remove(0);
        let (page, output) = match page {
            // An ordered plan that was not pushed down runs here. As at the element, the page ends before the first
            // failing row.
            page if scan.ordered && scan.program.is_some() && page.output.is_none() => {
                let part = SetPage::new(page, scan)?;
                if let Some(error) = part.wrong {
                    return Err(error);
                }
                let output = Some(program::from_keyed_rows(&part.rows)?);
                (coordinator::Page { rows: Vec::new(), output: None, resume: part.resume }, output)
            }
            mut page => {
                let output = page.output.take().transpose().map_err(|wrong| program::decode_error(&wrong))?;
                (page, output)
            }
        };
        let next = match page.resume {
            Some(resume) => Some(cursor(routing, set, &resume)),
            None => sets.get(at + 1).map(|next| cursor(routing, *next, &[])),
        };
        Ok(ScanPage { rows: rows(page.rows), output, next: next.map(|next| self.scans.suspend(next, progress)) })
    }

    /// Scans all sets in parallel and merges their pages. Rows beyond the end of the shortest page are read again for
    /// the next one. The cursor is the position in key order.
    pub(super) async fn scan_merged(
        &mut self,
        sets: &[SetId],
        scan: &Scan,
        from: Option<ScanCursor>,
    ) -> Result<ScanPage, Error> {
        let mut progress = self.scans.resume(from.as_ref());
        let reads_ahead = self.reads_ahead(scan, &progress);
        let batch = self.merged_requests(sets, scan, from.map(|cursor| cursor.0));
        if reads_ahead {
            self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Page);
        }
        let mut merged: Vec<(Bytes, Bytes)> = Vec::new();
        let mut edge: Option<Bytes> = None;
        let mut failed: Option<(Bytes, Error)> = None;
        for page in self.scan_sets(batch, scan, &mut progress).await? {
            let mut part = SetPage::new(page, scan)?;
            merged.append(&mut part.rows);
            if let Some(resume) = part.resume {
                let first = edge.as_ref().is_none_or(|edge| if scan.reverse { resume > *edge } else { resume < *edge });
                if first {
                    failed = part.wrong.map(|error| (resume.clone(), error));
                    edge = Some(resume);
                }
            }
        }
        if let Some(edge) = &edge {
            if reads_ahead && failed.is_none() {
                let batch = self.merged_requests(sets, scan, Some(edge.clone()));
                self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Page);
            }
            // Ascending, the edge is the first key not seen; descending, the first key above everything not seen.
            merged.retain(|(key, _)| if scan.reverse { key >= edge } else { key < edge });
        }
        // The stable sort merges the runs of the sets in linear time.
        merged.sort_by(|a, b| if scan.reverse { b.0.cmp(&a.0) } else { a.0.cmp(&b.0) });
        let next = match failed {
            // The rows before the failing one are returned first, since the client may not need more.
            Some((behind, _)) if !merged.is_empty() => Some(at_row(&behind, scan.reverse)),
            Some((_, error)) => return Err(error),
            None => edge,
        };
        let next = next.map(|next| self.scans.suspend(next, progress));
        if scan.program.is_some() {
            return Ok(ScanPage { rows: Vec::new(), output: Some(program::from_keyed_rows(&merged)?), next });
        }
        Ok(ScanPage { rows: rows(merged), output: None, next })
    }

    fn merged_requests(&self, sets: &[SetId], scan: &Scan, position: Option<Bytes>) -> Vec<SetReads> {
        let request = |set: &SetId| self.page_request(*set, bounds(scan, position.clone()), scan, position.is_none());
        sets.iter().map(request).collect()
    }
}

/// One set's contribution to a merged page: stored rows, or a pushdown plan's output.
struct SetPage {
    rows: Vec<(Bytes, Bytes)>,
    resume: Option<Bytes>,
    /// The error of the row just before `resume`. If set, `rows` is empty.
    wrong: Option<Error>,
}

impl SetPage {
    fn new(page: coordinator::Page, scan: &Scan) -> Result<SetPage, Error> {
        let coordinator::Page { mut rows, output, resume } = page;
        match (output, &scan.program) {
            (Some(Ok(output)), _) => Ok(SetPage { rows: program::keyed_rows(&output)?, resume, wrong: None }),
            (Some(Err(wrong)), _) => {
                let wrong = program::decode_error(&wrong);
                // A page that fails without a row to blame fails at once.
                if resume.is_none() { Err(wrong) } else { Ok(SetPage { rows: Vec::new(), resume, wrong: Some(wrong) }) }
            }
            (None, None) => Ok(SetPage { rows, resume, wrong: None }),
            (None, Some(program)) => {
                let (output, stopped) = program::over(program, &rows)?;
                let done = program::keyed_rows(&output)?;
                let Some(stopped) = stopped else { return Ok(SetPage { rows: done, resume, wrong: None }) };
                let (key, _) = rows.swap_remove(stopped.at);
                // An ascending scan resumes at a key and a descending one after it; to skip the row, these are swapped.
                let part = if stopped.at == 0 {
                    let behind = if scan.reverse { key } else { next_key(&key) };
                    SetPage { rows: Vec::new(), resume: Some(behind), wrong: Some(stopped.error) }
                } else {
                    let before = if scan.reverse { next_key(&key) } else { key };
                    SetPage { rows: done, resume: Some(before), wrong: None }
                };
                Ok(part)
            }
        }
    }
}

/// Converts the position after a row into the position that reads the row again.
fn at_row(behind: &Bytes, reverse: bool) -> Bytes {
    if reverse { next_key(behind) } else { behind.slice(..behind.len() - 1) }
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
