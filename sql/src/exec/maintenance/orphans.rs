//! Finds and deletes child rows whose parents were lost with a replica set.
//!
//! Orphans are found at a read-only snapshot, and deleted by small transactions that check them again. Foreign keys
//! that are NOT VALID are skipped, because their old rows never had to have parents.

use std::collections::HashSet;

use bytes::Bytes;

use crate::catalog::definition::column_list;
use crate::catalog::{Catalog, Link, show_values};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::dml::integrity::{whole_rows, without_parent};
use crate::exec::dml::row_writer::{KeyCheck, RowWriter};
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::{FoundRow, TableRows, fetch};
use crate::storage::{
    Declarations, Placement, ReadMode, Transaction, TransactionOptions, current_catalog, with_retries,
};
use crate::value::{Row, Value};

/// The number of orphans that a report lists for one foreign key.
const EXAMPLES_MAX: usize = 100;

/// The orphans of one foreign key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrphanReport {
    /// The child table's name.
    pub table: String,
    /// The foreign key's name.
    pub constraint: String,
    /// The parent table's name.
    pub parent: String,
    /// The number of orphans.
    pub rows: u64,
    /// The row key and the referenced key of each of the first orphans.
    pub examples: Vec<String>,
}

/// Reports the orphans of all foreign keys. With `delete`, it repeats until none are left, because a deleted child may
/// be a parent too.
pub(crate) async fn find(delete: bool, context: &StatementContext) -> Result<Vec<OrphanReport>, Error> {
    let mut reports: Vec<OrphanReport> = Vec::new();
    loop {
        let mut snapshot = context.database.begin(&TransactionOptions::default())?;
        snapshot.statement().declare(Declarations::read_only_block());
        let catalog = current_catalog(&mut *snapshot).await?;
        if catalog.version() != context.catalog.version() {
            return Err(Error::serialization_failure("the catalog was changed by a concurrent transaction"));
        }
        let mut found_any = false;
        let keys = catalog.tables().flat_map(|table| table.foreign_keys.iter().map(|key| (table.id, key)));
        for (table, key) in keys.filter(|(_, key)| key.valid).collect::<Vec<_>>() {
            let link = catalog.link(table, key.id)?;
            let mut rows = TableRows::new(whole_rows(link.child, context)?);
            while let Some(page) = rows.next(&mut *snapshot).await? {
                let orphans = filter_orphans(&catalog, link, page, &mut *snapshot).await?;
                found_any |= !orphans.is_empty();
                for batch in orphans.chunks(KEYS_AT_ONCE) {
                    add_to_reports(link, batch, &mut reports);
                    if delete {
                        let keys: Vec<_> = batch.iter().map(|found| (found.placement, found.key.clone())).collect();
                        remove(link, &keys, context).await?;
                    }
                }
            }
        }
        if !(delete && found_any) {
            return snapshot.commit().await.map(|()| reports);
        }
    }
}

fn foreign_key_values(link: Link<'_>, found: &FoundRow) -> Row {
    link.child.column_values(&link.key.columns, &found.row)
}

async fn filter_orphans(
    catalog: &Catalog,
    link: Link<'_>,
    mut rows: Vec<FoundRow>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<FoundRow>, Error> {
    let values =
        rows.iter().map(|found| foreign_key_values(link, found)).filter(|values| !values.iter().any(Value::is_null));
    let missing: HashSet<Row> =
        without_parent(catalog, link, values.collect(), transaction).await?.into_iter().collect();
    rows.retain(|found| missing.contains(&foreign_key_values(link, found)));
    Ok(rows)
}

fn add_to_reports(link: Link<'_>, orphans: &[FoundRow], reports: &mut Vec<OrphanReport>) {
    let (table, constraint) = (&link.child.display_name(), &link.key.name);
    let position = reports
        .iter()
        .position(|known| (&known.table, &known.constraint) == (table, constraint))
        .unwrap_or_else(|| {
            let (table, constraint, parent) = (table.clone(), constraint.clone(), link.parent.display_name());
            reports.push(OrphanReport { table, constraint, parent, ..OrphanReport::default() });
            reports.len() - 1
        });
    let shown = orphans.iter().take(EXAMPLES_MAX - reports[position].examples.len()).map(|found| {
        let row = link.child.show_key(&found.key).unwrap_or_else(|| "a row".to_owned());
        format!(
            "{row} refers to ({})=({})",
            column_list(link.child, &link.key.columns),
            show_values(&foreign_key_values(link, found))
        )
    });
    reports[position].examples.extend(shown);
    reports[position].rows += orphans.len() as u64;
}

/// Deletes orphans, and applies the ON DELETE actions to their own children. If that violates a constraint, deletes
/// only the orphans. Their children then become orphans, which the next round of `find` deletes.
async fn remove(link: Link<'_>, keys: &[(Placement, Bytes)], context: &StatementContext) -> Result<(), Error> {
    let attempt = |with_actions: bool| async move {
        context.session_state.reset_transaction_state();
        let mut transaction = context.database.begin(&TransactionOptions::default())?;
        if transaction.catalog().read().await?.version() != context.catalog.version() {
            return Err(Error::serialization_failure("the catalog was changed by a concurrent transaction"));
        }
        transaction.catalog().uses_table(link.child);
        let access = whole_rows(link.child, context)?;
        let rows = fetch(&access, keys, ReadMode::EXCLUSIVE, &mut *transaction).await?;
        let mut writer = RowWriter::new(context.binder().target(access.table.clone())?, KeyCheck::Storage);
        for orphan in filter_orphans(&context.catalog, link, rows, &mut *transaction).await? {
            writer.change(Some(&orphan), None, context, &mut *transaction).await?;
        }
        match with_actions {
            true => writer.finish(context, &mut *transaction).await?,
            false => drop(writer.flush(&mut *transaction).await?),
        }
        transaction.commit().await
    };
    match with_retries(|| attempt(true)).await {
        Err(error) if error.code.class() == SqlState::FOREIGN_KEY_VIOLATION.class() => {
            with_retries(|| attempt(false)).await
        }
        ended => ended,
    }
}
