//! MERGE. The whole join is spooled, and its target rows are locked, before the first row changes. The exception is a
//! join that may run a VOLATILE routine: then each row changes as soon as it is read.
//!
//! If a concurrent transaction has updated or deleted one of those rows, the chosen action may be wrong. That is a
//! serialization conflict, after which READ COMMITTED retries the statement with the locks that it has.

use bytes::Bytes;

use super::input_spool::InputSpool;
use super::repeated_targets::TargetKeys;
use super::statement_end::StatementEnd;
use super::write::{Changes, Written};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::{Error, SqlState};
use crate::exec::query::locking::{lock_read_rows, storage_key_of};
use crate::exec::query::reader::is_self_modified;
use crate::exec::query::source::FoundRow;
use crate::exec::query::{Reader, Run, SelectStream};
use crate::logical::routine_call::Calls as _;
use crate::logical::statement::RowAction;
use crate::physical::statement::MergePlan;
use crate::storage::{Placement, RowLock, Transaction};
use crate::value::{Row, Value};

/// MERGE.
///
/// # Errors
/// 21000 for a row that would change twice, 40001, and the errors of changing rows.
pub async fn merge(
    plan: &MergePlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    mut end: Option<&mut StatementEnd>,
) -> Result<Written, Error> {
    let table = &plan.target.table;
    let mut changes = Changes::new(plan.target.clone(), plan.returning.as_ref(), run).calling(plan);
    changes.checks = &plan.checks;
    changes.writer().allow_mixed_changes();
    if plan.target.needs_preparation() {
        Box::pin(changes.begin_triggers(&plan.target, plan.events(), transaction, end.as_deref_mut())).await?;
    }
    let is_row_by_row = changes.is_row_by_row(transaction) && plan.rows.has_effects();
    let key_of = |row: &Row| storage_key_of(table, row, row.last());
    let action_of = |row: &Row| action_of(plan, row);
    let (mut spool, mut seen) = (InputSpool::default(), TargetKeys::new(is_row_by_row));
    let mut stream = SelectStream::new(&plan.rows, run)?;
    while let Some(rows) = stream.next(&plan.rows, run, transaction).await? {
        for row in rows.into_iter().filter(|row| action_of(row) != RowAction::Nothing) {
            // The rows of a view with INSTEAD OF triggers have no keys.
            if action_of(&row) != RowAction::Insert && table.has_storage() {
                let key = key_of(&row)?;
                if !seen.accept(&key, run)? {
                    return Err(affected_twice_error());
                }
                if changes.has_triggers() {
                    changes.refuse_modified(&key, action_of(&row) == RowAction::Update, transaction)?;
                }
                if is_self_modified(transaction, &key)? {
                    return Err(affected_twice_error());
                }
            }
            spool.push(row, run)?;
            if is_row_by_row {
                apply(plan, std::mem::take(&mut spool), &mut changes, transaction).await?;
            }
        }
        yield_now().await;
    }
    drop(stream);
    if !seen.finish()?.is_empty() {
        return Err(affected_twice_error());
    }
    apply(plan, spool, &mut changes, transaction).await?;
    changes.finish(transaction, end).await
}

fn action_of(plan: &MergePlan, row: &Row) -> RowAction {
    row[2 * plan.target.table.columns.len()].as_i64().map_or(RowAction::Nothing, |index| plan.actions[index as usize])
}

/// Locks the target rows of spooled join rows, and then carries out their actions.
async fn apply(
    plan: &MergePlan,
    spool: InputSpool,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (table, run) = (&plan.target.table, changes.run);
    let width = table.columns.len();
    let key_of = |row: &Row| storage_key_of(table, row, row.last());
    let action_of = |row: &Row| action_of(plan, row);
    let parts = spool.into_parts()?;
    for part in parts.iter().filter(|_| table.has_storage()) {
        let mut rows = part.rows()?;
        rows.retain(|row| action_of(row) != RowAction::Insert);
        let seen: Vec<&[Value]> = rows.iter().map(|row| &row[..width]).collect();
        let keys = rows.iter().map(key_of).collect::<Result<Vec<_>, _>>()?;
        let storage = &mut Reader::Direct(transaction);
        let lock = RowLock::for_change(rows.iter().any(|row| action_of(row) == RowAction::Delete));
        if lock_read_rows(&plan.access, lock, &keys, &seen, run, storage).await?.contains(&false) {
            return Err(Error::serialization_failure("could not serialize access due to concurrent delete"));
        }
    }
    for part in parts {
        for mut row in part.rows()? {
            check_interrupt()?;
            let action = action_of(&row);
            let key = (action != RowAction::Insert && table.has_storage()).then(|| key_of(&row)).transpose()?;
            let joined = row.split_off(2 * width + 1);
            row.truncate(2 * width);
            let new = row.split_off(width);
            let new = (action != RowAction::Delete).then_some(new);
            let old = match key {
                Some(key) => Some(changes.found(&plan.access, key, row)?),
                None if action == RowAction::Insert => None,
                None => Some(FoundRow::of_row(Placement::AllSlots, Bytes::new(), row)),
            };
            changes.change_row(old, new, joined, transaction).await?;
        }
        yield_now().await;
    }
    Ok(())
}

fn affected_twice_error() -> Error {
    Error::new(SqlState::CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}
