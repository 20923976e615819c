//! Finds and locks the rows of an UPDATE or DELETE that scans.
//!
//! Rows that are unchanged when they are locked are used as the scan returned them. The others are read again under
//! their locks, and must still meet the condition.

use bytes::Bytes;

use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::profile::Meter;
use crate::exec::query::reader::RangeReader;
use crate::exec::query::select::filter_rows;
use crate::exec::query::source::{FoundRow, read_rows};
use crate::exec::query::{Frame, Reader};
use crate::exec::rows::BATCH_ROWS;
use crate::physical::statement::{CandidateScan, ChangePlan};
use crate::storage::{Placement, ReadMode, RowLock, Transaction};

/// Locks and returns the matching rows of the next page, which may be none. `None` at the end of the scan.
pub(super) async fn next_locked(
    range: &mut RangeReader,
    plan: &ChangePlan,
    search: &CandidateScan,
    run: &Frame<'_>,
    meter: Option<&Meter>,
    transaction: &mut dyn Transaction,
) -> Result<Option<Vec<FoundRow>>, Error> {
    let Some(page) = range.next(&mut Reader::of(transaction, meter)).await? else { return Ok(None) };
    if page.rows.len() > BATCH_ROWS {
        yield_now().await;
    }
    let (mut keys, mut values): (Vec<(Placement, Bytes)>, Vec<Bytes>) = Default::default();
    let mut columns = Vec::new();
    for stored in page.rows {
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
    let mut reread = read_rows(&plan.access, &keys[unchanged..], mode, &mut Reader::of(transaction, meter)).await?;
    if let Some(filter) = &plan.filter {
        reread = filter_rows(reread, filter, run)?;
    }
    let mut found = Vec::with_capacity(keys.len());
    for ((placement, key), value) in keys.into_iter().zip(&values).take(unchanged) {
        found.push(FoundRow::of_stored(&plan.access, placement, key, value)?);
    }
    found.append(&mut reread);
    Ok(Some(found))
}
