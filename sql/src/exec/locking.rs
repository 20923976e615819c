//! Locks that are no part of reading one table: on rows that a query has found, and on whole tables.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;

use super::source::{FoundRow, read_rows};
use super::{Frame, Reader, Run, SelectStream};
use crate::bind::names::find_table;
use crate::catalog::Table;
use crate::error::{Error, SqlState};
use crate::key;
use crate::parse::{LockTables, TableLock};
use crate::physical::access::Access;
use crate::physical::select::LockedRows;
use crate::storage::system_rows::SystemRow;
use crate::storage::{IfLocked, Isolation, LockStrength, Placement, ReadMode, RowLock, Transaction};
use crate::value::{Row, Value};

/// The key of a whole `row`. If the table has no primary key, the query has returned it as `row_key`.
pub(super) fn key_of_seen(table: &Table, row: &[Value], row_key: Option<&Value>) -> Result<Bytes, Error> {
    match (table.primary_key.as_ref().filter(|_| !table.is_partitioned()), row_key) {
        (Some(_), _) => table.key_of(row),
        (None, Some(Value::Bytes(key))) => Ok(Bytes::copy_from_slice(key)),
        (None, _) => Err(Error::internal("a row without a primary key came without its key")),
    }
}

/// The part of a query's row that [`lock_seen`] compares: the `columns` of a table, and the version at `xmin`.
pub(super) fn seen_row(row: &[Value], columns: Range<usize>, xmin: Option<usize>) -> Cow<'_, [Value]> {
    match xmin {
        Some(place) => row[columns].iter().chain([&row[place]]).cloned().collect(),
        None => Cow::Borrowed(&row[columns]),
    }
}

/// Locks whole rows that a query has seen, and says of each whether it is still there.
///
/// What a query has made of a row cannot be made again of a newer one, so then it is 40001, and the statement is repeated with the locks that it
/// has. With SKIP LOCKED such a row is passed over, as it would have been a moment before.
pub(super) async fn lock_seen(
    access: &Access,
    lock: RowLock,
    keys: &[Bytes],
    seen: &[&[Value]],
    run: &Run,
    storage: &mut Reader<'_>,
) -> Result<Vec<bool>, Error> {
    let table = &access.table;
    if table.is_partitioned() {
        return Box::pin(super::write::lock_in_partitions(access, lock, keys, seen, run, storage)).await;
    }
    let mut wanted =
        keys.iter().map(|key| Ok((Placement::of_key(table, key)?, key.clone()))).collect::<Result<Vec<_>, Error>>()?;
    wanted.sort_unstable_by(|a, b| a.1.cmp(&b.1));
    wanted.dedup();
    let locked = read_rows(access, &wanted, ReadMode::Lock(lock), storage).await?;
    let has_xmin = seen.first().is_some_and(|row| row.len() > access.columns.len());
    let keyed = |FoundRow { key, mut row, xmin, .. }| {
        row.extend(has_xmin.then(|| Value::of(xmin)));
        (key, row)
    };
    let newest: HashMap<Bytes, Row> = locked.into_iter().map(keyed).collect();
    // At the other levels the transaction has seen to it that they are the same.
    let may_differ = run.context.settings.isolation() == Isolation::ReadCommitted;
    // To SQL 1.0 equals 1.00, and a day 24 hours.
    let is_same = |row: &[Value], seen: &[Value]| row == seen && format!("{row:?}") == format!("{seen:?}");
    let is_there = |(key, seen): (&Bytes, &&[Value])| match newest.get(key) {
        Some(row) if !may_differ || is_same(row, seen) => Ok(true),
        Some(_) if lock.if_locked != IfLocked::Skip => {
            Err(Error::serialization_failure("could not serialize access due to concurrent update"))
        }
        _ => Ok(false),
    };
    keys.iter().zip(seen).map(is_there).collect()
}

/// The place in [`LockedRows`].
pub(super) struct RowLocker {
    stream: SelectStream,
    /// Found and not locked yet.
    waiting: std::vec::IntoIter<Row>,
}

impl RowLocker {
    pub(super) fn new(plan: &LockedRows, run: &Frame<'_>, hint: Option<u64>) -> Result<RowLocker, Error> {
        Ok(RowLocker { stream: SelectStream::start(&plan.rows, run, hint)?, waiting: Vec::new().into_iter() })
    }

    /// The next rows, no more than are `wanted` and perhaps none; `None` at the end.
    pub(super) async fn next(
        &mut self,
        wanted: usize,
        plan: &LockedRows,
        run: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<Vec<Row>>, Error> {
        if self.waiting.len() == 0 {
            let Some(rows) = Box::pin(self.stream.pull(&plan.rows, run, storage, wanted)).await? else {
                return Ok(None);
            };
            self.waiting = rows.into_iter();
        }
        let mut rows: Vec<Row> = self.waiting.by_ref().take(wanted).collect();
        for table in &plan.tables {
            let (access, end) = (&table.access, table.ordinal + table.access.columns.len());
            let xmin = run.plan.reads_xmin.then(|| end + usize::from(access.table.needs_row_key()));
            let seen = Vec::from_iter(rows.iter().map(|row| seen_row(row, table.ordinal..end, xmin)));
            let seen = Vec::from_iter(seen.iter().map(|row| &**row));
            let key = |row: &Row| key_of_seen(&access.table, &row[table.ordinal..end], row.get(end));
            let keys = rows.iter().map(key).collect::<Result<Vec<_>, _>>()?;
            let mut is_there = lock_seen(access, table.lock, &keys, &seen, run, storage).await?.into_iter();
            if plan.with_keys {
                rows.iter_mut().zip(&keys).for_each(|(row, key)| row.push(Value::Bytes(key[..].into())));
            }
            rows.retain(|_| is_there.next() == Some(true));
        }
        Ok(Some(rows))
    }
}

/// LOCK TABLE. Errors: 55P03.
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

/// Waits for those who have locked a table in SHARE UPDATE EXCLUSIVE or a stronger mode.
pub(crate) async fn await_maintenance_gate(table: &Table, transaction: &mut dyn Transaction) -> Result<(), Error> {
    let SystemRow { placement, key } = SystemRow::gate(table.id, 2);
    transaction.get(&[(placement, key)], ReadMode::EXCLUSIVE).await.map(drop)
}

/// PostgreSQL's table of conflicts comes of three gates, each a key that is shared or not, and of the table's rows as a range: the strong modes share
/// that, and ROW EXCLUSIVE locks a key of its own in it, as any writer does. Writers below SERIALIZABLE are waited for
/// before the range is locked, because one replica set after the other could deadlock with them.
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
    // A dump reads one snapshot, which stays right without the lock.
    let lock = RowLock { strength, if_locked, is_explicit: !only_reads, ..RowLock::EXCLUSIVE };
    transaction.get(&keys, ReadMode::Lock(lock)).await?;
    // Where queries take no table locks, a dump does not hold up DDL either. It reads one snapshot.
    if !only_reads && mode != TableLock::RowExclusive {
        transaction.table_locks().lock_table(table, mode, waits).await?;
    }
    if mode >= TableLock::Share {
        let placement = table.home.map_or(Placement::AllSlots, Placement::Slot);
        transaction.row_locks().lock_range(placement, key::prefix_range(Bytes::copy_from_slice(&rows)), waits).await?;
    }
    Ok(())
}
