//! Runs a statement that has data-modifying CTEs.
//!
//! ```text
//! mark → init plans and the CTEs that are read → main statement → the other CTEs → drop the mark → constraints
//! ```
//!
//! A *part* is the main statement or a data-modifying CTE. Every part runs once and to completion. The *write mark*
//! records the state of the transaction's own writes before the parts run. Every part reads as of that mark, so it sees
//! none of the transaction's later writes. A locking read skips rows that another part has changed, so no row changes
//! twice.

use std::sync::Arc;

use super::merge::merge;
use super::returned_rows::ReturnedRows;
use super::statement_end::StatementEnd;
use super::write::{Written, change, insert};
use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::query::{Run, SelectStream};
use crate::logical::expression::{ExecParam, RelationRows as _};
use crate::physical::statement::{Body, PlannedInitPlan};
use crate::storage::{Database, Transaction, WriteMark};

/// Keeps a write mark in effect until the guard is dropped, which also happens on an error or a cancellation.
struct MarkGuard<'a> {
    transaction: &'a mut dyn Transaction,
    mark: Option<WriteMark>,
    outer: Option<WriteMark>,
}

impl<'a> MarkGuard<'a> {
    fn new(transaction: &'a mut dyn Transaction, storage_ids: &[u32]) -> MarkGuard<'a> {
        let outer = transaction.marks().read_mark();
        let mark = (!storage_ids.is_empty()).then(|| transaction.marks().mark(storage_ids));
        transaction.marks().read_as_of(mark);
        MarkGuard { transaction, mark, outer }
    }
}

impl Drop for MarkGuard<'_> {
    fn drop(&mut self) {
        if let Some(mark) = self.mark {
            self.transaction.marks().drop_mark(mark);
        }
        self.transaction.marks().read_as_of(self.outer);
    }
}

/// Runs the init plans and all parts of a plan. If the main statement is COPY or a utility statement, the caller runs
/// it.
///
/// # Errors
/// The error of the first part that fails.
pub async fn run_parts(
    run: &mut Run,
    database: &dyn Database,
    transaction: &mut dyn Transaction,
) -> Result<Written, Error> {
    let (plan, mut end) = (run.plan.clone(), StatementEnd::default());
    let point = run.context.nesting.read_point.clone();
    let storage_ids = match &point {
        Some(point) => point.storage_to_mark_first(),
        None => plan.shared_storage.clone().unwrap_or_default(),
    };
    if let Some(point) = point.as_ref().filter(|_| !storage_ids.is_empty()) {
        point.switch_off(transaction);
    }
    let marked = MarkGuard::new(transaction, &storage_ids);
    super::triggers::begin_statement(&plan.body, &mut end.queue, run, marked.transaction).await?;
    let mut unread = Vec::new();
    for init_plan in &plan.init_plans {
        if let PlannedInitPlan::Part(part) = init_plan {
            for index in &part.locking_ctes {
                Box::pin(crate::exec::query::cte::complete(*index, run, marked.transaction)).await?;
            }
        }
        let slot = match init_plan {
            PlannedInitPlan::Part(part) if part.is_read => {
                ExecParam::Rows(Arc::new(run_body(&part.body, run, marked.transaction, &mut end).await?.rows))
            }
            PlannedInitPlan::Part(part) => {
                unread.push(&part.body);
                ExecParam::Rows(Arc::new(ReturnedRows::default()))
            }
            other => run.init_plan_result(other, database, marked.transaction).await?,
        };
        run.init_plan_results.push(slot);
    }
    let written = run_body(&plan.body, run, marked.transaction, &mut end).await?;
    for body in unread.into_iter().rev() {
        run_body(body, run, marked.transaction, &mut end).await?;
    }
    drop(marked);
    if let Some(point) = point.filter(|_| !matches!(plan.body, Body::CopyOut(..) | Body::Utility(_))) {
        point.switch_off(transaction);
    }
    end.finish(run, transaction).await?;
    Ok(written)
}

async fn run_body(
    body: &Body,
    run: &Run,
    transaction: &mut dyn Transaction,
    end: &mut StatementEnd,
) -> Result<Written, Error> {
    match body {
        Body::Insert(plan) => Box::pin(insert(plan, run, transaction, Some(end))).await,
        Body::Change(plan) => Box::pin(change(plan, run, transaction, Some(end))).await,
        Body::Merge(plan) => Box::pin(merge(plan, run, transaction, Some(end))).await,
        Body::Select(plan) => {
            let (mut stream, mut rows) = (SelectStream::new(plan, run)?, ReturnedRows::default());
            while let Some(batch) = stream.next(plan, run, transaction).await? {
                batch.into_iter().try_for_each(|row| rows.push(row, run))?;
                quorate_budget::check()?;
                yield_now().await;
            }
            Ok(Written { count: rows.count() as u64, rows })
        }
        Body::CopyIn(_) | Body::CopyOut(..) | Body::Explain(_) | Body::Utility(_) => Ok(Written::default()),
    }
}
