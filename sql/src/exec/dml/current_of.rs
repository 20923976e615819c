//! Keeps WHERE CURRENT OF from changing another row that now has the key of the cursor's row.
//!
//! The statement finds its row by that key. The cursor itself knows what its own transaction has done to the key, and
//! storage knows what other transactions have done.

use std::sync::Arc;

use bytes::Bytes;
use quorate_levels::Feature;

use crate::catalog::{Catalog, Table};
use crate::error::Error;
use crate::exec::context::cursors::{Position, lost_row_error};
use crate::exec::query::Run;
use crate::exec::query::source::fetch;
use crate::key;
use crate::logical::expression::Expr;
use crate::physical::access::Access;
use crate::physical::statement::ChangePlan;
use crate::storage::{Isolation, LockStrength, Placement, ReadMode, RowFate, RowLock, SeenAt, Transaction};
use crate::value::Value;

/// Whether the row that `cursor` is on has been deleted. Otherwise the row is locked, if the cursor does not hold it
/// already. Fails with 24000 if the row has got another key.
pub(super) async fn is_current_row_deleted(
    cursor: &Expr,
    plan: &ChangePlan,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<bool, Error> {
    let (name, table, context) = (cursor.eval(&run.scope(), &[])?, &plan.target.table, &run.context);
    let (routines, catalog) = (&context.session_state.routines, &context.catalog);
    // The statement's condition reports a name that is null, and a cursor that is on no row.
    let Some(name) = name.as_str().filter(|name| !name.is_empty()) else { return Ok(false) };
    let Position::Row(keys, seen_at) = routines.cursor_position(name)? else { return Ok(false) };
    let Some(seen_at) = seen_at else {
        // The transaction may have reused the key after another one had moved the row, unless the row was locked.
        let notices_moves = match context.settings.isolation() {
            Isolation::Serializable => true,
            Isolation::RepeatableRead => false,
            Isolation::ReadCommitted => context.database.feature_level() >= Feature::KeyHistory.level(),
        };
        return Ok(notices_moves && routines.cursor_row(name, table, catalog).is_ok_and(|(_, is_reused)| is_reused));
    };
    let tables = || std::iter::once(table).chain(catalog.tables_below(table));
    let strength = RowLock::for_change(!plan.is_update()).strength;
    for (index, key) in keys.iter().enumerate() {
        let Value::Bytes(key) = key else { continue };
        if let Some(moved) = tables().find_map(|table| moved_table(table, key, &seen_at.catalog)) {
            let new_key = follow_move(moved, key, strength, &seen_at, transaction).await?;
            routines.replace_cursor_key(name, index, &new_key.ok_or_else(|| lost_row_error(name))?)?;
        }
    }
    let (key, is_reused) = routines.cursor_row(name, table, catalog)?;
    let owner = tables().find(|table| Some(table.storage_id) == key::storage_id(&key));
    let owner = owner.ok_or_else(|| Error::internal("the row of a cursor is in no table"))?;
    let row = (Placement::of_key(owner, &key)?, Bytes::copy_from_slice(&key));
    match transaction.row_locks().lock_seen_row(&row, strength, &seen_at).await? {
        RowFate::Kept => Ok(is_reused),
        RowFate::Deleted => Ok(true),
        RowFate::Lost => Err(lost_row_error(name)),
    }
}

/// The earlier and the present definition of `table`, if `key` is in the storage that it has left since `earlier`.
fn moved_table<'a>(table: &'a Arc<Table>, key: &[u8], earlier: &'a Catalog) -> Option<[&'a Arc<Table>; 2]> {
    let old = earlier.table_by_id(table.id).filter(|old| old.storage_id != table.storage_id)?;
    (Some(old.storage_id) == key::storage_id(key)).then_some([old, table])
}

/// The key of a row in its table's new storage. The table may have passed through further storage, whose history is
/// unknown, so the result is `None` unless the row still has the values with which it left the old one.
async fn follow_move(
    [old, new]: [&Arc<Table>; 2],
    key: &[u8],
    strength: LockStrength,
    seen_at: &SeenAt,
    transaction: &mut dyn Transaction,
) -> Result<Option<Bytes>, Error> {
    if old.primary_key.is_none() || old.key_columns() != new.key_columns() || old.layout != new.layout {
        return Ok(None);
    }
    let (new_key, mut versions) = (new.shadow_key(key), Vec::new());
    for (table, key) in [(old, Bytes::copy_from_slice(key)), (new, new_key.clone())] {
        let row = (Placement::of_key(table, &key)?, key);
        if transaction.row_locks().lock_seen_row(&row, strength, seen_at).await? != RowFate::Kept {
            return Ok(None);
        }
        let found = fetch(&Access::whole_rows(table.clone()), &[row], ReadMode::Validated, transaction).await?;
        versions.extend(found.into_iter().map(|found| found.row));
    }
    Ok(matches!(&versions[..], [old, new] if old == new).then_some(new_key))
}
