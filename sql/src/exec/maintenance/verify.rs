//! Compares indexes with their tables, at one snapshot and without blocking any transaction.

use std::sync::Arc;

use crate::catalog::{Index, Role, Table};
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::TableRows;
use crate::logical::expression::Scope;
use crate::physical::access::Access;
use crate::storage::{Declarations, ReadMode, Scan, Transaction, TransactionOptions, current_catalog};

/// The result of comparing an index with its table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexReport {
    /// The table's name.
    pub table: String,
    /// The index's name.
    pub index: String,
    /// The number of entries in the index.
    pub entries: u64,
    /// The number of rows whose entry is missing or wrong.
    pub missing: u64,
    /// The number of entries that belong to no row.
    pub surplus: u64,
}

/// Verifies all indexes that are not being built.
pub(crate) async fn indexes(context: &StatementContext) -> Result<Vec<IndexReport>, Error> {
    let mut transaction = context.database.begin(&TransactionOptions::default())?;
    transaction.statement().declare(Declarations::read_only_block());
    let mut reports = Vec::new();
    let catalog = current_catalog(&mut *transaction).await?;
    for table in catalog.tables() {
        let context = &*context.for_table(table, &catalog)?;
        for index in &table.indexes {
            if !index.building {
                reports.push(compare(table, index, context, &mut *transaction).await?);
            }
        }
    }
    transaction.commit().await.map(|()| reports)
}

async fn compare(
    table: &Arc<Table>,
    index: &Index,
    context: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<IndexReport, Error> {
    let bound = context.binder().bound_index(table, index)?;
    let (mut expected, mut correct, mut entries) = (0, 0, 0);
    let mut rows = TableRows::new(Access::whole_rows(table.clone()));
    while let Some(page) = rows.next(transaction).await? {
        let mut derived = Vec::new();
        for found in &page {
            derived.extend(bound.entries(table, &Scope::of(context), &found.key, &found.row)?);
        }
        expected += derived.len() as u64;
        for derived in derived.chunks(KEYS_AT_ONCE) {
            let keys: Vec<_> = derived.iter().map(|entry| (entry.placement, entry.key.clone())).collect();
            let stored = transaction.get(&keys, ReadMode::Validated).await?;
            correct +=
                derived.iter().zip(stored).filter(|(entry, stored)| stored.as_ref() == Some(&entry.value)).count()
                    as u64;
        }
    }
    let mut pages = Scan::of_all(table, index.storage_id).pages();
    while let Some(page) = pages.next(transaction).await? {
        entries += page.len() as u64;
    }
    let key = table.primary_key.as_ref().filter(|_| index.role == Role::Anchor);
    let name = key.map_or(&index.name, |key| &key.name).clone();
    Ok(IndexReport {
        table: table.display_name(),
        index: name,
        entries,
        missing: expected - correct,
        surplus: entries.saturating_sub(correct),
    })
}
