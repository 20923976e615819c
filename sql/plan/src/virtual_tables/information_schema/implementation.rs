//! The views of `information_schema` that describe the server itself: its character set, collations and limits.

use super::yes;
use crate::settings::SERVER_VERSION;
use crate::value::Value;
use crate::virtual_tables::collations::collations;
use crate::virtual_tables::{Definition, system_table};

pub(in crate::virtual_tables) const TABLES: &[&Definition] =
    &[&CHARACTER_SETS, &COLLATIONS, &APPLICABILITY, &IMPLEMENTATION, &PARTS, &SIZING];

/// The standard's number and name of each item, with its value.
const ITEMS: [(&str, &str, Option<i32>, Option<&str>); 11] = [
    ("10003", "CATALOG NAME", None, Some("Y")),
    ("10004", "COLLATING SEQUENCE", None, None),
    ("23", "CURSOR COMMIT BEHAVIOR", Some(1), None),
    ("2", "DATA SOURCE NAME", None, Some("")),
    ("17", "DBMS NAME", None, Some("PostgreSQL")),
    ("18", "DBMS VERSION", None, Some(SERVER_VERSION)),
    ("28", "IDENTIFIER CASE", Some(3), None),
    ("85", "NULL COLLATION", Some(0), None),
    ("13", "SERVER NAME", None, Some("")),
    ("94", "SPECIAL CHARACTERS", None, Some("")),
    ("46", "TRANSACTION CAPABLE", Some(2), None),
];

/// The item DEFAULT TRANSACTION ISOLATION, with the standard's number of a level.
fn isolation_item(level: Option<&str>) -> (&'static str, &'static str, Option<i32>, Option<&'static str>) {
    let number = match level {
        Some("read uncommitted") => 1,
        Some("read committed") => 2,
        Some("repeatable read") => 4,
        _ => 8,
    };
    ("26", "DEFAULT TRANSACTION ISOLATION", Some(number), None)
}

const STANDARD_PARTS: [(&str, &str); 10] = [
    ("1", "Framework (SQL/Framework)"),
    ("2", "Foundation (SQL/Foundation)"),
    ("3", "Call-Level Interface (SQL/CLI)"),
    ("4", "Persistent Stored Modules (SQL/PSM)"),
    ("9", "Management of External Data (SQL/MED)"),
    ("10", "Object Language Bindings (SQL/OLB)"),
    ("11", "Information and Definition Schema (SQL/Schemata)"),
    ("13", "Routines and Types Using the Java Programming Language (SQL/JRT)"),
    ("14", "XML-Related Specifications (SQL/XML)"),
    ("15", "Multi-Dimensional Arrays (SQL/MDA)"),
];

/// The standard's number and name of each limit, with its value.
const LIMITS: [(i32, &str, i32); 11] = [
    (30, "MAXIMUM COLUMN NAME LENGTH", 63),
    (31, "MAXIMUM CURSOR NAME LENGTH", 63),
    (32, "MAXIMUM SCHEMA NAME LENGTH", 63),
    (34, "MAXIMUM CATALOG NAME LENGTH", 63),
    (35, "MAXIMUM TABLE NAME LENGTH", 63),
    (100, "MAXIMUM COLUMNS IN SELECT", 1664),
    (101, "MAXIMUM COLUMNS IN TABLE", 1600),
    (107, "MAXIMUM USER NAME LENGTH", 63),
    (10005, "MAXIMUM IDENTIFIER LENGTH", 63),
    (25004, "MAXIMUM SESSION USER LENGTH", 63),
    (25005, "MAXIMUM SYSTEM USER LENGTH", 63),
];

system_table! {
    CHARACTER_SETS = "information_schema"."character_sets"(13250),
    |sources| ["UTF8"],
    |name| {
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = name;
        "character_repertoire" "name" = "UCS";
        "form_of_use" "name" = name;
        "default_collate_catalog" "name" = sources.database;
        "default_collate_schema" "name" = Value::Null;
        "default_collate_name" "name" = Value::Null;
    }
}

system_table! {
    COLLATIONS = "information_schema"."collations"(13265),
    |sources| collations(sources),
    |collation| {
        "collation_catalog" "name" = sources.database;
        "collation_schema" "name" = collation.schema.1;
        "collation_name" "name" = collation.name;
        "pad_attribute" "varchar" = "NO PAD";
    }
}

system_table! {
    APPLICABILITY = "information_schema"."collation_character_set_applicability"(13270),
    |sources| collations(sources),
    |collation| {
        "collation_catalog" "name" = sources.database;
        "collation_schema" "name" = collation.schema.1;
        "collation_name" "name" = collation.name;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = "UTF8";
    }
}

system_table! {
    IMPLEMENTATION = "information_schema"."sql_implementation_info"(13396),
    |sources| ITEMS.into_iter()
        .chain([isolation_item(sources.settings.get("default_transaction_isolation").as_deref())]),
    |(id, name, number, text)| {
        "implementation_info_id" "varchar" = id;
        "implementation_info_name" "varchar" = name;
        "integer_value" "int4" = number;
        "character_value" "varchar" = text;
        "comments" "varchar" = Value::Null;
    }
}

system_table! {
    PARTS = "information_schema"."sql_parts"(13401),
    |_sources| STANDARD_PARTS,
    |(id, name)| {
        "feature_id" "varchar" = id;
        "feature_name" "varchar" = name;
        "is_supported" "varchar" = yes(false);
        "is_verified_by" "varchar" = Value::Null;
        "comments" "varchar" = "";
    }
}

system_table! {
    SIZING = "information_schema"."sql_sizing"(13406),
    |_sources| LIMITS,
    |(id, name, value)| {
        "sizing_id" "int4" = id;
        "sizing_name" "varchar" = name;
        "supported_value" "int4" = value;
        "comments" "varchar" = Value::Null;
    }
}
