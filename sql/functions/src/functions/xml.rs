//! The casts of `xml`, and the functions on it that need no syntax of their own.

use super::FunctionSig;
use super::registry::definition::CastContext::Assignment;
use super::registry::definition::{Definition, cast, collecting, function};
use super::strings::text;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::xml::{Form, Xml, form_of};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;

pub(super) const DEFINITIONS: &[Definition] = &[
    cast("xml -> text", Assignment, |_, value, _| as_written(value)),
    cast("xml -> varchar", Assignment, |_, value, _| as_written(value)),
    function("xml_is_well_formed(text) -> bool", is_well_formed).stable(),
    function("xml_is_well_formed_content(text) -> bool", |_, a| Ok(form_of(text(&a[0])?).is_ok().into())),
    function("xml_is_well_formed_document(text) -> bool", |_, a| is_document(&a[0])),
    function("xmlcomment(text) -> xml", comment),
    function("xmlconcat(variadic xml[]) -> xml", |_, a| concatenate(a)).non_strict(),
    collecting("xmlagg(xml) -> xml", aggregate),
];

fn as_written(value: &Value) -> Result<Value> {
    Ok(Value::text(value.datum::<Xml>()?.as_str()))
}

fn is_document(value: &Value) -> Result<Value> {
    Ok(form_of(text(value)?).is_ok_and(|form| form == Form::Document).into())
}

fn is_well_formed(context: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let needs_document = context.setting("xmloption").is_some_and(|option| option.eq_ignore_ascii_case("document"));
    if needs_document { is_document(&a[0]) } else { Ok(form_of(text(&a[0])?).is_ok().into()) }
}

fn comment(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let text = text(&a[0])?;
    if text.contains("--") || text.ends_with('-') {
        return Err(Error::new(SqlState::new("2200S"), "invalid XML comment"));
    }
    Xml::new(format!("<!--{text}-->")).map(Value::of)
}

/// Skips NULLs, and drops the XML declarations unless there is only one value.
fn concatenate(values: &[Value]) -> Result<Value> {
    let given = Vec::from_iter(values.iter().filter(|value| !value.is_null()));
    match given[..] {
        [] => Ok(Value::Null),
        [only] => Ok(only.clone()),
        _ => {
            let parts = given.iter().map(|value| value.datum::<Xml>().map(Xml::content));
            Xml::new(parts.collect::<Result<String>>()?).map(Value::of)
        }
    }
}

fn aggregate(_: &dyn EvalContext, _: &FunctionSig, a: &[Value]) -> Result<Value> {
    concatenate(a[0].as_array()?.values())
}
