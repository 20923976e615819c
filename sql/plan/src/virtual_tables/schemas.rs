//! Schemas: `pg_namespace` and `information_schema.schemata`.

use super::{Definition, Sources, system_table};
use crate::catalog::{Acl, DatabaseAcl, Object, SYSTEM_SCHEMAS, Schema};
use crate::parse::privileges::ObjectKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&NAMESPACE, &SCHEMATA];

/// The OID and name of each schema, with its privileges unless they are as in a new database.
fn schemas<'a>(sources: &Sources<'a>) -> Vec<(u32, &'a str, Option<&'a Acl>)> {
    let initial = DatabaseAcl::default().schema;
    let as_schema = |object: &'a Object| if let Object::Schema(schema) = object { Some(schema) } else { None };
    let selected: Vec<_> = match sources.selection {
        Some(_) => sources.objects().filter_map(as_schema).collect(),
        None => sources.catalog.schemas().collect(),
    };
    let stored = selected.into_iter().map(|schema| {
        (schema.oid(), &*schema.name, Some(&schema.acl).filter(|acl| schema.id != Schema::INITIAL || **acl != initial))
    });
    let mut all: Vec<_> = SYSTEM_SCHEMAS.into_iter().map(|(oid, name)| (oid, name, None)).chain(stored).collect();
    all.sort_by_key(|(oid, ..)| *oid);
    all
}

system_table! {
    NAMESPACE = "pg_catalog"."pg_namespace"(2615, PerSchema), |sources| schemas(sources), |(oid, name, acl)| {
        "oid" "oid" by Oid = Value::Oid(oid);
        "nspname" "name" by OwnSchemaName = name;
        "nspowner" "oid" = Value::Oid(sources.owner(acl).0);
        "nspacl" "text[]" = sources.acl_items(acl, Ok(ObjectKind::Schema));
    }
}

system_table! {
    SCHEMATA = "information_schema"."schemata"(13101, PerSchema), |sources| schemas(sources), |(_, name, acl)| {
        "catalog_name" "name" = sources.database;
        "schema_name" "name" by OwnSchemaName = name;
        "schema_owner" "name" = sources.owner(acl).1;
        "default_character_set_catalog" "name" = Value::Null;
        "default_character_set_schema" "name" = Value::Null;
        "default_character_set_name" "name" = Value::Null;
        "sql_path" "varchar" = Value::Null;
    }
}
