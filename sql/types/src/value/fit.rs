//! Fits values to the lengths and precisions of their types. Shared by casts, assignments, and text and binary input.

use super::{Interval, USECS_PER_SEC, Value, check_timestamp, is_infinite};
use crate::error::{Error, SqlState};
use crate::types::{IntervalFields, IntervalModifier, Type};

/// Fits a value of the type's base type to its length or precision, as an assignment does. For values that arrive in
/// binary format.
///
/// # Errors
/// 22001, 22003.
pub fn fit(value: Value, to: &Type) -> Result<Value, Error> {
    coerce_length(value, to, false)
}

/// Fits a value to the length or precision of its type. Explicit casts truncate strings; assignments may truncate only
/// blanks.
pub fn coerce_length(value: Value, to: &Type, explicit: bool) -> Result<Value, Error> {
    match (to, value) {
        (Type::Varchar(Some(n)), Value::Text(text)) => match truncation_point(&text, *n) {
            None => Ok(Value::Text(text)),
            Some(cut) => {
                Ok(Value::Text(truncate_to(&text, cut, explicit, || format!("character varying({n})"))?.into()))
            }
        },
        (Type::Char(Some(n)), Value::Char(text)) => match truncation_point(&text, *n) {
            Some(cut) => Ok(Value::Char(truncate_to(&text, cut, explicit, || format!("character({n})"))?.into())),
            None if text.len() == *n as usize && text.is_ascii() => Ok(Value::Char(text)),
            None => Ok(Value::Char(pad(text.to_string(), Some(*n)).into())),
        },
        (Type::Numeric(Some((precision, scale))), Value::Numeric(value)) => {
            value.coerce(*precision, *scale).map(Value::Numeric)
        }
        (Type::Time(Some(digits)), Value::Time(micros)) => Ok(Value::Time(round_micros(micros, *digits))),
        (Type::Timestamp(Some(digits)), Value::Timestamp(micros)) if !is_infinite(micros) => {
            Ok(Value::Timestamp(check_timestamp(Some(round_micros(micros, *digits)))?))
        }
        (Type::TimestampTz(Some(digits)), Value::TimestampTz(micros)) if !is_infinite(micros) => {
            Ok(Value::TimestampTz(check_timestamp(Some(round_micros(micros, *digits)))?))
        }
        (Type::Array(element), Value::Array(array)) if element.modifier() >= 0 => {
            Ok(array.map(array.element_type().clone(), |value| coerce_length(value.clone(), element, explicit))?.into())
        }
        (Type::Interval(modifier), Value::Interval(value)) => fit_interval(value, *modifier).map(Value::Interval),
        (Type::Extended(_, Some(modifier)), Value::Datum(datum)) => {
            Ok(datum.fit(*modifier, explicit)?.unwrap_or(Value::Datum(datum)))
        }
        (_, value) => Ok(value),
    }
}

/// Truncates an interval to the modifier's last field, and rounds its seconds.
fn fit_interval(value: Interval, modifier: IntervalModifier) -> Result<Interval, Error> {
    use IntervalFields as F;
    if value.is_infinite() {
        return Ok(value);
    }
    let whole = |seconds: i64| Interval { micros: value.micros - value.micros % (seconds * USECS_PER_SEC), ..value };
    let truncated = match modifier.fields {
        Some(F::Year) => Interval { months: value.months / 12 * 12, days: 0, micros: 0 },
        Some(F::Month | F::YearToMonth) => Interval { days: 0, micros: 0, ..value },
        Some(F::Day) => Interval { micros: 0, ..value },
        Some(F::Hour | F::DayToHour) => whole(3600),
        Some(F::Minute | F::DayToMinute | F::HourToMinute) => whole(60),
        Some(F::Second | F::DayToSecond | F::HourToSecond | F::MinuteToSecond) | None => value,
    };
    modifier.digits.map_or(Ok(truncated), |digits| truncated.round_seconds(digits.into()))
}

/// Where to cut a text of more than `n` characters; `None` if it has no more.
fn truncation_point(text: &str, n: u32) -> Option<usize> {
    if text.len() <= n as usize {
        return None;
    }
    text.char_indices().nth(n as usize).map(|(at, _)| at)
}

fn truncate_to(text: &str, at: usize, explicit: bool, ty: impl Fn() -> String) -> Result<&str, Error> {
    if !explicit && text[at..].bytes().any(|byte| byte != b' ') {
        return Err(Error::new(SqlState::STRING_DATA_RIGHT_TRUNCATION, format!("value too long for type {}", ty())));
    }
    Ok(&text[..at])
}

/// Rounds to this many digits of a second, halves away from zero.
fn round_micros(micros: i64, digits: u8) -> i64 {
    let unit = 10i64.pow(6 - u32::from(digits.min(6)));
    let half = unit / 2;
    let shifted = if micros >= 0 { micros.saturating_add(half) } else { micros.saturating_sub(half) };
    shifted / unit * unit
}

/// A string filled up with blanks to the length of its `character(n)`.
pub fn pad(mut text: String, length: Option<u32>) -> String {
    if let Some(length) = length {
        // Fast path: ASCII text has as many characters as bytes.
        let missing = (length as usize).saturating_sub(if text.is_ascii() { text.len() } else { text.chars().count() });
        text.extend(std::iter::repeat_n(' ', missing));
    }
    text
}
