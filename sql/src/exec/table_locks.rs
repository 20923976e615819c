//! LOCK TABLE, and the function with which VACUUM and ANALYZE wait for such locks.

use bytes::Bytes;

use super::query::Run;
use crate::bind::names::find_table;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::{LockTables, TableLock};
use crate::storage::system_rows::SystemRow;
use crate::storage::{IfLocked, LockStrength, Placement, ReadMode, RowLock, Transaction};

/// Errors: 55P03.
pub(crate) async fn lock_tables(
    statement: &LockTables,
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (catalog, mut tables) = (&run.context.catalog, Vec::new());
    for name in &statement.tables {
        let table = find_table(catalog, &run.context, name)?;
        tables.extend([table].into_iter().chain(catalog.tables_below(table)));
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

/// Waits for the transactions that have locked a table in SHARE UPDATE EXCLUSIVE or a stronger mode.
pub(crate) async fn wait_for_maintenance_lock(table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let SystemRow { placement, key } = SystemRow::gate(table.id, 2);
    transaction.get(&[(placement, key)], ReadMode::EXCLUSIVE).await.map(drop)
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
        transaction.row_locks().lock_range(placement, key::prefix_range(Bytes::copy_from_slice(&rows)), waits).await?;
    }
    Ok(())
}
