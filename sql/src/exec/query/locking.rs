//! Locks rows that a query has already read, for FOR UPDATE and for DML over joins, and rows that are named by key.
//!
//! Below SERIALIZABLE, a statement neither waits for nor keeps the lock of a row that its condition rejects.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use bytes::Bytes;
use quorate_levels::Feature;

use super::fetch_size::rows_at_once;
use super::reader::is_self_modified;
use super::select::filter_rows;
use super::source::{FoundRow, TableReader, read_rows};
use super::{Frame, Reader, Run, SelectStream};
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::profile::Meter;
use crate::exec::rows::is_identical;
use crate::key;
use crate::logical::expression::Expr;
use crate::logical::query::Recheck;
use crate::physical::access::Access;
use crate::physical::select::LockedRows;
use crate::storage::{IfLocked, Isolation, Placement, ReadMode, RowLock, Transaction};
use crate::value::{Row, Value};

/// The storage key of `row`, which has all the table's columns. If the table is partitioned or has no primary key, the
/// query must have returned the key as `row_key`.
pub(crate) fn storage_key_of(table: &Table, row: &[Value], row_key: Option<&Value>) -> Result<Bytes, Error> {
    match (table.primary_key.as_ref().filter(|_| !table.is_partitioned()), row_key) {
        (Some(_), _) => table.key_of(row),
        (None, Some(Value::Bytes(key))) => Ok(Bytes::copy_from_slice(key)),
        (None, _) => Err(Error::internal("a row without a primary key came without its key")),
    }
}

/// The part of a query's row that [`lock_read_rows`] compares: the `columns` of one table, and the row version in
/// column `xmin`.
pub(crate) fn row_to_compare(row: &[Value], columns: Range<usize>, xmin: Option<usize>) -> Cow<'_, [Value]> {
    match xmin {
        Some(ordinal) => row[columns].iter().chain([&row[ordinal]]).cloned().collect(),
        None => Cow::Borrowed(&row[columns]),
    }
}

/// A locked row, compared with the version that the query has read.
#[derive(Clone)]
enum Version {
    Same,
    Newer(Row),
    Gone,
}

impl Version {
    /// Whether the query's row stays. A changed row fails with 40001, and the statement is retried while the
    /// transaction keeps its locks. SKIP LOCKED skips it instead, as it would have done while its writer held the lock.
    fn is_kept(&self, lock: RowLock) -> Result<bool, Error> {
        match self {
            Version::Newer(_) if lock.if_locked != IfLocked::Skip => {
                Err(Error::serialization_failure("could not serialize access due to concurrent update"))
            }
            _ => Ok(matches!(self, Version::Same)),
        }
    }
}

/// SQL equality is too weak here: 1.0 equals 1.00, and a day equals 24 hours.
fn is_same(row: &[Value], seen: &[Value]) -> bool {
    row.len() == seen.len() && row.iter().zip(seen).all(|(new, old)| is_identical(new, old))
}

/// The `locked` rows for which `filter` still holds. It held for the versions that were `seen`, which may have fewer
/// columns. A volatile filter could give another result for the same values, so only a changed row is checked again.
pub(crate) fn recheck_locked_rows(
    (access, locked): (&Access, Vec<FoundRow>),
    (seen_access, seen): (&Access, &[FoundRow]),
    filter: Option<&Expr>,
    frame: &Frame<'_>,
) -> Result<Vec<FoundRow>, Error> {
    let Some(filter) = filter else { return Ok(locked) };
    if !filter.is_volatile() {
        return filter_rows(locked, filter, frame);
    }
    let seen: HashMap<&Bytes, &Row> = seen.iter().map(|found| (&found.key, &found.row)).collect();
    let seen_ordinal = |ordinal: usize| seen_access.columns.iter().position(|it| *it == access.columns[ordinal]);
    let ordinals = Vec::from_iter(filter.columns().into_iter().map(|ordinal| (ordinal, seen_ordinal(ordinal))));
    let (scope, mut kept) = (frame.scope(), Vec::with_capacity(locked.len()));
    for found in locked {
        let is_unchanged = seen.get(&found.key).is_some_and(|old| {
            ordinals.iter().all(|(new, seen)| seen.is_some_and(|seen| is_identical(&old[seen], &found.row[*new])))
        });
        if is_unchanged || filter.holds(&scope, &found.row)? {
            kept.push(found);
        }
    }
    Ok(kept)
}

/// Locks whole rows that a query has read, and returns [`Version::is_kept`] for each.
pub(crate) async fn lock_read_rows(
    access: &Access,
    lock: RowLock,
    keys: &[Bytes],
    seen: &[&[Value]],
    run: &Run,
    storage: &mut Reader<'_>,
) -> Result<Vec<bool>, Error> {
    lock_and_compare(access, lock, keys, seen, run, storage).await?.iter().map(|it| it.is_kept(lock)).collect()
}

async fn lock_and_compare(
    access: &Access,
    lock: RowLock,
    keys: &[Bytes],
    seen: &[&[Value]],
    run: &Run,
    storage: &mut Reader<'_>,
) -> Result<Vec<Version>, Error> {
    let table = &access.table;
    if table.is_partitioned() {
        return Box::pin(lock_in_partitions(access, lock, keys, seen, run, storage)).await;
    }
    let mut wanted =
        keys.iter().map(|key| Ok((Placement::of_key(table, key)?, key.clone()))).collect::<Result<Vec<_>, Error>>()?;
    if lock.in_order {
        let mut distinct = HashSet::with_capacity(wanted.len());
        wanted.retain(|(_, key)| distinct.insert(key.clone()));
    } else {
        wanted.sort_unstable_by(|a, b| a.1.cmp(&b.1));
        wanted.dedup();
    }
    let locked = read_rows(access, &wanted, ReadMode::Lock(lock), storage).await?;
    let has_xmin = seen.first().is_some_and(|row| row.len() > access.columns.len());
    let keyed = |FoundRow { key, mut row, xmin, .. }| {
        row.extend(has_xmin.then(|| Value::of(xmin)));
        (key, row)
    };
    let newest: HashMap<Bytes, Row> = locked.into_iter().map(keyed).collect();
    // At the other isolation levels, the transaction has already checked that the rows are unchanged.
    let may_differ = run.context.settings.isolation() == Isolation::ReadCommitted;
    let version = |(key, seen): (&Bytes, &&[Value])| match newest.get(key) {
        Some(row) if !may_differ || is_same(row, seen) => Version::Same,
        Some(row) => Version::Newer(row.clone()),
        None => Version::Gone,
    };
    Ok(keys.iter().zip(seen).map(version).collect())
}

/// Whether the `newer` version of the locked row at `ordinal` in a query's `row` has kept its fixed columns.
fn may_recheck(recheck: &Recheck, row: &[Value], ordinal: usize, newer: &[Value]) -> bool {
    let mut columns = newer.chunks(1).zip(row[ordinal..].chunks(1)).zip(ordinal..);
    columns.all(|((new, old), at)| !recheck.fixed.contains(&at) || is_same(new, old))
}

/// Recomputes a query's row for newer versions of its locked rows, each with its ordinal. Returns whether the row still
/// passes the conditions.
fn recheck_row(
    recheck: &Recheck,
    row: &mut Row,
    newer_rows: Vec<(usize, Row)>,
    frame: &Frame<'_>,
) -> Result<bool, Error> {
    for (ordinal, newer) in newer_rows {
        row[ordinal..].iter_mut().zip(newer).for_each(|(old, new)| *old = new);
    }
    let scope = frame.scope();
    for condition in &recheck.conditions {
        if !condition.holds(&scope, row)? {
            return Ok(false);
        }
    }
    for (at, expr) in &recheck.output {
        row[*at] = expr.eval(&scope, row)?;
    }
    Ok(true)
}

/// Locks the rows with these keys for which `filter` holds, and returns the newest versions that still pass it.
///
/// At SERIALIZABLE all the rows are locked, because a row that is read before a lock wait would fail validation. They
/// are also if the filter is volatile, and so can be evaluated only once.
pub(crate) async fn lock_matching_rows(
    access: &Access,
    keys: &[(Placement, Bytes)],
    (lock, filter): (RowLock, &Expr),
    frame: &Frame<'_>,
    meter: Option<&Meter>,
    transaction: &mut dyn Transaction,
) -> Result<Vec<FoundRow>, Error> {
    let (context, isolation) = (&frame.context, frame.context.settings.isolation());
    let locks_all = isolation == Isolation::Serializable
        // A snapshot from before the wait for a hot row would fail each attempt, until the retries are used up.
        || (isolation == Isolation::RepeatableRead && frame.commits)
        || filter.is_volatile()
        || context.database.feature_level() < Feature::RowLockModes.level()
        // An optimistic statement waits for no lock, and ends its transaction.
        || (keys.len() == 1 && transaction.statement().is_optimistic());
    let mut wanted = Cow::Borrowed(keys);
    if !locks_all {
        // The rows are usually free and match, which then takes one round trip, and no snapshot. A REPEATABLE READ
        // block has its snapshot already, and must not fail on a newer version of a row that does not match.
        if isolation == Isolation::ReadCommitted {
            let savepoint = context.session_state.routines.next_savepoint();
            transaction.savepoint(savepoint);
            let if_free = ReadMode::Lock(RowLock { if_locked: IfLocked::Skip, ..lock });
            let locked = read_rows(access, keys, if_free, &mut Reader::of(transaction, meter)).await?;
            let matching = filter_rows(locked, filter, frame)?;
            if matching.len() == keys.len() {
                transaction.release(savepoint);
                return Ok(matching);
            }
            transaction.rollback_to(savepoint).await?;
            transaction.row_locks().release_row_locks().await?;
            transaction.release(savepoint);
        }
        let found = read_rows(access, keys, ReadMode::Client, &mut Reader::of(transaction, meter)).await?;
        wanted = filter_rows(found, filter, frame)?.into_iter().map(|found| (found.placement, found.key)).collect();
    }
    let locked = read_rows(access, &wanted, ReadMode::Lock(lock), &mut Reader::of(transaction, meter)).await?;
    filter_rows(locked, filter, frame)
}

/// [`lock_matching_rows`] for the next keys of a reader that would otherwise lock them all. `None` at the end.
pub(super) async fn next_matching_rows(
    reader: &mut TableReader,
    access: &Access,
    filter: &Expr,
    frame: &Frame<'_>,
    meter: Option<&Meter>,
    transaction: &mut dyn Transaction,
) -> Result<Option<Vec<FoundRow>>, Error> {
    if let TableReader::Index(index) = reader {
        // Below SERIALIZABLE, an index reader locks only if it names one row, so the order of the keys is no concern.
        let keys = index.all_keys(&access.table, usize::MAX, &mut Reader::of(transaction, meter)).await?;
        *reader = TableReader::Keys(keys.unwrap_or_default().into(), index.mode);
    }
    let TableReader::Keys(keys, ReadMode::Lock(lock)) = reader else {
        return Err(Error::internal("rows are locked by key without a list of keys"));
    };
    let count = rows_at_once(&access.table, keys.upcoming().len(), &frame.context);
    let keys = keys.take(count)?;
    if keys.is_empty() {
        return Ok(None);
    }
    lock_matching_rows(access, &keys, (*lock, filter), frame, meter, transaction).await.map(Some)
}

pub(crate) struct RowLocker {
    stream: SelectStream,
    /// Rows that the query has returned and that are not locked yet.
    unlocked: std::vec::IntoIter<Row>,
}

impl RowLocker {
    pub(crate) fn new(plan: &LockedRows, frame: &Frame<'_>, hint: Option<u64>) -> Result<RowLocker, Error> {
        Ok(RowLocker { stream: SelectStream::start(&plan.rows, frame, hint)?, unlocked: Vec::new().into_iter() })
    }

    /// Locks and returns at most `wanted` rows, possibly none; `None` at the end.
    pub(crate) async fn next(
        &mut self,
        wanted: usize,
        plan: &LockedRows,
        frame: &Frame<'_>,
        storage: &mut Reader<'_>,
    ) -> Result<Option<Vec<Row>>, Error> {
        if self.unlocked.len() == 0 {
            let Some(rows) = Box::pin(self.stream.pull(&plan.rows, frame, storage, wanted)).await? else {
                return Ok(None);
            };
            self.unlocked = rows.into_iter();
        }
        let mut rows: Vec<Row> = self.unlocked.by_ref().take(wanted).collect();
        // A retry is preferred, because it also finds the rows that match only now.
        let recheck = plan.recheck.as_ref().filter(|_| frame.context.top_level.retries_nested_statements());
        let mut changed = vec![Vec::new(); rows.len()];
        for table in &plan.tables {
            let (access, end) = (&table.access, table.ordinal + table.access.columns.len());
            let xmin = frame.plan.reads_xmin.then(|| end + usize::from(access.table.needs_row_key()));
            let seen = Vec::from_iter(rows.iter().map(|row| row_to_compare(row, table.ordinal..end, xmin)));
            let seen = Vec::from_iter(seen.iter().map(|row| &**row));
            let key = |row: &Row| storage_key_of(&access.table, &row[table.ordinal..end], row.get(end));
            let keys = rows.iter().map(key).collect::<Result<Vec<_>, _>>()?;
            let versions = lock_and_compare(access, table.lock, &keys, &seen, frame, storage).await?;
            let locked = std::mem::take(&mut rows).into_iter().zip(std::mem::take(&mut changed));
            for ((mut row, mut newer_rows), (version, key)) in locked.zip(versions.into_iter().zip(keys)) {
                match version {
                    Version::Newer(newer) if recheck.is_some_and(|it| may_recheck(it, &row, table.ordinal, &newer)) => {
                        newer_rows.push((table.ordinal, newer));
                    }
                    _ if version.is_kept(table.lock)? => {}
                    _ => continue,
                }
                row.extend(plan.with_keys.then(|| Value::Bytes(key[..].into())));
                rows.push(row);
                changed.push(newer_rows);
            }
        }
        let Some(recheck) = recheck else { return Ok(Some(rows)) };
        let mut passed = Vec::with_capacity(rows.len());
        for (mut row, newer_rows) in rows.into_iter().zip(changed) {
            if newer_rows.is_empty() || recheck_row(recheck, &mut row, newer_rows, frame)? {
                passed.push(row);
            }
        }
        Ok(Some(passed))
    }
}

/// [`lock_and_compare`] for a partitioned table. A missing row may be in another partition now, so it fails with 40001
/// unless the lock itself would have failed for a moved row.
async fn lock_in_partitions(
    access: &Access,
    lock: RowLock,
    keys: &[Bytes],
    seen: &[&[Value]],
    run: &Run,
    storage: &mut Reader<'_>,
) -> Result<Vec<Version>, Error> {
    let mut by_storage = BTreeMap::<_, Vec<usize>>::new();
    keys.iter().enumerate().for_each(|(index, key)| by_storage.entry(key::storage_id(key)).or_default().push(index));
    let (leaves, mut versions) = (run.context.catalog.descendants_of(&access.table), vec![Version::Gone; keys.len()]);
    let notices_moves = lock.follows_moves
        && run.context.settings.isolation() == Isolation::ReadCommitted
        && run.context.database.feature_level() >= Feature::MoveTombstones.level();
    let may_have_moved = lock.if_locked != IfLocked::Skip && !notices_moves;
    for (storage_id, rows) in by_storage {
        let leaf = leaves.iter().find(|leaf| Some(leaf.storage_id) == storage_id);
        let leaf =
            *leaf.ok_or_else(|| Error::serialization_failure("a partition was changed by a concurrent transaction"))?;
        let leaf_access = Access::all_rows(leaf.clone()).with_columns(leaf.positions_of(&access.table)?);
        let (leaf_keys, leaf_seen): (Vec<_>, Vec<_>) =
            rows.iter().map(|index| (keys[*index].clone(), seen[*index])).unzip();
        let locked = Box::pin(lock_and_compare(&leaf_access, lock, &leaf_keys, &leaf_seen, run, storage)).await?;
        for (index, version) in rows.into_iter().zip(locked) {
            if matches!(version, Version::Gone) && may_have_moved && !is_own_change(storage, &keys[index])? {
                return Err(Error::serialization_failure("could not serialize access due to concurrent update"));
            }
            versions[index] = version;
        }
    }
    Ok(versions)
}

fn is_own_change(storage: &mut Reader<'_>, key: &Bytes) -> Result<bool, Error> {
    storage.transaction().map_or(Ok(false), |transaction| is_self_modified(transaction, key))
}
