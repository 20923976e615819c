//! The steps of an online build of an index or a [`crate::catalog::ShadowTable`]. Each step is its own transaction.
//!
//! Every writer maintains the index from the commit that added it to the catalog (rule 14, catalog validation). The
//! build only has to add the older rows. It lists them in a scan that is not validated. Then it locks a few rows at a
//! time, reads their newest versions, and writes their entries. Every step can be repeated, even by several instances
//! at once, so any instance may resume a stalled [`Build`].
//!
//! Where storage allows it, most rows take the [`bulk`] path instead, and only changed rows are locked.
//!
//! An index is *outdated* if its entries were computed with the *semantics* (the results of operators and functions) of
//! an older feature level. It is rebuilt the same way. The replacement is built as a second index, so that the old
//! index keeps enforcing uniqueness, and is unchanged if the build fails. At the end the old index takes over the new
//! entries. A change of an index's placement uses such a replacement too.

mod bulk;
mod external_sort;
mod shuffle;
mod sorted_run;
mod space;

use std::sync::Arc;

use bytes::Bytes;

pub(crate) use bulk::{BulkLoad, Division, RowKeys, TablePart};
pub(crate) use external_sort::ExternalSort;
pub(crate) use shuffle::EntryBatch;

use super::old_rows::reword_for_existing_row;
use crate::catalog::{Catalog, Index, ObjectDescriptor, Table};
use crate::corrections::Semantics;
use crate::error::Error;
use crate::exec::build_progress::{Build, begin_builder, builder_options};
use crate::exec::context::StatementContext;
use crate::exec::dml::row_writer::shadow_row;
use crate::exec::query::source::{FoundRow, fetch};
use crate::logical::expression::Scope;
use crate::logical::target::{Record, Target};
use crate::parse::ddl::SequenceOptions;
use crate::physical::access::Access;
use crate::storage::system_rows::{SystemRow, encode};
use crate::storage::{
    Database, Declarations, Placement, ReadMode, Scan, ScanCursor, Transaction, TransactionOptions, locked_catalog,
};

/// The `process_id` of an abandoned build, which must be rolled back, not resumed. Stored from feature level 4 on.
const ABANDONED: i32 = -1;

pub(crate) struct RowScan {
    table: Arc<Table>,
    transaction: Box<dyn Transaction>,
}

/// The keys of a page of rows, and the key at which the scan resumes.
pub(crate) type RowPage = (Vec<(Placement, Bytes)>, Option<Bytes>);

/// Makes a replacement for the existing index that has the id of `new`. When the replacement is built, the existing
/// index takes over its entries and their placement.
pub(crate) fn replacement(new: Index, id: u32, semantics: Semantics, table: &Table, catalog: &Catalog) -> Index {
    let mut names = (id..).map(|number| format!("quorate_rebuild_{number}"));
    let name = names.find(|name| catalog.relation(table.schema.id, name).is_none()).unwrap_or_default();
    let mut new = Index { id, name, building: true, statistics: None, replaces: Some(new.id), ..new };
    new.renew_storage(id, semantics);
    new
}

impl Build {
    /// Begins to rebuild an index with `semantics`. `None` if the index already has those semantics, is gone, or is
    /// part of another build.
    pub(crate) async fn begin_rebuild(
        index: u32,
        semantics: Semantics,
        database: &dyn Database,
    ) -> Result<Option<Build>, Error> {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let catalog = locked_catalog(&mut *transaction, &[]).await?;
        let Some((table, old)) = catalog.index(index) else { return Ok(None) };
        let is_replaced = table.indexes.iter().any(|other| other.replaces == Some(index));
        if old.semantics >= semantics || old.building || is_replaced || table.shadow_table.is_some() {
            return Ok(None);
        }
        let id = transaction.catalog().new_storage_id().await?;
        let new = replacement(old.into_owned(), id, semantics, table, &catalog);
        let mut table = Table { version: table.version + 1, ..table.clone() };
        table.indexes.push(new);
        let build = Build { table: table.id, index: id, process_id: 0, rows_done: 0, from: None };
        transaction.catalog().alter(Arc::new(catalog.with(ObjectDescriptor::Table(table)))).await?;
        build.write(&mut *transaction).await?;
        transaction.commit().await.map(|()| Some(build))
    }

    pub(crate) async fn write(&self, transaction: &mut dyn Transaction) -> Result<(), Error> {
        SystemRow::index_build(self.index).write(Some(encode(self)), transaction).await
    }

    /// Stores the progress and returns true, unless `expected` is given and differs from the stored progress.
    pub(crate) async fn report(
        &self,
        expected: Option<&Build>,
        rate: Option<u64>,
        database: &dyn Database,
    ) -> Result<bool, Error> {
        let mut transaction = begin_builder(database)?;
        if expected.is_some()
            && SystemRow::index_build(self.index).read::<Build>(ReadMode::Validated, &mut *transaction).await?.as_ref()
                != expected
        {
            return Ok(false);
        }
        SystemRow::index_build(self.index).write(Some(self.encode_with_rate(rate)), &mut *transaction).await?;
        transaction.commit().await.map(|()| true)
    }

    /// Marks the build for a later rollback by any instance. Unlike the rollback itself, this does not wait for the
    /// table's writers.
    pub(crate) async fn abandon(&self, database: &dyn Database) -> Result<(), Error> {
        let mut transaction = begin_builder(database)?;
        if SystemRow::index_build(self.index).read::<Build>(ReadMode::Validated, &mut *transaction).await?.is_some() {
            Build { process_id: ABANDONED, ..self.clone() }.write(&mut *transaction).await?;
        }
        transaction.commit().await
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.process_id == ABANDONED
    }

    /// Whether this build is a table move that the placement advisor has begun.
    pub fn is_automatic(&self, catalog: &Catalog) -> bool {
        let shadow_table = catalog.table_by_id(self.table).and_then(|table| table.shadow_table.as_ref());
        shadow_table.is_some_and(|it| it.storage_id == self.index && it.is_automatic())
    }

    fn is_in_progress(&self, table: &Table) -> bool {
        table.index(self.index).is_some_and(|index| index.building)
            || table.shadow_table.as_ref().is_some_and(|new| new.storage_id == self.index)
    }

    /// The table; `None` if the build has ended or its target was dropped.
    async fn table_in_progress(&self, transaction: &mut dyn Transaction) -> Result<Option<Arc<Table>>, Error> {
        loop {
            if let Some(table) = transaction.catalog().read().await?.table_by_id(self.table)
                && self.is_in_progress(table)
            {
                transaction.catalog().uses_table(table);
                return Ok(Some(table.clone()));
            }
            if transaction.catalog().is_current().await? {
                return Ok(None);
            }
        }
    }

    /// Whether the build has been completed or cancelled, or its target dropped. `false` may be outdated.
    pub(crate) async fn has_ended(&self, database: &dyn Database) -> Result<bool, Error> {
        Ok(self.table_in_progress(&mut *begin_builder(database)?).await?.is_none())
    }

    /// Opens a read-only snapshot for listing rows; `None` if the build has ended. The snapshot's catalog has the new
    /// index, so the snapshot has every row that predates the index.
    pub(crate) async fn begin_row_scan(&self, database: &dyn Database) -> Result<Option<RowScan>, Error> {
        let mut transaction = begin_builder(database)?;
        transaction.statement().declare(Declarations::read_only_block());
        Ok(self.table_in_progress(&mut *transaction).await?.map(|table| RowScan { table, transaction }))
    }

    pub(crate) async fn next_rows(&self, RowScan { table, transaction }: &mut RowScan) -> Result<RowPage, Error> {
        let page = transaction.scan(&Scan::of_all(table, table.storage_id), self.from.clone().map(ScanCursor)).await?;
        let keys = page.rows.into_iter().map(|row| Ok((Placement::of_key(table, &row.key)?, row.key)));
        Ok((keys.collect::<Result<_, Error>>()?, page.next.map(|cursor| cursor.0)))
    }

    /// Locks rows and writes their entries. Errors: 23505, and those of the index's expressions.
    pub(crate) async fn add(&self, rows: &[(Placement, Bytes)], context: &StatementContext) -> Result<(), Error> {
        // The step may wait for row locks. Deadlock detection must know that the session waits with it, because the
        // session may hold advisory locks.
        let id = Some(context.session_state.coordination.registry_entry.transaction.clone());
        let mut transaction = context.database.begin(&TransactionOptions { id, ..builder_options() })?;
        let Some(table) = self.table_in_progress(&mut *transaction).await? else { return Ok(()) };
        match add_entries(&table, self.index, rows, context, &mut *transaction).await {
            Ok(()) => transaction.commit().await,
            Err(error) => transaction.validate().await.and(Err(reword_for_existing_row(&table, error))),
        }
    }

    /// Activates the index or shadow table if it is `complete`, and otherwise removes it. Returns whether it exists
    /// afterwards.
    pub(crate) async fn end(&self, complete: bool, database: &dyn Database) -> Result<bool, Error> {
        let mut transaction = database.begin(&TransactionOptions::default())?;
        let exists = self.prepare_end(complete, &mut *transaction).await?;
        transaction.commit().await.map(|()| exists)
    }

    /// [`Build::end`] without the commit. It may wait for the table's open writers.
    pub(crate) async fn prepare_end(&self, complete: bool, transaction: &mut dyn Transaction) -> Result<bool, Error> {
        let mut catalog = locked_catalog(transaction, &[]).await?;
        // After the loss of a replica set, the build counts as incomplete, because some new entries may have been
        // there.
        let complete = complete && !transaction.index_builds().needs_repair();
        if let Some(table) = catalog.table_by_id(self.table).filter(|table| self.is_in_progress(table)) {
            catalog = Arc::new(self.catalog_after_end(&catalog, table, complete)?);
            transaction.catalog().alter(catalog.clone()).await?;
        }
        let exists = catalog.table_by_id(self.table).is_some_and(|table| {
            table.storage_id == self.index
                || table.indexes.iter().any(|index| index.id == self.index || index.storage_id == self.index)
        });
        SystemRow::index_build(self.index).write(None, transaction).await.map(|()| exists)
    }

    fn catalog_after_end(&self, catalog: &Catalog, old: &Table, complete: bool) -> Result<Catalog, Error> {
        let mut table = Table { version: old.version + 1, ..old.clone() };
        let Some(shadow_table) = table.shadow_table.take().filter(|_| complete) else {
            table.indexes.retain(|index| complete || index.id != self.index);
            table.indexes.iter_mut().for_each(|index| index.building &= index.id != self.index);
            if let Some(position) =
                table.indexes.iter().position(|index| index.id == self.index && index.replaces.is_some())
            {
                let new = table.indexes.remove(position);
                if let Some(old) = table.indexes.iter_mut().find(|index| Some(index.id) == new.replaces) {
                    old.renew_storage(new.storage_id, new.semantics);
                    (old.global, old.placement) = (new.global, new.placement);
                    old.has_interval_keys = new.has_interval_keys;
                }
            }
            return Ok(catalog.with(ObjectDescriptor::Table(table)));
        };
        table = shadow_table.table(&table);
        table.indexes.iter_mut().for_each(|index| index.building = false);
        let catalog = catalog.with(ObjectDescriptor::Table(table));
        if shadow_table.placement.is_some() {
            return Ok(catalog);
        }
        let column = &old.columns[shadow_table.column];
        let Some(identity) = catalog.sequence_of(old, column).filter(|_| column.is_identity()) else {
            return Ok(catalog);
        };
        let mut sequence = (**identity).clone();
        sequence.alter(&SequenceOptions { ty: Some(shadow_table.ty), ..Default::default() })?;
        Ok(catalog.with(ObjectDescriptor::Sequence(sequence)))
    }
}

/// The shadow row of a row and the shadow row's index entries, if the table has a shadow table.
fn shadow_records(target: &Target, found: &FoundRow, context: &StatementContext) -> Result<Vec<Record>, Error> {
    let Some(shadow) = &target.shadow_target else { return Ok(Vec::new()) };
    let ((record, row), mut records) =
        (shadow_row(shadow, (&found.key, &found.row), Some(found.xmin), context)?, Vec::new());
    for bound in &shadow.target.indexes {
        records.extend(bound.entries(&shadow.target.table, &Scope::of(context), &record.key, &row)?);
    }
    records.push(record);
    Ok(records)
}

async fn add_entries(
    table: &Arc<Table>,
    index: u32,
    rows: &[(Placement, Bytes)],
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let catalog = transaction.catalog().read().await?;
    let context = &*context.for_table(table, &catalog)?;
    let (target, scope) = (context.binder().target(table.clone())?, Scope::of(context));
    let mut entries = Vec::with_capacity(rows.len());
    for found in fetch(&Access::whole_rows(table.clone()), rows, ReadMode::EXCLUSIVE, transaction).await? {
        for bound in target.indexes.iter().filter(|bound| bound.index.id == index) {
            entries.extend(bound.entries(table, &scope, &found.key, &found.row)?);
        }
        entries.extend(shadow_records(&target, &found, context)?);
    }
    let exclusive: Vec<_> =
        entries.iter().filter(|entry| entry.exclusive).map(|entry| (entry.placement, entry.key.clone())).collect();
    let mut stored = transaction.get(&exclusive, ReadMode::Validated).await?.into_iter();
    for entry in entries {
        match entry.exclusive.then(|| stored.next()).flatten().flatten() {
            None => transaction.put(entry.placement, entry.key, Some(entry.value), entry.exclusive).await?,
            Some(stored_value) if stored_value == entry.value => {}
            Some(_) => return Err(table.duplicate_key(&entry.key)),
        }
    }
    Ok(())
}
