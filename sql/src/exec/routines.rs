//! Runs user-defined routines, DO and CALL.
//!
//! A routine runs in its caller's transaction, inside an [`Invocation`]. The interpreter of its language runs the body,
//! and hands each SQL statement back to the invocation. A conflict makes the top-level statement run again, or the
//! nested one where that is impossible.

mod cursors;
mod fewer_yields;
mod internal;
mod invocation;
mod nested;
mod plpgsql;
mod retry;
mod session_statements;
mod sql_body;
mod transaction_control;

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub(crate) use invocation::Invocation;
pub(crate) use nested::{Executed, NestedRows, NestedStatement, Suspended};

use self::fewer_yields::with_fewer_yields;
use super::context::routine_runner::CALL_TIMED_OUT;
use super::context::{RoutineRunner, StatementContext, TriggerCall};
use super::no_tables::NoTables;
use super::stack::on_growing_stack;
use crate::cancel::check_interrupt;
use crate::catalog::Routine;
use crate::context::{RoutineCall, SessionInfo as _};
use crate::error::{Error, SqlState};
use crate::parse::ddl::Language;
use crate::parse::privileges::Privileges;
use crate::storage::Transaction;
use crate::value::{Row, Value};

/// After a yield, the executor resumes a routine by polling through all its enclosing calls. That is cheap up to this
/// nesting depth. Deeper calls yield less often.
const SHALLOW_DEPTH: u32 = 4;

/// The interpreters of SQL and PL/pgSQL routines.
pub(crate) struct Interpreters;

impl RoutineRunner for Interpreters {
    fn call<'a>(
        &self,
        call: &'a RoutineCall,
        arguments: Row,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Vec<Value>, Error>> {
        let work = on_growing_stack(Box::pin(invoke(call, arguments, caller, transaction))).boxed();
        if caller.nesting.depth < SHALLOW_DEPTH { work } else { with_fewer_yields(work).boxed() }
    }

    fn call_without_tables(
        &self,
        call: &RoutineCall,
        arguments: Row,
        caller: &StatementContext,
    ) -> Result<Vec<Value>, Error> {
        let (mut context, mut transaction) = (caller.clone(), NoTables::default());
        context.nesting.has_no_tables = true;
        let mut work = pin!(on_growing_stack(invoke(call, arguments, &context, &mut transaction).boxed()));
        let mut poll = || work.as_mut().poll(&mut Context::from_waker(futures::task::noop_waker_ref()));
        if let Poll::Ready(result) = poll() {
            return result;
        }
        // The routine runs long, or is wrongly declared IMMUTABLE and waits for a sequence or a lock.
        let began = Instant::now();
        quorate_budget::run_blocking(|| {
            loop {
                if let Poll::Ready(result) = poll() {
                    return result;
                }
                check_interrupt()?;
                if let Some(limit) = context.nesting.call_time_limit.filter(|limit| began.elapsed() > *limit) {
                    let message =
                        format!("function {}() did not return within {} s", call.routine.name, limit.as_secs());
                    return Err(Error::new(CALL_TIMED_OUT, message));
                }
                std::thread::yield_now();
            }
        })
    }

    fn call_trigger<'a>(
        &self,
        call: TriggerCall<'a>,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Option<Row>, Error>> {
        Box::pin(plpgsql::run_trigger(call, caller, transaction))
    }

    fn run_block<'a>(
        &self,
        body: &'a str,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let work = async move { plpgsql::run_block(body, &mut Invocation::of_block(caller, transaction)?).await };
        on_growing_stack(work.boxed()).boxed()
    }

    fn run_internal<'a>(
        &self,
        sql: &'a str,
        parameters: Row,
        shares_snapshot: bool,
        caller: &'a StatementContext,
        transaction: &'a mut dyn Transaction,
    ) -> BoxFuture<'a, Result<Vec<Row>, Error>> {
        on_growing_stack(internal::run(sql, parameters, shares_snapshot, caller, transaction).boxed()).boxed()
    }

    fn validate_plpgsql(&self, routine: &Routine, context: &StatementContext) -> Result<(), Error> {
        plpgsql::validate(routine, context)
    }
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
    if routine.is_built_in() {
        return Ok(vec![Box::pin(super::large_objects::call(&routine.name, &arguments, caller, transaction)).await?]);
    }
    if routine.is_range_constructor() {
        return Ok(vec![crate::functions::construct_range(&call.result_type, &arguments)?]);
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
