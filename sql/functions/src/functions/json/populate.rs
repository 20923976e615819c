//! Functions that build records from JSON objects, such as `json_populate_record` and `json_to_record`.
//!
//! Recursion follows the target type, so its depth does not depend on the document.

use std::collections::HashMap;

use super::access::{expand, wrong_kind};
use super::invalid;
use super::item::Item;
use crate::cast::{CastContext, cast};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::json::{Kind, Node, Quoted};
use crate::functions::FunctionSig;
use crate::functions::registry::definition::{Definition, typed};
use crate::types::{Field, Type};
use crate::value::{Array, Dimension, MAX_DIMENSIONS, Value};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(in crate::functions) const DEFINITIONS: &[Definition] = &[
    typed("json_populate_record(base anyelement, from_json json, use_json_as_text bool = false) -> anyelement", record)
        .stable()
        .non_strict(),
    typed(
        "json_populate_recordset(base anyelement, from_json json, use_json_as_text bool = false) \
         -> setof anyelement",
        recordset,
    )
    .stable()
    .non_strict(),
    typed("jsonb_populate_record(anyelement, jsonb) -> anyelement", record).stable().non_strict(),
    typed("jsonb_populate_recordset(anyelement, jsonb) -> setof anyelement", recordset).stable().non_strict(),
    typed("json_to_record(json) -> record", record).stable(),
    typed("jsonb_to_record(jsonb) -> record", record).stable(),
    typed("json_to_recordset(json) -> setof record", recordset).stable().non_strict(),
    typed("jsonb_to_recordset(jsonb) -> setof record", recordset).stable().non_strict(),
];

/// The record that supplies missing fields, and the document.
fn operands(a: &[Value]) -> (&Value, &Value) {
    if a.len() == 1 { (&Value::Null, &a[0]) } else { (&a[0], &a[1]) }
}

/// The type of the rows: the declared one, or else that of the base record.
fn row_type<'a>(function: &FunctionSig, declared: &'a Type, base: &'a Value) -> Result<&'a Type> {
    let name = &function.name;
    if !declared.is_record() {
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, format!("first argument of {name} must be a row type")));
    }
    let same_types = |left: &[Field], right: &[Field]| {
        left.len() == right.len() && left.iter().zip(right).all(|(left, right)| left.ty.same_base(&right.ty))
    };
    match (declared.fields(), base) {
        (Some(fields), Value::Record(record)) if !same_types(fields, record.fields()) => {
            let message = "function return row and query-specified return row do not match";
            Err(Error::new(SqlState::DATATYPE_MISMATCH, message))
        }
        (Some(_), _) => Ok(declared),
        (None, Value::Record(record)) => Ok(record.ty()),
        (None, _) => {
            let message = format!("could not determine row type for result of {name}");
            Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(
                "Pass a record that is not NULL, or call the function in FROM with a column definition list.",
            ))
        }
    }
}

fn record(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let (base, document) = operands(a);
    let ty = row_type(function, &function.result, base)?;
    if document.is_null() {
        return Ok(base.clone());
    }
    match Item::of(document)? {
        item if item.kind() == Kind::Object => to_record(context, item, ty, base),
        item => Err(wrong_kind(&function.name, item.kind())),
    }
}

fn recordset(context: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let (base, document) = operands(a);
    let ty = row_type(function, function.result.element().unwrap_or(&function.result), base)?;
    if document.is_null() {
        return Ok(function.set(Vec::new()));
    }
    expand(function, document, Kind::Array, |_, item| match item.kind() {
        Kind::Object => to_record(context, item, ty, base),
        _ => Err(invalid(format!("argument of {} must be an array of objects", function.name))),
    })
}

fn to_record(context: Context<'_>, object: Item<'_>, ty: &Type, base: &Value) -> Result<Value> {
    // Text is scanned once for all fields.
    let mut scanned = HashMap::new();
    if let Item::Text(fragment) = object {
        fragment.for_each(|key, value| {
            scanned.insert(key, Item::Text(value));
            Ok(quorate_budget::check()?)
        })?;
    }
    // Keys match the names of the base record, even where a column definition list renames the result.
    let (fields, defaults) = match base {
        Value::Record(record) => (record.fields(), record.values()),
        _ => (ty.fields().unwrap_or_default(), &[][..]),
    };
    let values = fields.iter().enumerate().map(|(n, field)| {
        let default = defaults.get(n).unwrap_or(&Value::Null);
        let found = match object {
            Item::Text(_) => scanned.get(field.name.as_str()).copied(),
            Item::Binary(node) => node.field(&field.name).map(Item::Binary),
        };
        found.map_or_else(|| Ok(default.clone()), |item| to_field(context, item, &field.ty, &field.name, default))
    });
    Ok(Value::record(ty.clone(), values.collect::<Result<_>>()?))
}

fn to_field(context: Context<'_>, item: Item<'_>, ty: &Type, key: &str, default: &Value) -> Result<Value> {
    let text = match (item.kind(), ty) {
        (Kind::Null, _) => return Ok(Value::Null),
        (Kind::String, &Type::JSON) => Quoted(&item.unquoted()?).to_string().into(),
        (_, &Type::JSON | &Type::JSONB) => item.json_text(),
        // A string can hold the text form of an array or a record.
        (Kind::String, _) => item.unquoted()?,
        (_, Type::Array(element)) => return to_array(context, item, element, key),
        (Kind::Object, _) if ty.fields().is_some() => return to_record(context, item, ty, default),
        (kind, _) if ty.is_record() => {
            return Err(invalid(format!("cannot convert a JSON {} to type {ty}", kind.name())).with_hint(key_hint(key)));
        }
        _ => item.unquoted()?,
    };
    cast(context, Value::text(text), &Type::Unknown, ty, CastContext::Assignment)
}

/// The result of `JSON_QUERY` as a value of `ty`. A string keeps its quotes.
pub(in crate::functions) fn convert_document(context: Context<'_>, node: Node<'_>, ty: &Type) -> Result<Value> {
    let item = Item::Binary(node);
    match ty {
        &Type::JSONB => Ok(item.to_value()),
        Type::Array(element) => to_array(context, item, element, "$"),
        _ if node.kind() == Kind::Object && ty.fields().is_some() => to_record(context, item, ty, &Value::Null),
        _ if ty.is_record() => Err(invalid(format!("cannot convert a JSON {} to type {ty}", node.kind().name()))),
        _ => cast(context, Value::text(item.json_text()), &Type::Unknown, ty, CastContext::Assignment),
    }
}

fn key_hint(key: &str) -> String {
    format!("See the value of key \"{key}\".")
}

/// The first elements determine the dimensions, and all other sub-arrays must match them.
fn to_array(context: Context<'_>, item: Item<'_>, element: &Type, key: &str) -> Result<Value> {
    let malformed = |message: &str| Error::new(SqlState::INVALID_TEXT_REPRESENTATION, message).with_hint(key_hint(key));
    let (mut level, mut dimensions) = (vec![item], Vec::new());
    while dimensions.is_empty() || level.first().is_some_and(|first| first.kind() == Kind::Array) {
        if dimensions.len() == MAX_DIMENSIONS {
            let message = format!("number of array dimensions exceeds the maximum allowed ({MAX_DIMENSIONS})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint(key_hint(key)));
        }
        let (mut next, mut length) = (Vec::new(), None);
        for array in level {
            if array.kind() != Kind::Array {
                return Err(malformed("expected JSON array"));
            }
            let before = next.len();
            array.for_each(|_, element| {
                next.push(element);
                Ok(quorate_budget::check()?)
            })?;
            if *length.get_or_insert(next.len() - before) != next.len() - before {
                return Err(malformed("malformed JSON array")
                    .with_detail("Multidimensional arrays must have sub-arrays with matching dimensions."));
            }
        }
        dimensions.push(Dimension { lower: 1, length: length.unwrap_or(0) as u32 });
        level = next;
    }
    quorate_budget::admit(2 * size_of::<Value>() * level.len())?;
    let values = level.into_iter().map(|item| {
        crate::cancel::check_interrupt()?;
        to_field(context, item, element, key, &Value::Null)
    });
    Ok(Array::with_dimensions(element.base(), values.collect::<Result<_>>()?, dimensions)?.into())
}
