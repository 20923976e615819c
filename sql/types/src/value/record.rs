//! Values of composite types and anonymous records.

use std::sync::Arc;

use super::{Value, mismatch};
use crate::error::{Error, SqlState};
use crate::types::{Field, Type};

/// PostgreSQL's limit for the text of a value.
const MAX_TEXT_BYTES: usize = 1 << 30;
/// Comparing and dropping a record recurse over its values and its type.
const MAX_DEPTH: usize = 32_768;

/// A row as a value. It knows its fields even where an expression's type is plain `record`.
#[derive(Clone, Debug)]
pub struct Record {
    ty: Type,
    values: Vec<Value>,
}

impl Record {
    /// A composite type, or an anonymous record type with its fields.
    pub fn ty(&self) -> &Type {
        &self.ty
    }

    /// The names and types of the values.
    pub fn fields(&self) -> &[Field] {
        self.ty.fields().unwrap_or_default()
    }

    /// One value for each field.
    pub fn values(&self) -> &[Value] {
        &self.values
    }
}

impl Value {
    /// A record of a type whose [`Type::fields`] are known, with one value for each.
    pub fn record(ty: Type, values: Vec<Value>) -> Value {
        debug_assert_eq!(ty.fields().map(<[Field]>::len), Some(values.len()), "a record has one value for each field");
        Value::Record(Arc::new(Record { ty, values }))
    }

    /// As [`Value::record`], where a loop could make each record a field of the next.
    ///
    /// # Errors
    /// 54001 if the values or the type are nested too deeply.
    pub fn bounded_record(ty: Type, values: Vec<Value>) -> Result<Value, Error> {
        if type_depth(&ty).max(depth(&values)) > MAX_DEPTH {
            return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, "record is nested too deeply")
                .with_detail(format!("Records can be nested up to {MAX_DEPTH} levels.")));
        }
        Ok(Value::record(ty, values))
    }

    /// To be called before printing a value that may contain records.
    ///
    /// # Errors
    /// 54000 or 53200 if their nesting makes the text too long.
    #[inline]
    pub fn admit_text(&self) -> Result<(), Error> {
        match self {
            Value::Record(record) => admit_nesting(record.values()),
            Value::Array(array) if has_records(self) => array.values().iter().try_for_each(Value::admit_text),
            _ => Ok(()),
        }
    }

    /// The record in a value.
    ///
    /// # Errors
    /// XX000 for NULL and for a value of another type.
    pub fn as_record(&self) -> Result<&Record, Error> {
        match self {
            Value::Record(record) => Ok(record),
            other => Err(mismatch("record", other)),
        }
    }
}

fn type_depth(ty: &Type) -> usize {
    match ty {
        Type::Record(Some(fields)) => 1 + fields.iter().map(|field| type_depth(&field.ty)).max().unwrap_or(0),
        Type::Array(element) => 1 + type_depth(element),
        _ => 0,
    }
}

fn depth(values: &[Value]) -> usize {
    let of_value = |value: &Value| match value {
        Value::Record(record) => depth(record.values()),
        Value::Array(array) if has_records(value) => depth(array.values()),
        _ => 0,
    };
    1 + values.iter().map(of_value).max().unwrap_or(0)
}

/// Refuses fields whose record would have too long a text. Each level of nesting doubles the quotes inside it, and
/// printing a value cannot fail.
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
