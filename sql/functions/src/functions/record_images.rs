//! The operators `*=`, `*<` and so on, which tell records apart if any field has a different representation.
//!
//! `1.0` and `1.00` are equal but not identical. The order is total and has no other meaning. For numbers and strings
//! it is PostgreSQL's.

use std::cmp::Ordering;

use super::comparisons::compare_fields;
use super::registry::definition::{Definition, operator};
use crate::error::Error;
use crate::format::{FormatSettings, to_text};
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("*=(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_eq)),
    operator("*<>(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_ne)),
    operator("*<(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_lt)),
    operator("*<=(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_le)),
    operator("*>(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_gt)),
    operator("*>=(record, record) -> bool", |_, a, b| test(a, b, Ordering::is_ge)),
];

fn test(a: &Value, b: &Value, holds: fn(Ordering) -> bool) -> Result<Value, Error> {
    let order = compare_fields(a, b, |_, a, b| Ok(a.is_null().cmp(&b.is_null()).then_with(|| image(a).cmp(&image(b)))));
    Ok(holds(order?).into())
}

/// Bytes that only identical values of one type share.
fn image(value: &Value) -> Vec<u8> {
    match value {
        Value::Null => Vec::new(),
        Value::Int16(number) => number.to_be_bytes().into(),
        Value::Int32(number) => number.to_be_bytes().into(),
        Value::Int64(number) => number.to_be_bytes().into(),
        Value::Float4(number) => number.to_be_bytes().into(),
        Value::Float8(number) => number.to_be_bytes().into(),
        other => to_text(other, &FormatSettings::default()).into(),
    }
}
