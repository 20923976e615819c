//! Finds the rows that may match a [`TermQuery`], each once and in key order.
//!
//! Each term has a cursor over its entries. The search leapfrogs: it moves to the lowest row key that the buffered
//! entries do not rule out, and reads further pages from there, for all cursors in one request. If a term is much more
//! frequent than the others, its entries are not read to check a candidate row, since fetching the row costs less. So
//! the work is proportional to the entries of the rarest term.
//!
//! A row is left out only if a range that was read proves that it lacks a term. Serializable transactions therefore
//! conflict with every write that could change the result.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;

use crate::catalog::split_entry_value;
use crate::error::Error;
use crate::exec::query::Reader;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::key::{self, STORAGE_ID_LENGTH};
use crate::logical::inverted::search::TermQuery;
use crate::storage::{Placement, RangeRows, RangeScan};

const FIRST_PAGE: u32 = 32;
const PAGE_MAX: u32 = 2048;
/// Reading this many entries costs about as much as fetching one row.
const ENTRIES_PER_ROW: usize = 8;
/// An OR of more terms than this is collected and sorted, because each step of a merge looks at every cursor.
const MERGED_TERMS_MAX: usize = 64;
/// A cursor that has collected this many entries gives up, and no longer restricts the search.
const COLLECTED_MAX: usize = 200_000;
/// The search checks for an interrupt every `STEPS_PER_YIELD / cursors.len()` steps.
const STEPS_PER_YIELD: usize = 20_000;
/// With more cursors than this, scanning the table costs less than merging them.
const CURSORS_MAX: usize = 2000;

/// The next candidate rows of a search. Row keys are given without the table's storage id.
pub(super) enum Candidates {
    /// The keys of candidate rows. The list may be empty even if more follow.
    Rows(Vec<Bytes>),
    /// Ends the search: the index cannot rule out any row from this key on.
    AllFrom(Bytes),
}

/// The entries that a cursor has not read yet.
enum Unread {
    /// The key prefix of one term's entries. They are in row key order, so the cursor can skip ahead.
    Term(Bytes),
    /// The unread key ranges, and the row keys collected so far. The keys are usable only after all ranges have been
    /// read and the keys sorted.
    Ranges(Vec<Range<Bytes>>, Vec<Bytes>),
    /// The cursor does not restrict the search: it has too many entries, or the query has no term.
    Abandoned,
    Exhausted,
}

struct Cursor {
    /// Row keys at or after the search's position, without gaps.
    rows: VecDeque<Bytes>,
    unread: Unread,
    /// The number of entries in the last page that was read.
    page_entries: usize,
    /// The search's step at which that page was read.
    read_step: usize,
    /// The step at which the search passed the page's last row.
    passed_step: usize,
}

impl Cursor {
    fn new(unread: Unread) -> Cursor {
        Cursor { rows: VecDeque::new(), unread, page_entries: 0, read_step: 0, passed_step: 0 }
    }

    /// Whether it is still unknown if the row at the search's position has this cursor's term.
    fn is_undecided(&self) -> bool {
        self.rows.is_empty() && !matches!(self.unread, Unread::Exhausted)
    }

    fn skip_to(&mut self, position: &[u8], step: usize) {
        let passed = self.rows.partition_point(|row| &row[..] < position);
        self.rows.drain(..passed);
        if passed > 0 {
            self.passed_step = step;
        }
    }

    /// Whether a further page is likely to cost less than fetching the candidates that it would rule out.
    fn is_worth_reading(&self, step: usize) -> bool {
        // A cursor over ranges rules out no row until it is read completely. So it reads further pages in proportion to
        // the search steps taken since its last page.
        let until = if let Unread::Term(_) = self.unread { self.passed_step } else { step };
        until.saturating_sub(self.read_step) * ENTRIES_PER_ROW >= self.page_entries
    }

    fn ranges(&self, position: &[u8]) -> Vec<Range<Bytes>> {
        match &self.unread {
            Unread::Term(prefix) => {
                vec![[&prefix[..], position].concat().into()..key::prefix_range(prefix.clone()).end]
            }
            Unread::Ranges(ranges, _) => ranges.iter().take(KEYS_AT_ONCE).cloned().collect(),
            Unread::Abandoned | Unread::Exhausted => Vec::new(),
        }
    }

    /// Adds `pages`, one for each of [`Cursor::ranges`].
    fn add(&mut self, pages: Vec<RangeRows>, step: usize) -> Result<(), Error> {
        let mut rows = Vec::new();
        for entry in pages.iter().flat_map(|page| &page.rows) {
            let (row_key, _) = split_entry_value(&entry.value)?;
            // The key is copied, since a slice would keep its whole page in memory.
            rows.push(Bytes::copy_from_slice(row_key.get(STORAGE_ID_LENGTH..).unwrap_or_default()));
        }
        (self.page_entries, self.read_step) = (rows.len(), step);
        let Unread::Ranges(ranges, collected) = &mut self.unread else {
            self.rows = rows.into();
            if pages.iter().all(|page| page.complete) {
                self.unread = Unread::Exhausted;
            }
            return Ok(());
        };
        collected.append(&mut rows);
        let mut pages = pages.into_iter();
        ranges.retain_mut(|range| {
            let Some(page) = pages.next() else { return true };
            if let Some(last) = page.rows.last() {
                range.start = key_after(&last.key);
            }
            !page.complete
        });
        if ranges.is_empty() {
            collected.sort_unstable();
            collected.dedup();
            self.rows = std::mem::take(collected).into();
            self.unread = Unread::Exhausted;
        } else if collected.len() > COLLECTED_MAX {
            self.unread = Unread::Abandoned;
        }
        Ok(())
    }
}

/// The lowest key above `key`.
fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// A query tree whose leaves are indexes into the search's cursors.
enum Node {
    Cursor(usize),
    AtLeast(usize, Vec<Node>),
}

impl Node {
    fn new(query: TermQuery, cursors: &mut Vec<Cursor>) -> Node {
        let unread = match query {
            TermQuery::Everything => Unread::Abandoned,
            TermQuery::Term(prefix) => Unread::Term(prefix),
            TermQuery::Range(range) => Unread::Ranges(vec![range], Vec::new()),
            TermQuery::AtLeast(count, queries) => {
                let range = |query: &TermQuery| match query {
                    TermQuery::Term(prefix) => Some(key::prefix_range(prefix.clone())),
                    TermQuery::Range(range) => Some(range.clone()),
                    _ => None,
                };
                let is_long_list = count == 1 && queries.len() > MERGED_TERMS_MAX;
                match is_long_list.then(|| queries.iter().map(range).collect()).flatten() {
                    Some(ranges) => Unread::Ranges(ranges, Vec::new()),
                    None => {
                        return Node::AtLeast(count, queries.into_iter().map(|it| Node::new(it, cursors)).collect());
                    }
                }
            }
        };
        cursors.push(Cursor::new(unread));
        Node::Cursor(cursors.len() - 1)
    }

    /// A key, at or after `position`, below which no row matches; `None` if no further row does.
    fn lower_bound<'a>(&self, cursors: &'a [Cursor], position: &'a Bytes) -> Option<&'a Bytes> {
        match self {
            Node::Cursor(number) => {
                let cursor = &cursors[*number];
                cursor.rows.front().or(cursor.is_undecided().then_some(position))
            }
            Node::AtLeast(count, nodes) => {
                let mut bounds: Vec<_> = nodes.iter().filter_map(|node| node.lower_bound(cursors, position)).collect();
                (bounds.len() >= *count).then(|| *bounds.select_nth_unstable(count - 1).1)
            }
        }
    }

    /// Evaluates the node. `is_true` gives the truth value of each cursor.
    fn holds(&self, cursors: &[Cursor], is_true: &impl Fn(&Cursor) -> bool) -> bool {
        match self {
            Node::Cursor(number) => is_true(&cursors[*number]),
            Node::AtLeast(count, nodes) => nodes.iter().filter(|node| node.holds(cursors, is_true)).count() >= *count,
        }
    }
}

pub(super) struct TermSearch {
    root: Node,
    cursors: Vec<Cursor>,
    placement: Placement,
    /// All rows below this key have been returned or ruled out; `None` at the end.
    position: Option<Bytes>,
    step: usize,
    page_rows: u32,
}

impl TermSearch {
    pub(super) fn new(query: TermQuery, placement: Placement) -> TermSearch {
        let mut cursors = Vec::new();
        let root = Node::new(query, &mut cursors);
        if cursors.len() > CURSORS_MAX {
            return TermSearch::new(TermQuery::Everything, placement);
        }
        TermSearch { root, cursors, placement, position: Some(Bytes::new()), step: 0, page_rows: FIRST_PAGE }
    }

    pub(super) fn is_done(&self) -> bool {
        self.position.is_none()
    }

    /// Returns the next candidates. It reads no further page once it has found a row, so that a query with a LIMIT can
    /// stop early.
    pub(super) async fn next(&mut self, storage: &mut Reader<'_>) -> Result<Candidates, Error> {
        let mut found = Vec::new();
        for _ in 0..STEPS_PER_YIELD / self.cursors.len().max(1) {
            let Some(position) = self.position.clone() else { return Ok(Candidates::Rows(found)) };
            self.cursors.iter_mut().for_each(|cursor| cursor.skip_to(&position, self.step));
            self.position = self.root.lower_bound(&self.cursors, &position).cloned();
            self.step += 1;
            if self.position.as_ref() != Some(&position) {
                continue;
            }
            let is_certain = self.root.holds(&self.cursors, &|cursor| cursor.rows.front() == Some(&position));
            // If the undecided cursors alone satisfy the query, `position` need not be a row's key, and any row after
            // it may match too.
            let is_unbounded = !is_certain && self.root.holds(&self.cursors, &Cursor::is_undecided);
            let is_wanted = |cursor: &Cursor| {
                let can_read = cursor.is_undecided() && !matches!(cursor.unread, Unread::Abandoned);
                !is_certain && can_read && (is_unbounded || cursor.is_worth_reading(self.step))
            };
            let wanted: Vec<usize> =
                (0..self.cursors.len()).filter(|number| is_wanted(&self.cursors[*number])).collect();
            if wanted.is_empty() && !is_unbounded {
                self.position = Some(key_after(&position));
                found.push(position);
            } else if !found.is_empty() {
                return Ok(Candidates::Rows(found));
            } else if wanted.is_empty() {
                self.position = None;
                return Ok(Candidates::AllFrom(position));
            } else {
                self.read(&wanted, &position, storage).await?;
            }
        }
        crate::cancel::yield_now().await;
        Ok(Candidates::Rows(found))
    }

    /// Reads the next page of each of the `wanted` cursors.
    async fn read(&mut self, wanted: &[usize], position: &[u8], storage: &mut Reader<'_>) -> Result<(), Error> {
        crate::cancel::check_interrupt()?;
        let ranges_by_cursor: Vec<_> = wanted.iter().map(|number| self.cursors[*number].ranges(position)).collect();
        let ranges = ranges_by_cursor.iter().flatten().map(|range| (self.placement, range.clone())).collect();
        // The number of matches is unknown, so the scan is not marked `short`. It therefore reads at a global snapshot,
        // and needs no validation, which could fail.
        let scan = RangeScan { ranges, reverse: false, rows_max: self.page_rows, short: false, client: true };
        self.page_rows = (self.page_rows * 2).min(PAGE_MAX);
        let mut pages = storage.scan_ranges(scan).await?.into_iter();
        for (number, ranges) in wanted.iter().zip(ranges_by_cursor) {
            self.cursors[*number].add(pages.by_ref().take(ranges.len()).collect(), self.step)?;
        }
        Ok(())
    }
}
