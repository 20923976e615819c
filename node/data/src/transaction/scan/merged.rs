//! Ordered scans: reads all replica sets in parallel, and merges their pages in key order.
//!
//! A merged page ends where the shortest of the sets' pages does, and that position alone is the cursor. The rows
//! beyond it are normally read again. A long scan keeps them instead if they cannot change: at a global read snapshot,
//! in a transaction that has not written.

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::pushdown_plan;
use quorate_sql::storage::{Scan, ScanCursor, ScanPage};
use quorate_txn::apply::next_key;
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::{self, ReadAhead, ReadAheadExtent, SetReads};
use quorate_txn::protocol::SetId;

use super::{PAGE_BYTES, PAGE_ROWS, bounds, rows};
use crate::transaction::SessionTransaction;

/// The rows beyond a cursor, and the conditions under which they stay valid.
pub(super) struct Leftovers {
    snapshot: Timestamp,
    pushdown: Option<Bytes>,
    sets: Vec<SetId>,
    /// In the order of `sets`.
    parts: Vec<SetPage>,
}

impl SessionTransaction {
    /// The next page of an ordered scan of several sets.
    pub(in crate::transaction) async fn scan_merged(
        &mut self,
        sets: &[SetId],
        scan: &Scan,
        from: Option<ScanCursor>,
    ) -> Result<ScanPage, Error> {
        let mut progress = self.scans.resume(from.as_ref());
        let reads_ahead = self.reads_ahead(scan, &progress);
        let view = self.weak.as_ref().filter(|_| scan.client).map(|weak| &weak.read_view.view);
        let snapshot = self.txn.global_snapshot(view).filter(|_| reads_ahead);
        let unread = |position: &Bytes| Vec::from_iter(sets.iter().map(|_| SetPage::unread(position)));
        let mut parts = match (progress.leftovers.take(), &from) {
            (Some(kept), _)
                if Some(kept.snapshot) == snapshot && kept.pushdown == scan.pushdown && kept.sets == sets =>
            {
                kept.parts
            }
            (_, Some(cursor)) => unread(&cursor.0),
            (_, None) => unread(if scan.reverse { &scan.range.end } else { &scan.range.start }),
        };
        let batch = self.merged_requests(sets, &parts, scan, from.is_none());
        if reads_ahead {
            self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Page);
        }
        let pages = self.scan_sets(batch, scan, &mut progress).await?;
        for (part, page) in parts.iter_mut().filter(|part| part.needs_rows()).zip(pages) {
            part.append(SetPage::new(page, scan)?);
        }

        let snapshot =
            snapshot.filter(|_| parts.iter().all(|part| part.row_error.is_none()) && ReadAhead::has_memory());
        let (merged, edge) = merge(&mut parts, scan.reverse);
        let next = match edge {
            None => None,
            // The rows before the failing one are returned first, since the client may not need more.
            Some((behind, Some(_))) if !merged.is_empty() => Some(at_row(&behind, scan.reverse)),
            Some((_, Some(error))) => return Err(error),
            Some((edge, None)) => {
                if reads_ahead {
                    let parts = if snapshot.is_some() { parts } else { unread(&edge) };
                    let batch = self.merged_requests(sets, &parts, scan, false);
                    self.start_read_ahead(scan, &mut progress.ahead, &batch, ReadAheadExtent::Page);
                    let (program, sets) = (scan.pushdown.clone(), sets.to_vec());
                    progress.leftovers =
                        snapshot.map(|snapshot| Leftovers { snapshot, pushdown: program, sets, parts });
                }
                Some(edge)
            }
        };
        let next = next.map(|next| self.scans.suspend(next, progress));
        if scan.pushdown.is_some() {
            return Ok(ScanPage { rows: Vec::new(), output: Some(pushdown_plan::from_keyed_rows(&merged)?), next });
        }
        Ok(ScanPage { rows: rows(merged), output: None, next })
    }

    /// The requests for the sets that need rows. The set that ended the last merged page is always one of them.
    fn merged_requests(&self, sets: &[SetId], parts: &[SetPage], scan: &Scan, is_first: bool) -> Vec<SetReads> {
        let wanted = sets.iter().zip(parts).filter(|(_, part)| part.needs_rows());
        wanted.map(|(set, part)| self.page_request(*set, bounds(scan, part.resume.clone()), scan, is_first)).collect()
    }
}

/// Where the shortest page ends, and the error of its last row.
type Edge = (Bytes, Option<Error>);

/// Takes out the rows up to the edge, in key order. There is no edge if all sets are complete.
fn merge(parts: &mut [SetPage], reverse: bool) -> (Vec<(Bytes, Bytes)>, Option<Edge>) {
    let order = |a: &Bytes, b: &Bytes| if reverse { b.cmp(a) } else { a.cmp(b) };
    let ends = parts.iter_mut().filter_map(|part| Some((part.resume.as_ref()?, &mut part.row_error)));
    // While slots move, two sets store the same key, so a page may end where another has failed.
    let edge = ends.min_by(|a, b| order(a.0, b.0).then(b.1.is_some().cmp(&a.1.is_some())));
    let edge = edge.map(|(edge, row_error)| (edge.clone(), row_error.take()));
    // Ascending, the edge is the first key not seen; descending, the first key above everything not seen.
    let is_seen = |key: &Bytes| edge.as_ref().is_none_or(|(edge, _)| if reverse { key >= edge } else { key < edge });
    let mut merged = Vec::new();
    for part in parts {
        let seen = part.rows.partition_point(|(key, _)| is_seen(key));
        merged.extend(part.rows.drain(..seen));
    }
    // The stable sort merges the runs of the sets in linear time.
    merged.sort_by(|a, b| order(&a.0, &b.0));
    (merged, edge)
}

/// One set's contribution to a merged page: stored rows, or a pushdown plan's output.
pub(super) struct SetPage {
    pub(super) rows: Vec<(Bytes, Bytes)>,
    pub(super) resume: Option<Bytes>,
    /// The error of the row just before `resume`.
    pub(super) row_error: Option<Error>,
}

impl SetPage {
    pub(super) fn new(page: coordinator::Page, scan: &Scan) -> Result<SetPage, Error> {
        let coordinator::Page { mut rows, output, resume } = page;
        match (output, &scan.pushdown) {
            (Some(Ok(output)), _) => Ok(SetPage { rows: pushdown_plan::keyed_rows(&output)?, resume, row_error: None }),
            (Some(Err(row_error)), _) => {
                let row_error = pushdown_plan::decode_error(&row_error);
                // A page that fails without a row to blame fails at once.
                if resume.is_none() {
                    Err(row_error)
                } else {
                    Ok(SetPage { rows: Vec::new(), resume, row_error: Some(row_error) })
                }
            }
            (None, None) => Ok(SetPage { rows, resume, row_error: None }),
            (None, Some(program)) => {
                let (output, stopped) = pushdown_plan::run_on_rows(program, &rows)?;
                let done = pushdown_plan::keyed_rows(&output)?;
                let Some(stopped) = stopped else { return Ok(SetPage { rows: done, resume, row_error: None }) };
                let (key, _) = rows.swap_remove(stopped.at);
                // An ascending scan resumes at a key and a descending one after it; to skip the row, these are swapped.
                let part = if stopped.at == 0 {
                    let behind = if scan.reverse { key } else { next_key(&key) };
                    SetPage { rows: Vec::new(), resume: Some(behind), row_error: Some(stopped.error) }
                } else {
                    let before = if scan.reverse { next_key(&key) } else { key };
                    SetPage { rows: done, resume: Some(before), row_error: None }
                };
                Ok(part)
            }
        }
    }

    /// A set that is still to be read from `position` on.
    fn unread(position: &Bytes) -> SetPage {
        SetPage { rows: Vec::new(), resume: Some(position.clone()), row_error: None }
    }

    /// Whether the set has further rows, and so few are left here that they would soon hold the merge back.
    fn needs_rows(&self) -> bool {
        let bytes = || self.rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
        self.resume.is_some() && self.rows.len() < PAGE_ROWS as usize && bytes() < PAGE_BYTES as usize / 2
    }

    fn append(&mut self, mut next: SetPage) {
        self.rows.append(&mut next.rows);
        (self.resume, self.row_error) = (next.resume, next.row_error);
    }
}

/// Converts the position after a row into the position that reads the row again.
fn at_row(behind: &Bytes, reverse: bool) -> Bytes {
    if reverse { next_key(behind) } else { behind.slice(..behind.len() - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_error_survives_another_page_that_ends_at_the_same_key() {
        let page = |row_error| SetPage { rows: Vec::new(), resume: Some(next_key(b"k")), row_error };
        let (_, edge) = merge(&mut [page(None), page(Some(Error::internal("a row has failed"))), page(None)], false);
        assert!(edge.unwrap().1.is_some());
    }
}
