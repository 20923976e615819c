//! The views of the standard's `information_schema` that describe tables and columns, and what its other views share.

pub(super) mod data_types;
pub(super) mod implementation;
pub(super) mod privileges;
pub(super) mod usage;
mod visibility;

use super::relations::kind_of;
use super::{Definition, TableContext, system_table};
use crate::catalog::{Column, Routine, Sequence, Table, system_schema};
use crate::parse::ddl::Generated;
use crate::parse::privileges::ObjectKind;
use crate::types::{Extended, Type};
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&TABLES_VIEW, &COLUMNS, &CATALOG_NAME];

pub(super) fn yes(value: bool) -> &'static str {
    if value { "YES" } else { "NO" }
}

/// The name that tells a routine from its overloads.
pub(super) fn specific_name(routine: &Routine) -> String {
    format!("{}_{}", routine.name, routine.id)
}

/// The schema and the name of a column's collation, unless it is the default.
pub(super) fn column_collation<'a>(sources: &TableContext<'a>, column: &'a Column) -> Option<(&'a str, &'a str)> {
    match column.collation.as_deref() {
        Some(name) => Some(super::collations::describe(sources.catalog, name)).map(|it| (it.schema.1, it.name)),
        None => (*column.ty.element().unwrap_or(&column.ty) == Type::Name).then_some(("pg_catalog", "C")),
    }
}

system_table! {
    CATALOG_NAME = "information_schema"."information_schema_catalog_name"(13100), |sources| [sources.database], |name| {
        "catalog_name" "name" = name;
    }
}

/// The standard knows no materialized views.
fn standard_tables<'a>(sources: &TableContext<'a>) -> impl Iterator<Item = &'a std::sync::Arc<Table>> + use<'a> {
    sources.tables().filter(|table| table.view.as_ref().is_none_or(|view| !view.is_materialized))
}

/// Schema, name, and whether rows can be put in.
fn tables<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a str, &'a str, &'a str, bool)> {
    let stored = standard_tables(sources)
        .filter(|table| sources.shows(&table.acl, ObjectKind::Table))
        .map(|table| (sources.database, &*table.schema.name, table.name.as_str(), table.view.is_none()));
    stored.chain(sources.system_tables().map(|table| (sources.database, table.schema, table.name, false)))
}

/// The commands that can change a relation or one of its columns without a trigger.
fn writable(
    sources: &TableContext<'_>,
    schema: &str,
    name: &str,
    column: Option<&str>,
) -> crate::catalog::WritableEvents {
    let Some(table) = sources.catalog.table(schema, name) else { return Default::default() };
    let column = column.and_then(|name| table.column(name)).map(|position| table.columns[position].id);
    sources.catalog.writable_events(table.id, column, false)
}

fn type_of_table<'a>(sources: &TableContext<'a>, schema: &str, name: &str) -> Option<&'a crate::catalog::Table> {
    Some(&sources.catalog.type_definition(sources.catalog.table(schema, name)?.of_type()?)?.shape)
}

system_table! {
    TABLES_VIEW = "information_schema"."tables"(13102, PerObject(1)),
    |sources| tables(sources), |(database, schema, name, stored)| {
        "table_catalog" "name" = database;
        "table_schema" "name" by SchemaName = schema;
        "table_name" "name" by Name = name;
        "table_type" "varchar" = match schema {
            _ if !stored && system_schema(schema).is_none() => "VIEW",
            crate::parse::ddl::TEMPORARY_SCHEMA => "LOCAL TEMPORARY",
            _ if kind_of(schema) == "v" => "VIEW",
            _ => "BASE TABLE",
        };
        "self_referencing_column_name" "name" = Value::Null;
        "reference_generation" "varchar" = Value::Null;
        "user_defined_type_catalog" "name" = type_of_table(sources, schema, name).map(|_| database);
        "user_defined_type_schema" "name" = type_of_table(sources, schema, name).map(|shape| &*shape.schema.name);
        "user_defined_type_name" "name" = type_of_table(sources, schema, name).map(|shape| shape.name.as_str());
        "is_insertable_into" "varchar" = yes(writable(sources, schema, name, None).insert);
        "is_typed" "varchar" = yes(type_of_table(sources, schema, name).is_some());
        "commit_action" "varchar" = Value::Null;
    }
}

/// A row of `columns`.
struct ColumnRow<'a> {
    database: &'a str,
    schema: &'a str,
    table: &'a str,
    number: i32,
    name: &'a str,
    ty: Type,
    domain: Option<&'a Table>,
    collation: Option<(&'a str, &'a str)>,
    not_null: bool,
    default: Option<String>,
    generated: Option<Generated>,
    identity: Option<&'a Sequence>,
}

fn columns<'a>(sources: &'a TableContext<'_>) -> Vec<ColumnRow<'a>> {
    let mut found: Vec<ColumnRow<'a>> = Vec::new();
    for table in standard_tables(sources) {
        found.extend(table.columns.iter().filter(|it| sources.shows_column(table, it.id)).map(|column| ColumnRow {
            database: sources.database,
            schema: &table.schema.name,
            table: &table.name,
            number: column.number().into(),
            name: &column.name,
            ty: column.ty.clone(),
            domain: column.domain.and_then(|id| sources.catalog.object(id)?.shape()),
            collation: column_collation(sources, column),
            not_null: column.not_null,
            default: sources.default_of(table, column),
            generated: column.generated,
            identity:
                sources.catalog.sequence_of(table, column).filter(|_| column.is_identity()).map(|sequence| &**sequence),
        }));
    }
    for table in sources.system_tables() {
        found.extend((1..).zip(table.columns()).map(|(number, (name, ty))| ColumnRow {
            database: sources.database,
            schema: table.schema,
            table: table.name,
            number,
            name,
            ty,
            domain: None,
            collation: None,
            not_null: false,
            default: None,
            generated: None,
            identity: None,
        }));
    }
    found
}

/// The columns that name a type.
pub(super) struct TypeColumns<'a> {
    pub data_type: String,
    pub udt_schema: &'a str,
}

impl<'a> TypeColumns<'a> {
    pub fn of(sources: &TableContext<'a>, ty: &Type) -> TypeColumns<'a> {
        let defined = sources.catalog.type_by_oid(ty.oid());
        let data_type = match defined {
            _ if ty.element().is_some() => "ARRAY".to_owned(),
            Some(_) => "USER-DEFINED".to_owned(),
            None => ty.plain_name(),
        };
        TypeColumns { data_type, udt_schema: defined.map_or("pg_catalog", |found| found.schema_name()) }
    }
}

/// Precision, its radix, and scale of a number.
pub(super) fn precision(ty: &Type) -> (Option<i32>, Option<i32>, Option<i32>) {
    match ty {
        Type::Int16 => (Some(16), Some(2), Some(0)),
        Type::Int32 => (Some(32), Some(2), Some(0)),
        Type::Int64 => (Some(64), Some(2), Some(0)),
        Type::Float4 => (Some(24), Some(2), None),
        Type::Float8 => (Some(53), Some(2), None),
        Type::Numeric(Some((precision, scale))) => (Some(i32::from(*precision)), Some(10), Some(i32::from(*scale))),
        Type::Numeric(None) => (None, Some(10), None),
        _ => (None, None, None),
    }
}

/// Most characters, and most bytes, of a string.
pub(super) fn lengths(ty: &Type) -> (Option<i32>, Option<i32>) {
    match ty {
        Type::Char(Some(length)) | Type::Varchar(Some(length)) => {
            let length = i32::try_from(*length).ok();
            (length, length.and_then(|length| length.checked_mul(4)))
        }
        Type::Extended(Extended::Bit | Extended::VarBit, bits) => (bits.and_then(|it| i32::try_from(it).ok()), None),
        Type::Text | Type::Char(None) | Type::Varchar(None) => (None, Some(1 << 30)),
        _ => (None, None),
    }
}

pub(super) fn digits_of_seconds(ty: &Type) -> Option<i32> {
    match ty {
        Type::Date => Some(0),
        Type::Time(digits) | Type::Timestamp(digits) | Type::TimestampTz(digits) => Some(digits.map_or(6, i32::from)),
        Type::Interval(modifier) => Some(modifier.digits.unwrap_or(6).into()),
        Type::Extended(Extended::TimeTz, digits) => Some(digits.map_or(6, u32::cast_signed)),
        _ => None,
    }
}

/// The fields that an interval is restricted to, such as `DAY TO SECOND(3)`.
pub(super) fn interval_type(ty: &Type) -> Option<String> {
    let Type::Interval(modifier) = ty else { return None };
    modifier.fields.map(|_| modifier.to_string().trim_start().to_uppercase())
}

system_table! {
    COLUMNS = "information_schema"."columns"(13103, PerObject(6)), |sources| columns(sources), |column| {
        "table_catalog" "name" = column.database;
        "table_schema" "name" by SchemaName = column.schema;
        "table_name" "name" by OwnerName = column.table;
        "column_name" "name" = column.name;
        "ordinal_position" "int4" = column.number;
        "column_default" "varchar" = column.default.as_deref().filter(|_| column.generated.is_none());
        "is_nullable" "varchar" = yes(!column.not_null && !column.domain.is_some_and(|it| it.columns[0].not_null));
        "data_type" "varchar" = TypeColumns::of(sources, &column.ty).data_type;
        "character_maximum_length" "int4" = lengths(&column.ty).0;
        "character_octet_length" "int4" = lengths(&column.ty).1;
        "numeric_precision" "int4" = precision(&column.ty).0;
        "numeric_precision_radix" "int4" = precision(&column.ty).1;
        "numeric_scale" "int4" = precision(&column.ty).2;
        "datetime_precision" "int4" = digits_of_seconds(&column.ty);
        "interval_type" "varchar" = interval_type(&column.ty);
        "interval_precision" "int4" = Value::Null;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = column.collation.map(|_| column.database);
        "collation_schema" "name" = column.collation.map(|(schema, _)| schema);
        "collation_name" "name" = column.collation.map(|(_, name)| name);
        "domain_catalog" "name" = column.domain.map(|_| column.database);
        "domain_schema" "name" = column.domain.map(|domain| &*domain.schema.name);
        "domain_name" "name" = column.domain.map(|domain| domain.name.as_str());
        "udt_catalog" "name" = column.database;
        "udt_schema" "name" = TypeColumns::of(sources, &column.ty).udt_schema;
        "udt_name" "name" = column.ty.internal_name();
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = column.number.to_string();
        "is_self_referencing" "varchar" = "NO";
        "is_identity" "varchar" = yes(column.identity.is_some());
        "identity_generation" "varchar" = column.identity
            .map(|_| if column.generated == Some(Generated::IdentityAlways) { "ALWAYS" } else { "BY DEFAULT" });
        "identity_start" "varchar" = column.identity.map(|sequence| sequence.start.to_string());
        "identity_increment" "varchar" = column.identity.map(|sequence| sequence.params.increment.to_string());
        "identity_maximum" "varchar" = column.identity.map(|sequence| sequence.params.max.to_string());
        "identity_minimum" "varchar" = column.identity.map(|sequence| sequence.params.min.to_string());
        "identity_cycle" "varchar" = yes(column.identity.is_some_and(|sequence| sequence.params.cycle));
        "is_generated" "varchar" = if column.generated == Some(Generated::Stored) { "ALWAYS" } else { "NEVER" };
        "generation_expression" "varchar" = column.default.as_deref().filter(|_| column.generated.is_some());
        "is_updatable" "varchar" = yes(writable(sources, column.schema, column.table, Some(column.name)).update);
        "formatted_type" "text" = column.ty.to_string();
    }
}
