//! INSERT, UPDATE and DELETE: finds the rows to change, and computes their new values. [`RowWriter`] writes them.
//!
//! A statement never reads its own writes. If its input could include them, it first reads the whole input into an
//! [`InputSpool`]. The rows of RETURNING spill to disk.
//!
//! A statement that may run a VOLATILE routine writes each row before it evaluates the next, because the routine sees
//! those writes. A write mark, taken when the statement begins, then hides those writes from the statement's own reads.
//! The same holds for BEFORE triggers; see [`super::triggers`].

mod change;
mod partitions;
mod row_checks;
mod scan;

use std::sync::Arc;

use bytes::Bytes;

pub use self::change::change;
use self::partitions::Upserters;
use super::input_spool::InputSpool;
use super::integrity::PendingConstraintChecks;
use super::key_set::KeySet;
use super::partition_writer::PartitionWriter;
use super::returned_rows::ReturnedRows;
use super::row_writer::{KeyCheck, RowWriter, complete};
use super::statement_end::StatementEnd;
use super::triggers::{Triggers, already_modified};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::Error;
use crate::exec::query::fetch_size::rows_at_once;
use crate::exec::query::operator::evaluate_for_row;
use crate::exec::query::reader::is_self_modified;
use crate::exec::query::source::FoundRow;
use crate::exec::query::{Frame, Reader, Run, SelectStream};
use crate::logical::expression::Expr;
use crate::logical::routine_call::Calls;
use crate::logical::statement::CheckStage;
use crate::logical::target::Target;
use crate::parse::ddl::TriggerEvent;
use crate::physical::select::{SelectPlan, Source};
use crate::physical::statement::{ChangePlan, InsertPlan, InsertSource, ReturningPlan};
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// The result of an INSERT, UPDATE, DELETE or MERGE.
#[derive(Default)]
pub struct Written {
    /// Rows inserted, updated or deleted.
    pub count: u64,
    pub(crate) rows: ReturnedRows,
}

/// The changes of one statement, and its result so far.
pub(crate) struct Changes<'a> {
    writer: RowWriter,
    returning: Option<&'a ReturningPlan>,
    pub(crate) checks: &'a [crate::physical::statement::RowCheck],
    pub(crate) run: &'a Run,
    written: Written,
    has_calls: bool,
    /// Whether the statement may run a VOLATILE routine or a trigger between two rows.
    has_effects: bool,
    /// Whether a routine or a trigger may change a row before the statement does.
    may_be_self_modified: bool,
    triggers: Option<Box<Triggers>>,
    /// Taken from [`StatementEnd::changed_keys`] if the statement has several parts that write.
    changed_keys: Option<Box<KeySet>>,
    /// Replaces `writer` and `triggers` if the table is partitioned.
    partitions: Option<Box<PartitionWriter>>,
    /// The old row, while an update inserts it into another partition.
    moved_row: Option<Row>,
}

impl<'a> Changes<'a> {
    pub(crate) fn new(target: Arc<Target>, returning: Option<&'a ReturningPlan>, run: &'a Run) -> Changes<'a> {
        // A duplicate key must be reported before AFTER triggers fire.
        let check = if run.commits && target.triggers.is_none() { KeyCheck::Storage } else { KeyCheck::Statement };
        Changes {
            writer: RowWriter::new(target, check),
            returning,
            checks: &[],
            run,
            written: Written::default(),
            has_calls: false,
            has_effects: false,
            may_be_self_modified: false,
            triggers: None,
            changed_keys: None,
            partitions: None,
            moved_row: None,
        }
    }

    /// Prepares for the routines that `plan` calls.
    pub(crate) fn calling(mut self, plan: &impl Calls) -> Changes<'a> {
        self.has_calls =
            (self.run.context.catalog.has_routines() || self.run.plan.effects.calls_routines) && plan.has_calls();
        self.has_effects = self.has_calls && plan.has_effects();
        self.may_be_self_modified = self.has_effects;
        self
    }

    /// Prepares the table's triggers and partitions, and fires the BEFORE STATEMENT triggers.
    pub(super) async fn begin_triggers(
        &mut self,
        target: &Arc<Target>,
        events: Vec<TriggerEvent>,
        transaction: &mut dyn Transaction,
        end: Option<&mut StatementEnd>,
    ) -> Result<(), Error> {
        let check = if self.run.commits { KeyCheck::Storage } else { KeyCheck::Statement };
        self.partitions = PartitionWriter::of(target, &events, check, self.run)?;
        self.triggers = Triggers::of(target, &events, &self.run.context).filter(|_| self.partitions.is_none());
        if let Some(end) = end {
            self.changed_keys =
                (self.run.plan.effects.writers > 1).then(|| Box::new(std::mem::take(&mut end.changed_keys)));
            if let Some(triggers) = &mut self.triggers {
                triggers.queue = std::mem::take(&mut end.queue);
            } else if let Some(partitions) = &mut self.partitions {
                partitions.queue = std::mem::take(&mut end.queue);
            }
        }
        if let Some(partitions) = &mut self.partitions {
            self.has_effects |= partitions.runs_between_rows;
            self.may_be_self_modified |= self.has_effects || partitions.fires_early;
            return partitions.begin(self.run, transaction).await;
        }
        let Some(triggers) = &mut self.triggers else { return Ok(()) };
        self.has_effects |= triggers.may_run_between_rows();
        self.may_be_self_modified |= self.has_effects || triggers.may_fire_early();
        if !self.has_effects && triggers.need_changed_rows() {
            self.writer.check_all_keys();
        }
        triggers.begin(self.run, transaction).await
    }

    /// Whether each row of the statement's query is written before the next is read.
    pub(crate) fn is_row_by_row(&self, transaction: &mut dyn Transaction) -> bool {
        self.has_effects && transaction.marks().read_mark().is_some()
    }

    /// The updated version of `old`; `None` for a DELETE.
    async fn new_row(
        &self,
        plan: &ChangePlan,
        old: &[Value],
        transaction: &mut dyn Transaction,
    ) -> Result<Option<Row>, Error> {
        let Some(new) = &plan.new_row else { return Ok(None) };
        self.evaluate(new, old, transaction).await.map(Some)
    }

    pub(crate) async fn evaluate(
        &self,
        exprs: &[Expr],
        row: &[Value],
        transaction: &mut dyn Transaction,
    ) -> Result<Row, Error> {
        if exprs.iter().any(Expr::must_await) {
            Box::pin(crate::exec::query::evaluate::values(exprs, row, self.run, transaction)).await
        } else {
            evaluate(exprs, self.run, row)
        }
    }

    /// Computes the generated columns of a row and checks its constraints, without writing it.
    pub(crate) async fn complete(
        &mut self,
        target: &Target,
        old: Option<&[Value]>,
        row: &mut [Value],
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if target.must_await {
            let run = self.run;
            Box::pin(self.writer().complete(old, row, &run.context, transaction)).await
        } else {
            complete(target, &self.run.scope(), old, row)
        }
    }

    /// Fails with 27000 if a routine or a trigger has changed the row since the statement began.
    pub(super) fn refuse_modified(
        &self,
        key: &Bytes,
        is_update: bool,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if !self.was_modified_by_routine(key, transaction)? {
            return Ok(());
        }
        let error = already_modified(if is_update { "updated" } else { "deleted" });
        Err(match self.row_triggers() {
            Some(_) => error,
            None => error.with_hint("Change the row either in the statement or in the function that it calls."),
        })
    }

    fn was_modified_by_routine(&self, key: &Bytes, transaction: &mut dyn Transaction) -> Result<bool, Error> {
        Ok(self.may_be_self_modified
            && is_self_modified(transaction, key)?
            && !self.changed_keys.as_ref().map_or(Ok(false), |keys| keys.contains(key))?)
    }

    /// Records that the statement changes a stored row. Errors as [`Changes::refuse_modified`].
    fn note_change(&mut self, key: &Bytes, is_update: bool, transaction: &mut dyn Transaction) -> Result<(), Error> {
        self.refuse_modified(key, is_update, transaction)?;
        if let Some(keys) = &mut self.changed_keys {
            keys.insert(key, self.run)?;
        }
        Ok(())
    }

    pub(super) fn returns(&self) -> bool {
        self.returning.is_some()
    }

    /// Changes one row, unless a trigger skips it. `joined` has the columns of other relations that RETURNING uses.
    pub(crate) async fn change_row(
        &mut self,
        old: Option<FoundRow>,
        mut new: Option<Row>,
        joined: Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if self.partitions.is_some() {
            return Box::pin(self.change_in_partition(old, new, joined, transaction)).await;
        }
        if self.triggers.is_some() && !Box::pin(self.before_row(old.as_ref(), new.as_mut(), transaction)).await? {
            return Ok(());
        }
        if let Some(new) = new.as_mut().filter(|_| !self.checks.is_empty()) {
            Box::pin(self.check_policies(old.is_some(), new, transaction)).await?;
        }
        self.write(old, new, joined, transaction).await
    }

    /// Fires the BEFORE ROW or INSTEAD OF triggers. Returns `false` if the row is to be skipped.
    pub(super) async fn before_row(
        &mut self,
        old: Option<&FoundRow>,
        new: Option<&mut Row>,
        transaction: &mut dyn Transaction,
    ) -> Result<bool, Error> {
        let Some(triggers) = self.row_triggers() else { return Ok(true) };
        if let Some(old) = old.filter(|_| !triggers.are_instead_of()) {
            self.refuse_modified(&old.key, true, transaction)?;
        }
        triggers.before_row(old.map(|old| &old.row[..]), new, self.run, transaction).await
    }

    /// Whether the table has triggers that can fire.
    pub(super) fn has_triggers(&self) -> bool {
        self.row_triggers().is_some()
    }

    /// As [`Changes::change_row`], after [`Changes::before_row`] and [`Changes::check_policies`].
    pub(crate) async fn write(
        &mut self,
        mut old: Option<FoundRow>,
        mut new: Option<Row>,
        joined: Row,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let run = self.run;
        if !self.triggers.as_ref().is_some_and(|triggers| triggers.are_instead_of()) {
            if let Some(old) = &old {
                self.note_change(&old.key, new.is_some(), transaction)?;
            }
            self.writer().change(old.as_ref(), new.as_deref_mut(), &run.context, transaction).await?;
        } else if let Some(new) = &mut new {
            // A view's columns may have domain types, whose constraints must be checked.
            let old = old.as_ref().map(|old| &old.row[..]);
            Box::pin(self.writer.complete(old, new, &self.run.context, transaction)).await?;
        }
        if self.has_effects {
            Box::pin(self.writer().write_buffered(transaction)).await?;
        }
        let versions_at = self.returning.and_then(|returning| returning.versions_at);
        let moved_row = versions_at.and_then(|_| self.moved_row.clone());
        if self.partitions.is_some() {
            Box::pin(self.after_row_in_leaf(old.as_mut().map(|old| &mut old.row), new.as_mut(), transaction)).await?;
        }
        if let Some(triggers) = &mut self.triggers {
            let old = old.as_ref().map(|old| &old.row[..]);
            Box::pin(triggers.after_row(old, new.as_deref(), self.run, transaction)).await?;
        }
        if let Some(new) = new.as_ref().filter(|_| !self.checks.is_empty()) {
            Box::pin(row_checks::check_row(self.checks, CheckStage::AfterWrite, new, self.run, transaction)).await?;
        }
        self.written.count += 1;
        let old = old.map(|old| old.row).or(moved_row);
        let versions = versions_at.map(|start| (start, row_versions([old.as_ref(), new.as_ref()])));
        if let (Some(returning), Some(mut row)) = (self.returning, new.or(old)) {
            row.extend(joined);
            if let Some((start, versions)) = versions {
                row.resize(start, Value::Null);
                row.extend(versions);
            }
            let output = if returning.computed.is_empty() {
                self.evaluate(&returning.output, &row, transaction).await?
            } else {
                let (frame, storage) = (&Frame::new(run), &mut Reader::Direct(transaction));
                Box::pin(evaluate_for_row(&returning.computed, &row, frame, storage)).await?
            };
            self.written.rows.push(output, run)?;
        }
        Ok(())
    }

    async fn insert(
        &mut self,
        rows: Vec<Row>,
        upserter: &mut Option<Box<Upserters<'_>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        if let Some(upserter) = upserter {
            return Box::pin(upserter.rows(rows, self, transaction)).await;
        }
        for row in rows {
            self.change_row(None, Some(row), Row::new(), transaction).await?;
        }
        Ok(())
    }

    /// Evaluates `whole`, one expression per table column, over each row of a query, and inserts the results.
    async fn insert_projected(
        &mut self,
        whole: &[Expr],
        rows: &[Row],
        upserter: &mut Option<Box<Upserters<'_>>>,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let mut filled = Vec::with_capacity(rows.len());
        for row in rows {
            filled.push(self.evaluate(whole, row, transaction).await?);
        }
        self.insert(filled, upserter, transaction).await
    }

    /// Completes the changes. If `end` is given, they are only one part of the statement, and their constraint checks
    /// and AFTER triggers are left in `end` to run later.
    pub(crate) async fn finish(
        &mut self,
        transaction: &mut dyn Transaction,
        end: Option<&mut StatementEnd>,
    ) -> Result<Written, Error> {
        if end.is_none() && self.triggers.is_none() && self.partitions.is_none() {
            self.writer.announce_parent_checks(&self.run.context, transaction)?;
        }
        let changed = self.writer.finish_part(&self.run.context, transaction).await?;
        if !changed.1.is_empty() || self.triggers.is_some() || self.changed_keys.is_some() || self.partitions.is_some()
        {
            Box::pin(self.finish_part(changed, transaction, end)).await?;
        }
        Ok(std::mem::take(&mut self.written))
    }

    async fn finish_part(
        &mut self,
        changed: (u32, PendingConstraintChecks),
        transaction: &mut dyn Transaction,
        end: Option<&mut StatementEnd>,
    ) -> Result<(), Error> {
        let mut own = None;
        let end = end.unwrap_or_else(|| own.insert(StatementEnd::default()));
        if let Some(keys) = self.changed_keys.take() {
            end.changed_keys = *keys;
        }
        match self.partitions.take() {
            Some(partitions) => Box::pin(partitions.finish(end, self.run, transaction)).await?,
            None => end.add_part(changed, self.triggers.take(), self.run, transaction).await?,
        }
        match own {
            Some(end) => end.finish(self.run, transaction).await,
            None => Ok(()),
        }
    }
}

/// The old and the new row, as [`ReturningPlan::versions_at`] describes them.
fn row_versions(versions: [Option<&Row>; 2]) -> Row {
    let width = versions.iter().flatten().next().map_or(0, |row| row.len());
    let mut values = Row::with_capacity(2 * (width + 1));
    for version in versions {
        match version {
            Some(row) => values.extend(row.iter().cloned().chain([Value::Bool(true)])),
            None => values.resize(values.len() + width + 1, Value::Null),
        }
    }
    values
}

/// INSERT.
///
/// # Errors
/// 23505, 23502, 54000, and the errors of evaluating and reading.
pub async fn insert(
    plan: &InsertPlan,
    run: &Run,
    transaction: &mut dyn Transaction,
    mut end: Option<&mut StatementEnd>,
) -> Result<Written, Error> {
    let mut changes = Changes::new(plan.target.clone(), plan.returning.as_ref(), run).calling(plan);
    changes.checks = &plan.checks;
    if plan.target.needs_preparation() {
        Box::pin(changes.begin_triggers(&plan.target, plan.events(), transaction, end.as_deref_mut())).await?;
    }
    let mut upserter = Upserters::of(plan);
    // An upsert looks up many keys at once. A plain insert holds only one whole row at a time.
    let is_batched = upserter.is_some() && !changes.has_effects;
    let batch_rows = |rows| if is_batched { rows_at_once(&plan.target.table, rows, &run.context) } else { 1 };
    match &plan.source {
        InsertSource::Rows(rows) if changes.has_calls => {
            for row in 0..rows.count() {
                let whole = Vec::from_iter(rows.row(row).cloned());
                Box::pin(changes.insert_projected(&whole, &[Row::new()], &mut upserter, transaction)).await?;
            }
        }
        InsertSource::Rows(rows) => {
            let batch_rows = batch_rows(rows.count());
            for first in (0..rows.count()).step_by(batch_rows) {
                let mut batch = Vec::new();
                for row in first..rows.count().min(first + batch_rows) {
                    batch.push(if rows.row(row).any(Expr::must_await) {
                        let whole = Vec::from_iter(rows.row(row));
                        Box::pin(crate::exec::query::evaluate::values(&whole, &[], run, transaction)).await?
                    } else {
                        evaluate(rows.row(row), run, &[])?
                    });
                }
                changes.insert(batch, &mut upserter, transaction).await?;
            }
        }
        InsertSource::Query(query, whole) => {
            let from_itself = plan.reads_target
                && reads_after_first_row(query, plan.target.table.id)
                && !changes.is_row_by_row(transaction);
            let mut spool = InputSpool::default();
            let mut stream = SelectStream::new(query, run)?;
            while let Some(rows) = stream.next(query, run, transaction).await? {
                if from_itself {
                    rows.into_iter().try_for_each(|row| spool.push(row, run))?;
                } else {
                    for rows in rows.chunks(batch_rows(rows.len())) {
                        changes.insert_projected(whole, rows, &mut upserter, transaction).await?;
                    }
                }
                yield_now().await;
            }
            for part in spool.into_parts()? {
                let rows = part.rows()?;
                for rows in rows.chunks(batch_rows(rows.len())) {
                    check_interrupt()?;
                    changes.insert_projected(whole, rows, &mut upserter, transaction).await?;
                }
            }
        }
    }
    changes.finish(transaction, end).await
}

/// Whether a query may still read `table` after it has returned its first row. Init plans do not count, because they
/// run before the first row is returned.
fn reads_after_first_row(query: &SelectPlan, table: u32) -> bool {
    match &query.source {
        Source::Table(access) => access.table.id == table || !access.table.is_outside_partitioning(),
        Source::Subquery(inner, _) => reads_after_first_row(inner, table),
        Source::Operator(_) | Source::Locked(_) | Source::Cte(_) => true,
        _ => false,
    }
}

fn evaluate<'e>(expressions: impl IntoIterator<Item = &'e Expr>, run: &Run, row: &[Value]) -> Result<Row, Error> {
    let scope = run.scope();
    expressions.into_iter().map(|expr| expr.eval(&scope, row)).collect()
}
