//! The functions for advisory locks, notifications and signals, which delegate to the session.

use crate::context::{EvalContext, GridCall, SessionCall};
use crate::error::Error;
use crate::session_registry::{AdvisoryLock, Signal};
use crate::value::Value;

pub(super) const SESSION: bool = false;
pub(super) const TRANSACTION: bool = true;
pub(super) const EXCLUSIVE: bool = false;
pub(super) const SHARED: bool = true;

/// By one `bigint`, or by two `integer`s.
fn advisory_lock(a: &[Value], shared: bool) -> AdvisoryLock {
    let number = a.iter().filter_map(Value::as_i64).reduce(|high, low| high << 32 | (low & 0xffff_ffff));
    AdvisoryLock { number: number.unwrap_or_default(), is_pair: a.len() == 2, shared }
}

fn process_id(a: &[Value]) -> i32 {
    a[0].as_i64().and_then(|id| i32::try_from(id).ok()).unwrap_or_default()
}

pub(super) fn lock<const SCOPE: bool, const MODE: bool>(
    context: &dyn EvalContext,
    a: &[Value],
) -> Result<Value, Error> {
    context.call_grid(GridCall::Lock { lock: advisory_lock(a, MODE), for_transaction: SCOPE, waits: true })
}

pub(super) fn try_lock<const SCOPE: bool, const MODE: bool>(
    context: &dyn EvalContext,
    a: &[Value],
) -> Result<Value, Error> {
    context.call_grid(GridCall::Lock { lock: advisory_lock(a, MODE), for_transaction: SCOPE, waits: false })
}

pub(super) fn unlock<const MODE: bool>(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_session(SessionCall::Unlock(advisory_lock(a, MODE)))
}

pub(super) fn unlock_all(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    context.call_session(SessionCall::UnlockAll)
}

pub(super) fn notify(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_session(SessionCall::Notify(a[0].as_str().unwrap_or_default(), a[1].as_str().unwrap_or_default()))
}

pub(super) fn cancel(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_grid(GridCall::Signal(process_id(a), Signal::Cancel))
}

pub(super) fn terminate(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_grid(GridCall::Signal(process_id(a), Signal::Terminate))
}

pub(super) fn blockers(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.call_grid(GridCall::Blockers(process_id(a)))
}

pub(super) fn reset_statements(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    context.call_grid(GridCall::ResetStatements)
}
