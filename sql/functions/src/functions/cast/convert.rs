//! Chooses the conversion for a cast, and converts arrays, records and text.

use std::sync::Arc;

use super::CastContext;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::cstring::Cstring;
use crate::functions::enums::require_committed;
use crate::functions::jsonpath::check_patterns;
use crate::functions::object_names::text_of;
use crate::functions::registry::declared_cast;
use crate::functions::scalar_casts::convert_scalar;
use crate::functions::user_types::{is_undefined, type_oid};
use crate::parse::qualified::without_database;
use crate::types::{Category, Extended, Field, Type, UserKind, UserType};
use crate::value::{Record, Value, mismatch};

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
    if super::is_to_multirange(from, to) {
        return crate::functions::ranges::multiranges::of_ranges(to, [&value]);
    }
    if from.is_record() && to.is_record() {
        return convert_record(context, value.as_record()?, to, explicit);
    }
    value.admit_text()?;
    if from.extended() == Some(Extended::Cstring) {
        return parse(context, &value.datum::<Cstring>()?.0, to);
    }
    match to {
        Type::Extended(Extended::Cstring, _) if matches!(from, Type::Bool | Type::Char(_)) => {
            Ok(Value::of(Cstring(crate::format::to_text(&value, context.format()))))
        }
        Type::Extended(Extended::Cstring, _) => Ok(Value::of(Cstring(text_of(context, &value, from)))),
        Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar => convert_to_text(context, value, from, to),
        Type::Char(_) => match value {
            Value::Text(text) if !matches!(from, Type::InternalChar) => Ok(Value::Char(text)),
            other => Ok(Value::Char(text_of(context, &other, from).into())),
        },
        _ if from.is_string() || matches!(from, Type::Unknown) => {
            let text = value.as_str().ok_or_else(|| mismatch("text", &value))?;
            // An interval's fields give a bare number its unit only in a literal, not in a cast from a string.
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

/// The type with `text` in place of each `regclass`, `regtype` and `regconfig` in it.
fn with_text_for_names(ty: &Type) -> Type {
    match (ty, ty.fields()) {
        _ if !ty.is_named_by_catalog() => ty.clone(),
        (Type::Array(element), _) => with_text_for_names(element).array(),
        (Type::User(user), Some(fields)) => {
            let fields = fields.iter().map(|field| Field::new(&field.name, with_text_for_names(&field.ty)));
            Type::User(UserType { kind: UserKind::Composite(fields.collect()), ..UserType::clone(user) }.into())
        }
        (Type::Regclass | Type::Regtype | Type::Extended(Extended::Regconfig, _), _) => Type::Text,
        _ => ty.clone(),
    }
}

/// The inverse of [`super::with_object_names`].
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
    let element = to.element().unwrap_or(to);
    if to.extended() == Some(Extended::Regconfig) {
        let by_name = |_| crate::functions::config_named(context, text).map(Value::of);
        return crate::format::parse_value(text, to, context.format()).or_else(by_name);
    }
    if (element.fields().is_some() && to.is_named_by_catalog()) || element.extended() == Some(Extended::Regconfig) {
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

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
