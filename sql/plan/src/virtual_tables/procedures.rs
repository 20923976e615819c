//! The built-in functions: `pg_proc` and `pg_language`.

use super::{Definition, system_table, vector};
use crate::catalog::oids;
use crate::functions::{Declared, Procedure, Volatility, listed, support_function};
use crate::types::{Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&PROCEDURE, &LANGUAGE];

/// `provariadic`: the type of each variadic argument, or 0.
fn variadic_type(function: &Procedure) -> u32 {
    match function.parameters.last().filter(|_| function.is_variadic).map(|parameter| &parameter.ty) {
        Some(Declared::Exact(Type::Array(element))) => element.oid(),
        Some(other) => other.oid(),
        None => 0,
    }
}

system_table! {
    PROCEDURE = "pg_catalog"."pg_proc"(1255), |_sources| listed(), |function| {
        "oid" "oid" = Value::Oid(function.oid());
        "proname" "name" = function.name;
        "pronamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "proowner" "oid" = Value::Oid(oids::USER);
        "prolang" "oid" = Value::Oid(oids::INTERNAL);
        "procost" "float4" = 1.0f32;
        "prorows" "float4" = 0.0f32;
        "provariadic" "oid" = Value::Oid(variadic_type(function));
        "prosupport" "regproc" = support_function("");
        "prokind" "char" = if function.is_aggregate() { "a" } else { "f" };
        "prosecdef" "bool" = false;
        "proleakproof" "bool" = false;
        "proisstrict" "bool" = function.is_strict();
        "proretset" "bool" = function.returns_set;
        "provolatile" "char" = match function.volatility() {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        };
        "proparallel" "char" = "s";
        "pronargs" "int2" = i16::try_from(function.parameters.len()).unwrap_or(i16::MAX);
        "pronargdefaults" "int2" = function.parameters.iter().filter(|parameter| parameter.default.is_some()).count() as i16;
        "prorettype" "oid" = Value::Oid(function.result.oid());
        "proargtypes" "oidvector" = vector(Extended::OidVector, function.parameters.iter().map(|parameter| Value::Oid(parameter.ty.oid())));
        "proallargtypes" "oid[]" = Value::Null;
        "proargmodes" "char[]" = Value::Null;
        "proargnames" "text[]" = Value::Null;
        "proargdefaults" "text" = Value::Null;
        "protrftypes" "oid[]" = Value::Null;
        "prosrc" "text" = function.name;
        "probin" "text" = Value::Null;
        "prosqlbody" "text" = Value::Null;
        "proconfig" "text[]" = Value::Null;
        "proacl" "text[]" = Value::Null;
    }
}

system_table! {
    LANGUAGE = "pg_catalog"."pg_language"(2612),
    |_sources| [(oids::INTERNAL, "internal", false), (14, "sql", true)], |(oid, name, trusted)| {
        "oid" "oid" = Value::Oid(oid);
        "lanname" "name" = name;
        "lanowner" "oid" = Value::Oid(oids::USER);
        "lanispl" "bool" = false;
        "lanpltrusted" "bool" = trusted;
        "lanplcallfoid" "oid" = Value::Oid(0);
        "laninline" "oid" = Value::Oid(0);
        "lanvalidator" "oid" = Value::Oid(0);
        "lanacl" "text[]" = Value::Null;
    }
}
