//! Computes init plans: the uncorrelated subqueries whose results a statement needs before it reads its first row.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::list_file::SpooledList;
use super::{Frame, Reader, Run, SelectStream, evaluate};
use crate::error::{Error, SqlState};
use crate::exec::rows::memory;
use crate::logical::expression::ExecParam;
use crate::logical::init_plan::{ListResult, Timing};
use crate::logical::spilled_list::SpilledList;
use crate::physical::select::SelectPlan;
use crate::physical::statement::{PlannedInitPlan, PlannedTimedInitPlan};
use crate::storage::{Database, Transaction};
use crate::value::{Array, Row, Value};

impl Run {
    /// Computes the init plans, in order. A data error is stored as the init plan's result, and raised only if the
    /// statement reads that result.
    ///
    /// # Errors
    /// Storage read errors, 53200 (out of memory) and 57014 (query canceled).
    pub async fn run_init_plans(
        &mut self,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let plan = self.plan.clone();
        for init_plan in &plan.init_plans {
            let result = self.init_plan_result(init_plan, database, transaction).await?;
            self.init_plan_results.push(result);
        }
        Ok(())
    }

    pub(crate) async fn init_plan_result(
        &self,
        init_plan: &PlannedInitPlan,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<ExecParam, Error> {
        match self.run_init_plan(init_plan, database, transaction).await {
            result if matches!(init_plan, PlannedInitPlan::Timed(_)) => result,
            Err(error) if matches!(error.code.class(), "21" | "22") => Ok(ExecParam::Failed(error)),
            result => result,
        }
    }

    async fn run_init_plan(
        &self,
        init_plan: &PlannedInitPlan,
        database: &dyn Database,
        transaction: &mut dyn Transaction,
    ) -> Result<ExecParam, Error> {
        Ok(ExecParam::Value(match init_plan {
            PlannedInitPlan::Scalar(select) => {
                let mut rows = self.collect(select, transaction, 2).await?;
                if rows.len() > 1 {
                    let message = "more than one row returned by a subquery used as an expression";
                    return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message));
                }
                rows.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Null)
            }
            PlannedInitPlan::Timed(timed) => return timed_result(timed, self, transaction).await,
            PlannedInitPlan::Unused => {
                let named =
                    self.context.nesting.relations.iter().find(|(index, _)| *index == self.init_plan_results.len());
                return Ok(named.map_or(ExecParam::Value(Value::Null), |(_, rows)| ExecParam::Rows(rows.clone())));
            }
            PlannedInitPlan::Part(_) => return Err(Error::internal("a data-modifying CTE was run as a subquery")),
            PlannedInitPlan::List(select, result) => self.list(select, result, transaction).await?,
            PlannedInitPlan::Exists(select) => Value::Bool(!self.collect(select, transaction, 1).await?.is_empty()),
            PlannedInitPlan::TxidCurrent => Value::Int64(transaction.txid_current().await?),
            PlannedInitPlan::TxidStatus(id) => match evaluate::values(&[id], &[], self, transaction).await?[0].as_i64()
            {
                Some(id) => Value::from(database.txid_status(id).await?),
                None => Value::Null,
            },
        }))
    }

    /// The values of a query with one column: an array, or beyond the work memory a [`SpilledList`] if that is allowed.
    async fn list(
        &self,
        select: &SelectPlan,
        result: &ListResult,
        transaction: &mut dyn Transaction,
    ) -> Result<Value, Error> {
        let (frame, mut reader) = (Frame::new(self), Reader::Direct(transaction));
        let mut stream = SelectStream::start(select, &frame, None)?;
        let (mut values, mut held, mut spooled) = (Vec::new(), 0, None);
        while let Some(batch) = stream.pull(select, &frame, &mut reader, usize::MAX).await? {
            held += memory(&batch);
            values.extend(batch.into_iter().filter_map(|mut row| row.pop()));
            if result.may_spill && held > self.work_memory() {
                spooled
                    .get_or_insert_with(|| Box::new(SpooledList::new(&frame)))
                    .extend(std::mem::take(&mut values))?;
            } else {
                self.check_memory(held)?;
            }
        }
        let list = match spooled {
            Some(file) => SpilledList::value(result.element.clone(), file),
            None => Value::Array(Arc::new(Array::new(result.element.clone(), values))),
        };
        match &result.cast {
            Some(cast) if let Some(spilled) = SpilledList::of(&list) => spilled.cast(&self.context, cast),
            Some(cast) => cast.apply(&self.context, list),
            None => Ok(list),
        }
    }

    /// The first `max_rows` rows of a query.
    async fn collect(
        &self,
        select: &SelectPlan,
        transaction: &mut dyn Transaction,
        max_rows: usize,
    ) -> Result<Vec<Row>, Error> {
        let (frame, mut reader) = (Frame::new(self), Reader::Direct(transaction));
        let mut stream = SelectStream::start(select, &frame, Some(max_rows as u64))?;
        let mut rows = Vec::new();
        let mut held = 0;
        while rows.len() < max_rows {
            let Some(batch) = stream.pull(select, &frame, &mut reader, max_rows - rows.len()).await? else { break };
            held += memory(&batch);
            self.check_memory(held)?;
            rows.extend(batch);
        }
        rows.truncate(max_rows);
        Ok(rows)
    }
}

/// The result of an init plan that calls routines. A lazy one is computed later, at its first use.
fn timed_result<'a>(
    timed: &'a PlannedTimedInitPlan,
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<ExecParam, Error>> {
    async move {
        if timed.timing == Timing::Lazy {
            return Ok(ExecParam::Lazy(Arc::default()));
        }
        // Errors of the transaction, the connection or the system end the statement whether or not the value is read.
        let is_fatal =
            |error: &Error| matches!(error.code.class(), "08" | "40" | "53" | "55" | "57" | "58" | "72" | "XX");
        match run.run_init_plan(&timed.init_plan, &*run.context.database, transaction).await {
            Err(error) if timed.timing == Timing::Speculative && !is_fatal(&error) => Ok(ExecParam::Failed(error)),
            result => result,
        }
    }
    .boxed()
}
