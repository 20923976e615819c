//! The bulk path of an index build: derives entries from a snapshot, sorts them, and loads them without locks (rule 29,
//! bulk backfill).
//!
//! This path handles only entries that raise no error or conflict. If a row's entry cannot be computed, occurs twice,
//! or has a key that another transaction has used, the row is returned to the caller, which locks and rereads it with
//! [`Build::add`].

use bytes::Bytes;
use futures::future::join;

use super::{ExternalSort, RowPage, RowScan};
use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::build_progress::Build;
use crate::exec::context::StatementContext;
use crate::exec::query::index_reader::row_keys_of;
use crate::logical::expression::Scope;
use crate::logical::target::{BoundIndex, Record, codec};
use crate::row::RowCodec;
use crate::storage::{Placement, Scan, ScanCursor, StoredRow};
use crate::value::Value;

/// Rows that need the locking path.
type RowKeys = Vec<(Placement, Bytes)>;

/// One pass of the bulk path. It derives entries from one snapshot, and loads them in ascending key order.
pub(crate) struct BulkLoad {
    row_scan: RowScan,
    context: StatementContext,
    bound: BoundIndex,
    codec: RowCodec,
    /// The position and id of each column that the index uses.
    columns: Vec<(usize, usize)>,
    sort: ExternalSort,
    /// The next chunk to load, which was sorted while the previous one was in flight.
    next_chunk: Option<Vec<Record>>,
    /// Rows read so far.
    pub(crate) rows: u64,
    /// Entries not yet loaded.
    pub(crate) entries_left: u64,
}

impl Build {
    /// Begins a pass of at most `runs_max` sorted runs. `None` for a shadow table, and if storage cannot load
    /// this table's entries in bulk at present.
    pub(crate) async fn bulk_load(
        &self,
        runs_max: usize,
        context: &StatementContext,
    ) -> Result<Option<BulkLoad>, Error> {
        let Some(mut row_scan) = self.begin_row_scan(&*context.database).await? else { return Ok(None) };
        let table = row_scan.table.clone();
        let Some(index) = table.index(self.index).filter(|_| row_scan.transaction.index_builds().can_backfill(&table))
        else {
            return Ok(None);
        };
        let context = context.for_table(&table, &row_scan.transaction.catalog().read().await?)?.into_owned();
        let bound = context.binder().bound_index(&table, index)?;
        let is_used =
            |position: &usize| index.has_expressions() || index.predicate.is_some() || index.uses(&table, *position);
        let columns = (0..table.columns.len()).filter(is_used).map(|i| (i, table.columns[i].id)).collect();
        let (codec, sort) = (codec(&table), ExternalSort::new(&context, runs_max));
        Ok(Some(BulkLoad {
            row_scan,
            context,
            bound,
            codec,
            columns,
            sort,
            next_chunk: None,
            rows: 0,
            entries_left: 0,
        }))
    }
}

impl BulkLoad {
    /// Spills one chunk to free memory for more pages. Call it again until it returns false.
    pub(crate) async fn spill_chunk(&mut self) -> bool {
        let has_more = self.sort.spill_chunk();
        if has_more {
            yield_now().await;
        }
        has_more
    }

    /// Whether the entries must be loaded before more pages are read.
    pub(crate) fn is_full(&self) -> bool {
        self.sort.is_full()
    }

    /// Adds the entries of a page to the sort. Returns the rows that need the locking path, and where the scan resumes.
    pub(crate) async fn read_page(&mut self, from: Option<Bytes>) -> Result<RowPage, Error> {
        let RowScan { table, transaction } = &mut self.row_scan;
        let page = transaction.scan(&Scan::of_all(table, table.storage_id), from.map(ScanCursor)).await?;
        let (mut row, mut failed) = (vec![Value::Null; table.columns.len()], Vec::new());
        self.rows += page.rows.len() as u64;
        for StoredRow { key, value } in page.rows {
            self.codec.decode_into(&self.codec.view(&value)?, &self.columns, &mut row)?;
            match self.bound.entries(table, &Scope::of(&self.context), &key, &row) {
                Ok(entries) => {
                    self.entries_left += entries.len() as u64;
                    entries.iter().for_each(|it| self.sort.push(it.placement, &it.key, &it.value, it.exclusive));
                }
                // The row may have been corrected since the snapshot.
                Err(_) => failed.push((Placement::of_key(table, &key)?, key)),
            }
        }
        yield_now().await;
        Ok((failed, page.next.map(|cursor| cursor.0)))
    }

    /// Loads the next entries in key order. Returns the rows that need the locking path, or `None` at the end.
    pub(crate) async fn write_chunk(&mut self) -> Result<Option<RowKeys>, Error> {
        let chunk = if self.next_chunk.is_some() { self.next_chunk.take() } else { self.sort.next_chunk()? };
        let Some(chunk) = chunk else { return Ok(None) };
        self.entries_left -= chunk.len() as u64;
        let (mut entries, mut conflicts) = (Vec::<(Placement, StoredRow)>::with_capacity(chunk.len()), Vec::new());
        for Record { placement, key, value, .. } in chunk {
            if entries.last().is_some_and(|(_, last)| last.key == key) {
                conflicts.push(StoredRow { key, value });
            } else {
                entries.push((placement, StoredRow { key, value }));
            }
        }
        let RowScan { table, transaction } = &mut self.row_scan;
        let sort_next = async {
            // Yield, so that the backfill sends its batches before the sort takes the CPU.
            yield_now().await;
            self.sort.next_chunk()
        };
        let (rejected, next_chunk) = join(transaction.index_builds().backfill(table, entries), sort_next).await;
        self.next_chunk = next_chunk?;
        conflicts.extend(rejected?);
        let mut rows = row_keys_of(table, &self.bound.index, &conflicts)?;
        // Many entries of an inverted index name the same row.
        rows.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        rows.dedup();
        Ok(Some(rows))
    }
}
