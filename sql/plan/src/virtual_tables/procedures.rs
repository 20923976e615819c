//! The built-in functions: `pg_proc` and `pg_language`.

use super::{Definition, array, system_table};
use crate::catalog::oids;
use crate::functions::{Volatility, listed};
use crate::types::Type;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&PROCEDURE, &LANGUAGE];

/// The OIDs of PostgreSQL's `any`, which has no values.
const ANY: u32 = 2276;

fn type_oid(ty: &Option<Type>) -> u32 {
    ty.as_ref().map_or(ANY, Type::oid)
}

system_table! {
    PROCEDURE = "pg_catalog"."pg_proc"(1255), |_sources| listed().enumerate(), |(place, function)| {
        "oid" "oid" = Value::Oid(oids::function(place));
        "proname" "name" = function.name;
        "pronamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "proowner" "oid" = Value::Oid(oids::USER);
        "prolang" "oid" = Value::Oid(oids::INTERNAL);
        "procost" "float4" = 1.0f32;
        "prorows" "float4" = 0.0f32;
        "provariadic" "oid" = Value::Oid(0);
        "prosupport" "name" = "-";
        "prokind" "char" = function.kind;
        "prosecdef" "bool" = false;
        "proleakproof" "bool" = false;
        "proisstrict" "bool" = function.strict;
        "proretset" "bool" = false;
        "provolatile" "char" = match function.volatility {
            Volatility::Immutable => "i",
            Volatility::Stable => "s",
            Volatility::Volatile => "v",
        };
        "proparallel" "char" = "s";
        "pronargs" "int2" = i16::try_from(function.arguments.len()).unwrap_or(i16::MAX);
        "pronargdefaults" "int2" = 0i16;
        "prorettype" "oid" = Value::Oid(type_oid(&function.result));
        "proargtypes" "oid[]" = array(Type::Oid, function.arguments.iter().map(|ty| Value::Oid(type_oid(ty))));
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
