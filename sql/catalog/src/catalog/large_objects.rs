//! The internal tables that hold large objects.
//!
//! They are ordinary tables in a reserved schema, so transactions, backups and slot moves need no code for them. The
//! first large object of a database creates them. The system catalogs omit them, and only superusers may name them.

use std::sync::Arc;

use super::acl::AclExtension;
use super::{Acl, Address, Catalog, Object, Part, Table};
use crate::error::Error;
use crate::value::Value;

/// The reserved schema.
pub const SCHEMA: &str = "pg_large_objects";
/// The table with one row for each large object. Its first columns are the OID and the [privileges](encode_acl).
pub const OBJECTS: &str = "objects";
/// The table with the columns of `pg_largeobject`.
pub const PAGES: &str = "pages";
/// The OID of `pg_largeobject`, which identifies large objects in `pg_description`.
pub const CLASS: u32 = 2613;

/// The owner and the privileges of a large object, as a stored value.
pub fn encode_acl(acl: &Acl) -> Value {
    Value::Bytes(postcard::to_vec(&(acl, acl.extension())).expect("names and numbers always serialize").into())
}

/// The reverse of [`encode_acl`]. Errors: XX001.
pub fn decode_acl(value: &Value) -> Result<Acl, Error> {
    let damaged = || Error::corrupted("the privileges of a large object are damaged");
    let Value::Bytes(bytes) = value else { return Err(damaged()) };
    let (mut acl, extension): (Acl, AclExtension) = postcard::from_bytes(bytes).map_err(|_| damaged())?;
    acl.extend(extension);
    Ok(acl)
}

impl Table {
    /// Whether it holds large objects.
    pub fn is_internal(&self) -> bool {
        *self.schema.name == *SCHEMA
    }
}

impl Object {
    /// Whether it is the schema of large objects, or one of its tables.
    pub fn is_internal(&self) -> bool {
        match self {
            Object::Schema(schema) => *schema.name == *SCHEMA,
            Object::Table(table) => table.is_internal(),
            _ => false,
        }
    }
}

impl Catalog {
    /// The table that has the rows of the system table with this name; `None` until there is a large object.
    pub fn large_object_table(&self, system_table: &str) -> Option<&Arc<Table>> {
        match system_table {
            "pg_largeobject" => self.table(SCHEMA, PAGES),
            "pg_largeobject_metadata" => self.table(SCHEMA, OBJECTS),
            _ => None,
        }
    }

    /// The address of a large object's comment.
    pub fn large_object_address(&self, oid: u32) -> Option<Address> {
        Some(Address { object: self.schema(SCHEMA)?.id, part: Part::LargeObject(oid) })
    }
}
