//! `json_build_object`. There is no JSON type, so its result is text.

use super::registry::definition::{Definition, function};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::value::{Value, is_infinite};

pub(super) const DEFINITIONS: &[Definition] =
    &[function("json_build_object(variadic any) -> text", build_object).stable().non_strict()];

/// `json_build_object(key, value, ...)`
pub(super) fn build_object(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let invalid = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    if a.len() % 2 == 1 {
        return Err(invalid("argument list must have even number of elements".to_owned())
            .with_hint("The arguments of json_build_object() must consist of alternating keys and values."));
    }
    let mut members = Vec::with_capacity(a.len() / 2);
    for (n, pair) in a.chunks(2).enumerate() {
        let key = match &pair[0] {
            Value::Null => return Err(invalid(format!("argument {} cannot be null", 2 * n + 1))),
            Value::Array(_) => {
                return Err(invalid("key value must be scalar, not array, composite, or json".to_owned()));
            }
            scalar => scalar_text(scalar, context.format()),
        };
        members.push(format!("{} : {}", json_string(&key), json_value(&pair[1], context.format())));
    }
    Ok(Value::text(format!("{{{}}}", members.join(", "))))
}

fn json_value(value: &Value, settings: &FormatSettings) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Array(array) => {
            let elements: Vec<String> = array.values().iter().map(|element| json_value(element, settings)).collect();
            format!("[{}]", elements.join(","))
        }
        Value::Bool(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => scalar_text(value, settings),
        Value::Float4(_) | Value::Float8(_) | Value::Numeric(_) => {
            let text = scalar_text(value, settings);
            // JSON has no numbers for NaN and the infinities.
            if text.ends_with(|last: char| last.is_ascii_digit()) { text } else { json_string(&text) }
        }
        _ => json_string(&scalar_text(value, settings)),
    }
}

/// A scalar without quotes. Timestamps are in ISO 8601's form, with a `T` and with minutes in the offset.
fn scalar_text(value: &Value, settings: &FormatSettings) -> String {
    let text = to_text(value, settings);
    match value {
        Value::Bool(truth) => truth.to_string(),
        Value::Timestamp(_) => text.replacen(' ', "T", 1),
        Value::TimestampTz(utc) if !is_infinite(*utc) => {
            let (moment, era) = text.strip_suffix(" BC").map_or((&text[..], ""), |moment| (moment, " BC"));
            let minutes = if settings.time_zone.offset_at(*utc) % 3600 == 0 { ":00" } else { "" };
            format!("{}{minutes}{era}", moment.replacen(' ', "T", 1))
        }
        _ => text,
    }
}

/// A string as JSON writes it.
fn json_string(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\u{8}' => quoted.push_str("\\b"),
            '\u{c}' => quoted.push_str("\\f"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            control if u32::from(control) < 0x20 => quoted.push_str(&format!("\\u{:04x}", u32::from(control))),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}
