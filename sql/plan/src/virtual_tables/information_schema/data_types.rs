//! The attributes of composite types, and the views that list the type of every column, domain and parameter.

use super::{TypeColumns, column_collation, digits_of_seconds, interval_type, lengths, precision, specific_name};
use super::{standard_tables, yes};
use crate::catalog::{Column, SignatureType, Table, TypeKind};
use crate::parse::ddl::RoutineKind;
use crate::parse::privileges::ObjectKind;
use crate::types::Type;
use crate::value::Value;
use crate::virtual_tables::routines::routines;
use crate::virtual_tables::{Definition, TableContext, system_table};

pub(in crate::virtual_tables) const TABLES: &[&Definition] = &[&ATTRIBUTES, &DATA_TYPES, &ELEMENT_TYPES];

fn shapes<'a>(sources: &'a TableContext<'_>, kind: TypeKind) -> impl Iterator<Item = (&'a Table, &'a Column)> {
    let all = sources.type_definitions().filter(move |it| it.kind == kind).map(|it| &it.shape);
    let shown = all.filter(|shape| sources.shows(&shape.acl, ObjectKind::Type));
    shown.flat_map(|shape| shape.columns.iter().map(move |column| (shape, column)))
}

/// Unlike a column of a table, an attribute names its domain as its type.
fn attribute_domain<'a>(sources: &TableContext<'a>, attribute: &Column) -> Option<&'a Table> {
    Some(&sources.catalog.type_definition(attribute.domain?)?.shape)
}

/// A place where a type is declared.
struct Declaration<'a> {
    schema: &'a str,
    name: String,
    kind: &'static str,
    /// The number of the column or parameter; 0 for a result.
    number: i32,
    /// The type of the elements, if it is declared as an array.
    element: Option<Type>,
    collation: Option<(&'a str, &'a str)>,
}

fn declarations<'a>(sources: &'a TableContext<'_>) -> Vec<Declaration<'a>> {
    let columns = standard_tables(sources).flat_map(|table| table.columns.iter().map(move |it| (&**table, it)));
    let columns = columns.filter(|(table, column)| sources.shows_column(table, column.id)).map(|it| (it, "TABLE"));
    let attributes = shapes(sources, TypeKind::Composite).map(|it| (it, "USER-DEFINED TYPE"));
    let domains = shapes(sources, TypeKind::Domain).map(|it| (it, "DOMAIN"));
    let mut found =
        Vec::from_iter(attributes.chain(columns).chain(domains).map(|((shape, column), kind)| Declaration {
            schema: &shape.schema.name,
            name: shape.name.clone(),
            kind,
            number: column.number().into(),
            element: column.ty.element().filter(|_| column.domain.is_none()).cloned(),
            collation: column_collation(sources, column),
        }));
    for routine in routines(sources).filter(|it| sources.shows(&it.acl, ObjectKind::Function)) {
        let result = (routine.kind != RoutineKind::Procedure).then_some((0, &routine.result));
        let element = |ty: &SignatureType| ty.resolved(sources.catalog)?.0.element().cloned();
        found.extend((1..).zip(routine.parameters.iter().map(|it| &it.ty)).chain(result).map(|(number, ty)| {
            Declaration {
                schema: &routine.schema.name,
                name: specific_name(routine),
                kind: "ROUTINE",
                number,
                element: element(ty),
                collation: None,
            }
        }));
    }
    found
}

system_table! {
    ATTRIBUTES = "information_schema"."attributes"(13245),
    |sources| shapes(sources, TypeKind::Composite).map(|(shape, it)| (shape, it, attribute_domain(sources, it))),
    |(shape, attribute, domain)| {
        "udt_catalog" "name" = sources.database;
        "udt_schema" "name" = &*shape.schema.name;
        "udt_name" "name" = shape.name.as_str();
        "attribute_name" "name" = attribute.name.as_str();
        "ordinal_position" "int4" = i32::from(attribute.number());
        "attribute_default" "varchar" = Value::Null;
        "is_nullable" "varchar" = yes(!domain.is_some_and(|it| it.columns[0].not_null));
        "data_type" "varchar" =
            domain.map_or_else(|| TypeColumns::of(sources, &attribute.ty).data_type, |_| "USER-DEFINED".to_owned());
        "character_maximum_length" "int4" = lengths(&attribute.ty).0;
        "character_octet_length" "int4" = lengths(&attribute.ty).1;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = column_collation(sources, attribute).map(|_| sources.database);
        "collation_schema" "name" = column_collation(sources, attribute).map(|(schema, _)| schema);
        "collation_name" "name" = column_collation(sources, attribute).map(|(_, name)| name);
        "numeric_precision" "int4" = precision(&attribute.ty).0;
        "numeric_precision_radix" "int4" = precision(&attribute.ty).1;
        "numeric_scale" "int4" = precision(&attribute.ty).2;
        "datetime_precision" "int4" = digits_of_seconds(&attribute.ty);
        "interval_type" "varchar" = interval_type(&attribute.ty);
        "interval_precision" "int4" = Value::Null;
        "attribute_udt_catalog" "name" = sources.database;
        "attribute_udt_schema" "name" =
            domain.map_or_else(|| TypeColumns::of(sources, &attribute.ty).udt_schema, |it| &*it.schema.name);
        "attribute_udt_name" "name" = domain.map_or_else(|| attribute.ty.internal_name(), |it| it.name.clone());
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = attribute.number().to_string();
        "is_derived_reference_attribute" "varchar" = yes(false);
    }
}

system_table! {
    DATA_TYPES = "information_schema"."data_type_privileges"(13488, PerObject(6)),
    |sources| declarations(sources),
    |declared| {
        "object_catalog" "name" = sources.database;
        "object_schema" "name" = declared.schema;
        "object_name" "name" = declared.name;
        "object_type" "varchar" = declared.kind;
        "dtd_identifier" "name" = declared.number.to_string();
    }
}

system_table! {
    ELEMENT_TYPES = "information_schema"."element_types"(13013),
    |sources| declarations(sources).into_iter().filter_map(|mut it| Some((it.element.take()?, it))),
    |(element, declared)| {
        "object_catalog" "name" = sources.database;
        "object_schema" "name" = declared.schema;
        "object_name" "name" = declared.name;
        "object_type" "varchar" = declared.kind;
        "collection_type_identifier" "name" = declared.number.to_string();
        "data_type" "varchar" = TypeColumns::of(sources, &element).data_type;
        "character_maximum_length" "int4" = Value::Null;
        "character_octet_length" "int4" = Value::Null;
        "character_set_catalog" "name" = Value::Null;
        "character_set_schema" "name" = Value::Null;
        "character_set_name" "name" = Value::Null;
        "collation_catalog" "name" = declared.collation.map(|_| sources.database);
        "collation_schema" "name" = declared.collation.map(|(schema, _)| schema);
        "collation_name" "name" = declared.collation.map(|(_, name)| name);
        "numeric_precision" "int4" = Value::Null;
        "numeric_precision_radix" "int4" = Value::Null;
        "numeric_scale" "int4" = Value::Null;
        "datetime_precision" "int4" = Value::Null;
        "interval_type" "varchar" = Value::Null;
        "interval_precision" "int4" = Value::Null;
        "domain_default" "varchar" = Value::Null;
        "udt_catalog" "name" = sources.database;
        "udt_schema" "name" = TypeColumns::of(sources, &element).udt_schema;
        "udt_name" "name" = element.internal_name();
        "scope_catalog" "name" = Value::Null;
        "scope_schema" "name" = Value::Null;
        "scope_name" "name" = Value::Null;
        "maximum_cardinality" "int4" = Value::Null;
        "dtd_identifier" "name" = format!("a{}", declared.number);
    }
}
