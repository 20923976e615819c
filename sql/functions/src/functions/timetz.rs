//! Functions, operators and casts for `time with time zone`.

use super::registry::definition::CastContext::{Assignment, Implicit};
use super::registry::definition::{Definition, cast, function, operator};
use super::scalar_casts::date_to_timestamp;
use super::{BinaryEval, date_parts, dates};
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::timetz::TimeTz;
use crate::types::Type;
use crate::value::{USECS_PER_DAY, USECS_PER_SEC, Value, check_timestamp, is_infinite, mismatch, split_timestamp};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(super) const DEFINITIONS: &[Definition] = &[
    cast("time -> timetz", Implicit, in_session_zone).stable(),
    cast("timestamptz -> timetz", Assignment, in_session_zone).stable(),
    cast("timetz -> time", Assignment, |_, value, _| Ok(Value::Time(value.datum::<TimeTz>()?.time))),
    operator("+(timetz, interval) -> timetz", |c, a, b| shift(c, a, b, dates::time_plus_interval)),
    operator("+(interval, timetz) -> timetz", |c, a, b| shift(c, b, a, dates::time_plus_interval)),
    operator("-(timetz, interval) -> timetz", |c, a, b| shift(c, a, b, dates::time_minus_interval)),
    operator("+(date, timetz) -> timestamptz", |_, a, b| on_date(a, b)),
    operator("+(timetz, date) -> timestamptz", |_, a, b| on_date(b, a)),
    function("timestamptz(date, timetz) -> timestamptz", |_, a| on_date(&a[0], &a[1])),
    operator("AT TIME ZONE(timetz, text) -> timetz", at_time_zone).stable(),
    operator("AT TIME ZONE(timetz, interval) -> timetz", at_time_zone),
    function("timezone(text, timetz) -> timetz", |c, a| at_time_zone(c, &a[1], &a[0])).stable(),
    function("timezone(interval, timetz) -> timetz", |c, a| at_time_zone(c, &a[1], &a[0])),
    function("extract(text, timetz) -> numeric", date_parts::extract_function),
    function("date_part(text, timetz) -> float8", date_parts::date_part_function),
];

/// A `time` gets the offset that it has today. An infinite timestamp gives NULL.
fn in_session_zone(context: Context<'_>, value: &Value, _: &Type) -> Result<Value> {
    let zone = &context.format().time_zone;
    match *value {
        Value::TimestampTz(utc) if is_infinite(utc) => Ok(Value::Null),
        Value::TimestampTz(utc) => Ok(Value::of(TimeTz::at_offset(utc, zone.offset_at(utc)))),
        Value::Time(time) => {
            let (today, _) = split_timestamp(zone.to_local(context.transaction_timestamp()));
            let local = i64::from(today) * USECS_PER_DAY + time;
            Ok(Value::of(TimeTz { time, offset: ((local - zone.to_utc(local)) / USECS_PER_SEC) as i32 }))
        }
        _ => Err(mismatch("time", value)),
    }
}

/// Applies an operator of `time` and keeps the offset.
fn shift(context: Context<'_>, value: &Value, interval: &Value, operator: BinaryEval) -> Result<Value> {
    let value: &TimeTz = value.datum()?;
    match operator(context, &Value::Time(value.time), interval)? {
        Value::Time(time) => Ok(Value::of(TimeTz { time, ..*value })),
        other => Err(mismatch("time", &other)),
    }
}

fn on_date(date: &Value, time: &Value) -> Result<Value> {
    let Value::Date(days) = date else { return Err(mismatch("date", date)) };
    let midnight = date_to_timestamp(*days)?;
    if is_infinite(midnight) {
        return Ok(Value::TimestampTz(midnight));
    }
    check_timestamp(midnight.checked_add(time.datum::<TimeTz>()?.utc())).map(Value::TimestampTz)
}

/// A named zone contributes its offset at the start of the transaction.
fn at_time_zone(context: Context<'_>, value: &Value, zone: &Value) -> Result<Value> {
    let offset = dates::zone_argument(zone)?.offset_at(context.transaction_timestamp());
    Ok(Value::of(TimeTz::at_offset(value.datum::<TimeTz>()?.utc(), offset)))
}

/// AT LOCAL: the same moment at the offset that the session's time zone has now.
pub(super) fn at_local(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let offset = context.format().time_zone.offset_at(context.transaction_timestamp());
    Ok(Value::of(TimeTz::at_offset(a[0].datum::<TimeTz>()?.utc(), offset)))
}
