//! Evaluates expressions that call user-defined routines, or built-in functions that
//! [wait](crate::exec::context::waits).
//!
//! CASE, COALESCE, AND and OR evaluate only the operands that they reach. In any other expression, the routine calls
//! and volatile functions run first, from left to right, and the synchronous evaluator does the rest.

use std::borrow::Borrow;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{Frame, Reader, Run};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::context::waits::Waits;
use crate::exec::no_tables::NoTables;
use crate::exec::stack::poll_with_stack;
use crate::functions::{Volatility, domain_violation, logic};
use crate::logical::domains::DomainCondition;
use crate::logical::expression::{ExecParam, Expr, Scope};
use crate::logical::routine_call::{Callee, call_result};
use crate::parse::parse_in;
use crate::physical::statement::PlannedInitPlan;
use crate::plan::Plan;
use crate::planner::PlanInputs;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// Evaluates expressions over `row`, in order.
pub(crate) async fn values(
    exprs: &[impl Borrow<Expr>],
    row: &[Value],
    run: &Run,
    transaction: &mut dyn Transaction,
) -> Result<Row, Error> {
    all(exprs, row, &Frame::new(run), &mut Reader::Direct(transaction)).await
}

/// As [`values`], within a query.
pub(crate) async fn all(
    exprs: &[impl Borrow<Expr>],
    row: &[Value],
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<Row, Error> {
    let mut values = Vec::with_capacity(exprs.len());
    for expr in exprs {
        values.push(value(expr.borrow(), row, frame, reader).await?);
    }
    Ok(values)
}

/// Evaluates one expression within a query.
pub(crate) async fn value(
    expr: &Expr,
    row: &[Value],
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<Value, Error> {
    let (mut has_calls, mut waiting_calls, mut has_other_effects) = (false, 0, false);
    expr.walk(&mut |part| match part {
        Expr::Call(..) => has_calls = true,
        Expr::Function(function, _) if function.may_wait => waiting_calls += 1,
        Expr::Function(function, _) => has_other_effects |= function.volatility == Volatility::Volatile,
        _ => {}
    });
    match (has_calls, waiting_calls) {
        (false, 0) => expr.eval(&frame.scope(), row),
        // The usual case, such as the default of a serial column.
        (false, 1) if !has_other_effects => attempt(expr, row, frame, reader).await,
        _ => poll_with_stack(evaluate_in_order(expr, row, frame, reader)).await,
    }
}

/// Evaluates an expression that has one waiting function and no other side effects, so that it can safely be evaluated
/// again after the wait.
async fn attempt(expr: &Expr, row: &[Value], frame: &Frame<'_>, reader: &mut Reader<'_>) -> Result<Value, Error> {
    frame.context.attempt(Some(reader), |context| expr.eval(&Scope { context, ..frame.scope() }, row)).await
}

fn evaluate_in_order<'a, 'r: 'a>(
    expr: &'a Expr,
    row: &'a [Value],
    frame: &'a Frame<'a>,
    reader: &'a mut Reader<'r>,
) -> BoxFuture<'a, Result<Value, Error>> {
    async move {
        match expr {
            Expr::Call(callee, arguments) => {
                let arguments = all(arguments, row, frame, reader).await?;
                reader.call(callee, arguments, frame).await
            }
            Expr::And(operands) | Expr::Or(operands) => {
                let is_and = matches!(expr, Expr::And(_));
                let mut result = Some(is_and);
                for operand in operands {
                    let truth = value(operand, row, frame, reader).await?.as_bool()?;
                    result = if is_and { logic::and(result, truth) } else { logic::or(result, truth) };
                    if result == Some(!is_and) {
                        break;
                    }
                }
                Ok(result.into())
            }
            Expr::Coalesce(operands) => {
                for operand in operands {
                    let found = value(operand, row, frame, reader).await?;
                    if !found.is_null() {
                        return Ok(found);
                    }
                }
                Ok(Value::Null)
            }
            Expr::Case { branches, otherwise } => {
                for (when, then) in branches {
                    if value(when, row, frame, reader).await?.is_true()? {
                        return value(then, row, frame, reader).await;
                    }
                }
                value(otherwise, row, frame, reader).await
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                let operand = value(operand, row, frame, reader).await?;
                for (when, then) in branches {
                    let other = value(&when.value, row, frame, reader).await?;
                    if when.compare(&frame.context, &operand, &other)? == Some(true) {
                        return value(then, row, frame, reader).await;
                    }
                }
                value(otherwise, row, frame, reader).await
            }
            _ => {
                let (rest, inputs) = extract_ordered_operands(expr, row.len());
                let mut extended_row = row.to_vec();
                extended_row.extend(all(&inputs, row, frame, reader).await?);
                if rest.is_awaited() {
                    attempt(&rest, &extended_row, frame, reader).await
                } else {
                    rest.eval(&frame.scope(), &extended_row)
                }
            }
        }
    }
    .boxed()
}

/// Extracts the subexpressions whose evaluation order matters. Returns the remaining expression, which reads their
/// values as columns from `width` on, and the subexpressions.
fn extract_ordered_operands(expr: &Expr, width: usize) -> (Expr, Vec<Expr>) {
    let (mut rest, mut inputs, mut is_root) = (expr.clone(), Vec::new(), true);
    rest.rewrite(&mut |part| {
        let is_input = match part {
            _ if std::mem::take(&mut is_root) => false,
            Expr::And(_) | Expr::Or(_) | Expr::Coalesce(_) | Expr::Case { .. } | Expr::CaseOf { .. } => true,
            _ => part.is_awaited() || (part.is_volatile() && !part.must_await()),
        };
        is_input.then(|| {
            inputs.push(part.clone());
            Expr::Column(width + inputs.len() - 1)
        })
    });
    (rest, inputs)
}

/// Runs a call whose arguments are already evaluated.
pub(crate) fn call<'a>(
    callee: &'a Callee,
    mut arguments: Row,
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<Value, Error>> {
    async move {
        match callee {
            Callee::Routine(call) => {
                let values = run.context.session_state.runner.call(call, arguments, &run.context, transaction).await?;
                Ok(call_result(call, values))
            }
            Callee::Domain(check) => {
                let checked = arguments.swap_remove(0);
                for DomainCondition { domain, check, value } in check.conditions(&checked) {
                    let holds = match check {
                        None => !value.is_null(),
                        Some((_, condition)) => {
                            let (condition, row) = (std::slice::from_ref(condition), std::slice::from_ref(value));
                            values(condition, row, run, transaction).await? != [Value::Bool(false)]
                        }
                    };
                    if !holds {
                        return Err(domain_violation(&run.context, domain, check.map(|(name, _)| name.as_str())));
                    }
                }
                Ok(checked)
            }
            Callee::Aggregate(fold) => {
                let mut folding = fold.begin(&run.scope(), &arguments[0])?;
                let (folds, id) = (&run.materialized.folds, std::ptr::from_ref(&**fold).addr());
                let earlier = folds.lock().remove(&id);
                earlier.map_or(Ok(()), |earlier| folding.resume(earlier))?;
                let (frame, reader) = (Frame::new(run), &mut Reader::Direct(transaction));
                while let Some(input) = folding.next_input()? {
                    folding.state = value(&fold.step, &input, &frame, reader).await?;
                }
                if fold.is_over_frames {
                    folds.lock().insert(id, folding.save(&arguments[0]));
                }
                value(&fold.finish, &[folding.state], &frame, reader).await
            }
            Callee::Subquery { init_plans, .. } => {
                for index in init_plans {
                    if let (ExecParam::Lazy(cell), PlannedInitPlan::Timed(timed)) =
                        (&run.init_plan_results[*index], &run.plan.init_plans[*index])
                        && cell.get().is_none()
                    {
                        let result =
                            run.init_plan_result(&timed.init_plan, &*run.context.database, transaction).await?;
                        cell.get_or_init(|| result);
                    }
                }
                let last = init_plans.last().ok_or_else(|| Error::internal("a subquery has no slot"))?;
                Expr::InitPlan(*last).eval(&run.scope(), &[])
            }
        }
    }
    .boxed()
}

/// Evaluates stored expressions, such as defaults and checks, for callers that run no plan.
#[derive(Default)]
pub(crate) struct StoredEvaluator {
    /// The execution in which the expressions' routine calls run. It is created by the first call.
    run: Option<Box<Run>>,
}

impl StoredEvaluator {
    pub(crate) async fn value(
        &mut self,
        expr: &Expr,
        row: &[Value],
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<Value, Error> {
        if !expr.must_await() {
            return expr.eval(&Scope::of(context), row);
        }
        let run = match &mut self.run {
            Some(run) => run,
            empty => empty.insert(Box::new(placeholder_run(context)?)),
        };
        Box::pin(value(expr, row, &Frame::new(run), &mut Reader::Direct(transaction))).await
    }
}

/// Evaluates an expression outside a transaction. A routine that reads a table fails.
pub(crate) async fn without_transaction(expr: &Expr, context: &StatementContext) -> Result<Value, Error> {
    let mut context = context.clone();
    context.nesting.has_no_tables = true;
    StoredEvaluator::default().value(expr, &[], &context, &mut NoTables::default()).await
}

/// Creates a placeholder execution (of `SELECT 1`) in `context`, for callers that need a [`Run`] but have no plan.
pub(crate) fn placeholder_run(context: &StatementContext) -> Result<Run, Error> {
    let parsed = parse_in("SELECT 1", None)?;
    let plan = Plan::new(&parsed[0], &context.catalog, context, PlanInputs::default())?;
    Ok(Run::within(Arc::new(plan), context.clone(), Vec::new()))
}

impl StatementContext {
    /// Runs the synchronous closure `attempt`. If the closure has to [wait](crate::exec::context::waits), this method
    /// awaits the closure's requests and then runs the closure again. A caller that reads through a batcher must pass
    /// its `reader`.
    pub(crate) async fn attempt<T>(
        &self,
        reader: Option<&mut Reader<'_>>,
        attempt: impl Fn(&StatementContext) -> Result<T, Error>,
    ) -> Result<T, Error> {
        match attempt(self) {
            Err(error) if error.code == SqlState::FEATURE_NOT_SUPPORTED => Box::pin(self.retry(reader, attempt)).await,
            result => result,
        }
    }

    async fn retry<T>(
        &self,
        mut reader: Option<&mut Reader<'_>>,
        attempt: impl Fn(&StatementContext) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let waits = Arc::<Mutex<Waits>>::default();
        let context = StatementContext { waits: Some(waits.clone()), ..self.clone() };
        loop {
            let pending = {
                let result = attempt(&context);
                match std::mem::take(&mut waits.lock().pending) {
                    pending if pending.is_empty() => return result,
                    pending => pending,
                }
            };
            for (request, wait) in pending {
                let response = match &mut reader {
                    Some(reader) => reader.wait(wait).await?,
                    None => wait.await?,
                };
                waits.lock().responses.insert(request, Some(response));
            }
        }
    }
}
