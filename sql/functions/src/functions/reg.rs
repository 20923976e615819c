//! Casts between names, OIDs and the alias types such as `regproc` and `regrole`, and from the vector types to arrays.
//! Also the other functions that look up a built-in function or operator by its name or OID.

use std::collections::HashSet;
use std::sync::LazyLock;

use super::privileges::{check_for_role, has};
use super::registry::definition::CastContext::{Assignment, Explicit, Implicit};
use super::registry::definition::{Definition, cast, function, typed};
use super::system::{CSTRING, INTERNAL};
use super::{Declared, FunctionSig, ListedOperator, Procedure, Pseudo, listed_operators, overloads, procedure_by_oid};
use crate::catalog::{Acl, oids, undefined_schema};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::reg::{NamedOid, Vector};
use crate::keywords::quote_ident;
use crate::parse::ddl::{RoutineKind, TextSearchKind};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::qualified::without_database;
use crate::types::{Extended, Type};
use crate::unicode;
use crate::value::{Value, mismatch};

type Context<'a> = &'a dyn EvalContext;

macro_rules! definitions {
    ($($name:literal)*; $($other:expr,)*) => {
        &[
            $(
                cast(concat!("unknown -> ", $name), Implicit, from_name).stable(),
                cast(concat!("text -> ", $name), Explicit, from_name).stable(),
                cast(concat!("varchar -> ", $name), Explicit, from_name).stable(),
                cast(concat!("name -> ", $name), Explicit, from_name).stable(),
                cast(concat!("oid -> ", $name), Implicit, from_oid).stable(),
                cast(concat!("int4 -> ", $name), Implicit, from_oid).stable(),
                cast(concat!("int8 -> ", $name), Implicit, from_oid).stable(),
                cast(concat!($name, " -> oid"), Implicit, |_, value, _| Ok(Value::Oid(oid_of(value)?))),
                cast(concat!($name, " -> int4"), Assignment, |_, value, _| Ok(Value::Int32(oid_of(value)? as i32))),
                cast(concat!($name, " -> int8"), Assignment, |_, value, _| Ok(Value::Int64(oid_of(value)?.into()))),
                typed(concat!("to_", $name, "(text) -> ", $name), lookup_or_null).reads_catalog(),
            )*
            $($other,)*
        ]
    };
}

pub(super) const DEFINITIONS: &[Definition] = definitions! {
    "regproc" "regprocedure" "regoperator" "regdictionary" "regnamespace" "regrole";
    cast("regproc -> regprocedure", Implicit, from_oid),
    cast("regprocedure -> regproc", Implicit, from_oid),
    cast("int2vector -> int2[]", Implicit, |_, value, _| value.datum::<Vector>()?.to_array()),
    cast("oidvector -> oid[]", Implicit, |_, value, _| value.datum::<Vector>()?.to_array()),
    cast("int2vector -> int4[]", Implicit, vector_to_array),
    cast("oidvector -> regtype[]", Implicit, vector_to_array),
    function("oidvectortypes(oidvector) -> text", vector_types).stable(),
    typed("_pg_expandarray(anyarray) -> setof (x anyelement, n int4)", expand_array),
};

pub(super) const LEVEL_5: &[Definition] = definitions! {
    "regoper";
    cast("regoper -> regoperator", Implicit, from_oid),
    cast("regoperator -> regoper", Implicit, from_oid),
};

pub(super) const LEVEL_2: &[Definition] = &[
    function("pg_operator_is_visible(oid) -> bool", operator_is_visible).stable(),
    function("has_function_privilege(any, text) -> bool", has_function_privilege).reads_catalog(),
    function("has_function_privilege(any, any, text) -> bool", has_function_privilege).reads_catalog(),
];

/// Support functions that the catalog refers to, besides those that [`io_function`] names.
const HANDLERS: &[&str] = &[
    "array_subscript_handler",
    "array_typanalyze",
    "jsonb_subscript_handler",
    "heap_tableam_handler",
    "bthandler",
    "brinhandler",
    "ginhandler",
    "gisthandler",
    "hashhandler",
    "hnswhandler",
    "ivfflathandler",
    "spghandler",
];

/// The name of a type's `in`, `out`, `recv` or `send` function in PostgreSQL.
pub fn io_function(ty: &Type, suffix: &str) -> String {
    let name = match ty {
        Type::Array(_) => "array".to_owned(),
        _ if ty.is_record() => "record".to_owned(),
        _ if ty.range_subtype().is_some() => "range".to_owned(),
        _ if ty.member_range().is_some() => "multirange".to_owned(),
        Type::User(_) => "enum".to_owned(),
        Type::Extended(Extended::Money, _) => "cash".to_owned(),
        _ => ty.internal_name(),
    };
    // The oldest types have no underscore in these names.
    let is_joined = ty.is_integer()
        || name.starts_with("reg")
        || (name.ends_with("vector") && name != "vector")
        || name.starts_with("float")
        || matches!(
            &name[..],
            "bool" | "bytea" | "char" | "name" | "text" | "oid" | "unknown" | "bpchar" | "varchar" | "citext"
        );
    format!("{name}{}{suffix}", if is_joined { "" } else { "_" })
}

/// The `regproc` of a support function, which SQL cannot call. An empty name gives OID 0.
pub fn support_function(name: &str) -> Value {
    let oid = if name.is_empty() { 0 } else { oids::function(name.as_bytes()) };
    Value::of(NamedOid { kind: Extended::Regproc, oid, name: name.to_owned() })
}

/// A function that the catalog refers to, and that SQL cannot call.
#[derive(Clone, Debug)]
pub struct SupportFunction {
    /// Its OID, which depends only on its name.
    pub oid: u32,
    /// Its name in PostgreSQL.
    pub name: String,
    /// The OID of its first parameter's type.
    pub parameter: u32,
    /// The OID of its result's type.
    pub result: u32,
}

/// All support functions, in the order of their OIDs.
pub fn support_functions() -> &'static [SupportFunction] {
    static ALL: LazyLock<Vec<SupportFunction>> = LazyLock::new(|| {
        let pseudo = |pseudo| Declared::Pseudo(pseudo).oid();
        let mut all = Vec::new();
        let mut add = |name: String, parameter, result| {
            all.push(SupportFunction { oid: oids::function(name.as_bytes()), name, parameter, result });
        };
        let mut add_io = |name: &dyn Fn(&str) -> String, ty| {
            add(name("in"), CSTRING, ty);
            add(name("out"), ty, CSTRING);
            add(name("recv"), INTERNAL, ty);
            add(name("send"), ty, Type::Bytea.oid());
        };
        for (prefix, ty) in [
            ("array", Pseudo::Array),
            ("enum", Pseudo::Enum),
            ("range", Pseudo::Range),
            ("multirange", Pseudo::Multirange),
        ] {
            add_io(&|suffix| format!("{prefix}_{suffix}"), pseudo(ty));
        }
        Type::built_in().for_each(|ty| add_io(&|suffix| io_function(&ty, suffix), ty.oid()));
        add("domain_in".to_owned(), CSTRING, pseudo(Pseudo::Any));
        add("domain_recv".to_owned(), INTERNAL, pseudo(Pseudo::Any));
        HANDLERS.iter().for_each(|name| add((*name).to_owned(), INTERNAL, INTERNAL));
        all.sort_by_key(|function| function.oid);
        all.dedup_by_key(|function| function.oid);
        all
    });
    &ALL
}

fn oid_of(value: &Value) -> Result<u32, Error> {
    value.as_i64().map_or_else(|| value.datum::<NamedOid>().map(|named| named.oid), |number| Ok(number as u32))
}

fn from_oid(context: Context<'_>, value: &Value, to: &Type) -> Result<Value, Error> {
    let (kind, oid) = (to.extended().ok_or_else(|| mismatch("an OID alias", value))?, oid_of(value)?);
    Ok(Value::of(NamedOid { kind, oid, name: name_of(context, kind, oid)?.unwrap_or_default() }))
}

fn type_name(context: Context<'_>, oid: u32) -> String {
    super::user_type_name(context, oid).unwrap_or_else(|| super::format_type(oid, None))
}

fn operator_signature(context: Context<'_>, operator: &ListedOperator) -> String {
    let left = if operator.left == 0 { "NONE".to_owned() } else { type_name(context, operator.left) };
    format!("{}({left},{})", operator.name, type_name(context, operator.right))
}

fn operator_oid(context: Context<'_>, written: &str) -> Result<u32, Error> {
    let parts = written.strip_suffix(')').and_then(|call| call.split_once('('));
    let Some((name, (left, right))) = parts.and_then(|(name, types)| Some((name.trim(), types.split_once(',')?)))
    else {
        return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "expected an operator with two operand types")
            .with_hint("Write NONE for the missing operand of a prefix operator."));
    };
    let left = if left.trim().eq_ignore_ascii_case("none") { 0 } else { argument_oid(context, left)? };
    let wanted = (name.strip_prefix("pg_catalog.").unwrap_or(name), left, argument_oid(context, right)?);
    let found = listed_operators().iter().find(|it| (it.name, it.left, it.right) == wanted);
    found
        .map(ListedOperator::oid)
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {written}")))
}

/// The OIDs of the operators that a name without operand types may mean.
fn operators_named(context: Context<'_>, schema: Option<&str>, name: &str) -> Result<Vec<u32>, Error> {
    let built_in = listed_operators().iter().filter(|it| it.name == name && schema.is_none_or(|it| it == "pg_catalog"));
    let path = context.search_path()?;
    let defined = context.catalog().map(|it| it.find_routines(&path, schema, name, &mut Vec::new())).transpose()?;
    let defined = defined.into_iter().flatten().filter(|routine| routine.kind == RoutineKind::Operator);
    Ok(built_in.map(ListedOperator::oid).chain(defined.map(|routine| routine.id)).collect())
}

fn only_operator_named(context: Context<'_>, written: &str) -> Result<u32, Error> {
    let (schema, name) =
        written.rsplit_once('.').map_or((None, written), |(schema, name)| (Some(unquoted(schema)), name));
    match operators_named(context, schema.as_deref(), name)?[..] {
        [only] => Ok(only),
        [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {written}"))),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("more than one operator named {written}"))),
    }
}

/// An operator as `regoper` prints it: with its schema, unless its name alone identifies it.
fn operator_name(context: Context<'_>, oid: u32) -> Result<Option<String>, Error> {
    let defined = context.catalog().and_then(|it| it.routine(oid)).filter(|it| it.kind == RoutineKind::Operator);
    let built_in = || listed_operators().iter().find(|it| it.oid() == oid).map(|it| ("pg_catalog", it.name));
    let Some((schema, name)) = defined.map(|it| (&*it.schema.name, &*it.name)).or_else(built_in) else {
        return Ok(None);
    };
    let is_unique = operators_named(context, None, name)? == [oid];
    Ok(Some(if is_unique { name.to_owned() } else { format!("{}.{name}", quote_ident(schema)) }))
}

/// The name that an OID alias type prints.
pub(super) fn name_of(context: Context<'_>, kind: Extended, oid: u32) -> Result<Option<String>, Error> {
    let signature = |procedure: &Procedure| {
        let types: Vec<String> = procedure.parameters.iter().map(|parameter| parameter.ty.to_string()).collect();
        format!("{}({})", procedure.name, types.join(","))
    };
    let routine = context.catalog().and_then(|catalog| catalog.routine(oid));
    Ok(match (kind, procedure_by_oid(oid)) {
        (Extended::Regnamespace, _) => context.catalog().and_then(|catalog| catalog.schema_name(oid)).map(quote_ident),
        (Extended::Regrole, _) => context.rights()?.name_of(oid).map(quote_ident),
        (Extended::Regdictionary, _) => super::text_search_name(context, TextSearchKind::Dictionary, oid),
        (Extended::Regoper, _) => operator_name(context, oid)?,
        (Extended::Regoperator, _) if routine.is_some() => {
            routine.map(|it| super::routine_signature(context, it)).transpose()?
        }
        (Extended::Regoperator, _) => {
            listed_operators().iter().find(|it| it.oid() == oid).map(|it| operator_signature(context, it))
        }
        (Extended::Regprocedure, Some(procedure)) => Some(signature(procedure)),
        (_, Some(procedure)) if overloads(procedure.name).len() > 1 => Some(format!("pg_catalog.{}", procedure.name)),
        (_, Some(procedure)) => Some(procedure.name.to_owned()),
        (_, None) => match routine {
            Some(routine) if kind == Extended::Regprocedure => Some(super::routine_signature(context, routine)?),
            Some(routine) => Some(super::routines::unique_name(context, routine)?),
            None => support_functions().iter().find(|it| it.oid == oid).map(|it| it.name.clone()),
        },
    })
}

fn unquoted(name: &str) -> String {
    match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => unicode::lowercase_text(name),
    }
}

fn from_name(context: Context<'_>, value: &Value, to: &Type) -> Result<Value, Error> {
    let written = value.as_str().ok_or_else(|| mismatch("text", value))?.trim();
    let oid = match (written.parse(), to.extended()) {
        (Ok(oid), _) => oid,
        _ if written == "-" => 0,
        (_, Some(Extended::Regnamespace)) => {
            let name = unquoted(written);
            context.catalog().and_then(|catalog| catalog.schema_oid(&name)).ok_or_else(|| undefined_schema(&name))?
        }
        (_, Some(Extended::Regdictionary)) => {
            super::text_search_objects::written_oid(context, TextSearchKind::Dictionary, written)?
        }
        (_, Some(Extended::Regoper)) => only_operator_named(context, written)?,
        (_, Some(Extended::Regoperator)) => operator_oid(context, written)?,
        (_, Some(Extended::Regrole)) if unquoted(written) == oids::DATABASE_OWNER_NAME => oids::DATABASE_OWNER,
        (_, Some(Extended::Regrole)) => {
            let (rights, name) = (context.rights()?, unquoted(written));
            let (oid, shown) = rights.displayed_owner(Some(&name));
            let undefined = || Error::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"));
            (shown == name).then_some(oid).ok_or_else(undefined)?
        }
        (_, kind) => function_oid(context, written, kind == Some(Extended::Regprocedure))?,
    };
    from_oid(context, &Value::Oid(oid), to)
}

/// The OID of a type in a signature, which may be a pseudo-type that only support functions take.
fn argument_oid(context: Context<'_>, written: &str) -> Result<u32, Error> {
    match &unquoted(written.trim())[..] {
        "cstring" => Ok(CSTRING),
        "internal" => Ok(INTERNAL),
        _ => super::user_types::type_oid(context, written.trim()),
    }
}

/// Support functions are not overloaded, so the first of the argument types decides whether a signature fits.
fn is_support_function(name: &str, types: Option<&[u32]>) -> bool {
    let fits = |it: &SupportFunction| types.is_none_or(|types| types.first() == Some(&it.parameter));
    support_functions().iter().any(|it| it.name == name && fits(it))
}

fn function_oid(context: Context<'_>, written: &str, with_types: bool) -> Result<u32, Error> {
    let (name, types) = match written.strip_suffix(')').and_then(|call| call.split_once('(')) {
        Some((name, list)) if with_types => {
            let types = list.split(',').filter(|ty| !ty.trim().is_empty()).map(|ty| argument_oid(context, ty));
            (name, Some(types.collect::<Result<Vec<u32>, Error>>()?))
        }
        _ if with_types => {
            return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "expected a left parenthesis"));
        }
        _ => (written, None),
    };
    let name = without_database(name.trim(), context.database())?;
    let mut parts = crate::parse::stored::name_parts(name);
    let (name, schema, path) = (parts.pop().unwrap_or_default(), parts.pop(), context.search_path()?);
    let routines = context
        .catalog()
        .map(|catalog| catalog.find_routines(&path, schema.as_deref(), &name, &mut Vec::new()))
        .transpose()?;
    let routines =
        routines.into_iter().flatten().filter(|it| types.as_ref().is_none_or(|types| it.input_oids() == *types));
    let is_built_in = schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
    let is_in_schema = |procedure: &&Procedure| match procedure.extension() {
        None => is_built_in,
        Some(name) => {
            let extension = context.catalog().and_then(|catalog| catalog.extension(name));
            extension.is_some_and(|it| is_built_in || schema.as_deref() == Some(it.schema_name()))
        }
    };
    let has_types = |procedure: &&Procedure| {
        types.as_ref().is_none_or(|types| procedure.parameters.iter().map(|p| p.ty.oid()).eq(types.iter().copied()))
    };
    let routines = Vec::from_iter(routines.map(|routine| routine.id));
    let is_hidden =
        |procedure: &Procedure| !routines.is_empty() && procedure.yields_to_routines() && !path.lists_built_ins();
    let built_in = overloads(&name).iter().filter(is_in_schema).filter(has_types).filter(|it| !is_hidden(it));
    match built_in.map(Procedure::oid).chain(routines.iter().copied()).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        [first, ..] if with_types => Ok(first),
        [] if is_built_in && is_support_function(&name, types.as_deref()) => Ok(oids::function(name.as_bytes())),
        [] => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function \"{written}\" does not exist"))),
        _ => Err(Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("more than one function named \"{written}\""))),
    }
}

/// `to_regnamespace(name)` and similar functions: NULL for an object that does not exist.
fn lookup_or_null(context: Context<'_>, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let absent = [
        SqlState::UNDEFINED_OBJECT,
        SqlState::UNDEFINED_FUNCTION,
        SqlState::AMBIGUOUS_FUNCTION,
        SqlState::INVALID_SCHEMA_NAME,
    ];
    from_name(context, &arguments[0], &function.result)
        .or_else(|error| if absent.contains(&error.code) { Ok(Value::Null) } else { Err(error) })
}

fn vector_to_array(context: Context<'_>, value: &Value, to: &Type) -> Result<Value, Error> {
    let array = value.datum::<Vector>()?.to_array()?;
    let from = array.as_array()?.element_type().clone().array();
    super::cast::cast(context, array, &from, to, Explicit)
}

fn vector_types(_: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let array = arguments[0].datum::<Vector>()?.to_array()?;
    let names = array.as_array()?.values().iter().map(|oid| Ok(super::format_type(oid_of(oid)?, None)));
    Ok(names.collect::<Result<Vec<_>, Error>>()?.join(", ").into())
}

/// `information_schema._pg_expandarray`: the elements with their positions, counted from 1.
fn expand_array(_: Context<'_>, function: &FunctionSig, arguments: &[Value]) -> Result<Value, Error> {
    let elements = arguments[0].as_array()?.values().iter();
    Ok(function.rows(elements.zip(1..).map(|(element, position)| vec![element.clone(), Value::Int32(position)])))
}

/// The `regproc` of the function with this OID, or of none for 0.
///
/// # Errors
/// As [`crate::context::SessionInfo::search_path`].
pub fn regproc(context: &dyn EvalContext, oid: u32) -> Result<Value, Error> {
    let name = name_of(context, Extended::Regproc, oid)?.filter(|_| oid != 0).unwrap_or_default();
    Ok(Value::of(NamedOid { kind: Extended::Regproc, oid, name }))
}

/// `pg_operator_is_visible(oid)`. The OIDs are cached, because there are too many operators to list in each call.
fn operator_is_visible(_: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    static OIDS: LazyLock<HashSet<u32>> =
        LazyLock::new(|| listed_operators().iter().map(ListedOperator::oid).collect());
    Ok(OIDS.contains(&super::catalog::oid(&a[0])).then_some(true).into())
}

fn has_function_privilege(context: Context<'_>, a: &[Value]) -> Result<Value, Error> {
    check_for_role(context, a, |rights, catalog, [function, list]| {
        let oid =
            function.as_str().map_or(Ok(super::catalog::oid(function)), |name| function_oid(context, name, true))?;
        let of_built_in = Acl::granted_to_public(Privileges::EXECUTE);
        has(rights, catalog.routine(oid).map_or(&of_built_in, |it| &it.acl), ObjectKind::Function, list, |_| false)
    })
}
