//! The bulk path of a build: derives index entries or shadow rows from a snapshot, sorts them, and loads them without
//! locks (rule 29, bulk backfill). Both are called entries here.
//!
//! This path handles only entries that raise no error or conflict. If a row's entry cannot be computed, occurs twice,
//! or has a key that another transaction has used, the row is returned to the caller, which locks and rereads it with
//! [`Build::add`].
//!
//! If the entries of a divided build cross replica sets, a pass does only half of this. A *reader* derives the entries
//! of one set's rows and sends them on. A *loader* receives one set's entries from all readers, and sorts and loads
//! them.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join;
use serde::{Deserialize, Serialize};

use super::shuffle::{EntryBatch, Shuffle};
use super::{ExternalSort, RowPage, RowScan, shadow_records};
use crate::cancel::yield_now;
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::build_progress::Build;
use crate::exec::context::StatementContext;
use crate::exec::query::index_reader::row_key_of;
use crate::exec::query::source::FoundRow;
use crate::logical::expression::Scope;
use crate::logical::target::{BoundIndex, Record, Target, codec};
use crate::physical::access::Access;
use crate::row::RowCodec;
use crate::storage::{Database, Placement, Scan, ScanCursor, SetLayout, StoredRow};
use crate::value::Value;

/// Rows that need the locking path.
pub(crate) type RowKeys = Vec<(Placement, Bytes)>;

/// The chunks of the sort that are loaded together while no other session writes. They give each set a sorted file.
const IDLE_CHUNKS: usize = 4;

/// A build of fewer rows is not divided among the replica sets.
const DIVIDED_ROWS_MIN: usize = 16_384;
/// The page size of the scan that counts up to [`DIVIDED_ROWS_MIN`] rows. A limit prevents read-ahead in all sets.
const COUNTED_PAGE_ROWS: u64 = 4096;

/// The rows of one replica set.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct TablePart {
    /// See [`SetLayout::routing`].
    pub(crate) routing: u64,
    pub(crate) slot: u16,
}

/// How a large build is divided among the replica sets.
#[derive(PartialEq)]
pub(crate) struct Division {
    pub(crate) layout: SetLayout,
    /// One slot of each set that has rows of the table.
    pub(crate) sources: Vec<u16>,
    /// Whether an entry may belong to another set than its row.
    pub(crate) crosses_sets: bool,
}

/// The kind of records that a build derives from each row.
enum Output {
    Entries {
        bound: Box<BoundIndex>,
        /// The position and id of each column that the index uses.
        columns: Vec<(usize, usize)>,
    },
    /// The shadow row and its entries.
    ShadowRows(Arc<Target>, Box<Access>),
}

/// One pass of the bulk path. It derives entries from one snapshot, and loads them in ascending key order.
pub(crate) struct BulkLoad {
    row_scan: RowScan,
    /// As [`Build::index`].
    index: u32,
    scan: Scan,
    /// Whether the disk space is to be checked before the next page.
    checks_space: bool,
    context: StatementContext,
    output: Output,
    /// The table whose placement the entries follow.
    destination: Arc<Table>,
    codec: RowCodec,
    sort: ExternalSort,
    /// The next records to load, which were sorted while the previous ones were in flight.
    next_records: Vec<Record>,
    /// Set for a reader, which leaves `sort` empty.
    shuffle: Option<Shuffle>,
    /// The batches that a loader has received after its sort was full. They are sorted after the others are loaded.
    overflow: Vec<EntryBatch>,
    /// Rows read or received so far.
    pub(crate) rows: u64,
    /// Entries not yet loaded.
    pub(crate) entries_left: u64,
}

impl Build {
    /// `None` if the table is small or duplicated, or if one set has all its rows and one gets all entries.
    pub(crate) async fn division(&self, database: &dyn Database) -> Result<Option<Division>, Error> {
        let Some(RowScan { table, mut transaction }) = self.begin_row_scan(database).await? else { return Ok(None) };
        let source = Placement::of_all(&table);
        let (is_local, destination) = match (table.index(self.index), &table.shadow_table) {
            (Some(index), _) => (!index.is_global(&table), source),
            (None, Some(shadow)) => {
                let is_local = shadow.placement.is_none()
                    && !table.hash_columns().contains(&shadow.column)
                    && !shadow.indexes.iter().any(|index| index.is_global(&table));
                (is_local, Placement::of_all(&shadow.table(&table)))
            }
            (None, None) => return Ok(None),
        };
        let ends = [source, destination];
        let can_divide = ends.contains(&Placement::AllSlots) && !ends.contains(&Placement::Duplicate);
        let Some(layout) = transaction.index_builds().set_layout().filter(|it| can_divide && it.slots.len() > 1) else {
            return Ok(None);
        };
        // The scan also finds out whether the layout is outdated.
        let scan = Scan { limit: Some(COUNTED_PAGE_ROWS), ..Scan::of_all(&table, table.storage_id) };
        let (mut from, mut rows) = (None, 0);
        loop {
            let page = transaction.scan(&scan, from).await?;
            (from, rows) = (page.next, rows + page.rows.len());
            if from.is_none() || rows >= DIVIDED_ROWS_MIN {
                break;
            }
            yield_now().await;
        }
        let sources = if let Placement::Slot(home) = source { vec![home] } else { layout.slots.clone() };
        Ok((rows >= DIVIDED_ROWS_MIN).then_some(Division { layout, sources, crosses_sets: !is_local }))
    }

    /// Begins a pass of at most `runs_max` sorted runs over the table, or over one part of it. `None` if storage cannot
    /// load the entries in bulk at present, or the part no longer exists.
    pub(crate) async fn bulk_load(
        &self,
        part: Option<TablePart>,
        runs_max: usize,
        context: &StatementContext,
    ) -> Result<Option<BulkLoad>, Error> {
        let Some(mut row_scan) = self.begin_row_scan(&*context.database).await? else { return Ok(None) };
        let table = row_scan.table.clone();
        let context = context.for_table(&table, &row_scan.transaction.catalog().read().await?)?.into_owned();
        let (output, destination) = if let Some(index) = table.index(self.index) {
            let is_used = |position: &usize| {
                index.has_expressions() || index.predicate.is_some() || index.uses(&table, *position)
            };
            let columns = (0..table.columns.len()).filter(is_used).map(|i| (i, table.columns[i].id)).collect();
            (Output::Entries { bound: Box::new(context.binder().bound_index(&table, index)?), columns }, table.clone())
        } else {
            let target = context.binder().target(table.clone())?;
            let Some(shadow) = target.shadow_target.as_ref().map(|it| it.target.table.clone()) else { return Ok(None) };
            (Output::ShadowRows(target, Box::new(Access::whole_rows(table.clone()))), shadow)
        };
        if !row_scan.transaction.index_builds().can_backfill(&destination) {
            return Ok(None);
        }
        let mut scan = Scan::of_all(&table, table.storage_id);
        if let Some(TablePart { routing, slot }) = part {
            if row_scan.transaction.index_builds().set_layout().is_none_or(|layout| layout.routing != routing) {
                // This refreshes the gateway's map, in case that is the outdated one.
                return row_scan.transaction.catalog().is_current().await.map(|_| None);
            }
            scan.placement = Placement::Slot(slot);
        }
        let (codec, sort, next_records) = (codec(&table), ExternalSort::new(&context, runs_max), Vec::new());
        Ok(Some(BulkLoad {
            row_scan,
            index: self.index,
            scan,
            // The session has checked its own disk. Later passes would count the entries that are already written.
            checks_space: part.is_some() && runs_max == usize::MAX && self.needs_space_check(&table),
            context,
            output,
            destination,
            codec,
            sort,
            next_records,
            shuffle: None,
            overflow: Vec::new(),
            rows: 0,
            entries_left: 0,
        }))
    }
}

impl BulkLoad {
    /// Makes a new pass a reader.
    pub(crate) fn begin_sending(&mut self) {
        self.shuffle = Some(Shuffle::new(self.row_scan.transaction.index_builds().slots_by_set()));
    }

    /// A reader's entries of the last `rows` rows: one batch for each set of the [`SetLayout`].
    pub(crate) fn take_batches(&mut self, rows: u64) -> Result<Vec<EntryBatch>, Error> {
        let snapshot = self.row_scan.transaction.index_builds().snapshot_timestamp();
        let batches = self.shuffle.as_mut().zip(snapshot).map(|(shuffle, snapshot)| shuffle.take(snapshot, rows));
        batches.ok_or_else(|| Error::internal("a pass has no entries to send"))
    }

    /// Makes a new pass a loader. Its catalog is validated now, so that later DDL on the table does not fail it.
    pub(crate) async fn begin_receiving(&mut self) -> Result<(), Error> {
        self.row_scan.transaction.validate().await
    }

    /// Adds a reader's entries to a loader. Returns whether the readers should stop, because the sort is full.
    pub(crate) async fn receive(&mut self, batch: EntryBatch) -> Result<bool, Error> {
        self.row_scan.transaction.index_builds().add_source_snapshot(batch.snapshot);
        (self.rows, self.entries_left) = (self.rows + batch.rows, self.entries_left + batch.count);
        while self.spill_chunk().await {}
        let is_full = self.is_full();
        if is_full {
            self.overflow.push(batch);
        } else {
            self.sort_batch(&batch)?;
        }
        Ok(is_full)
    }

    fn sort_batch(&mut self, batch: &EntryBatch) -> Result<(), Error> {
        batch.for_each(|placement, key, value| self.sort.push(placement, key, value, false))
    }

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

    /// Adds the entries of a page to the sort, or to a reader's batches. Returns the rows that need the locking path,
    /// and where the scan resumes.
    pub(crate) async fn read_page(&mut self, from: Option<Bytes>) -> Result<RowPage, Error> {
        if std::mem::take(&mut self.checks_space) {
            Box::pin(self.row_scan.require_space(self.index, self.scan.placement, &self.context)).await?;
        }
        let RowScan { table, transaction } = &mut self.row_scan;
        let page = transaction.scan(&self.scan, from.map(ScanCursor)).await?;
        let (mut row, mut failed) = (vec![Value::Null; table.columns.len()], Vec::new());
        self.rows += page.rows.len() as u64;
        for stored in page.rows {
            let key = stored.key.clone();
            let entries = match &self.output {
                Output::Entries { bound, columns } => {
                    self.codec.decode_into(&self.codec.view(&stored.value)?, columns, &mut row)?;
                    bound.entries(table, &Scope::of(&self.context), &key, &row)
                }
                Output::ShadowRows(target, access) => {
                    shadow_records(target, &FoundRow::new(access, stored)?, &self.context)
                }
            };
            match entries {
                Ok(entries) => {
                    self.entries_left += entries.len() as u64;
                    match &mut self.shuffle {
                        Some(shuffle) => entries.iter().try_for_each(|entry| shuffle.push(entry))?,
                        None => {
                            entries.iter().for_each(|it| self.sort.push(it.placement, &it.key, &it.value, it.exclusive))
                        }
                    }
                }
                // The row may have been corrected since the snapshot.
                Err(_) => failed.push((Placement::of_key(table, &key)?, key)),
            }
        }
        yield_now().await;
        Ok((failed, page.next.map(|cursor| cursor.0)))
    }

    /// Loads the next entries in key order, fewer if the database `is_busy`. Returns the rows that need the locking
    /// path, or `None` at the end.
    pub(crate) async fn write_chunk(&mut self, is_busy: bool) -> Result<Option<RowKeys>, Error> {
        let chunks = if is_busy { 1 } else { IDLE_CHUNKS };
        let mut records = std::mem::take(&mut self.next_records);
        if records.is_empty() {
            records = take_sorted(&mut self.sort, chunks).await?;
        }
        if records.is_empty() && !self.overflow.is_empty() {
            std::mem::take(&mut self.overflow).iter().try_for_each(|batch| self.sort_batch(batch))?;
            records = take_sorted(&mut self.sort, chunks).await?;
        }
        if records.is_empty() {
            return Ok(None);
        }
        self.entries_left -= records.len() as u64;
        let (mut entries, mut conflicts) = (Vec::<(Placement, StoredRow)>::with_capacity(records.len()), Vec::new());
        for Record { placement, key, value, .. } in records {
            if entries.last().is_some_and(|(_, last)| last.key == key) {
                conflicts.push(StoredRow { key, value });
            } else {
                entries.push((placement, StoredRow { key, value }));
            }
        }
        let (RowScan { table, transaction }, destination) = (&mut self.row_scan, &self.destination);
        let loaded = transaction.index_builds().backfill(destination, entries);
        let (rejected, next_records) = join(loaded, take_sorted(&mut self.sort, chunks)).await;
        self.next_records = next_records?;
        conflicts.extend(rejected?);
        let original = |entry| {
            let key = table.shadow_key(&row_key_of(destination, entry)?.1);
            Ok((Placement::of_key(table, &key)?, key))
        };
        let mut rows = conflicts.iter().map(original).collect::<Result<RowKeys, Error>>()?;
        // Many entries of an inverted index name the same row.
        rows.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        rows.dedup();
        Ok(Some(rows))
    }
}

async fn take_sorted(sort: &mut ExternalSort, chunks: usize) -> Result<Vec<Record>, Error> {
    let mut records = Vec::new();
    for _ in 0..chunks {
        // Yield, so that a backfill sends its batches before the sort takes the CPU.
        yield_now().await;
        let Some(chunk) = sort.next_chunk()? else { break };
        records.extend(chunk);
    }
    Ok(records)
}
