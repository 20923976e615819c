//! Compares a sort key with the bound of a RANGE frame, by the rules of PostgreSQL's `in_range` functions.

use std::cmp::Ordering;

use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::value::{
    DATE_INFINITY, DATE_NEG_INFINITY, Numeric, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, Value, check_timestamp,
    is_infinite, mismatch, timestamp_from_parts,
};

/// Compares `value` with `base - offset` if `subtract`, and otherwise with `base + offset`. None of them is NULL.
///
/// Integers and times never overflow or wrap around. NaN is greater than any other value. A bound of infinity minus
/// infinity compares equal to every number, so that the frame is unbounded on that side.
///
/// # Errors
/// 22013 for an offset that is negative or NaN, 22008 for a timestamp or interval out of range.
pub(super) fn compare_with_bound(
    value: &Value,
    base: &Value,
    offset: &Value,
    subtract: bool,
    scope: &Scope<'_>,
) -> Result<Ordering, Error> {
    let is_valid = match (base, offset) {
        (Value::Time(_), Value::Interval(offset)) => offset.micros >= 0,
        (_, Value::Interval(offset)) => offset.span() >= 0,
        (_, Value::Float8(offset)) => *offset >= 0.0,
        (_, Value::Numeric(offset)) => !offset.is_nan() && *offset >= Numeric::ZERO,
        _ => offset.as_i64().is_some_and(|offset| offset >= 0),
    };
    if !is_valid {
        let message = "invalid preceding or following size in window function";
        return Err(Error::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
    }
    let integers = |value: i64, base: i64, offset: i64| {
        let offset = if subtract { -i128::from(offset) } else { i128::from(offset) };
        i128::from(value).cmp(&(i128::from(base) + offset))
    };
    let floats = |value: f64, base: f64, offset: f64| {
        if value.is_nan() || base.is_nan() {
            return value.is_nan().cmp(&base.is_nan());
        }
        value.partial_cmp(&if subtract { base - offset } else { base + offset }).unwrap_or(Ordering::Equal)
    };
    Ok(match (value, base, offset) {
        (Value::Float4(value), Value::Float4(base), Value::Float8(offset)) => {
            floats(f64::from(*value), f64::from(*base), *offset)
        }
        (Value::Float8(value), Value::Float8(base), Value::Float8(offset)) => floats(*value, *base, *offset),
        (Value::Numeric(value), Value::Numeric(base), _) if value.is_nan() || base.is_nan() => {
            value.is_nan().cmp(&base.is_nan())
        }
        (Value::Numeric(value), Value::Numeric(base), Value::Numeric(offset)) => {
            let bound = if subtract { base.sub(offset) } else { base.add(offset) }?;
            if bound.is_nan() { Ordering::Equal } else { value.cmp(&bound) }
        }
        // As in `time + interval`, the days and months of the interval do not count.
        (Value::Time(value), Value::Time(base), Value::Interval(offset)) => integers(*value, *base, offset.micros),
        (_, _, Value::Interval(offset)) => {
            let offset = if subtract { offset.neg()? } else { *offset };
            match (value, base) {
                _ if offset.is_infinite() && is_infinity_of_sign(base, subtract) => Ordering::Equal,
                (Value::Interval(value), Value::Interval(base)) => value.cmp(&base.add(&offset)?),
                (Value::Timestamp(value), Value::Timestamp(base)) => value.cmp(&offset.add_to_timestamp(*base)?),
                (Value::TimestampTz(value), Value::TimestampTz(base)) => {
                    value.cmp(&offset.add_to_timestamptz(*base, &scope.context.format().time_zone)?)
                }
                (Value::Date(value), Value::Date(base)) => {
                    midnight(*value)?.cmp(&offset.add_to_timestamp(midnight(*base)?)?)
                }
                _ => return Err(mismatch("date, time or interval", value)),
            }
        }
        _ => match (value.as_i64(), base.as_i64(), offset.as_i64()) {
            (Some(value), Some(base), Some(offset)) => integers(value, base, offset),
            _ => return Err(mismatch("integer", value)),
        },
    })
}

fn is_infinity_of_sign(value: &Value, is_positive: bool) -> bool {
    match value {
        Value::Interval(interval) => interval.is_infinite() && (interval.months > 0) == is_positive,
        Value::Timestamp(micros) | Value::TimestampTz(micros) => is_infinite(*micros) && (*micros > 0) == is_positive,
        Value::Date(days) => *days == if is_positive { DATE_INFINITY } else { DATE_NEG_INFINITY },
        _ => false,
    }
}

fn midnight(date: i32) -> Result<i64, Error> {
    match date {
        DATE_INFINITY => Ok(TIMESTAMP_INFINITY),
        DATE_NEG_INFINITY => Ok(TIMESTAMP_NEG_INFINITY),
        days => check_timestamp(timestamp_from_parts(i64::from(days), 0))
            .map_err(|error| Error::new(error.code, "date out of range for timestamp")),
    }
}
