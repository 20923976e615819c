//! Makes indexes consistent with their tables again, after some slots have lost their data or their last changes.
//!
//! The rows are taken as correct. Each index is compared with them at a read-only snapshot. A small transaction then
//! checks each suspect entry again, and repairs it. Other transactions may therefore write meanwhile, and every step
//! can be repeated.

mod sequences;

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;

pub(crate) use sequences::sequences;

use crate::bind::name_scope::Clause;
use crate::catalog::{Index, Table};
use crate::error::Error;
use crate::exec::build_progress::Build;
use crate::exec::context::StatementContext;
use crate::exec::context::routine_runner::CALL_TIMED_OUT;
use crate::exec::query::index_reader::row_keys_of;
use crate::exec::query::reader::KEYS_AT_ONCE;
use crate::exec::query::source::{FoundRow, TableRows, fetch};
use crate::logical::expression::Scope;
use crate::logical::target::{BoundIndex, Record};
use crate::physical::access::Access;
use crate::storage::{
    Declarations, Placement, ReadMode, Scan, StoredRow, Transaction, TransactionOptions, current_catalog, with_retries,
};
use crate::value::Value;

/// The number of duplicate keys that the notes list for one index.
const DUPLICATES_REPORTED: usize = 10;
/// Clients wait for the repair, so a function that an index or a constraint calls may take at most this long per row.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);

/// Rolls back all builds in progress, and repairs all indexes. Returns notes for the operator. After a transaction
/// error, the caller must call this again.
pub(crate) async fn indexes(context: &StatementContext) -> Result<Vec<String>, Error> {
    let (database, mut notes) = (&*context.database, Vec::new());
    let catalog = current_catalog(&mut *database.begin(&TransactionOptions::default())?).await?;
    for table in catalog.tables() {
        let building = table.indexes.iter().filter(|index| index.building);
        let building = building.map(|index| (index.id, format!("the build of index \"{}\"", index.name)));
        let changing = table.shadow_table.iter().map(|new| (new.storage_id, new.description().to_owned()));
        for (index, what) in building.chain(changing) {
            let build = Build { table: table.id, index, process_id: 0, rows_done: 0, from: None };
            with_retries(|| build.end(false, database)).await?;
            notes.push(format!("Table \"{}\": {what} was rolled back; run the statement again", table.display_name()));
        }
    }
    for id in catalog.tables().map(|table| table.id).collect::<Vec<_>>() {
        notes.extend(with_retries(|| repair_table(id, context)).await?);
    }
    Ok(notes)
}

/// Repairs the indexes of one table. It reads the catalog again, because DDL may run during the repair.
async fn repair_table(id: u32, context: &StatementContext) -> Result<Vec<String>, Error> {
    let catalog = current_catalog(&mut *context.database.begin(&TransactionOptions::default())?).await?;
    let Some(table) = catalog.table_by_id(id) else { return Ok(Vec::new()) };
    let mut context = context.for_table(table, &catalog)?.into_owned();
    context.nesting.call_time_limit = Some(CALL_TIME_MAX);
    let context = &context;
    let mut notes = violations(table, context).await?;
    for index in &table.indexes {
        let bound = context.binder().bound_index(table, index)?;
        let repairer = IndexRepairer {
            table,
            index,
            bound,
            context,
            invalid_row_error: OnceLock::new(),
            function_error: OnceLock::new(),
        };
        let repaired = async {
            repairer.remove_surplus().await?;
            repairer.add_missing().await
        };
        let duplicates = match (repaired.await, repairer.function_error.get()) {
            (Err(_), Some(why)) => {
                notes.push(format!(
                    "Index \"{}\" of table \"{}\" could not be repaired and may give wrong results, because its \
                     expression fails ({why}): correct the function, then REINDEX TABLE",
                    index.name,
                    table.display_name()
                ));
                continue;
            }
            (repaired, _) => repaired?,
        };
        let named = duplicates.iter().take(DUPLICATES_REPORTED).map(|key| table.show_key(key).unwrap_or_default());
        let named = named.collect::<Vec<_>>().join(", ");
        let keys = match duplicates.len() {
            0 => None,
            1 => Some(named),
            all => Some(format!("each of {all} unique keys, such as {named}")),
        };
        let name = &table.display_name();
        notes.extend(keys.map(|keys| {
            format!("Table \"{name}\" has several rows with {keys}: delete all but one of each, then REINDEX TABLE")
        }));
        notes.extend(repairer.invalid_row_error.get().map(|why| {
            format!(
                "Table \"{name}\" has rows that cannot be added to index \"{}\" ({why}): drop the index, then \
                 correct the rows",
                index.name
            )
        }));
    }
    Ok(notes)
}

/// Reports the constraints that some rows violate. A set that was recovered from a lagging replica may have rows from
/// before a constraint was added.
async fn violations(table: &Arc<Table>, context: &StatementContext) -> Result<Vec<String>, Error> {
    let required = table.columns.iter().enumerate();
    let required = required.filter(|(position, column)| column.not_null && !table.key_columns().contains(position));
    let mut required: Vec<_> = required.map(|(position, column)| (position, &column.name, 0u64)).collect();
    let mut checks = Vec::new();
    for check in table.checks.iter().filter(|check| check.valid) {
        checks.push((
            context.binder().for_table(table, Clause::Check).stored_condition(&check.expression)?,
            &check.name,
            0,
        ));
    }
    if required.is_empty() && checks.is_empty() {
        return Ok(Vec::new());
    }
    let (mut snapshot, mut unchecked) = (begin(table, true, context).await?, Vec::new());
    let mut rows = TableRows::new(Access::whole_rows(table.clone()));
    while let Some(page) = rows.next(&mut *snapshot).await? {
        for FoundRow { row, .. } in &page {
            required.iter_mut().for_each(|(position, _, count)| *count += u64::from(row[*position].is_null()));
            checks.retain_mut(|(condition, name, count)| {
                *count += u64::from(match condition.eval(&Scope::of(context), row) {
                    Ok(holds) => holds == Value::Bool(false),
                    Err(error) if error.code == CALL_TIMED_OUT => {
                        let (table, why) = (table.display_name(), &error.message);
                        unchecked
                            .push(format!("Table \"{table}\": constraint \"{name}\" could not be checked ({why})"));
                        return false;
                    }
                    // A function that reads tables cannot be evaluated here.
                    Err(error) => error.code != crate::error::SqlState::FEATURE_NOT_SUPPORTED,
                });
                true
            });
        }
    }
    let required = required.into_iter().map(|(_, name, count)| (format!("NOT NULL of column \"{name}\""), count));
    let checks = checks.into_iter().map(|(_, name, count)| (format!("constraint \"{name}\""), count));
    let note = |(what, count)| {
        format!("Table \"{}\": {what} is violated by {count} of its rows; correct them", table.display_name())
    };
    Ok(required.chain(checks).filter(|(_, count)| *count > 0).map(note).chain(unchecked).collect())
}

/// Begins a transaction that fails if the table's definition has changed.
async fn begin(table: &Table, only_reads: bool, context: &StatementContext) -> Result<Box<dyn Transaction>, Error> {
    let mut transaction = context.database.begin(&TransactionOptions::default())?;
    if only_reads {
        transaction.statement().declare(Declarations::read_only_block());
    }
    if transaction.catalog().read().await?.table_by_id(table.id).is_none_or(|now| now.version != table.version) {
        return Err(Error::serialization_failure(format!(
            "table \"{}\" was changed by a concurrent transaction",
            table.name
        )));
    }
    transaction.catalog().uses_table(table);
    Ok(transaction)
}

struct IndexRepairer<'a> {
    table: &'a Arc<Table>,
    index: &'a Index,
    bound: BoundIndex,
    context: &'a StatementContext,
    /// The first error from a row whose entry cannot be computed. Recovery can bring back such a row if it was absent
    /// when the index was created.
    invalid_row_error: OnceLock<String>,
    /// A function's error that a retry would not fix. The row may be valid, so none of the row's entries is removed.
    function_error: OnceLock<String>,
}

impl IndexRepairer<'_> {
    async fn begin(&self, only_reads: bool) -> Result<Box<dyn Transaction>, Error> {
        begin(self.table, only_reads, self.context).await
    }

    fn entries_of(&self, rows: &[FoundRow]) -> Result<Vec<Record>, Error> {
        let entry = |found: &FoundRow| self.bound.entries(self.table, &Scope::of(self.context), &found.key, &found.row);
        let triage = |result: Result<Vec<Record>, Error>| match result {
            Err(error) if error.is_raised || matches!(error.code.class(), "22" | "54") => {
                self.invalid_row_error.get_or_init(|| error.message.clone());
                None
            }
            Err(error) if !error.ends_transaction() && !matches!(error.code.class(), "53" | "57") => {
                self.function_error.get_or_init(|| error.message.clone());
                Some(Err(error))
            }
            other => Some(other),
        };
        let of_rows = rows.iter().map(entry).filter_map(triage).collect::<Result<Vec<_>, _>>()?;
        Ok(of_rows.into_iter().flatten().collect())
    }

    async fn rows(&self, named: &[StoredRow], transaction: &mut dyn Transaction) -> Result<Vec<FoundRow>, Error> {
        let mut keys = row_keys_of(self.table, self.index, named)?;
        // Many entries of an inverted index name the same row.
        keys.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        keys.dedup();
        fetch(&Access::whole_rows(self.table.clone()), &keys, ReadMode::Validated, transaction).await
    }

    /// The entries that do not match their rows.
    async fn surplus(
        &self,
        mut entries: Vec<StoredRow>,
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<StoredRow>, Error> {
        let expected = self.entries_of(&self.rows(&entries, transaction).await?)?;
        let expected: HashSet<_> = expected.iter().map(|entry| (&entry.key[..], &entry.value[..])).collect();
        entries.retain(|entry| !expected.contains(&(&entry.key[..], &entry.value[..])));
        Ok(entries)
    }

    /// Whether more entries are stored than the rows account for.
    async fn has_surplus(&self) -> Result<bool, Error> {
        let (mut snapshot, mut correct, mut stored) = (self.begin(true).await?, 0, 0);
        let mut rows = TableRows::new(Access::whole_rows(self.table.clone()));
        while let Some(page) = rows.next(&mut *snapshot).await? {
            let missing = self.missing(&page, &mut *snapshot).await?.len();
            correct += self.entries_of(&page)?.len().saturating_sub(missing);
        }
        let mut pages = Scan::of_all(self.table, self.index.storage_id).pages();
        while let Some(page) = pages.next(&mut *snapshot).await? {
            stored += page.len();
        }
        Ok(stored > correct)
    }

    async fn remove_surplus(&self) -> Result<(), Error> {
        // Checking each entry would extract a row's terms once per entry, so compare the counts first.
        if self.index.is_inverted() && !self.has_surplus().await? {
            return Ok(());
        }
        let mut snapshot = self.begin(true).await?;
        let mut pages = Scan::of_all(self.table, self.index.storage_id).pages();
        while let Some(page) = pages.next(&mut *snapshot).await? {
            for entries in page.chunks(KEYS_AT_ONCE) {
                let suspects = self.surplus(entries.to_vec(), &mut *snapshot).await?;
                if !suspects.is_empty() {
                    with_retries(|| self.remove(&suspects)).await?;
                }
            }
        }
        Ok(())
    }

    async fn remove(&self, suspects: &[StoredRow]) -> Result<(), Error> {
        let mut transaction = self.begin(false).await?;
        let placement_of = |entry: &StoredRow| Placement::of_entry(self.table, self.index, &entry.key, &entry.value);
        let keys = suspects
            .iter()
            .map(|entry| Ok((placement_of(entry)?, entry.key.clone())))
            .collect::<Result<Vec<_>, Error>>()?;
        let stored = transaction.get(&keys, ReadMode::Validated).await?;
        let unchanged = suspects.iter().zip(stored).filter(|(entry, stored)| stored.as_ref() == Some(&entry.value));
        for entry in self.surplus(unchanged.map(|(entry, _)| entry.clone()).collect(), &mut *transaction).await? {
            transaction.put(placement_of(&entry)?, entry.key, None, false).await?;
        }
        transaction.commit().await
    }

    /// The entries of these rows that are missing or wrong, each with a flag: whether another entry has its key.
    async fn missing(
        &self,
        rows: &[FoundRow],
        transaction: &mut dyn Transaction,
    ) -> Result<Vec<(Record, bool)>, Error> {
        let expected = self.entries_of(rows)?;
        let keys: Vec<_> = expected.iter().map(|entry| (entry.placement, entry.key.clone())).collect();
        let mut stored = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_AT_ONCE) {
            stored.extend(transaction.get(keys, ReadMode::Validated).await?);
        }
        let wrong = expected.into_iter().zip(stored).filter(|(entry, stored)| stored.as_ref() != Some(&entry.value));
        Ok(wrong.map(|(entry, stored)| (entry, stored.is_some())).collect())
    }

    /// Writes the missing entries. Returns the unique keys that several rows share.
    async fn add_missing(&self) -> Result<Vec<Bytes>, Error> {
        let (mut snapshot, mut duplicates) = (self.begin(true).await?, Vec::new());
        let mut rows = TableRows::new(Access::whole_rows(self.table.clone()));
        while let Some(page) = rows.next(&mut *snapshot).await? {
            let missing = self.missing(&page, &mut *snapshot).await?.into_iter();
            let suspects: Vec<_> = missing.map(|(Record { key, value, .. }, _)| StoredRow { key, value }).collect();
            for suspects in suspects.chunks(KEYS_AT_ONCE) {
                duplicates.extend(with_retries(|| self.add(suspects)).await?);
            }
        }
        duplicates.sort_unstable();
        duplicates.dedup();
        Ok(duplicates)
    }

    async fn add(&self, suspects: &[StoredRow]) -> Result<Vec<Bytes>, Error> {
        let (mut transaction, mut added, mut duplicates) = (self.begin(false).await?, HashSet::new(), Vec::new());
        let rows = self.rows(suspects, &mut *transaction).await?;
        for (entry, is_taken) in self.missing(&rows, &mut *transaction).await? {
            if is_taken || !added.insert(entry.key.clone()) {
                duplicates.push(entry.key);
            } else {
                transaction.put(entry.placement, entry.key, Some(entry.value), false).await?;
            }
        }
        transaction.commit().await.map(|()| duplicates)
    }
}
