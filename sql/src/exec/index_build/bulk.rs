//! The bulk path of an index build: derives entries from a snapshot, sorts them, and loads them without locks (rule 29,
//! bulk backfill).
//!
//! It decides nothing that is in doubt. A row whose entry cannot be computed, occurs twice or has a key that others
//! have used is returned to the caller, who locks and rereads it with [`Build::add`].

use bytes::Bytes;
use futures::future::join;

use super::{Build, Listed, Listing, SortedRun};
use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::StatementContext;
use crate::exec::index_reader::rows_named;
use crate::plan::access::codec;
use crate::plan::expression::Scope;
use crate::plan::target::{BoundIndex, Record};
use crate::row::RowCodec;
use crate::storage::{Placement, Scan, ScanCursor, StoredRow};
use crate::value::Value;

/// Rows that need the locking path.
type Rows = Vec<(Placement, Bytes)>;

/// One run of entries, from one snapshot.
pub(crate) struct BulkLoad {
    listing: Listing,
    context: StatementContext,
    bound: BoundIndex,
    codec: RowCodec,
    /// The positions and ordinals of the columns that the index uses.
    columns: Vec<(usize, usize)>,
    run: SortedRun,
    /// Sorted while the previous chunk was in flight.
    next_chunk: Option<Vec<Record>>,
    /// Rows read so far.
    pub(crate) rows: u64,
    /// Entries not yet loaded.
    pub(crate) entries_left: u64,
}

impl Build {
    /// `None` for a column type change, and if storage cannot load this table's entries in bulk at present.
    pub(crate) async fn bulk_load(&self, context: &StatementContext) -> Result<Option<BulkLoad>, Error> {
        let Some(mut listing) = self.listing(&*context.database).await? else { return Ok(None) };
        let table = listing.table.clone();
        let Some(index) = table.index(self.index).filter(|_| listing.transaction.can_backfill(&table)) else {
            return Ok(None);
        };
        let context = context.for_table(&table, &listing.transaction.catalog().await?)?.into_owned();
        let bound = context.binder().bound_index(&table, index)?;
        let is_used = |at: &usize| index.has_expressions() || index.predicate.is_some() || index.uses(&table, *at);
        let columns = (0..table.columns.len()).filter(is_used).map(|at| (at, table.columns[at].id)).collect();
        let (codec, run) = (codec(&table), SortedRun::default());
        Ok(Some(BulkLoad { listing, context, bound, codec, columns, run, next_chunk: None, rows: 0, entries_left: 0 }))
    }
}

impl BulkLoad {
    pub(crate) fn is_full(&self) -> bool {
        self.run.is_full()
    }

    /// Adds the entries of a page to the run. Returns the rows that need the locking path, and where the scan resumes.
    pub(crate) async fn read_page(&mut self, from: Option<Bytes>) -> Result<Listed, Error> {
        let Listing { table, transaction } = &mut self.listing;
        let page = transaction.scan(&Scan::of_all(table, table.storage_id), from.map(ScanCursor)).await?;
        let (mut row, mut failed) = (vec![Value::Null; table.columns.len()], Vec::new());
        self.rows += page.rows.len() as u64;
        for StoredRow { key, value } in page.rows {
            self.codec.decode_into(&self.codec.view(&value)?, &self.columns, &mut row)?;
            match self.bound.entries(table, &Scope::of(&self.context), &key, &row) {
                Ok(entries) => {
                    entries.iter().for_each(|it| self.run.push(it.placement, &it.key, &it.value, it.exclusive))
                }
                // The row may have been corrected since the snapshot.
                Err(_) => failed.push((Placement::of_key(table, &key)?, key)),
            }
        }
        self.entries_left = self.run.len() as u64;
        yield_now().await;
        Ok((failed, page.next.map(|cursor| cursor.0)))
    }

    /// Loads the next entries in key order. Returns the rows that need the locking path, or `None` at the end.
    pub(crate) async fn write_chunk(&mut self) -> Result<Option<Rows>, Error> {
        let Some(chunk) = self.next_chunk.take().or_else(|| self.run.next_chunk()) else { return Ok(None) };
        self.entries_left -= chunk.len() as u64;
        let (mut entries, mut repeated) = (Vec::<(Placement, StoredRow)>::with_capacity(chunk.len()), Vec::new());
        for Record { placement, key, value, .. } in chunk {
            if entries.last().is_some_and(|(_, last)| last.key == key) {
                repeated.push(StoredRow { key, value });
            } else {
                entries.push((placement, StoredRow { key, value }));
            }
        }
        let Listing { table, transaction } = &mut self.listing;
        let sort_next = async {
            // Lets the batches leave first.
            yield_now().await;
            self.run.next_chunk()
        };
        let (left_out, next_chunk) = join(transaction.backfill(table, entries), sort_next).await;
        self.next_chunk = next_chunk;
        repeated.extend(left_out?);
        let mut rows = rows_named(table, &self.bound.index, &repeated)?;
        // Many entries of an inverted index name the same row.
        rows.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        rows.dedup();
        Ok(Some(rows))
    }
}
