//! Keeps WHERE CURRENT OF from changing a row that another transaction has put under the key of the cursor's row.
//!
//! The statement finds its row by that key. The cursor itself knows what its own transaction has done to the key.

use bytes::Bytes;

use crate::error::Error;
use crate::exec::context::cursors::lost_row_error;
use crate::exec::query::Run;
use crate::key;
use crate::logical::expression::Expr;
use crate::physical::statement::ChangePlan;
use crate::storage::{Placement, RowFate, RowLock, Transaction};

/// Whether another transaction has deleted the row that `cursor` is on. Otherwise the row is locked, if the cursor does
/// not hold it already. Fails with 24000 if the row has got another key.
pub(super) async fn is_current_row_deleted(
    cursor: &Expr,
    plan: &ChangePlan,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<bool, Error> {
    let (name, table) = (cursor.eval(&run.scope(), &[])?, &plan.target.table);
    let (routines, catalog) = (&run.context.session_state.routines, &run.context.catalog);
    // The statement's condition reports a name that is null.
    let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return Ok(false) };
    let Some(seen_at) = routines.cursor_seen_at(name)? else { return Ok(false) };
    let key = Bytes::copy_from_slice(&routines.cursor_key(name, table, catalog)?);
    let mut tables = std::iter::once(table).chain(catalog.tables_below(table));
    let owner = tables.find(|table| Some(table.storage_id) == key::storage_id(&key));
    let owner = owner.ok_or_else(|| Error::internal("the row of a cursor is in no table"))?;
    let (row, strength) = ((Placement::of_key(owner, &key)?, key), RowLock::for_change(!plan.is_update()).strength);
    match transaction.row_locks().lock_seen_row(&row, strength, &seen_at).await? {
        RowFate::Kept => Ok(false),
        RowFate::Deleted => Ok(true),
        RowFate::Lost => Err(lost_row_error(name)),
    }
}
