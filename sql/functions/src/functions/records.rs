//! The operations on records that SQL writes as syntax: row constructors, field selection and IS NULL.
//!
//! These functions are not in the registry, so they are never pushed down.

use super::{Body, FunctionSig};
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::Value;

/// The name of [`row_constructor`]'s function.
pub const ROW_CONSTRUCTOR: &str = "ROW";

/// PostgreSQL's limit for the text of a value.
const MAX_TEXT_BYTES: usize = 1 << 30;

/// Builds a record of a type whose fields are known, from one argument for each.
pub fn row_constructor(ty: Type) -> FunctionSig {
    let arguments = ty.fields().unwrap_or_default().iter().map(|field| field.ty.clone()).collect();
    let body = Body::Typed(|_, function, values| {
        admit_nesting(values)?;
        Ok(Value::record(function.result.clone(), values.to_vec()))
    });
    FunctionSig { strict: false, ..FunctionSig::new(ROW_CONSTRUCTOR, arguments, ty, body) }
}

/// Refuses fields whose record would have too long a text. Each level of nesting doubles the quotes inside it, and
/// printing a value cannot fail. The limit also bounds the depth of a value.
fn admit_nesting(fields: &[Value]) -> Result<(), Error> {
    let nested = fields.iter().filter(|field| has_records(field));
    match nested.map(quotes_as_item).fold(0, usize::saturating_add) {
        0 => Ok(()),
        quotes @ 1..MAX_TEXT_BYTES => Ok(quorate_budget::admit(2 * quotes)?),
        _ => Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "record is nested too deeply")
            .with_detail("Its text would exceed 1 GiB, because each level doubles the quotes inside it.")
            .with_hint("Convert the inner records with to_jsonb().")),
    }
}

fn has_records(value: &Value) -> bool {
    match value {
        Value::Array(array) => array.element_type().is_record(),
        other => matches!(other, Value::Record(_)),
    }
}

/// An estimate of the quotes and backslashes in the text of a value as a field or an element.
fn quotes_as_item(value: &Value) -> usize {
    let of_items = |items: &[Value]| items.iter().map(quotes_as_item).fold(0, usize::saturating_add);
    let own = match value {
        Value::Record(record) => of_items(record.values()),
        Value::Array(array) => of_items(array.values()),
        Value::Text(text) | Value::Char(text) => text.bytes().filter(|byte| matches!(byte, b'"' | b'\\')).count(),
        Value::Datum(datum) => datum.memory() / 8,
        _ => return 0,
    };
    own.saturating_add(1).saturating_mul(2)
}

/// Takes a record and the index of a field, and returns the field's value.
pub fn field_selector(record: Type, field: Type) -> FunctionSig {
    let body = Body::Code(|_, arguments| {
        let index = arguments[1].as_i64().and_then(|index| usize::try_from(index).ok());
        let values = arguments[0].as_record()?.values();
        Ok(index.and_then(|index| values.get(index)).cloned().unwrap_or(Value::Null))
    });
    FunctionSig::new("field", vec![record, Type::Int32], field, body)
}

/// `record IS NULL`: all fields are NULL. If `negated`, `record IS NOT NULL`: none is.
pub fn record_null_test(record: Type, negated: bool) -> FunctionSig {
    let (name, body) = match negated {
        false => (
            "is_null_row",
            Body::Code(|_, a| Ok((a[0].is_null() || a[0].as_record()?.values().iter().all(Value::is_null)).into())),
        ),
        true => (
            "is_not_null_row",
            Body::Code(|_, a| Ok((!a[0].is_null() && !a[0].as_record()?.values().iter().any(Value::is_null)).into())),
        ),
    };
    FunctionSig { strict: false, ..FunctionSig::new(name, vec![record], Type::Bool, body) }
}
