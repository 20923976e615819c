//! Types and what belongs to them: `pg_type` and `pg_collation`.

use super::{Definition, Sources, system_table};
use crate::catalog::oids;
use crate::functions::{io_function, support_function};
use crate::types::{Category, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&TYPE, &COLLATION];

/// `typbyval`: whether PostgreSQL passes values of the type by value.
pub(super) fn by_value(ty: &Type) -> bool {
    matches!(ty.length(), 1 | 2 | 4 | 8)
}

/// `typalign`.
pub(super) fn alignment(ty: &Type) -> &'static str {
    match ty {
        Type::Int64
        | Type::Float8
        | Type::Time(_)
        | Type::Timestamp(_)
        | Type::TimestampTz(_)
        | Type::Interval(_)
        | Type::Record(_) => "d",
        Type::Int16 => "s",
        Type::Bool | Type::InternalChar | Type::Name | Type::Uuid | Type::Unknown => "c",
        Type::Array(element) if alignment(element) == "d" => "d",
        _ => "i",
    }
}

/// `typstorage`.
pub(super) fn storage(ty: &Type) -> &'static str {
    match ty {
        Type::Numeric(_) => "m",
        ty if ty.length() == -1 => "x",
        _ => "p",
    }
}

/// `typcollation`: strings are in the database's collation, names in `C`.
pub(super) fn collation(ty: &Type) -> u32 {
    match ty {
        Type::Text | Type::Varchar(_) | Type::Char(_) => oids::DEFAULT_COLLATION,
        Type::Name => oids::C_COLLATION,
        Type::Array(element) => collation(element),
        _ => 0,
    }
}

fn category(ty: &Type) -> &'static str {
    match ty.category() {
        Category::Array => "A",
        Category::Boolean => "B",
        Category::DateTime => "D",
        Category::Numeric => "N",
        Category::Pseudo => "P",
        Category::String => "S",
        Category::Timespan => "T",
        Category::User => "U",
        Category::Unknown => "X",
        Category::Internal => "Z",
        Category::Network => "I",
        Category::BitString => "V",
        Category::Range => "R",
        Category::Enum => "E",
        Category::Composite => "C",
    }
}

/// The OID of a type's array type, 0 if it has none.
fn array_of(ty: &Type) -> u32 {
    if ty.element().is_some() { 0 } else { Type::Array(Box::new(ty.clone())).oid() }
}

fn types(sources: &Sources<'_>) -> Vec<Type> {
    const OIDS: std::ops::RangeInclusive<u32> = 1..=5000;
    match sources.selected_types() {
        Some(oids) => oids.range(OIDS).copied().filter_map(Type::from_oid).collect(),
        None => OIDS.filter_map(Type::from_oid).collect(),
    }
}

system_table! {
    TYPE = "pg_catalog"."pg_type"(1247), |sources| types(sources), |ty| {
        "oid" "oid" by TypeOid = Value::Oid(ty.oid());
        "typname" "name" = ty.internal_name();
        "typnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "typowner" "oid" = Value::Oid(oids::USER);
        "typlen" "int2" = ty.length();
        "typbyval" "bool" = by_value(&ty);
        "typtype" "char" = if matches!(ty, Type::Void | Type::Record(_) | Type::Unknown) { "p" } else { "b" };
        "typcategory" "char" = category(&ty);
        "typispreferred" "bool" = ty.is_preferred();
        "typisdefined" "bool" = true;
        "typdelim" "char" = ",";
        "typrelid" "oid" = Value::Oid(0);
        "typsubscript" "regproc" = support_function(if ty.element().is_some() { "array_subscript_handler" } else { "" });
        "typelem" "oid" = Value::Oid(ty.element().map_or(0, Type::oid));
        "typarray" "oid" = Value::Oid(array_of(&ty));
        "typinput" "regproc" = support_function(&io_function(&ty, "in"));
        "typoutput" "regproc" = support_function(&io_function(&ty, "out"));
        "typreceive" "regproc" = support_function(&io_function(&ty, "recv"));
        "typsend" "regproc" = support_function(&io_function(&ty, "send"));
        "typmodin" "regproc" = support_function("");
        "typmodout" "regproc" = support_function("");
        "typanalyze" "regproc" = support_function("");
        "typalign" "char" = alignment(&ty);
        "typstorage" "char" = storage(&ty);
        "typnotnull" "bool" = false;
        "typbasetype" "oid" = Value::Oid(0);
        "typtypmod" "int4" = -1;
        "typndims" "int4" = 0;
        "typcollation" "oid" = Value::Oid(collation(&ty));
        "typdefaultbin" "text" = Value::Null;
        "typdefault" "text" = Value::Null;
        "typacl" "text[]" = Value::Null;
    }
}

system_table! {
    COLLATION = "pg_catalog"."pg_collation"(3456),
    |_sources| [(oids::DEFAULT_COLLATION, "default", "d"), (oids::C_COLLATION, "C", "c")], |(oid, name, provider)| {
        "oid" "oid" = Value::Oid(oid);
        "collname" "name" = name;
        "collnamespace" "oid" = Value::Oid(oids::PG_CATALOG);
        "collowner" "oid" = Value::Oid(oids::USER);
        "collprovider" "char" = provider;
        "collisdeterministic" "bool" = true;
        "collencoding" "int4" = -1;
        "collcollate" "text" = (provider == "c").then_some("C");
        "collctype" "text" = (provider == "c").then_some("C");
        "colliculocale" "text" = Value::Null;
        "collversion" "text" = Value::Null;
    }
}
