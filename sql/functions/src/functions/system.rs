//! Functions that describe the session, the server and types.

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::types::Type;
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(super) const CSTRING: u32 = 2275;
pub(super) const INTERNAL: u32 = 2281;

/// The names and OIDs of the pseudo-types that only built-in functions have in their signatures.
pub const SUPPORT_TYPES: [(&str, u32); 3] = [("any", 2276), ("internal", INTERNAL), ("anymultirange", 4537)];

/// `format_type(oid, typmod)`: the SQL name of a type; `-` for 0, `???` for one that is not known.
pub fn format_type(oid: u32, modifier: Option<i32>) -> String {
    match Type::from_oid_and_modifier(oid, modifier.unwrap_or(-1)) {
        // If no modifier is given, `bpchar` is printed by its SQL name.
        Some(Type::Char(None)) if modifier.is_none() => "character".to_owned(),
        // Without quotes, `bit` means `bit(1)`.
        Some(Type::Extended(crate::types::Extended::Bit, None)) if modifier.is_some() => "\"bit\"".to_owned(),
        Some(ty) => ty.to_string(),
        None if oid == 0 => "-".to_owned(),
        None => match SUPPORT_TYPES.into_iter().find(|(_, known)| *known == oid) {
            Some((name, _)) => quote_ident(name),
            None => crate::parse::ddl::PseudoType::from_oid(oid).map_or("???", |pseudo| pseudo.name()).to_owned(),
        },
    }
}

pub(super) fn format_type_function(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let Some(oid) = a[0].as_i64() else { return Ok(Value::Null) };
    if let Some((catalog, found)) = context.catalog().and_then(|it| Some((it, it.type_by_oid(oid as u32)?))) {
        let found = found.with_modifier(a[1].as_i64().map_or(-1, |modifier| modifier as i32));
        return Ok(catalog.visible_type_name(&context.search_path()?, found).into());
    }
    Ok(Value::text(format_type(oid as u32, a[1].as_i64().map(|modifier| modifier as i32))))
}

/// A string literal as it has to be written in SQL.
pub fn quote_literal(text: &str) -> String {
    let doubled = text.replace('\'', "''");
    if text.contains('\\') { format!("E'{}'", doubled.replace('\\', "\\\\")) } else { format!("'{doubled}'") }
}

pub(super) fn quote_ident_function(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(quote_ident(a[0].as_str().unwrap_or(""))))
}

pub(super) fn quote_literal_function(context: Context<'_>, a: &[Value]) -> Result<Value> {
    a[0].admit_text()?;
    Ok(Value::text(quote_literal(&crate::format::to_text(&a[0], context.format()))))
}

pub(super) fn quote_nullable(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() { Ok(Value::text("NULL")) } else { quote_literal_function(context, a) }
}

pub(super) fn gen_random_uuid(_: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Uuid(uuid::Uuid::new_v4()))
}

pub(super) fn version(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(context.version()))
}

pub(super) fn current_database(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(context.database()))
}

pub(super) fn current_schema(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(super::catalog::effective_path(context, false)?.into_iter().next().into())
}

pub(super) fn my_temp_schema(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Oid(context.catalog().and_then(|catalog| catalog.temporary_schema()).map_or(0, |schema| schema.id)))
}

pub(super) fn current_user(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(context.user()))
}

pub(super) fn session_user(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(context.session_user()))
}

pub(super) fn backend_pid(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Int32(context.backend_pid()))
}

/// `pg_trigger_depth()`
pub(super) fn trigger_depth(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Int32(context.trigger_depth() as i32))
}

/// `current_setting(name [, missing_ok])`
pub(super) fn current_setting(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let name = a[0].as_str().unwrap_or("");
    match context.setting(name) {
        Some(value) => Ok(Value::text(value)),
        None if a.get(1).is_some_and(|missing| *missing == Value::Bool(true)) => Ok(Value::Null),
        None => Err(Error::new(SqlState::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))),
    }
}

/// `set_config(name, value, is_local)`
pub(super) fn set_config(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let [Value::Text(name), Value::Text(value), local] = a else { return Ok(Value::Null) };
    context.change_setting(name, value, *local == Value::Bool(true)).map(Value::text)
}

/// `to_regclass(text)`: NULL where the cast would fail.
pub(super) fn to_regclass(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(context.relation_oid(a[0].as_str().unwrap_or(""))?.map_or(Value::Null, Value::Oid))
}

/// `pg_opclass_is_visible(oid)` and the like, for a catalog whose objects are all built in: NULL for an unknown OID.
pub(super) fn is_visible(context: Context<'_>, catalog: &str, a: &[Value]) -> Result<Value> {
    Ok(context.has_system_row(catalog, super::catalog::oid(&a[0]))?.then_some(true).into())
}

pub(super) fn is_in_recovery(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Bool(context.setting("in_hot_standby").is_some_and(|value| value == "on")))
}

pub(super) fn always_false(_: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::Bool(false))
}

pub(super) fn encoding_to_char(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(a[0].as_i64().and_then(crate::format::Charset::numbered).map_or("", |charset| charset.name())))
}

/// `pg_client_encoding()`
pub(super) fn client_encoding(context: Context<'_>, _: &[Value]) -> Result<Value> {
    Ok(Value::text(context.format().client_encoding.name()))
}

/// `num_nulls(...)`
pub(super) fn num_nulls(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Int32(a.iter().filter(|value| value.is_null()).count() as i32))
}

/// `num_nonnulls(...)`
pub(super) fn num_nonnulls(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Int32(a.iter().filter(|value| !value.is_null()).count() as i32))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_matches_postgres() {
        assert_eq!(quote_ident("foo_1"), "foo_1");
        assert_eq!(quote_ident("Foo"), "\"Foo\"");
        assert_eq!(quote_ident("a\"b"), "\"a\"\"b\"");
        assert_eq!(quote_ident("select"), "\"select\"");
        assert_eq!(quote_ident("1a"), "\"1a\"");
        assert_eq!(quote_ident(""), "\"\"");
        assert_eq!(quote_literal("O'Reilly"), "'O''Reilly'");
        assert_eq!(quote_literal("a\\b"), "E'a\\\\b'");
    }

    #[test]
    fn types_are_named_by_oid() {
        assert_eq!(format_type(23, None), "integer");
        assert_eq!(format_type(1043, Some(24)), "character varying(20)");
        assert_eq!(format_type(1042, None), "character");
        assert_eq!(format_type(1042, Some(-1)), "bpchar");
        assert_eq!(format_type(0, None), "-");
        assert_eq!(format_type(999_999, None), "???");
    }
}
