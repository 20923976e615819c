//! Rewrites all rows of a table under new storage ids, when their keys or the on-disk format of a column change.

use std::sync::Arc;

use super::Editor;
use crate::cancel::yield_now;
use crate::catalog::{Column, ShadowTable, Table};
use crate::error::Error;
use crate::exec::build_progress::Build;
use crate::exec::dml::row_writer::{RowWriter, encode};
use crate::exec::maintenance::disk_space::require_space;
use crate::exec::maintenance::index_build::ExternalSort;
use crate::exec::maintenance::old_rows::reword_for_existing_row;
use crate::exec::query::evaluate::StoredEvaluator;
use crate::exec::query::source::FoundRow;
use crate::key;
use crate::logical::expression::{Expr, Scope};
use crate::logical::target::{Record, codec};
use crate::storage::{Placement, Scan, StoredRow};
use crate::value::Value;

/// A row up to this size stays within the row size limit whatever its new key is, so it needs no size check.
const SHORT_ROW_BYTES: usize = 64 << 10;

/// Whether the stored rows of `old` are valid in `new` as they are, unless a column of the new primary key is NULL.
fn only_gains_key(old: &Table, new: &Table) -> bool {
    let is_same = |(position, (old, column)): (usize, (&Column, &Column))| {
        old.missing.is_none()
            && (old.id, column.id) == (position, position)
            && (old.not_null || !column.not_null || new.key_columns().contains(&position))
    };
    old.primary_key.is_none()
        && new.primary_key.is_some()
        && new.indexes.is_empty()
        && old.parent.is_some() == new.parent.is_some()
        && old.layout == new.layout
        && new.layout.len() == new.columns.len()
        && old.columns.iter().zip(&new.columns).enumerate().all(is_same)
}

impl Editor<'_> {
    /// Gives a table and its indexes new, empty storage. The indexes then count as complete.
    pub(super) async fn renew_storage(&mut self, table: &mut Table) -> Result<(), Error> {
        table.storage_id = self.transaction.catalog().new_storage_id().await?;
        table.columns.iter_mut().for_each(|column| column.missing = None);
        table.indexes.retain(|index| index.replaces.is_none());
        for index in &mut table.indexes {
            index.renew_storage(self.transaction.catalog().new_storage_id().await?, self.semantics);
            (index.building, index.statistics) = (false, None);
        }
        Ok(())
    }

    /// Fails with 53100 if this instance's disk clearly cannot hold its share of a rewrite's rows and index entries. A
    /// new value counts as NULL if computing it may have side effects.
    async fn require_space_for_rewrite(
        &mut self,
        old: &Table,
        new: &Table,
        changed: &[(usize, Expr)],
    ) -> Result<(), Error> {
        let as_owner = self.context.for_table(new, &self.context.catalog)?.into_owned();
        let target = as_owner.binder().target(Arc::new(new.clone()))?;
        self.block_writers(old).await?;
        let records = |FoundRow { placement, key, row: old_row, .. }| {
            let mut row = old_row.clone();
            row.resize(new.columns.len(), Value::Null);
            for (position, value) in changed {
                let is_pure = !value.is_volatile() && !value.must_await();
                row[*position] = if is_pure { value.eval(&Scope::of(&self.context), &old_row)? } else { Value::Null };
            }
            let mut records = Vec::new();
            for bound in &target.indexes {
                records.extend(bound.entries(new, &Scope::of(&as_owner), &key, &row)?);
            }
            let value = encode(&target, (&key, &row), None, &as_owner)?;
            records.push(Record { placement, key, value, exclusive: false });
            Ok(records)
        };
        require_space((&Arc::new(old.clone()), Placement::of_all(old)), new, &records, self.transaction).await
    }

    /// Saves `table`, and copies the rows of its previous version. `changed` has the position of each column that gets
    /// a new value, and the expression that computes it from the old row.
    pub(super) async fn rewrite(&mut self, mut table: Table, changed: &[(usize, Expr)]) -> Result<(), Error> {
        if self.created == Some(table.id) {
            return self.save(table);
        }
        let old = self.table(table.id);
        self.renew_storage(&mut table).await?;
        self.save(table.clone())?;
        // Bind all CHECK constraints to verify that they fit the new definition, but do not apply the NOT VALID ones to
        // existing rows. The caller validates foreign keys.
        self.context.binder().target(Arc::new(table.clone()))?;
        table.checks.retain(|check| check.valid);
        table.foreign_keys.clear();
        Box::pin(self.require_space_for_rewrite(&old, &table, changed)).await?;
        self.begin_progress(&old, None);
        let copied = if changed.is_empty() && only_gains_key(&old, &table) {
            Box::pin(self.rekey_rows(&old, &table)).await
        } else {
            Box::pin(self.copy_rows(&old, &table, changed)).await
        };
        self.end_progress();
        copied.map_err(|error| reword_for_existing_row(&table, error))
    }

    /// Starts a [`Build`] that rewrites one column online. `new` is the table's definition once the build has finished.
    pub(super) async fn rewrite_online(&mut self, mut new: Table, column: usize, using: &str) -> Result<(), Error> {
        self.context.binder().target(Arc::new(new.clone()))?;
        self.renew_storage(&mut new).await?;
        new.indexes.iter_mut().for_each(|index| index.building = true);
        let (ty, using, semantics) = (new.columns[column].ty.clone(), using.to_owned(), self.semantics);
        self.edit(new.id, |table| {
            // The new default and checks are valid under both types.
            table.checks.clone_from(&new.checks);
            table.columns[column].default.clone_from(&new.columns[column].default);
            table.shadow_table = Some(ShadowTable {
                storage_id: new.storage_id,
                column,
                ty,
                using,
                indexes: new.indexes,
                semantics,
                placement: None,
            })
        })?;
        self.begin_build(new.id, new.storage_id).await
    }

    pub(super) async fn begin_build(&mut self, table: u32, index: u32) -> Result<(), Error> {
        let process_id = self.context.identity.process_id;
        self.build.insert(Build { table, index, process_id, rows_done: 0, from: None }).write(self.transaction).await
    }

    /// Prepares a sort for another page of records: spills to disk if its memory is full. If spilling cannot free
    /// memory, writes its records to the transaction.
    pub(super) async fn spill_or_flush(&mut self, sort: &mut ExternalSort) -> Result<(), Error> {
        yield_now().await;
        while sort.spill_chunk() {
            yield_now().await;
        }
        if sort.is_full() { self.write_sorted(sort).await } else { Ok(()) }
    }

    /// Writes the records of a sort in key order, and leaves it empty.
    pub(super) async fn write_sorted(&mut self, sort: &mut ExternalSort) -> Result<(), Error> {
        while let Some(chunk) = sort.next_chunk()? {
            let count = chunk.len();
            for record in chunk {
                self.transaction.put(record.placement, record.key, Some(record.value), record.exclusive).await?;
            }
            self.report_rewritten(0, count);
            yield_now().await;
        }
        Ok(())
    }

    /// Copies the stored rows in the order of their new primary key, and decodes only that key.
    async fn rekey_rows(&mut self, old: &Table, new: &Table) -> Result<(), Error> {
        let as_owner = self.context.for_table(new, &self.context.catalog)?.into_owned();
        let mut writer = RowWriter::for_rewrite(as_owner.binder().target(Arc::new(new.clone()))?, true);
        let (codec, mut sort, mut values) = (codec(old), ExternalSort::new(&self.context, usize::MAX), Vec::new());
        let mut null_key = None;
        self.block_writers(old).await?;
        let mut pages = Scan::of_all(old, old.storage_id).pages();
        while let Some(page) = pages.next(self.transaction).await? {
            self.report_rewritten(page.len(), 0);
            for StoredRow { value, .. } in page {
                values.clear();
                codec.decode_columns(&value, new.key_columns(), &mut values)?;
                if values.iter().any(Value::is_null) {
                    null_key.get_or_insert(value);
                    continue;
                }
                if value.len() > SHORT_ROW_BYTES {
                    writer.change(None, Some(&mut codec.decode(&value)?), &as_owner, self.transaction).await?;
                    self.report_rewritten(0, 1);
                    continue;
                }
                let key = key::encode_key(new.storage_id, &values)?;
                key::check_length(key.len(), format_args!("the primary key of a row of \"{}\"", new.name))?;
                sort.push(Placement::of_key(new, &key)?, &key, &value, true);
            }
            self.spill_or_flush(&mut sort).await?;
        }
        self.write_sorted(&mut sort).await?;
        // The writer rejects this row for its NULL key. It comes last because PostgreSQL reports duplicates first.
        if let Some(value) = null_key {
            writer.change(None, Some(&mut codec.decode(&value)?), &as_owner, self.transaction).await?;
        }
        writer.finish(&as_owner, self.transaction).await
    }

    async fn copy_rows(&mut self, old: &Table, new: &Table, changed: &[(usize, Expr)]) -> Result<(), Error> {
        let as_owner = self.context.for_table(new, &self.context.catalog)?.into_owned();
        let mut writer = RowWriter::for_rewrite(as_owner.binder().target(Arc::new(new.clone()))?, changed.is_empty());
        let (mut rows, mut evaluator) = (self.rows_with_writers_blocked(old).await?, StoredEvaluator::default());
        while let Some(page) = rows.next(self.transaction).await? {
            let count = page.len();
            self.report_rewritten(count, 0);
            for found in page {
                let mut row = found.row.clone();
                row.resize(new.columns.len(), Value::Null);
                for (position, value) in changed {
                    row[*position] = evaluator.value(value, &found.row, &self.context, self.transaction).await?;
                }
                writer.change(None, Some(&mut row), &as_owner, self.transaction).await?;
            }
            self.report_rewritten(0, count);
        }
        writer.finish(&as_owner, self.transaction).await
    }
}
