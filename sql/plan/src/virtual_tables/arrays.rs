//! Builds the array values of system tables.

use std::sync::Arc;

use crate::types::Type;
use crate::value::Value;

/// A list of values as an array.
pub(super) fn vector(kind: crate::types::Extended, values: impl IntoIterator<Item = Value>) -> Value {
    Value::of(crate::extended::reg::Vector::new(kind, values))
}

/// NULL for an empty list.
pub(super) fn text_array(items: Vec<String>) -> Value {
    (!items.is_empty()).then(|| array(Type::Text, items.into_iter().map(Value::from))).into()
}

pub(super) fn array(element: Type, values: impl IntoIterator<Item = Value>) -> Value {
    Value::Array(Arc::new(crate::value::Array::new(element, values.into_iter().collect())))
}
