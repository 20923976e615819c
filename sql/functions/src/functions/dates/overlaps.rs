//! `(start, end) OVERLAPS (start, end)`, with SQL's rules for NULL ends.

use super::{time_plus_interval, timestamp_plus_interval};
use crate::context::EvalContext;
use crate::error::Error;
use crate::value::Value;

/// The start and the end of a period, in order. A single known end counts as the start. `None` if both are NULL.
fn period(context: &dyn EvalContext, start: &Value, end: &Value) -> Result<Option<(Value, Value)>, Error> {
    let end = match (start, end) {
        (Value::Null, Value::Interval(_)) => Value::Null,
        (Value::Time(_), Value::Interval(_)) => time_plus_interval(context, start, end)?,
        (_, Value::Interval(_)) => timestamp_plus_interval(context, start, end)?,
        _ => end.clone(),
    };
    // NULL sorts last.
    let ordered = if *start <= end { (start.clone(), end) } else { (end, start.clone()) };
    Ok(Some(ordered).filter(|(start, _)| !start.is_null()))
}

/// A period includes its start and excludes its end, unless the two are equal.
pub(in crate::functions) fn overlaps(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (a, b) = (period(context, &arguments[0], &arguments[1])?, period(context, &arguments[2], &arguments[3])?);
    let Some((a, b)) = a.zip(b) else { return Ok(Value::Null) };
    let (first, second) = if a.0 <= b.0 { (a, b) } else { (b, a) };
    let are_ends_known = !first.1.is_null() && !second.1.is_null();
    Ok(if first.0 == second.0 {
        are_ends_known.then_some(true).into()
    } else if !first.1.is_null() && second.0 < first.1 {
        Value::Bool(true)
    } else {
        are_ends_known.then_some(false).into()
    })
}
