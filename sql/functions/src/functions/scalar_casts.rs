//! Conversions among numbers, booleans and OIDs, and among dates and times.
//!
//! These need no lookup in the registry, so any function may use them.

use quorate_sql_types::corrections::Correction;

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::{
    DATE_INFINITY, DATE_NEG_INFINITY, Interval, Numeric, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, USECS_PER_DAY,
    Value, check_timestamp, coerce_length, is_infinite, mismatch, split_timestamp, timestamp_from_parts,
};

/// An explicit cast between two of these types. NULL stays NULL.
pub(super) fn cast_scalar(context: &dyn EvalContext, value: Value, from: &Type, to: &Type) -> Result<Value, Error> {
    if value.is_null() || from == to {
        return Ok(value);
    }
    let converted = if from.same_base(to) { value } else { convert_scalar(context, &value, from, to)? };
    coerce_length(converted, to, true)
}

/// Converts a value that is not NULL to another base type, and ignores that type's modifier.
pub(super) fn convert_scalar(context: &dyn EvalContext, value: &Value, from: &Type, to: &Type) -> Result<Value, Error> {
    let zone = || &context.format().time_zone;
    match (value, to) {
        (_, Type::Int16 | Type::Int32 | Type::Int64) => to_integer(value, from, to),
        (_, Type::Float4 | Type::Float8) => to_float(value, to),
        (_, Type::Numeric(_)) => to_numeric(value).map(Value::Numeric),
        (Value::Int32(number), Type::Bool) => Ok(Value::Bool(*number != 0)),
        (_, Type::Oid | Type::Regclass | Type::Regtype) => {
            let number = value.as_i64().ok_or_else(|| mismatch("integer", value))?;
            let oid = match value {
                // As in PostgreSQL, `smallint` and `integer` are reinterpreted as unsigned, but a `bigint` must fit.
                Value::Int64(_) => u32::try_from(number).map_err(|_| Error::out_of_range("OID"))?,
                _ => number as u32,
            };
            Ok(Value::Oid(oid))
        }
        (Value::Date(days), Type::Timestamp(_)) => date_to_timestamp(*days).map(Value::Timestamp),
        (Value::Date(days), Type::TimestampTz(_)) => {
            let local = date_to_timestamp(*days)?;
            Ok(Value::TimestampTz(to_utc(local, |local| zone().to_utc(local))?))
        }
        (Value::Timestamp(local), Type::TimestampTz(_)) => {
            Ok(Value::TimestampTz(to_utc(*local, |local| zone().to_utc(local))?))
        }
        (Value::TimestampTz(utc), Type::Timestamp(_)) => {
            Ok(Value::Timestamp(to_utc(*utc, |utc| zone().to_local(utc))?))
        }
        (Value::Timestamp(local), Type::Date) => Ok(Value::Date(timestamp_to_date(*local))),
        (Value::TimestampTz(utc), Type::Date) if is_infinite(*utc) => Ok(Value::Date(timestamp_to_date(*utc))),
        (Value::TimestampTz(utc), Type::Date) => Ok(Value::Date(timestamp_to_date(zone().to_local(*utc)))),
        (Value::Timestamp(micros) | Value::TimestampTz(micros), Type::Time(_)) if is_infinite(*micros) => {
            Ok(Value::Null)
        }
        (Value::Timestamp(local), Type::Time(_)) => Ok(Value::Time(split_timestamp(*local).1)),
        (Value::TimestampTz(utc), Type::Time(_)) => Ok(Value::Time(split_timestamp(zone().to_local(*utc)).1)),
        (Value::Time(micros), Type::Interval(_)) => {
            Ok(Value::Interval(Interval { months: 0, days: 0, micros: *micros }))
        }
        (Value::Interval(interval), Type::Time(_)) if interval.is_infinite() => {
            Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "cannot convert infinite interval to time"))
        }
        (Value::Interval(interval), Type::Time(_)) => Ok(Value::Time(interval.micros.rem_euclid(USECS_PER_DAY))),
        (value, to) => Err(mismatch(&to.to_string(), value)),
    }
}

/// Applies a change of zone to a finite timestamp.
fn to_utc(micros: i64, change: impl Fn(i64) -> i64) -> Result<i64, Error> {
    if is_infinite(micros) { Ok(micros) } else { check_timestamp(Some(change(micros))) }
}

pub(super) fn date_to_timestamp(days: i32) -> Result<i64, Error> {
    match days {
        DATE_INFINITY => Ok(TIMESTAMP_INFINITY),
        DATE_NEG_INFINITY => Ok(TIMESTAMP_NEG_INFINITY),
        _ => check_timestamp(timestamp_from_parts(i64::from(days), 0))
            .map_err(|_| Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "date out of range for timestamp")),
    }
}

fn timestamp_to_date(micros: i64) -> i32 {
    match micros {
        TIMESTAMP_INFINITY => DATE_INFINITY,
        TIMESTAMP_NEG_INFINITY => DATE_NEG_INFINITY,
        _ => split_timestamp(micros).0,
    }
}

fn to_integer(value: &Value, from: &Type, to: &Type) -> Result<Value, Error> {
    let out_of_range = || Error::out_of_range(to);
    let number = match value {
        Value::Bool(value) => i64::from(*value),
        // "char": its code.
        Value::Text(text) if matches!(from, Type::InternalChar) => {
            text.chars().next().map_or(0, |c| i64::from(u32::from(c)))
        }
        Value::Float4(value) => float_to_i64(f64::from(*value)).ok_or_else(out_of_range)?,
        Value::Float8(value) => float_to_i64(*value).ok_or_else(out_of_range)?,
        Value::Numeric(value) if value.is_finite() => value.to_i64().ok_or_else(out_of_range)?,
        Value::Numeric(value) => {
            let what = if value.is_nan() { "NaN" } else { "infinity" };
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot convert {what} to {to}")));
        }
        // An OID is reinterpreted as a signed integer.
        Value::Oid(oid) if matches!(to, Type::Int32) => i64::from(*oid as i32),
        other => other.as_i64().ok_or_else(|| mismatch("a number", other))?,
    };
    Ok(match to {
        Type::Int16 => Value::Int16(i16::try_from(number).map_err(|_| out_of_range())?),
        Type::Int32 => Value::Int32(i32::try_from(number).map_err(|_| out_of_range())?),
        _ => Value::Int64(number),
    })
}

/// The nearest integer, halves to even, as C's `rint`.
fn float_to_i64(value: f64) -> Option<i64> {
    let rounded = value.round_ties_even();
    // The bounds are exact as floats: -2^63 is in, 2^63 is not.
    (rounded >= i64::MIN as f64 && rounded < -(i64::MIN as f64)).then_some(rounded as i64)
}

fn to_float(value: &Value, to: &Type) -> Result<Value, Error> {
    let wide = match value {
        Value::Float4(value) => f64::from(*value),
        Value::Float8(value) => *value,
        Value::Numeric(value) => return numeric_to_float(value, to),
        Value::Int64(number) if matches!(to, Type::Float4) => return Ok(Value::Float4(*number as f32)),
        other => other.as_i64().ok_or_else(|| mismatch("a number", other))? as f64,
    };
    if matches!(to, Type::Float8) {
        return Ok(Value::Float8(wide));
    }
    let narrow = wide as f32;
    if narrow.is_infinite() && wide.is_finite() {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
    }
    if narrow == 0.0 && wide != 0.0 {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow"));
    }
    Ok(Value::Float4(narrow))
}

fn numeric_to_float(number: &Numeric, to: &Type) -> Result<Value, Error> {
    let (value, wide) = if matches!(to, Type::Float4) {
        // Straight from the digits, so that there is only one rounding.
        let narrow: f32 = number.to_string().parse().map_err(|_| mismatch("numeric", &Value::Null))?;
        (Value::Float4(narrow), f64::from(narrow))
    } else {
        let wide = number.to_f64();
        (Value::Float8(wide), wide)
    };
    let is_lost = (wide.is_infinite() && number.is_finite()) || (wide == 0.0 && !number.is_zero());
    if is_lost && (Correction::NumericRange.is_active() || number.feature_level() >= 3) {
        let message = format!("\"{number}\" is out of range for type {to}");
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
    }
    Ok(value)
}

fn to_numeric(value: &Value) -> Result<Numeric, Error> {
    match value {
        Value::Numeric(value) => Ok(value.clone()),
        Value::Float4(value) => Numeric::from_f32(*value),
        Value::Float8(value) => Numeric::from_f64(*value),
        other => other.as_i64().map(Numeric::from).ok_or_else(|| mismatch("a number", other)),
    }
}
