//! Functions for enums.

use super::FunctionSig;
use super::registry::definition::{Definition, typed};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::enums::EnumValue;
use crate::value::{Array, Datum as _, Value};

const UNSAFE_NEW_ENUM_VALUE_USAGE: SqlState = SqlState::new("55P04");

pub(super) const DEFINITIONS: &[Definition] = &[
    typed("enum_first(anyenum) -> anyenum", first).stable().non_strict(),
    typed("enum_last(anyenum) -> anyenum", last).stable().non_strict(),
    typed("enum_range(anyenum) -> anyarray", range).stable().non_strict(),
    typed("enum_range(anyenum, anyenum) -> anyarray", range).stable().non_strict(),
];

/// As in PostgreSQL, rejects a value that is or contains a label added by the open transaction.
pub(super) fn require_committed(context: &dyn EvalContext, value: Value) -> Result<Value, Error> {
    let elements = match &value {
        Value::Array(array) if array.element_type().enum_labels().is_some() => array.values(),
        Value::Datum(datum) if datum.ty().enum_labels().is_some() => std::slice::from_ref(&value),
        _ => &[],
    };
    let mut labels = elements.iter().filter_map(|element| element.datum::<EnumValue>().ok());
    if let Some(new) = labels.find(|it| context.is_uncommitted_label(it.ty().oid(), it.label())) {
        let message = format!("unsafe use of new value \"{}\" of enum type {}", new.label().name, new.ty());
        return Err(Error::new(UNSAFE_NEW_ENUM_VALUE_USAGE, message)
            .with_hint("New enum values must be committed before they can be used."));
    }
    Ok(value)
}

fn end(context: &dyn EvalContext, function: &FunctionSig, found: Option<EnumValue>) -> Result<Value, Error> {
    let empty = || {
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("enum {} contains no values", function.result))
    };
    require_committed(context, Value::of(found.ok_or_else(empty)?))
}

fn first(context: &dyn EvalContext, function: &FunctionSig, _: &[Value]) -> Result<Value, Error> {
    end(context, function, EnumValue::all(&function.result).next())
}

fn last(context: &dyn EvalContext, function: &FunctionSig, _: &[Value]) -> Result<Value, Error> {
    end(context, function, EnumValue::all(&function.result).next_back())
}

/// All labels, or those between two bounds. A NULL bound is open.
fn range(context: &dyn EvalContext, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let (lower, upper) = match arguments {
        [lower, upper] => (lower.datum::<EnumValue>().ok(), upper.datum::<EnumValue>().ok()),
        _ => (None, None),
    };
    let is_within = |it: &EnumValue| lower.is_none_or(|lower| lower <= it) && upper.is_none_or(|upper| it <= upper);
    let ty = &function.arguments[0];
    let values = EnumValue::all(ty).filter(is_within).map(Value::of).collect();
    require_committed(context, Array::new(ty.clone(), values).into())
}
