//! `nextval` and the other sequence functions, which delegate to the session.

use crate::catalog::definition::qualified_name;
use crate::context::{EvalContext, SequenceCall};
use crate::error::Error;
use crate::format::undefined_relation;
use crate::value::Value;

use super::catalog::oid;

pub(super) fn next(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.sequence(SequenceCall::Next(oid(&a[0])))
}

pub(super) fn current(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.sequence(SequenceCall::Current(oid(&a[0])))
}

pub(super) fn last(context: &dyn EvalContext, _: &[Value]) -> Result<Value, Error> {
    context.sequence(SequenceCall::Last)
}

pub(super) fn set(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let called = a.get(2).map_or(Ok(true), Value::is_true)?;
    context.sequence(SequenceCall::Set(oid(&a[0]), a[1].as_i64().unwrap_or_default(), called))
}

/// `pg_sequence_last_value(sequence [, also if not called])`
pub(super) fn position(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    context.sequence(SequenceCall::Position(oid(&a[0]), a.get(1).map_or(Ok(false), Value::is_true)?))
}

/// `pg_get_serial_sequence(table, column)`
pub(super) fn of_column(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let (name, column) = (a[0].as_str().unwrap_or_default(), a[1].as_str().unwrap_or_default());
    let id = context.relation_oid(name)?.ok_or_else(|| undefined_relation(name))?;
    let Some((catalog, table)) = context.catalog().and_then(|catalog| Some((catalog, catalog.table_by_id(id)?))) else {
        return Ok(Value::Null);
    };
    let sequence = catalog.sequence_of(table, &table.columns[table.find_column(column)?]);
    Ok(sequence.map(|sequence| qualified_name(&sequence.schema.name, &sequence.name)).into())
}

/// `pg_get_sequence_data(sequence)`, which is NULL for a role that may not read the sequence.
pub(super) fn data(context: &dyn EvalContext, function: &super::FunctionSig, a: &[Value]) -> Result<Value, Error> {
    let position = |also_uncalled| match context.sequence(SequenceCall::Position(oid(&a[0]), also_uncalled)) {
        Err(error) if error.code == crate::error::SqlState::INSUFFICIENT_PRIVILEGE => Ok(Value::Null),
        other => other,
    };
    let last = position(true)?;
    let is_called = if last.is_null() { Value::Null } else { Value::Bool(!position(false)?.is_null()) };
    Ok(Value::record(function.result.clone(), vec![last, is_called]))
}
