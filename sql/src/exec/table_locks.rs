//! LOCK TABLE, and the functions with which VACUUM, ANALYZE and some DDL wait for such locks.

use std::sync::Arc;

use bytes::Bytes;

use super::query::Run;
use crate::bind::names::{find_table, row_type_entry};
use crate::catalog::{Catalog, Rights, Table};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::{LockTables, TableLock};
use crate::storage::system_rows::SystemRow;
use crate::storage::{IfLocked, LockStrength, Placement, ReadMode, RowLock, Transaction};

/// Errors: 55P03, 42501.
pub(crate) async fn lock_tables(
    statement: &LockTables,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (catalog, mut tables) = (&run.context.catalog, Vec::new());
    let rights = run.context.rights()?;
    for name in &statement.tables {
        let table = find_table(catalog, &run.context, name)?;
        tables.extend([table].into_iter().chain(catalog.tables_below(table)));
        for base in relations_of_view(table, statement.mode, catalog, &rights)? {
            for table in [base].into_iter().chain(catalog.tables_below(base)) {
                transaction.catalog().uses_table(table);
                tables.push(table);
            }
        }
    }
    for table in tables {
        if table.is_temporary() {
            continue;
        }
        let only_reads = statement.mode == TableLock::AccessShare && run.context.read_only;
        lock_table(table, statement, only_reads, transaction).await.map_err(|mut error| {
            if error.code == SqlState::LOCK_NOT_AVAILABLE && !statement.waits {
                error.message = format!("could not obtain lock on relation \"{}\"", table.name);
            }
            error
        })?;
    }
    Ok(())
}

/// The tables and views that a view reads, directly or through other views; none for any other relation. The owner of
/// each view needs the privilege to lock them, or the session's user if it is a `security_invoker` view.
fn relations_of_view<'c>(
    relation: &'c Arc<Table>,
    mode: TableLock,
    catalog: &'c Catalog,
    user: &Rights,
) -> Result<Vec<&'c Arc<Table>>, Error> {
    let (mut found, mut next) = (vec![relation], 0);
    while let Some(table) = found.get(next).copied() {
        next += 1;
        let Some(view) = table.view.as_ref().filter(|view| !view.is_materialized) else { continue };
        let owner = table.acl.owner.as_deref().unwrap_or(user.first_superuser());
        let owner = if view.security_invoker == Some(true) { None } else { Some(user.for_role(owner)?) };
        // The view does not read a table that only gives a function its row type.
        let read = view.names.relations.iter().filter(|name| name.name != row_type_entry(name.oid));
        let bases = read.filter_map(|name| catalog.table_by_id(name.oid));
        for base in bases.filter(|base| base.view.as_ref().is_none_or(|view| !view.is_materialized)) {
            owner.as_ref().unwrap_or(user).require(
                &base.acl,
                privileges_to_lock(mode),
                ObjectKind::Table,
                &base.name,
            )?;
            if found.iter().all(|known| known.id != base.id) {
                found.push(base);
            }
        }
    }
    Ok(found.split_off(1))
}

/// The privileges of which a role needs one to lock a relation below a view.
fn privileges_to_lock(mode: TableLock) -> Privileges {
    let changes = Privileges::UPDATE | Privileges::DELETE | Privileges::TRUNCATE | Privileges::MAINTAIN;
    match mode {
        TableLock::AccessShare => Privileges::SELECT | Privileges::MAINTAIN,
        TableLock::RowExclusive => changes | Privileges::INSERT,
        _ => changes,
    }
}

/// Waits for the transactions that have locked a table in SHARE UPDATE EXCLUSIVE or a stronger mode.
pub(crate) async fn wait_for_maintenance_lock(table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let SystemRow { placement, key } = SystemRow::gate(table.id, 2);
    transaction.get(&[(placement, key)], ReadMode::EXCLUSIVE).await.map(drop)
}

/// The same without SHARE mode. Callers do not exclude each other, so they cannot deadlock over this lock.
pub(crate) async fn wait_for_exclusive_lock(table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let SystemRow { placement, key } = SystemRow::gate(table.id, 2);
    let shared = RowLock { strength: LockStrength::Share, ..RowLock::EXCLUSIVE };
    transaction.get(&[(placement, key)], ReadMode::Lock(shared)).await.map(drop)
}

/// Reproduces PostgreSQL's lock conflict table with three *gates* and a range lock on the table's rows. A gate is a key
/// that is locked in shared or exclusive mode. SHARE and stronger modes lock the range in shared mode. ROW EXCLUSIVE
/// locks a random key in the range, as any writer does.
///
/// Before it locks the range, the statement waits for writers at isolation levels below SERIALIZABLE. The range is
/// locked in one replica set after another, which could deadlock with those writers.
async fn lock_table(
    table: &Table,
    &LockTables { mode, waits, .. }: &LockTables,
    only_reads: bool,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    if only_reads && transaction.table_locks().lock_as_reader(table, waits).await? {
        return Ok(());
    }
    let (gates, shared) = match mode {
        TableLock::AccessShare => (0..1, true),
        TableLock::RowShare => (1..2, true),
        TableLock::Share => (2..3, true),
        TableLock::RowExclusive => (0..0, false),
        TableLock::ShareUpdateExclusive | TableLock::ShareRowExclusive => (2..3, false),
        TableLock::Exclusive => (1..3, false),
        TableLock::AccessExclusive => (0..3, false),
    };
    let (rows, mut keys) = (key::storage_prefix(table.storage_id), Vec::new());
    keys.extend(gates.map(|gate| SystemRow::gate(table.id, gate)).map(|row| (row.placement, row.key)));
    if mode == TableLock::RowExclusive {
        transaction.table_locks().lock_table(table, mode, waits).await?;
        keys.push((
            Placement::Slot(table.home.unwrap_or(0)),
            [&rows[..], &rand::random::<u128>().to_be_bytes()].concat().into(),
        ));
    }
    let if_locked = if waits { IfLocked::Wait } else { IfLocked::Fail };
    let strength = if shared { LockStrength::Share } else { LockStrength::NoKeyUpdate };
    // `only_reads` means ACCESS SHARE in a read-only transaction, as in `pg_dump`. Such a transaction reads one
    // snapshot, which stays consistent without the lock.
    let lock = RowLock { strength, if_locked, is_explicit: !only_reads, ..RowLock::EXCLUSIVE };
    transaction.get(&keys, ReadMode::Lock(lock)).await?;
    // With `only_reads`, this point is reached only if queries take no table locks. A dump then skips the table lock
    // too, and so does not block DDL. That is safe because it reads one snapshot.
    if !only_reads && mode != TableLock::RowExclusive {
        transaction.table_locks().lock_table(table, mode, waits).await?;
    }
    if mode >= TableLock::Share {
        let placement = table.home.map_or(Placement::AllSlots, Placement::Slot);
        transaction.row_locks().lock_all_rows(placement, Bytes::copy_from_slice(&rows), mode, waits).await?;
    }
    Ok(())
}
