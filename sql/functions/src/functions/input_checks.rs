//! Tests of whether a text is valid input: `pg_input_is_valid`, `pg_input_error_info` and `IS JSON`.

use std::collections::HashSet;

use super::FunctionSig;
use super::cast::{CastContext, resolve_cast};
use super::registry::definition::{Definition, function, typed};
use super::strings::text;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::json::{Fragment, Json, Kind};
use crate::parse::type_references;
use crate::types::Type;
use crate::value::Value;

/// The function behind IS JSON. Its other arguments are the required kind in lower case, and WITH UNIQUE KEYS.
pub const IS_JSON: &str = "quorate_is_json";

pub(super) const DEFINITIONS: &[Definition] = &[
    function("pg_input_is_valid(text, text) -> bool", |c, a| Ok(input_error(c, a)?.is_none().into())).reads_catalog(),
    typed("pg_input_error_info(text, text) -> (message text, detail text, hint text, sql_error_code text)", error_info)
        .reads_catalog(),
    function("quorate_is_json(text, text, bool) -> bool", is_json),
];

/// Separates an error in the data from one of the session, such as a cancel request or a lack of memory.
fn data_error<T>(result: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match result {
        Err(error) if !matches!(&error.code.as_str()[..2], "22" | "42") => Err(error),
        other => Ok(other),
    }
}

fn input_error(context: &dyn EvalContext, a: &[Value]) -> Result<Option<Error>, Error> {
    let written = text(&a[1])?;
    // This reports an unknown type.
    super::user_types::type_oid(context, written)?;
    let named =
        type_references::of_text(written).ok_or_else(|| Error::syntax(format!("invalid type \"{written}\"")))?;
    let path = context.search_path()?;
    let defined = context.catalog().map(|catalog| {
        catalog.resolve_type(&named, |schema, name| catalog.find_type(&path, schema, name, &mut Vec::new()))
    });
    let ty = match defined.transpose()?.flatten() {
        Some(found) if found.domain().is_some() || found.value_type().is_record() => {
            return Err(Error::unsupported("testing input for a domain or a composite type", "Test its base type."));
        }
        found => found.map_or(named, |found| found.value_type()),
    };
    let read = resolve_cast(&Type::Unknown, &ty, CastContext::Assignment)?.apply(context, a[0].clone());
    data_error(read).map(Result::err)
}

fn error_info(context: &dyn EvalContext, function: &FunctionSig, a: &[Value]) -> Result<Value, Error> {
    let fields = input_error(context, a)?.map_or(vec![Value::Null; 4], |error| {
        let code = error.code.as_str().to_owned();
        vec![error.message.clone().into(), error.detail.clone().into(), error.hint.clone().into(), code.into()]
    });
    Ok(Value::record(function.result.clone(), fields))
}

fn has_unique_keys(root: Fragment<'_>) -> Result<bool, Error> {
    let (mut pending, mut is_unique) = (vec![root], true);
    while let Some(container) = pending.pop().filter(|_| is_unique) {
        crate::cancel::check_interrupt()?;
        let mut keys = HashSet::new();
        container.for_each(|key, value| {
            is_unique &= container.kind() != Kind::Object || keys.insert(key);
            pending.extend((!value.kind().is_scalar()).then_some(value));
            Ok(())
        })?;
    }
    Ok(is_unique)
}

fn is_json(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let Ok(json) = data_error(Json::new(text(&a[0])?))? else { return Ok(false.into()) };
    let kind = json.root().kind();
    let has_kind = match text(&a[1])? {
        "scalar" => kind.is_scalar(),
        "array" => kind == Kind::Array,
        "object" => kind == Kind::Object,
        _ => true,
    };
    let checks_keys = a[2].is_true()? && !kind.is_scalar();
    Ok((has_kind && (!checks_keys || data_error(has_unique_keys(json.root()))?.unwrap_or(false))).into())
}
