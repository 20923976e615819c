//! Finds and locks the rows of an UPDATE or DELETE that scans.
//!
//! While few rows match, the replicas filter them and return only keys, and the rows are read under their locks. Where
//! many match, the scan returns whole rows, and those that are unchanged when they are locked need no second read. A
//! row that is read under its lock must still meet the condition.

use bytes::Bytes;

use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::profile::Meter;
use crate::exec::query::locking::recheck_locked_rows;
use crate::exec::query::pushdown::KeySearch;
use crate::exec::query::reader::RangeReader;
use crate::exec::query::source::{FoundRow, TableReader, lock, read_rows};
use crate::exec::query::{Frame, Reader};
use crate::exec::rows::BATCH_ROWS;
use crate::logical::expression::Expr;
use crate::physical::statement::{CandidateScan, ChangePlan};
use crate::storage::{Placement, ReadMode, RowLock, StoredRow, Transaction};

/// After a page of whole rows, the next one has whole rows too if at least one in this many has matched.
const DENSE_SHARE: usize = 4;
/// A page of whole rows is tried once filtered pages have had this many matches. It is unknown how many rows they have
/// examined, because a busy replica ends a page early. The number doubles after each try that finds too few matches.
const DENSE_MATCHES_MIN: usize = 1024;

/// Decides for each page of a scan whether the replicas filter it.
pub(super) struct PageFilter {
    key_search: Option<KeySearch>,
    is_dense: bool,
    /// The matches of filtered pages since the last page of whole rows.
    matches: usize,
    matches_before_try: usize,
}

impl PageFilter {
    pub(super) fn new(reader: &TableReader, search: Option<&CandidateScan>, frame: &Frame<'_>) -> PageFilter {
        let is_long = matches!(reader, TableReader::Scan(range) if !range.scan.short);
        let key_search = search.filter(|_| is_long).and_then(|it| KeySearch::new(&it.access, &it.filter, frame));
        PageFilter { key_search, is_dense: false, matches: 0, matches_before_try: DENSE_MATCHES_MIN }
    }

    /// Notes the matches of a page, and the number of its rows if it had whole rows.
    fn note_page(&mut self, matches: usize, whole_rows: Option<usize>) {
        let Some(rows) = whole_rows else {
            self.matches += matches;
            self.is_dense = self.matches >= self.matches_before_try;
            return;
        };
        (self.is_dense, self.matches) = (matches > rows / DENSE_SHARE, 0);
        self.matches_before_try =
            if self.is_dense { DENSE_MATCHES_MIN } else { self.matches_before_try.saturating_mul(2) };
    }
}

/// Locks and returns the matching rows of the next page, which may be none. `None` at the end of the scan.
pub(super) async fn next_locked(
    (range, page_filter): (&mut RangeReader, &mut PageFilter),
    plan: &ChangePlan,
    search: &CandidateScan,
    run: &Frame<'_>,
    meter: Option<&Meter>,
    transaction: &mut dyn Transaction,
) -> Result<Option<Vec<FoundRow>>, Error> {
    let key_search = page_filter.key_search.as_ref().filter(|_| !page_filter.is_dense);
    range.scan.pushdown = key_search.map(|search| search.encoded.clone());
    let page = range.next(&mut Reader::of(transaction, meter)).await;
    // The caller may read the next page itself.
    range.scan.pushdown = None;
    let Some(page) = page? else { return Ok(None) };
    let whole_rows = page.output.is_none().then_some(page.rows.len());
    let found = match key_search.zip(page.output) {
        Some((key_search, output)) => {
            let seen = key_search.matching_rows(&output, &search.access, &search.filter, run)?;
            let locked = lock(&plan.access, &seen, &mut Reader::of(transaction, meter)).await?;
            recheck_locked_rows((&plan.access, locked), (&search.access, &seen), plan.filter.as_ref(), run)?
        }
        None => lock_stored_rows(page.rows, plan, search, run, meter, transaction).await?,
    };
    page_filter.note_page(found.len(), whole_rows);
    Ok(Some(found))
}

/// Filters a page of whole rows, and locks those that match.
async fn lock_stored_rows(
    rows: Vec<StoredRow>,
    plan: &ChangePlan,
    search: &CandidateScan,
    run: &Frame<'_>,
    meter: Option<&Meter>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<FoundRow>, Error> {
    if rows.len() > BATCH_ROWS {
        yield_now().await;
    }
    let (mut keys, mut values): (Vec<(Placement, Bytes)>, Vec<Bytes>) = Default::default();
    let mut columns = Vec::new();
    for stored in rows {
        if let Some(filter) = &search.filter {
            columns.clear();
            search.access.codec.decode_columns(&stored.value, &search.access.stored_ordinals, &mut columns)?;
            if !filter.holds(&run.scope(), &columns)? {
                continue;
            }
        }
        keys.push((Placement::of_key(&plan.access.table, &stored.key)?, stored.key));
        values.push(stored.value);
    }
    let lock = RowLock::for_change(!plan.is_update());
    // A scan that reads as of a write mark does not see the transaction's newest writes, so all its rows must be read
    // again.
    let unchanged = if transaction.marks().read_mark().is_none() {
        transaction.row_locks().lock_scanned(&keys, lock.strength).await?
    } else {
        0
    };
    let mode = ReadMode::Lock(lock);
    let reread = read_rows(&plan.access, &keys[unchanged..], mode, &mut Reader::of(transaction, meter)).await?;
    let mut seen = Vec::new();
    if plan.filter.as_ref().is_some_and(Expr::is_volatile) {
        for ((placement, key), value) in keys.iter().zip(&values).skip(unchanged) {
            seen.push(FoundRow::of_stored(&search.access, *placement, key.clone(), value)?);
        }
    }
    let mut reread = recheck_locked_rows((&plan.access, reread), (&search.access, &seen), plan.filter.as_ref(), run)?;
    let mut found = Vec::with_capacity(keys.len());
    for ((placement, key), value) in keys.into_iter().zip(&values).take(unchanged) {
        found.push(FoundRow::of_stored(&plan.access, placement, key, value)?);
    }
    found.append(&mut reread);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_filtered_pages_add_up_and_failed_tries_become_rare() {
        let mut filter =
            PageFilter { key_search: None, is_dense: false, matches: 0, matches_before_try: DENSE_MATCHES_MIN };
        let mut pages_until_try = |matches_of_try| {
            let pages = (1..).find(|_| {
                filter.note_page(256, None);
                filter.is_dense
            });
            filter.note_page(matches_of_try, Some(4096));
            (pages, filter.is_dense)
        };
        assert_eq!([9, 9, 4096].map(&mut pages_until_try), [(Some(4), false), (Some(8), false), (Some(16), true)]);
    }
}
