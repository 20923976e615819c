//! UPDATE and DELETE: finds and locks their rows, by an access path or through a query, and passes them to [`Changes`].

use bytes::Bytes;

use super::{Changes, Written, scan};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::Error;
use crate::exec::dml::current_of::is_current_row_deleted;
use crate::exec::dml::input_spool::InputSpool;
use crate::exec::dml::repeated_targets::{LateRepetitions, TargetKeys};
use crate::exec::dml::statement_end::StatementEnd;
use crate::exec::profile::Part;
use crate::exec::query::fetch_size::rows_at_once;
use crate::exec::query::locking::{
    lock_matching_rows, lock_read_rows, recheck_locked_rows, row_to_compare, storage_key_of,
};
use crate::exec::query::pushdown::condition;
use crate::exec::query::reader::{KEYS_AT_ONCE, RangeReader};
use crate::exec::query::select::filter_rows;
use crate::exec::query::source::{FoundRow, TableReader, fetch, lock};
use crate::exec::query::{Frame, Reader, Run, SelectStream};
use crate::exec::rows::BATCH_ROWS;
use crate::logical::expression::Expr;
use crate::logical::routine_call::Calls as _;
use crate::physical::measurements::{CHANGE_SCAN, Stage};
use crate::physical::select::SelectPlan;
use crate::physical::statement::ChangePlan;
use crate::storage::{Placement, ReadMode, RowLock, Scan, Transaction};
use crate::value::{Row, Value};

/// A statement that scans for its rows locks at least this many, and may then continue without locks. In a large
/// change, locking every row would cost more than all other work.
const LOCKED_ROWS_MIN: u64 = 4096;
/// A statement scans the table instead if an index finds more rows, because their keys are held in memory.
const INDEXED_ROWS_MAX: usize = 100_000;

/// UPDATE and DELETE.
///
/// # Errors
/// 23505, 23502, 54000, and the errors of evaluating and reading.
pub async fn change(
    plan: &ChangePlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    mut end: Option<&mut StatementEnd>,
) -> Result<Written, Error> {
    let mut changes = Changes::new(plan.target.clone(), plan.returning.as_ref(), run).calling(plan);
    changes.checks = &plan.checks;
    if plan.target.needs_preparation() {
        Box::pin(changes.begin_triggers(&plan.target, plan.events(), transaction, end.as_deref_mut())).await?;
    }
    if let Some(cursor) = &plan.cursor
        && Box::pin(is_current_row_deleted(cursor, plan, run, transaction)).await?
    {
        return changes.finish(transaction, end).await;
    }
    match &plan.source_query {
        Some(query) if !plan.target.table.has_storage() => {
            Box::pin(change_view_rows(plan, query, &mut changes, transaction)).await?;
        }
        Some(query) => Box::pin(change_from_query(plan, query, &mut changes, transaction)).await?,
        None => change_locked(plan, &mut changes, transaction).await?,
    }
    changes.finish(transaction, end).await
}

/// Changes rows under locks. A lookup by key locks the rows and reads their newest versions. A scan finds rows first,
/// and checks the condition again once they are locked.
async fn change_locked(
    plan: &ChangePlan,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let run = &Frame::new(changes.run);
    let filtered = |found, filter: &Option<Expr>| match filter {
        Some(filter) => filter_rows(found, filter, run),
        None => Ok(found),
    };
    let meter = run.profile.as_ref().map(|profile| profile.start(CHANGE_SCAN));
    let time = || meter.as_ref().map(|meter| meter.time(Part::Source));
    let mut stopwatch = time();
    let mut reader = TableReader::new(&plan.access, run, None, None)?;
    // All index entries are read first, because an update may move a row's entry into the part not yet scanned.
    if let TableReader::Index(index) = &mut reader {
        let table = &plan.access.table;
        reader = match Box::pin(index.all_keys(table, INDEXED_ROWS_MAX, &mut Reader::of(transaction, meter.as_ref())))
            .await?
        {
            Some(keys) => TableReader::Keys(keys.into(), index.mode),
            None => {
                let scan = Scan { client: true, ..Scan::of_all(table, table.storage_id) };
                TableReader::Scan(RangeReader::new(scan, false))
            }
        };
    }
    if let TableReader::Scan(range) = &mut reader {
        range.scan.condition = condition(&plan.access, &plan.filter, run);
    }
    let mut search = plan.candidate_scan.as_ref().filter(|_| reader.needs_locking(&plan.access));
    let mut page_filter = scan::PageFilter::new(&reader, search, run);
    // If routines or triggers run between rows, each row is written at once, and the scan could read it again. So in
    // that case all rows are spooled first.
    let (mut spool, mut count) = (changes.has_effects.then(InputSpool::default), 0);
    loop {
        if changes.may_be_self_modified
            && let TableReader::Keys(keys, _) = &reader
        {
            Box::pin(refuse_modified_keys(plan, keys.upcoming(), changes, transaction)).await?;
        }
        let found = if let (Some(search), TableReader::Scan(range), false) =
            (search, &mut reader, changes.may_be_self_modified)
        {
            let Some(found) =
                Box::pin(scan::next_locked((range, &mut page_filter), plan, search, run, meter.as_ref(), transaction))
                    .await?
            else {
                break;
            };
            found
        } else if let (TableReader::Keys(keys, ReadMode::Lock(row_lock)), Some(filter)) = (&mut reader, &plan.filter) {
            let batch_size = rows_at_once(&plan.access.table, keys.upcoming().len(), &run.context);
            let keys = keys.take(batch_size)?;
            if keys.is_empty() {
                break;
            }
            Box::pin(lock_matching_rows(&plan.access, &keys, (*row_lock, filter), run, meter.as_ref(), transaction))
                .await?
        } else {
            let access = search.map_or(&plan.access, |it| &it.access);
            let Some(mut found) = reader.next(access, run, &mut Reader::of(transaction, meter.as_ref())).await? else {
                break;
            };
            if let Some(search) = search {
                found = filtered(found, &search.filter)?;
                if changes.may_be_self_modified {
                    // Check before locking, which would skip a row that a routine or a trigger has changed.
                    found.iter().try_for_each(|it| changes.refuse_modified(&it.key, plan.is_update(), transaction))?;
                }
                let locked = Box::pin(lock(&plan.access, &found, &mut Reader::of(transaction, meter.as_ref()))).await?;
                recheck_locked_rows((&plan.access, locked), (access, &found), plan.filter.as_ref(), run)?
            } else {
                filtered(found, &plan.filter)?
            }
        };
        count += found.len() as u64;
        search.take_if(|_| count >= LOCKED_ROWS_MIN && transaction.statement().may_skip_locks());
        if let Some(meter) = &meter {
            meter.returned(Stage::Source, found.len());
        }
        drop(stopwatch);
        for mut old in found {
            if let Some(spool) = &mut spool {
                old.row.push(Value::Bytes(old.key[..].into()));
                spool.push(old.row, run)?;
            } else {
                let new = changes.new_row(plan, &old.row, transaction).await?;
                changes.change_row(Some(old), new, Row::new(), transaction).await?;
            }
        }
        stopwatch = time();
    }
    drop(stopwatch);
    match spool {
        Some(spool) => Box::pin(change_spooled(plan, spool, changes, transaction)).await,
        None => Ok(()),
    }
}

/// Checks the next batch of `keys`. Fails with 27000 if a routine or a trigger has already changed a row that the
/// statement would change. The locking read would silently skip such a row.
async fn refuse_modified_keys(
    plan: &ChangePlan,
    keys: &[(Placement, Bytes)],
    changes: &Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let mut modified = Vec::new();
    for key in &keys[..keys.len().min(KEYS_AT_ONCE)] {
        if changes.was_modified_by_routine(&key.1, transaction)? {
            modified.push(key.clone());
        }
    }
    for found in fetch(&plan.access, &modified, ReadMode::Client, transaction).await? {
        if plan.filter.as_ref().map_or(Ok(true), |filter| filter.holds(&changes.run.scope(), &found.row))? {
            changes.refuse_modified(&found.key, plan.is_update(), transaction)?;
        }
    }
    Ok(())
}

/// Changes the locked rows in `spool`, where each row has its key as its last value. Triggers can observe the order, so
/// each batch is sorted by primary key. That is usually the order of insertion, which applications are used to from
/// PostgreSQL.
async fn change_spooled(
    plan: &ChangePlan,
    spool: InputSpool,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let mut batches = spool.into_batches();
    while let Some(rows) = batches.next_batch()? {
        let keyed = rows.into_iter().map(|mut row| match row.pop() {
            Some(Value::Bytes(key)) => Ok((Bytes::copy_from_slice(&key), row)),
            _ => Err(Error::internal("a spooled row has no key")),
        });
        let mut rows = keyed.collect::<Result<Vec<_>, Error>>()?;
        if plan.access.table.primary_key.is_some() {
            rows.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        }
        for (done, (key, row)) in (1usize..).zip(rows) {
            check_interrupt()?;
            let new = changes.new_row(plan, &row, transaction).await?;
            let old = FoundRow::of_row(Placement::of_key(&plan.access.table, &key)?, key, row);
            changes.change_row(Some(old), new, Row::new(), transaction).await?;
            if done.is_multiple_of(BATCH_ROWS) {
                yield_now().await;
            }
        }
    }
    Ok(())
}

/// Passes the rows of a view to its INSTEAD OF triggers. They have no keys, so nothing is locked, and a row that the
/// query finds twice is passed twice.
async fn change_view_rows(
    plan: &ChangePlan,
    query: &SelectPlan,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (width, run) = (plan.target.table.columns.len(), changes.run);
    let (mut spool, mut stream) = (InputSpool::default(), SelectStream::new(query, run)?);
    while let Some(rows) = stream.next(query, run, transaction).await? {
        rows.into_iter().try_for_each(|row| spool.push(row, run))?;
        yield_now().await;
    }
    drop(stream);
    let mut batches = spool.into_batches();
    while let Some(rows) = batches.next_batch()? {
        for mut row in rows {
            check_interrupt()?;
            let joined = row.split_off(if plan.is_update() { 2 * width } else { width });
            let new = plan.is_update().then(|| row.split_off(width));
            let old = FoundRow::of_row(Placement::AllSlots, Bytes::new(), row);
            changes.change_row(Some(old), new, joined, transaction).await?;
        }
        yield_now().await;
    }
    Ok(())
}

/// Changes the rows that a query finds. All are found before the first is changed, so that the query does not see the
/// changes. As in PostgreSQL, a row that is found several times is changed once.
async fn change_from_query(
    plan: &ChangePlan,
    query: &SelectPlan,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (table, run) = (&plan.access.table, changes.run);
    let key_of = |row: &Row| storage_key_of(table, row, row.last());
    let is_row_by_row = changes.is_row_by_row(transaction) && query.has_effects();
    let (mut found, mut seen) = (InputSpool::default(), TargetKeys::new(is_row_by_row));
    let mut stream = SelectStream::new(query, run)?;
    while let Some(rows) = stream.next(query, run, transaction).await? {
        for row in rows {
            let key = key_of(&row)?;
            if !seen.accept(&key, run)? {
                continue;
            }
            // Check before locking, which would skip a row that a routine or a trigger has changed.
            changes.refuse_modified(&key, plan.is_update(), transaction)?;
            found.push(row, run)?;
            if is_row_by_row {
                lock_and_change(plan, std::mem::take(&mut found), &LateRepetitions::default(), changes, transaction)
                    .await?;
            }
        }
        yield_now().await;
    }
    drop(stream);
    lock_and_change(plan, found, &seen.finish()?, changes, transaction).await
}

/// Locks and changes the rows that the statement's query has found, except the `repetitions` among them.
async fn lock_and_change(
    plan: &ChangePlan,
    found: InputSpool,
    repetitions: &LateRepetitions,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (table, run) = (&plan.access.table, changes.run);
    let width = table.columns.len();
    let key_of = |row: &Row| storage_key_of(table, row, row.last());
    // Lock all rows before changing any, because a referential action may reach a later one.
    let (parts, mut exist_by_part) = (found.into_parts()?, Vec::new());
    for part in &parts {
        let rows = part.rows()?;
        let xmin = |row: &Row| row.len() - 1 - usize::from(table.needs_row_key());
        let seen = Vec::from_iter(
            rows.iter().map(|row| row_to_compare(row, 0..width, run.plan.reads_xmin.then(|| xmin(row)))),
        );
        let seen = Vec::from_iter(seen.iter().map(|row| &**row));
        let keys = rows.iter().map(key_of).collect::<Result<Vec<_>, _>>()?;
        let storage = &mut Reader::Direct(transaction);
        let lock = RowLock::for_change(!plan.is_update());
        exist_by_part.push(lock_read_rows(&plan.access, lock, &keys, &seen, run, storage).await?);
    }
    let mut positions = 0..;
    for (part, exists) in parts.into_iter().zip(exist_by_part) {
        for ((mut row, exists), position) in part.rows()?.into_iter().zip(exists).zip(&mut positions) {
            check_interrupt()?;
            if !exists || repetitions.contains(position) {
                continue;
            }
            let key = key_of(&row)?;
            let joined = row.split_off(if plan.is_update() { 2 * width } else { width });
            let new = plan.is_update().then(|| row.split_off(width));
            let old = changes.found(&plan.access, key, row)?;
            changes.change_row(Some(old), new, joined, transaction).await?;
        }
    }
    Ok(())
}
