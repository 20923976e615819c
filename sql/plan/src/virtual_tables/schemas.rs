//! Schemas: `pg_namespace` and `information_schema.schemata`.

use super::{Definition, TableContext, system_table};
use crate::catalog::{Acl, Object, SYSTEM_SCHEMAS, large_objects, oids};
use crate::parse::privileges::ObjectKind;
use crate::value::Value;

pub(super) const TABLES: &[&Definition] = &[&NAMESPACE, &SCHEMATA];

/// The OID and name of each schema, with its privileges unless it is the system's.
fn schemas<'a>(sources: &TableContext<'a>) -> Vec<(u32, &'a str, Option<&'a Acl>)> {
    let as_schema = |object: &'a Object| if let Object::Schema(schema) = object { Some(schema) } else { None };
    let selected: Vec<_> = match sources.selection {
        Some(_) => sources.objects().filter_map(as_schema).collect(),
        None => sources.catalog.schemas().filter(|schema| *schema.name != *large_objects::SCHEMA).collect(),
    };
    let stored = selected.into_iter().map(|schema| (schema.oid(), &*schema.name, Some(&schema.acl)));
    let mut all: Vec<_> = SYSTEM_SCHEMAS.into_iter().map(|(oid, name)| (oid, name, None)).chain(stored).collect();
    all.sort_by_key(|(oid, ..)| *oid);
    all
}

/// The OID and name of a schema's owner. The initial schema follows the database's owner until it gets another.
fn owner<'a>(sources: &'a TableContext<'_>, oid: u32, acl: Option<&Acl>) -> (u32, &'a str) {
    if oid == oids::PUBLIC && acl.is_some_and(|acl| acl.owner == sources.catalog.acl().database.owner) {
        return (oids::DATABASE_OWNER, oids::DATABASE_OWNER_NAME);
    }
    sources.owner(acl)
}

fn privileges(sources: &TableContext<'_>, oid: u32, acl: Option<&Acl>) -> Value {
    match acl {
        Some(acl) if oid == oids::PUBLIC => {
            TableContext::explicit_acl_items(acl, owner(sources, oid, Some(acl)).1, ObjectKind::Schema)
        }
        _ => sources.acl_items(acl, Ok(ObjectKind::Schema)),
    }
}

system_table! {
    NAMESPACE = "pg_catalog"."pg_namespace"(2615, PerSchema), |sources| schemas(sources), |(oid, name, acl)| {
        "oid" "oid" by Oid = Value::Oid(oid);
        "nspname" "name" by OwnSchemaName = name;
        "nspowner" "oid" = Value::Oid(owner(sources, oid, acl).0);
        "nspacl" "text[]" = privileges(sources, oid, acl);
    }
}

system_table! {
    SCHEMATA = "information_schema"."schemata"(13101, PerSchema),
    |sources| schemas(sources).into_iter()
        .filter(|(.., acl)| acl.is_none_or(|it| sources.shows(it, ObjectKind::Schema))),
    |(oid, name, acl)| {
        "catalog_name" "name" = sources.database;
        "schema_name" "name" by OwnSchemaName = name;
        "schema_owner" "name" = owner(sources, oid, acl).1;
        "default_character_set_catalog" "name" = Value::Null;
        "default_character_set_schema" "name" = Value::Null;
        "default_character_set_name" "name" = Value::Null;
        "sql_path" "varchar" = Value::Null;
    }
}
