//! Schemas: the namespaces of relations.
//!
//! The *initial* schema is the `public` that every database starts with. It has no stored row until it gets a property
//! that feature level 2 cannot store. The system schemas are not catalog objects.

use std::sync::Arc;

use super::{Acl, Comments, Part, oids};
use crate::error::{Error, SqlState};
use crate::keywords::quote_ident;
use crate::parse::privileges::ObjectKind;

/// The name of the schema that a database starts with.
pub const PUBLIC: &str = "public";

/// The OIDs and names of the schemas that hold the system tables.
pub const SYSTEM_SCHEMAS: [(u32, &str); 2] =
    [(oids::PG_CATALOG, "pg_catalog"), (oids::INFORMATION_SCHEMA, "information_schema")];

/// A schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    pub id: u32,
    pub name: Arc<str>,
    pub acl: Acl,
    /// ALTER DEFAULT PRIVILEGES IN SCHEMA: added to the database's defaults, per kind and owner.
    pub defaults: Vec<(ObjectKind, Acl)>,
    pub comments: Comments,
}

/// The schema of a relation.
///
/// Each relation stores the schema's name, so that renaming a schema changes the rows of its relations. Statements that
/// a gateway planned with the old name then fail their comparison of those rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaName {
    pub id: u32,
    pub name: Arc<str>,
}

impl Default for SchemaName {
    fn default() -> SchemaName {
        SchemaName { id: Schema::INITIAL, name: PUBLIC.into() }
    }
}

impl SchemaName {
    pub fn oid(&self) -> u32 {
        if self.id == Schema::INITIAL { oids::PUBLIC } else { self.id }
    }
}

impl Schema {
    /// The id of the initial schema. Its OID cannot serve, because a table of an earlier release may have that id.
    pub const INITIAL: u32 = 2;

    /// The initial schema while it has no row.
    pub fn implicit(acl: Acl) -> Schema {
        let comments = [(Part::Whole, "standard public schema".to_owned())].into();
        Schema { id: Schema::INITIAL, name: PUBLIC.into(), acl, defaults: Vec::new(), comments }
    }

    /// The value that its relations store.
    pub fn reference(&self) -> SchemaName {
        SchemaName { id: self.id, name: self.name.clone() }
    }

    pub fn oid(&self) -> u32 {
        self.reference().oid()
    }
}

/// The OID of the system schema with this name.
pub fn system_schema(name: &str) -> Option<u32> {
    SYSTEM_SCHEMAS.into_iter().find_map(|(oid, known)| (known == name).then_some(oid))
}

/// 3F000.
pub fn undefined_schema(name: &str) -> Error {
    Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist"))
}

/// `schema.name`, quoted where needed.
pub fn qualified_name(schema: &str, name: &str) -> String {
    format!("{}.{}", quote_ident(schema), quote_ident(name))
}
