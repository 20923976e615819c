//! Writing all rows of a table anew, under new storage ids: when their keys or the stored form of a column change.

use std::sync::Arc;

use super::Editor;
use crate::catalog::{Successor, Table};
use crate::error::Error;
use crate::exec::Build;
use crate::exec::evaluate::StoredEvaluator;
use crate::exec::old_rows::of_old_row;
use crate::exec::row_writer::{KeyCheck, RowWriter};
use crate::plan::expression::Expr;
use crate::value::Value;

impl Editor<'_> {
    /// Leaves a table without rows, and so all its indexes complete.
    pub(super) async fn renew_storage(&mut self, table: &mut Table) -> Result<(), Error> {
        table.storage_id = self.transaction.new_storage_id().await?;
        table.columns.iter_mut().for_each(|column| column.missing = None);
        table.indexes.retain(|index| index.replaces.is_none());
        for index in &mut table.indexes {
            index.renew_storage(self.transaction.new_storage_id().await?, self.semantics);
            (index.building, index.statistics) = (false, None);
        }
        Ok(())
    }

    /// Saves `table`, with the rows of what it was. Columns that are `changed` come with their positions and their values over the old row.
    pub(super) async fn rewrite(&mut self, mut table: Table, changed: &[(usize, Expr)]) -> Result<(), Error> {
        if self.created == Some(table.id) {
            return self.save(table);
        }
        let old = self.table(table.id);
        self.renew_storage(&mut table).await?;
        self.save(table.clone())?;
        // All checks have to make sense, but rows that were let off stay so; foreign keys are the caller's.
        self.context.binder().target(Arc::new(table.clone()))?;
        table.checks.retain(|check| check.valid);
        table.foreign_keys.clear();
        Box::pin(self.copy_rows(&old, &table, changed)).await.map_err(|error| of_old_row(&table, error))
    }

    /// Leaves the rewrite of one column to a [`Build`], after which the table is `new`.
    pub(super) async fn rewrite_online(&mut self, mut new: Table, column: usize, using: &str) -> Result<(), Error> {
        self.context.binder().target(Arc::new(new.clone()))?;
        self.renew_storage(&mut new).await?;
        new.indexes.iter_mut().for_each(|index| index.building = true);
        let (ty, using, semantics) = (new.columns[column].ty.clone(), using.to_owned(), self.semantics);
        self.edit(new.id, |table| {
            // It means the same under both types.
            table.columns[column].default.clone_from(&new.columns[column].default);
            table.successor =
                Some(Successor { storage_id: new.storage_id, column, ty, using, indexes: new.indexes, semantics })
        })?;
        self.begin_build(new.id, new.storage_id).await
    }

    pub(super) async fn begin_build(&mut self, table: u32, index: u32) -> Result<(), Error> {
        let process_id = self.context.identity.process_id;
        self.build.insert(Build { table, index, process_id, rows_done: 0, from: None }).write(self.transaction).await
    }

    async fn copy_rows(&mut self, old: &Table, new: &Table, changed: &[(usize, Expr)]) -> Result<(), Error> {
        let as_owner = self.context.for_table(new, &self.context.catalog)?.into_owned();
        let mut writer = RowWriter::new(as_owner.binder().target(Arc::new(new.clone()))?, KeyCheck::Storage);
        let (mut rows, mut evaluator) = (self.held_rows(old).await?, StoredEvaluator::default());
        while let Some(page) = rows.next(self.transaction).await? {
            for found in page {
                let mut row = found.row.clone();
                row.resize(new.columns.len(), Value::Null);
                for (position, value) in changed {
                    row[*position] = evaluator.value(value, &found.row, &self.context, self.transaction).await?;
                }
                writer.change(None, Some(&mut row), &as_owner, self.transaction).await?;
            }
        }
        writer.finish(&as_owner, self.transaction).await
    }
}
