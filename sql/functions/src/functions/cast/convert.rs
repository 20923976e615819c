//! The conversions behind casts, and the fitting of values to lengths and precisions.

use std::sync::Arc;

use super::CastContext;
use crate::types::{Field, UserKind, UserType};
use quorate_sql_types::corrections::Correction;

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::to_text;
use crate::functions::enums::require_committed;
use crate::functions::jsonpath::check_patterns;
use crate::functions::registry::declared_cast;
use crate::functions::user_types::{is_undefined, type_oid, user_type_name};
use crate::parse::qualified::without_database;
use crate::types::{Category, Extended, Type};
use crate::value::{
    DATE_INFINITY, DATE_NEG_INFINITY, Interval, Numeric, Record, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY,
    USECS_PER_DAY, Value, check_timestamp, is_infinite, mismatch, split_timestamp, timestamp_from_parts,
};

/// Converts a value that is not NULL to another base type. The pair is one that casts allow.
pub(super) fn convert(
    context: &dyn EvalContext,
    value: Value,
    from: &Type,
    to: &Type,
    explicit: bool,
) -> Result<Value, Error> {
    if let (Type::Array(from), Type::Array(to)) = (from, to) {
        // The caller fits the elements to their length.
        // An integer becomes as many bits as the target has, so that cast needs the length.
        let target = if from.is_integer() && to.category() == Category::BitString { (**to).clone() } else { to.base() };
        let cast = super::resolve_cast(from, &target, CastContext::Explicit)?;
        return Ok(value.as_array()?.map(to.base(), |element| cast.apply(context, element.clone()))?.into());
    }
    if let Some((_, eval, _)) = declared_cast(from, to) {
        return eval(context, &value, to);
    }
    if from.is_record() && to.is_record() {
        return convert_record(context, value.as_record()?, to, explicit);
    }
    value.admit_text()?;
    match to {
        Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar => convert_to_text(context, value, from, to),
        Type::Char(_) => match value {
            Value::Text(text) if !matches!(from, Type::InternalChar) => Ok(Value::Char(text)),
            other => Ok(Value::Char(text_of(context, &other, from).into())),
        },
        _ if from.is_string() || matches!(from, Type::Unknown) => {
            let text = value.as_str().ok_or_else(|| mismatch("text", &value))?;
            // Only in a literal do an interval's fields say what a number without a unit means.
            let ignores_fields = from.is_string() && matches!(to, Type::Interval(_));
            parse(context, text, if ignores_fields { &Type::INTERVAL } else { to })
        }
        _ if from.category() == Category::String || to.category() == Category::String => {
            parse(context, &text_of(context, &value, from), to)
        }
        _ => convert_scalar(context, &value, from, to),
    }
}

/// Casts an anonymous record to a composite type, field by field.
fn convert_record(context: &dyn EvalContext, record: &Record, to: &Type, explicit: bool) -> Result<Value, Error> {
    let fields = to.fields().unwrap_or_default();
    let refused = |detail: String| {
        Error::new(SqlState::CANNOT_COERCE, format!("cannot cast type record to {to}")).with_detail(detail)
    };
    if record.values().len() != fields.len() {
        let amount = if record.values().len() < fields.len() { "few" } else { "many" };
        return Err(refused(format!("Input has too {amount} columns.")));
    }
    let kind = if explicit { CastContext::Explicit } else { CastContext::Assignment };
    let convert = |(n, field): (usize, &Field)| {
        // The untyped literals of a row constructor have become text.
        let from = Some(&record.fields()[n].ty).filter(|ty| **ty != Type::Text).unwrap_or(&Type::Unknown);
        let cast = super::resolve_cast(from, &field.ty, kind).map_err(|_| {
            refused(format!("Cannot cast type {} to {} in column {}.", from.plain_name(), field.ty.plain_name(), n + 1))
        })?;
        cast.apply(context, record.values()[n].clone())
    };
    Ok(Value::record(to.clone(), fields.iter().enumerate().map(convert).collect::<Result<_, _>>()?))
}

/// The type with `text` in place of each `regclass` and `regtype` in it.
fn with_text_for_names(ty: &Type) -> Type {
    match (ty, ty.fields()) {
        _ if !ty.is_named_by_catalog() => ty.clone(),
        (Type::Array(element), _) => with_text_for_names(element).array(),
        (Type::User(user), Some(fields)) => {
            let fields = fields.iter().map(|field| Field::new(&field.name, with_text_for_names(&field.ty)));
            Type::User(UserType { kind: UserKind::Composite(fields.collect()), ..UserType::clone(user) }.into())
        }
        (Type::Regclass | Type::Regtype, _) => Type::Text,
        _ => ty.clone(),
    }
}

/// The inverse of [`with_object_names`].
fn look_up_names(context: &dyn EvalContext, value: &Value, to: &Type) -> Result<Value, Error> {
    match (value, to.element(), to.fields()) {
        _ if !to.is_named_by_catalog() => Ok(value.clone()),
        (Value::Text(name), ..) => parse(context, name, to),
        (Value::Array(array), Some(element), _) => {
            Ok(array.map(element.clone(), |it| look_up_names(context, it, element))?.into())
        }
        (Value::Record(record), _, Some(fields)) => {
            let values = record.values().iter().zip(fields).map(|(it, field)| look_up_names(context, it, &field.ty));
            Ok(Value::record(to.clone(), values.collect::<Result<_, _>>()?))
        }
        _ => Ok(value.clone()),
    }
}

/// Reads a literal by the input rules of its type; names of relations are looked up.
fn parse(context: &dyn EvalContext, text: &str, to: &Type) -> Result<Value, Error> {
    if to.element().unwrap_or(to).fields().is_some() && to.is_named_by_catalog() {
        let with_names = crate::format::parse_value(text, &with_text_for_names(to), context.format())?;
        return look_up_names(context, &with_names, to);
    }
    if matches!(to, Type::Regclass) && !text.trim().bytes().all(|b| b.is_ascii_digit()) {
        if text.trim() == "-" {
            return Ok(Value::Oid(0));
        }
        return context
            .relation_oid(text.trim())?
            .map(Value::Oid)
            .ok_or_else(|| crate::format::undefined_relation(text));
    }
    if matches!(to, Type::Regtype) {
        return match crate::format::parse_value(without_database(text, context.database())?, to, context.format()) {
            Err(error) if is_undefined(&error) => type_oid(context, text).map(Value::Oid),
            read => read,
        };
    }
    let value = crate::format::parse_value(text, to, context.format())?;
    if to.extended() == Some(Extended::JsonPath) {
        check_patterns(context, &value)?;
    }
    require_committed(context, value)
}

fn convert_to_text(context: &dyn EvalContext, value: Value, from: &Type, to: &Type) -> Result<Value, Error> {
    let text: Arc<str> = match value {
        Value::Text(text) => text,
        // char(n) loses its padding.
        Value::Char(text) => text.trim_end_matches(' ').into(),
        Value::Int32(code) if matches!(to, Type::InternalChar) => return internal_char(code),
        other => text_of(context, &other, from).into(),
    };
    match to {
        Type::Name | Type::InternalChar => crate::format::parse_value(&text, to, context.format()),
        _ => Ok(Value::Text(text)),
    }
}

fn internal_char(code: i32) -> Result<Value, Error> {
    match u8::try_from(code) {
        Ok(0) => Ok(Value::text("")),
        Ok(byte) if byte.is_ascii() => Ok(Value::text(char::from(byte).to_string())),
        _ => Err(Error::out_of_range("\"char\"")),
    }
}

/// A value with the names of the relations and types in it, at any depth, in place of their OIDs. It is fit only for
/// printing.
pub fn with_object_names(context: &dyn EvalContext, value: &Value, ty: &Type) -> Value {
    let named =
        |value: &Value, ty: &Type| stacker::maybe_grow(64 << 10, 1 << 20, || with_object_names(context, value, ty));
    match value {
        Value::Oid(_) if ty.is_named_by_catalog() => Value::text(text_of(context, value, ty)),
        Value::Array(array) if ty.is_named_by_catalog() => {
            let element = array.element_type();
            array.map(element.clone(), |value| Ok(named(value, element))).map_or_else(|_| value.clone(), Value::from)
        }
        Value::Record(record) if record.ty().is_named_by_catalog() => {
            let values = record.values().iter().zip(record.fields()).map(|(value, field)| named(value, &field.ty));
            Value::record(record.ty().clone(), values.collect())
        }
        _ => value.clone(),
    }
}

/// The text of a value, booleans in full: `true`, unlike on the wire.
fn text_of(context: &dyn EvalContext, value: &Value, from: &Type) -> String {
    match (value, from) {
        (Value::Bool(value), _) => value.to_string(),
        (Value::Oid(0), Type::Regclass | Type::Regtype) => "-".to_owned(),
        (Value::Oid(oid), Type::Regclass) => context.relation_name(*oid).unwrap_or_else(|| oid.to_string()),
        (Value::Oid(oid), Type::Regtype) => {
            let name = user_type_name(context, *oid).or_else(|| Some(Type::from_oid(*oid)?.regtype_name()));
            name.unwrap_or_else(|| oid.to_string())
        }
        _ if from.is_named_by_catalog() => to_text(&with_object_names(context, value, from), context.format()),
        _ => to_text(value, context.format()),
    }
}

fn convert_scalar(context: &dyn EvalContext, value: &Value, from: &Type, to: &Type) -> Result<Value, Error> {
    let zone = || &context.format().time_zone;
    match (value, to) {
        (_, Type::Int16 | Type::Int32 | Type::Int64) => to_integer(value, from, to),
        (_, Type::Float4 | Type::Float8) => to_float(value, to),
        (_, Type::Numeric(_)) => to_numeric(value).map(Value::Numeric),
        (Value::Int32(number), Type::Bool) => Ok(Value::Bool(*number != 0)),
        (_, Type::Oid | Type::Regclass | Type::Regtype) => {
            let number = value.as_i64().ok_or_else(|| mismatch("integer", value))?;
            let oid = match value {
                // Small integers keep their bits, as in PostgreSQL; a bigint has to fit.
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

pub(crate) fn date_to_timestamp(days: i32) -> Result<i64, Error> {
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
        // OIDs go to integer with their bits.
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

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
