//! Runs user-defined routines, DO and CALL.
//!
//! A routine runs in its caller's transaction, inside an [`Invocation`]. The languages interpret its body, and hand
//! each SQL statement back to the invocation. Retries stay with the top-level statement.

mod cursors;
mod fewer_yields;
mod invocation;
mod nested;
mod no_tables;
pub(super) mod plpgsql;
mod read_points;
mod session_statements;
mod sql_body;
mod state;
mod transaction_control;
pub(super) mod trigger_call;

use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub(crate) use cursors::{CursorMove, DeclaredCursor, Position};
pub(crate) use invocation::Invocation;
pub(crate) use nested::{Executed, NestedRows, NestedStatement, Suspended};
pub(crate) use no_tables::NoTables;
pub(crate) use read_points::ReadPoint;
pub(crate) use state::{Nesting, RoutineState, TopLevel};
pub(crate) use transaction_control::TransactionChain;

use fewer_yields::with_fewer_yields;

use super::{Run, StatementContext, evaluate};
use crate::cancel::check_interrupt;
use crate::context::{RoutineCall, SessionInfo as _};
use crate::error::{Error, SqlState};
use crate::parse::ddl::Language;
use crate::parse::depth::with_statement_stack;
use crate::parse::privileges::Privileges;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// Up to this many levels, it costs little to poll through all of them again after each yield.
const SHALLOW_DEPTH: u32 = 4;

/// Runs a routine. Returns its value, or the rows of a set.
pub(crate) fn call<'a>(
    call: &'a RoutineCall,
    arguments: Row,
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<Vec<Value>, Error>> {
    let work = on_growing_stack(invoke(call, arguments, &run.context, transaction).boxed()).boxed();
    if run.context.nesting.depth < SHALLOW_DEPTH { work } else { with_fewer_yields(work).boxed() }
}

/// The error of a call beyond its [`Nesting::call_time_limit`]. Neither a retry nor another row would cure it.
pub(crate) const CALL_TIMED_OUT: SqlState = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;

/// As [`call`], where nothing can be awaited. A statement that uses a table fails with 0A000.
pub(crate) fn call_without_tables(
    call: &RoutineCall,
    arguments: Row,
    context: &StatementContext,
) -> Result<Vec<Value>, Error> {
    let (mut context, mut transaction) = (context.clone(), NoTables::default());
    context.nesting.has_no_tables = true;
    let mut work = pin!(on_growing_stack(invoke(call, arguments, &context, &mut transaction).boxed()));
    let mut poll = || work.as_mut().poll(&mut Context::from_waker(futures::task::noop_waker_ref()));
    if let Poll::Ready(result) = poll() {
        return result;
    }
    // It runs long, or it is wrongly declared IMMUTABLE and waits for a sequence or a lock.
    let began = Instant::now();
    quorate_budget::run_blocking(|| {
        loop {
            if let Poll::Ready(result) = poll() {
                return result;
            }
            check_interrupt()?;
            if let Some(limit) = context.nesting.call_time_limit.filter(|limit| began.elapsed() > *limit) {
                let message = format!("function {}() did not return within {} s", call.routine.name, limit.as_secs());
                return Err(Error::new(CALL_TIMED_OUT, message));
            }
            std::thread::yield_now();
        }
    })
}

async fn invoke(
    call: &RoutineCall,
    arguments: Row,
    caller: &StatementContext,
    transaction: &mut dyn Transaction,
) -> Result<Vec<Value>, Error> {
    let routine = &call.routine;
    caller.rights()?.require(&routine.acl, Privileges::EXECUTE, routine.object_kind(), &routine.name)?;
    if routine.is_strict && arguments.iter().any(Value::is_null) {
        return Ok(if routine.returns_set { Vec::new() } else { vec![Value::Null] });
    }
    if routine.returns_trigger() {
        let message = "trigger functions can only be called as triggers";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let mut invocation = Invocation::of_routine(routine, caller, transaction)?;
    match routine.language {
        Language::Sql => Box::pin(sql_body::run(call, arguments, &mut invocation)).await,
        Language::Plpgsql => Box::pin(plpgsql::run(call, arguments, &mut invocation)).await,
    }
}

/// CALL. Returns the row of the output parameters, if there are any.
pub(super) fn call_statement<'a>(
    run: &'a Run,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<Vec<Row>, Error>> {
    async move {
        let (procedure, arguments) = run.plan.call.as_ref().ok_or_else(|| Error::internal("CALL has no procedure"))?;
        let arguments = evaluate::values(arguments, &[], run, transaction).await?;
        let result = call(procedure, arguments, run, transaction).await?.pop();
        Ok(match (&run.plan.columns, result) {
            (None, _) => Vec::new(),
            (Some(_), Some(Value::Record(record))) => vec![record.values().to_vec()],
            (Some(_), _) => {
                return Err(Error::new(SqlState::new("P0001"), "procedure returned null record"));
            }
        })
    }
    .boxed()
}

/// DO.
pub(super) fn do_statement<'a>(
    body: &'a str,
    caller: &'a StatementContext,
    transaction: &'a mut dyn Transaction,
) -> BoxFuture<'a, Result<(), Error>> {
    let work = async move { plpgsql::run_block(body, &mut Invocation::of_block(caller, transaction)?).await };
    on_growing_stack(work.boxed()).boxed()
}

/// Polls and drops a future with enough stack. Nested futures recurse in both.
pub(crate) fn on_growing_stack<'a, T: 'a>(future: BoxFuture<'a, T>) -> impl Future<Output = T> + Send + 'a {
    OnGrowingStack(Some(future))
}

struct OnGrowingStack<'a, T>(Option<BoxFuture<'a, T>>);

impl<T> Future for OnGrowingStack<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        with_statement_stack(|| {
            let polled = self.0.as_mut().map_or(Poll::Pending, |future| future.as_mut().poll(context));
            if polled.is_ready() {
                self.0 = None;
            }
            polled
        })
    }
}

impl<T> Drop for OnGrowingStack<'_, T> {
    fn drop(&mut self) {
        if let Some(future) = self.0.take() {
            with_statement_stack(|| drop(future));
        }
    }
}
