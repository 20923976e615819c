//! INSERT, UPDATE and DELETE: which rows change and into what. [`RowWriter`] changes them.
//!
//! A statement never reads what it has written itself. Rows that it has to know first for that are [`Collected`]; what it holds for RETURNING counts against `work_memory` (53200).
//!
//! A statement that may run a VOLATILE routine writes each row before it evaluates the next, because the routine sees
//! those writes. The statement's own reads are then isolated by its mark.

mod row_checks;

use std::collections::HashSet;
use std::sync::Arc;

use super::collected::Collected;
use super::locking::{key_of_seen, lock_seen};
use super::parts::is_self_modified;
use super::profile::Part;
use super::pushdown::condition;
use super::reader::RangeReader;
use super::row_writer::{KeyCheck, RowWriter, complete};
use super::select::keep;
use super::source::{Found, KEYS_MAX, TableReader, lock};
use super::upsert::Upserter;
use super::{BATCH_ROWS, Frame, Reader, Run, SelectStream, StatementEnd};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::{Error, SqlState};
use crate::plan::explain::{CHANGE_SCAN, Stage};
use crate::plan::expression::Expr;
use crate::plan::routine_call::Calls;
use crate::plan::select::{SelectPlan, Source};
use crate::plan::target::Target;
use crate::plan::write::{ChangePlan, InsertPlan, InsertSource, Returning};
use crate::storage::{Placement, RowLock, Scan, Transaction};
use crate::value::{Row, Value, row_memory};

/// A statement that scans locks so many rows at least. Further locks would cost a large change more than all the rest.
const LOCKED_ROWS: u64 = 4096;

/// What a row change did.
#[derive(Debug, Default)]
pub struct Written {
    /// Rows inserted, updated or deleted.
    pub count: u64,
    /// RETURNING's rows.
    pub rows: Vec<Row>,
}

/// The changes of one statement, and its answer so far.
pub(super) struct Changes<'a> {
    writer: RowWriter,
    returning: Option<&'a Returning>,
    checks: &'a [crate::plan::views::RowCheck],
    pub(super) run: &'a Run,
    written: Written,
    /// Bytes of RETURNING's rows.
    held: usize,
    /// Whether the statement calls routines.
    has_calls: bool,
    /// Whether it may run a VOLATILE one.
    has_effects: bool,
}

impl<'a> Changes<'a> {
    pub(super) fn new(target: Arc<Target>, returning: Option<&'a Returning>, run: &'a Run) -> Changes<'a> {
        let check = if run.commits { KeyCheck::Storage } else { KeyCheck::Statement };
        Changes {
            writer: RowWriter::new(target, check),
            returning,
            checks: &[],
            run,
            written: Written::default(),
            held: 0,
            has_calls: false,
            has_effects: false,
        }
    }

    /// Prepares for the routines that `plan` calls.
    pub(super) fn calling(mut self, plan: &impl Calls) -> Changes<'a> {
        self.has_calls = self.run.context.catalog.has_routines() && plan.has_calls();
        self.has_effects = self.has_calls && plan.has_effects();
        self
    }

    /// Whether each row of the statement's query is written before the next is read.
    pub(super) fn is_row_by_row(&self, transaction: &dyn Transaction) -> bool {
        self.has_effects && transaction.read_mark().is_some()
    }

    /// Evaluates expressions of the statement over `row`.
    pub(super) async fn evaluate(
        &self,
        exprs: &[Expr],
        row: &[Value],
        transaction: &mut dyn Transaction,
    ) -> Result<Row, Error> {
        if self.has_calls {
            Box::pin(super::evaluate::values(exprs, row, self.run, transaction)).await
        } else {
            evaluate(exprs, self.run, row)
        }
    }

    /// Computes the generated columns of a row and checks its constraints, without writing it.
    pub(super) async fn complete(
        &mut self,
        target: &Target,
        row: &mut [Value],
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if target.calls_routines {
            Box::pin(self.writer.complete(row, &self.run.context, transaction)).await
        } else {
            complete(target, &self.run.scope(), row)
        }
    }

    /// 27000 if a routine has changed the row since the statement read it.
    pub(super) fn refuse_modified(
        &self,
        key: &bytes::Bytes,
        is_update: bool,
        transaction: &dyn Transaction,
    ) -> Result<(), Error> {
        if !self.has_effects || !is_self_modified(transaction, key)? {
            return Ok(());
        }
        let verb = if is_update { "updated" } else { "deleted" };
        let message =
            format!("tuple to be {verb} was already modified by an operation triggered by the current command");
        Err(Error::new(SqlState::new("27000"), message)
            .with_hint("Change the row either in the statement or in the function that it calls."))
    }

    /// Whether there is a RETURNING clause.
    pub(super) fn returns(&self) -> bool {
        self.returning.is_some()
    }

    /// Changes one row. `beside` is what RETURNING wants of other relations.
    pub(super) async fn make(
        &mut self,
        old: Option<Found>,
        mut new: Option<Row>,
        beside: Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some(old) = &old {
            self.refuse_modified(&old.key, new.is_some(), transaction)?;
        }
        self.writer.change(old.as_ref(), new.as_deref_mut(), &self.run.context, transaction).await?;
        if self.has_effects {
            Box::pin(self.writer.write_held(transaction)).await?;
        }
        if let Some(new) = new.as_ref().filter(|_| !self.checks.is_empty()) {
            Box::pin(row_checks::check_row(self.checks, new, self.run, transaction)).await?;
        }
        self.written.count += 1;
        if let (Some(returning), Some(mut row)) = (self.returning, new.or(old.map(|old| old.row))) {
            row.extend(beside);
            let output = self.evaluate(&returning.output, &row, transaction).await?;
            // The rows of a CTE are bounded by the session's memory alone, so that a table can be moved.
            self.held += if self.run.plan.shared_storage.is_none() { row_memory(&output) } else { 0 };
            self.written.rows.push(output);
        }
        self.run.check_memory(self.held + self.writer.held())
    }

    /// Inserts whole rows.
    async fn insert(
        &mut self,
        rows: Vec<Row>,
        upserter: &mut Option<Box<Upserter<'_>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some(upserter) = upserter {
            return Box::pin(upserter.rows(rows, self, transaction)).await;
        }
        for row in rows {
            self.make(None, Some(row), Row::new(), transaction).await?;
        }
        Ok(())
    }

    /// Inserts the whole rows that `whole` makes of the rows of a query.
    async fn insert_filled(
        &mut self,
        whole: &[Expr],
        rows: &[Row],
        upserter: &mut Option<Box<Upserter<'_>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let mut filled = Vec::with_capacity(rows.len());
        for row in rows {
            filled.push(self.evaluate(whole, row, transaction).await?);
        }
        self.insert(filled, upserter, transaction).await
    }

    /// Completes the changes. A part of a statement leaves its constraint checks in `end`.
    pub(super) async fn finish(
        &mut self,
        transaction: &mut dyn Transaction,
        end: Option<&mut StatementEnd>,
    ) -> Result<Written, Error> {
        match end {
            Some(end) => Box::pin(self.writer.finish_part(&self.run.context, transaction, end)).await?,
            None => self.writer.finish(&self.run.context, transaction).await?,
        }
        Ok(std::mem::take(&mut self.written))
    }
}

/// INSERT.
///
/// # Errors
/// 23505, 23502, 54000, and what evaluation and reading report.
pub async fn insert(
    plan: &InsertPlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    end: Option<&mut StatementEnd>,
) -> Result<Written, Error> {
    let mut changes = Changes::new(plan.target.clone(), plan.returning.as_ref(), run).calling(plan);
    changes.checks = &plan.checks;
    let mut upserter = plan.upsert.as_ref().map(|upsert| Box::new(Upserter::new(upsert, &plan.target)));
    // An upsert asks for many keys at once; else no more than one whole row is held.
    let at_once = if upserter.is_some() && !changes.has_effects { BATCH_ROWS } else { 1 };
    match &plan.source {
        InsertSource::Rows(rows) if changes.has_calls => {
            for row in 0..rows.count() {
                let whole = Vec::from_iter(rows.row(row).cloned());
                Box::pin(changes.insert_filled(&whole, &[Row::new()], &mut upserter, transaction)).await?;
            }
        }
        InsertSource::Rows(rows) => {
            for first in (0..rows.count()).step_by(at_once) {
                let batch = first..rows.count().min(first + at_once);
                let batch = batch.map(|row| evaluate(rows.row(row), run, &[])).collect::<Result<_, _>>()?;
                changes.insert(batch, &mut upserter, transaction).await?;
            }
        }
        InsertSource::Query(query, whole) => {
            let from_itself = plan.reads_itself
                && goes_on_reading(query, plan.target.table.id)
                && !changes.is_row_by_row(transaction);
            let mut kept = Collected::default();
            let mut stream = SelectStream::new(query, run)?;
            while let Some(rows) = stream.next(query, run, transaction).await? {
                if from_itself {
                    rows.into_iter().try_for_each(|row| kept.push(row, run))?;
                } else {
                    for rows in rows.chunks(at_once) {
                        changes.insert_filled(whole, rows, &mut upserter, transaction).await?;
                    }
                }
                yield_now().await;
            }
            for part in kept.into_parts()? {
                for rows in part.rows()?.chunks(at_once) {
                    check_interrupt()?;
                    changes.insert_filled(whole, rows, &mut upserter, transaction).await?;
                }
            }
        }
    }
    changes.finish(transaction, end).await
}

/// Whether a query may read a table that it names after its first row has come out. Plain subqueries of expressions are worked out before.
fn goes_on_reading(query: &SelectPlan, table: u32) -> bool {
    match &query.source {
        Source::Table(access) => access.table.id == table,
        Source::Subquery(inner, _) => goes_on_reading(inner, table),
        // Which of its leaves are still read then, only the engine knows.
        Source::Relational(_) | Source::Operator(_) | Source::Locked(_) => true,
        _ => false,
    }
}

/// UPDATE and DELETE.
///
/// # Errors
/// 23505, 23502, 54000, and what evaluation and reading report.
pub async fn change(
    plan: &ChangePlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    end: Option<&mut StatementEnd>,
) -> Result<Written, Error> {
    let mut changes = Changes::new(plan.target.clone(), plan.returning.as_ref(), run).calling(plan);
    changes.checks = &plan.checks;
    match &plan.found_by {
        Some(query) => Box::pin(change_found(plan, query, &mut changes, transaction)).await?,
        None => change_locked(plan, &mut changes, transaction).await?,
    }
    changes.finish(transaction, end).await
}

/// By key, rows are locked and their newest versions read; else a scan finds them, and the condition is looked at again once they are locked.
async fn change_locked(
    plan: &ChangePlan,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let run = &Frame::new(changes.run);
    let filtered = |found, filter: &Option<Expr>| match filter {
        Some(filter) => keep(found, filter, run),
        None => Ok(found),
    };
    let meter = run.profile.as_ref().map(|profile| profile.start(CHANGE_SCAN));
    let time = || meter.as_ref().map(|meter| meter.time(Part::Source));
    let mut stopwatch = time();
    let mut reader = TableReader::new(&plan.access, run, None, None)?;
    // All entries are read first, since a changed row's may move to where the reading has not been yet.
    if let TableReader::Index(index) = &mut reader {
        let table = &plan.access.table;
        reader = match Box::pin(index.all_keys(table, KEYS_MAX, &mut Reader::of(transaction, meter.as_ref()))).await? {
            Some(keys) => TableReader::Keys(keys.into_iter(), index.mode),
            None => {
                let scan = Scan { client: true, ..Scan::of_all(table, table.storage_id) };
                TableReader::Scan(RangeReader::new(scan, false))
            }
        };
    }
    if let TableReader::Scan(range) = &mut reader {
        range.scan.condition = condition(&plan.access, &plan.filter, run);
    }
    let mut search = plan.search.as_ref().filter(|_| reader.needs_locking(&plan.access));
    while let Some(mut found) = reader
        .next(search.map_or(&plan.access, |it| &it.access), run, &mut Reader::of(transaction, meter.as_ref()))
        .await?
    {
        if let Some(search) = search {
            found = Box::pin(lock(
                &plan.access,
                filtered(found, &search.filter)?,
                &mut Reader::of(transaction, meter.as_ref()),
            ))
            .await?;
        }
        search.take_if(|_| changes.written.count + found.len() as u64 >= LOCKED_ROWS && transaction.may_skip_locks());
        let found = filtered(found, &plan.filter)?;
        if let Some(meter) = &meter {
            meter.returned(Stage::Source, found.len());
        }
        drop(stopwatch);
        for old in found {
            let new = plan.new_row.as_ref().map(|new| evaluate(new, run, &old.row)).transpose()?;
            changes.make(Some(old), new, Row::new(), transaction).await?;
        }
        stopwatch = time();
    }
    Ok(())
}

/// Rows that a query finds. All are found before the first is changed, so that the query does not see what it causes. A row that is found several
/// times is changed once, as PostgreSQL does it.
async fn change_found(
    plan: &ChangePlan,
    query: &SelectPlan,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (table, run) = (&plan.access.table, changes.run);
    let key_of = |row: &Row| key_of_seen(table, row, row.last());
    let (mut found, mut seen) = (Collected::default(), HashSet::new());
    let is_row_by_row = changes.is_row_by_row(transaction) && query.has_effects();
    let mut stream = SelectStream::new(query, run)?;
    while let Some(rows) = stream.next(query, run, transaction).await? {
        for row in rows {
            let key = key_of(&row)?;
            if !seen.insert(key.clone()) {
                continue;
            }
            // Locking would skip such a row.
            changes.refuse_modified(&key, plan.is_update(), transaction)?;
            found.push(row, run)?;
            if is_row_by_row {
                change_collected(plan, std::mem::take(&mut found), changes, transaction).await?;
            }
        }
        yield_now().await;
    }
    drop((stream, seen));
    change_collected(plan, found, changes, transaction).await
}

/// Locks and changes rows of the query that finds them.
async fn change_collected(
    plan: &ChangePlan,
    found: Collected,
    changes: &mut Changes<'_>,
    transaction: &mut dyn Transaction,
) -> Result<(), Error> {
    let (table, run) = (&plan.access.table, changes.run);
    let width = table.columns.len();
    let key_of = |row: &Row| key_of_seen(table, row, row.last());
    // All are locked before the first is changed, too: a foreign key's action may reach a later one.
    let (parts, mut are_there) = (found.into_parts()?, Vec::new());
    for part in &parts {
        let rows = part.rows()?;
        let seen: Vec<&[Value]> = rows.iter().map(|row| &row[..width]).collect();
        let keys = rows.iter().map(key_of).collect::<Result<Vec<_>, _>>()?;
        let storage = &mut Reader::Direct(transaction);
        are_there.push(lock_seen(&plan.access, RowLock::EXCLUSIVE, &keys, &seen, run, storage).await?);
    }
    for (part, is_there) in parts.into_iter().zip(are_there) {
        for (mut row, _) in part.rows()?.into_iter().zip(is_there).filter(|(_, is_there)| *is_there) {
            check_interrupt()?;
            let key = key_of(&row)?;
            let beside = row.split_off(if plan.is_update() { 2 * width } else { width });
            let new = plan.is_update().then(|| row.split_off(width));
            let old = Found { placement: Placement::of_key(table, &key)?, key, row };
            changes.make(Some(old), new, beside, transaction).await?;
        }
    }
    Ok(())
}

fn evaluate<'e>(expressions: impl IntoIterator<Item = &'e Expr>, run: &Run, row: &[Value]) -> Result<Row, Error> {
    let scope = run.scope();
    expressions.into_iter().map(|expr| expr.eval(&scope, row)).collect()
}
