//! Casts and case-insensitive string functions for `citext`, built from those for `text`.

use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::citext::Citext;
use crate::functions::regexp;
use crate::functions::strings::{self, int, text};
use crate::types::Type;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// A `citext` value as `text`. Other values stay as they are.
pub(super) fn as_text(value: &Value) -> Value {
    match value {
        Value::Datum(_) => value.datum::<Citext>().map_or_else(|_| value.clone(), |own| Value::text(own.0.clone())),
        other => other.clone(),
    }
}

pub(super) fn on_text(arguments: &[Value]) -> Vec<Value> {
    arguments.iter().map(as_text).collect()
}

/// The arguments as `text`, with `i` put before the optional flags at this index, where a `c` can override it.
pub(super) fn ignoring_case(arguments: &[Value], flags: usize) -> Vec<Value> {
    let given = arguments.get(flags).and_then(Value::as_str).unwrap_or_default();
    let mut arguments = on_text(&arguments[..flags]);
    arguments.push(Value::text(format!("i{given}")));
    arguments
}

pub(super) fn from_bpchar(_: Context<'_>, value: &Value, _: &Type) -> Result<Value> {
    Ok(Value::of(Citext(text(value)?.trim_end_matches(' ').into())))
}

pub(super) fn from_bool(_: Context<'_>, value: &Value, _: &Type) -> Result<Value> {
    Ok(Value::of(Citext(value.is_true()?.to_string().into())))
}

pub(super) fn strpos(context: Context<'_>, a: &[Value]) -> Result<Value> {
    strings::strpos(context, &[strings::lower(context, &a[..1])?, strings::lower(context, &a[1..])?])
}

pub(super) fn replace(context: Context<'_>, a: &[Value]) -> Result<Value> {
    regexp::regexp_replace(context, &[a[0].clone(), a[1].clone(), a[2].clone(), Value::text("giq")])
}

/// Unlike the function for `text`, it returns NULL for a field that does not exist.
pub(super) fn split_part(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let fields = regexp::regexp_split_to_array(context, &[a[0].clone(), a[1].clone(), Value::text("iq")])?;
    let index = usize::try_from(int(&a[2])? - 1).unwrap_or(usize::MAX);
    Ok(fields.as_array()?.values().get(index).cloned().unwrap_or(Value::Null))
}

pub(super) fn translate(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let first = strings::translate(context, &[a[0].clone(), strings::lower(context, &a[1..2])?, a[2].clone()])?;
    strings::translate(context, &[first, strings::upper(context, &a[1..2])?, a[2].clone()])
}
