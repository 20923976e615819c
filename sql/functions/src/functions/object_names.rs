//! Prints `regclass`, `regtype` and `regconfig` values, whose names have to be looked up in the catalog.

use super::user_types::user_type_name;
use crate::context::EvalContext;
use crate::extended::text_search::Config;
use crate::format::to_text;
use crate::parse::ddl::TextSearchKind;
use crate::types::{Extended, Type};
use crate::value::Value;

/// Replaces the OIDs of relations and types in a value by their names, at any depth. The result may only be printed.
pub fn with_object_names(context: &dyn EvalContext, value: &Value, ty: &Type) -> Value {
    let named =
        |value: &Value, ty: &Type| stacker::maybe_grow(64 << 10, 1 << 20, || with_object_names(context, value, ty));
    match value {
        Value::Oid(_) | Value::Datum(_) if ty.is_named_by_catalog() => Value::text(text_of(context, value, ty)),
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

/// The text of a value. A boolean is spelled out as `true` or `false`, unlike in the wire format.
pub(super) fn text_of(context: &dyn EvalContext, value: &Value, from: &Type) -> String {
    match (value, from) {
        (Value::Bool(value), _) => value.to_string(),
        (Value::Oid(0), Type::Regclass | Type::Regtype) => "-".to_owned(),
        (Value::Oid(oid), Type::Regclass) => context.relation_name(*oid).unwrap_or_else(|| oid.to_string()),
        (Value::Oid(oid), Type::Regtype) => {
            let name = user_type_name(context, *oid).or_else(|| Some(Type::from_oid(*oid)?.regtype_name()));
            name.unwrap_or_else(|| oid.to_string())
        }
        (Value::Datum(_), Type::Extended(Extended::Regconfig, _)) => {
            let name = |config: &Config| super::text_search_name(context, TextSearchKind::Configuration, config.oid());
            value.datum().ok().and_then(name).unwrap_or_else(|| to_text(value, context.format()))
        }
        (Value::Datum(_), _) => to_text(value, context.format()),
        _ if from.is_named_by_catalog() => to_text(&with_object_names(context, value, from), context.format()),
        _ => to_text(value, context.format()),
    }
}
