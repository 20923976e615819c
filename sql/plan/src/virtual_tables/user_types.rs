//! Enums, domains and extensions: `pg_enum`, `information_schema.domains`, `pg_extension` and related tables.

use super::information_schema::{
    TypeColumns, column_collation, digits_of_seconds, interval_type, lengths, precision, yes,
};
use super::{Definition, TableContext, system_table};
use crate::catalog::{
    AVAILABLE_EXTENSIONS, Column, Extension, LabelEntry, PLPGSQL, Table, TypeDefinition, TypeKind, oids,
};
use crate::parse::privileges::ObjectKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] =
    &[&ENUM, &DOMAINS, &DOMAIN_CONSTRAINTS, &COMPOSITE_TYPES, &EXTENSION, &AVAILABLE, &AVAILABLE_VERSIONS];

/// The OID of the extension `plpgsql`, unless the catalog has a row for it.
pub(super) const PLPGSQL_OID: u32 = 13_496;

/// The labels with the ids of their enums, in the order of their OIDs.
fn labels<'a>(sources: &TableContext<'a>) -> Vec<(u32, &'a LabelEntry)> {
    let mut found = Vec::new();
    for definition in sources.type_definitions() {
        if let TypeKind::Enum(labels) = &definition.kind {
            found.extend(labels.iter().map(|entry| (definition.shape.id, entry)));
        }
    }
    found.sort_by_key(|(id, entry)| (*id, entry.number));
    found
}

system_table! {
    ENUM = "pg_catalog"."pg_enum"(3501, PerObject(1)), |sources| labels(sources), |(id, entry)| {
        "oid" "oid" = Value::Oid(entry.oid(id));
        "enumtypid" "oid" by OwnerOid = Value::Oid(id);
        "enumsortorder" "float4" = entry.sort_order;
        "enumlabel" "name" = entry.label.name.as_str();
    }
}

fn shown_types<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = &'a TypeDefinition> {
    sources.type_definitions().map(|it| &**it).filter(|it| sources.shows(&it.shape.acl, ObjectKind::Type))
}

fn domains<'a>(sources: &'a TableContext<'_>) -> impl Iterator<Item = (&'a Table, &'a Column)> {
    shown_types(sources).filter_map(|definition| Some((&definition.shape, definition.domain_value()?)))
}

system_table! {
    DOMAINS = "information_schema"."domains"(13012),
    |sources| domains(sources).map(|(domain, value)| (domain, value, TypeColumns::of(sources, &value.ty))),
    |(domain, value, base)| {
        "domain_catalog" "name" = sources.database;
        "domain_schema" "name" = &*domain.schema.name;
        "domain_name" "name" = domain.name.as_str();
        "data_type" "varchar" = base.data_type;
        "character_maximum_length" "int4" = lengths(&value.ty).0;
        "character_octet_length" "int4" = lengths(&value.ty).1;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = column_collation(sources, value).map(|_| sources.database);
        "collation_schema" "name" = column_collation(sources, value).map(|(schema, _)| schema);
        "collation_name" "name" = column_collation(sources, value).map(|(_, name)| name);
        "numeric_precision" "int4" = precision(&value.ty).0;
        "numeric_precision_radix" "int4" = precision(&value.ty).1;
        "numeric_scale" "int4" = precision(&value.ty).2;
        "datetime_precision" "int4" = digits_of_seconds(&value.ty);
        "interval_type" "varchar" = interval_type(&value.ty);
        "interval_precision" "int4" = Value::Null;
        "domain_default" "varchar" = sources.default_of(domain, value);
        "udt_catalog" "name" = sources.database;
        "udt_schema" "name" = base.udt_schema;
        "udt_name" "name" = value.ty.internal_name();
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = "1";
    }
}

system_table! {
    DOMAIN_CONSTRAINTS = "information_schema"."domain_constraints"(13190),
    |sources| domains(sources).flat_map(|(domain, _)| domain.checks.iter().map(move |check| (domain, check))),
    |(domain, check)| {
        "constraint_catalog" "name" = sources.database;
        "constraint_schema" "name" = &*domain.schema.name;
        "constraint_name" "name" = check.name.as_str();
        "domain_catalog" "name" = sources.database;
        "domain_schema" "name" = &*domain.schema.name;
        "domain_name" "name" = domain.name.as_str();
        "is_deferrable" "varchar" = yes(false);
        "initially_deferred" "varchar" = yes(false);
    }
}

system_table! {
    COMPOSITE_TYPES = "information_schema"."user_defined_types"(13017),
    |sources| shown_types(sources).filter(|it| it.kind == TypeKind::Composite).map(|it| &it.shape),
    |shape| {
        "user_defined_type_catalog" "name" = sources.database;
        "user_defined_type_schema" "name" = &*shape.schema.name;
        "user_defined_type_name" "name" = shape.name.as_str();
        "user_defined_type_category" "varchar" = "STRUCTURED";
        "is_instantiable" "varchar" = yes(true);
        "is_final" "varchar" = Value::Null;
        "ordering_form" "varchar" = Value::Null;
        "ordering_category" "varchar" = Value::Null;
        "ordering_routine_catalog" "name" = Value::Null;
        "ordering_routine_schema" "name" = Value::Null;
        "ordering_routine_name" "name" = Value::Null;
        "reference_type" "varchar" = Value::Null;
        "data_type" "varchar" = Value::Null;
        "character_maximum_length" "int4" = Value::Null;
        "character_octet_length" "int4" = Value::Null;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = Value::Null;
        "collation_schema" "name" = Value::Null;
        "collation_name" "name" = Value::Null;
        "numeric_precision" "int4" = Value::Null;
        "numeric_precision_radix" "int4" = Value::Null;
        "numeric_scale" "int4" = Value::Null;
        "datetime_precision" "int4" = Value::Null;
        "interval_type" "varchar" = Value::Null;
        "interval_precision" "int4" = Value::Null;
        "source_dtd_identifier" "name" = Value::Null;
        "ref_dtd_identifier" "name" = Value::Null;
    }
}

/// PL/pgSQL is always there. Its OID is that of a built-in object, so dumps leave it out.
fn installed_extensions(sources: &TableContext<'_>) -> Vec<Extension> {
    let (acl, comments) = Default::default();
    let built_in = Extension { id: PLPGSQL_OID, name: PLPGSQL.to_owned(), schema: None, acl, comments };
    let built_in = sources.catalog.extension(PLPGSQL).is_none().then_some(built_in);
    built_in.into_iter().chain(sources.catalog.extensions().map(|extension| Extension::clone(extension))).collect()
}

system_table! {
    EXTENSION = "pg_catalog"."pg_extension"(3079), |sources| installed_extensions(sources), |extension| {
        "oid" "oid" = Value::Oid(extension.id);
        "extname" "name" = extension.name.as_str();
        "extowner" "oid" = Value::Oid(sources.owner(Some(&extension.acl)).0);
        "extnamespace" "oid" = Value::Oid(extension.schema.as_ref().map_or(oids::PG_CATALOG, |schema| schema.oid()));
        "extrelocatable" "bool" = extension.name != PLPGSQL;
        "extversion" "text" = Extension::available(&extension.name).map(|available| available.version);
        "extconfig" "oid[]" = Value::Null;
        "extcondition" "text[]" = Value::Null;
    }
}

system_table! {
    AVAILABLE = "pg_catalog"."pg_available_extensions"(12081), |sources| AVAILABLE_EXTENSIONS, |extension| {
        "name" "name" = extension.name;
        "default_version" "text" = extension.version;
        "installed_version" "text" = sources.catalog.extension(extension.name).map(|_| extension.version);
        "comment" "text" = extension.comment;
    }
}

system_table! {
    AVAILABLE_VERSIONS = "pg_catalog"."pg_available_extension_versions"(12085),
    |sources| AVAILABLE_EXTENSIONS,
    |extension| {
        "name" "name" = extension.name;
        "version" "text" = extension.version;
        "installed" "bool" = sources.catalog.extension(extension.name).is_some();
        "superuser" "bool" = true;
        "trusted" "bool" = true;
        "relocatable" "bool" = extension.name != PLPGSQL;
        "schema" "name" = (extension.name == PLPGSQL).then_some("pg_catalog");
        "requires" "name[]" = Value::Null;
        "comment" "text" = extension.comment;
    }
}
