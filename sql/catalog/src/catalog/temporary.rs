//! Temporary objects as an overlay on the stored catalog.
//!
//! A session that has temporary objects plans and edits a *merged* catalog. An id alone tells the two kinds apart:
//! temporary objects, their parts and their storage take ids from [`IDS`], which the stored catalog never reaches.

use std::ops::Range;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::{Acl, Catalog, DatabaseAcl, Object, ObjectDescriptor, Schema, Sequence, Table, TypeDefinition};
use crate::error::Error;
use crate::parse::ddl::TEMPORARY_SCHEMA;
use crate::parse::privileges::Privileges;

/// The ids and storage ids of temporary objects. Every session counts on its own. The start is chosen so that the OIDs
/// of column defaults, which keep only the low 20 bits of a table's id, differ from those of stored tables.
pub const IDS: Range<u32> = 0x0808_0000..0x1000_0000;
/// The id and OID of the temporary schema.
pub const SCHEMA_ID: u32 = IDS.start;

/// The temporary objects of a session by id, their schema included.
pub type Overlay = RedBlackTreeMapSync<u32, Object>;

/// The temporary schema. The TEMPORARY privilege on the database decides who may create in it.
pub fn schema() -> Object {
    let (acl, name) = (Acl::granted_to_public(Privileges::USAGE | Privileges::CREATE), TEMPORARY_SCHEMA.into());
    Object::Schema(Arc::new(Schema { id: SCHEMA_ID, name, acl, defaults: Vec::new(), comments: Default::default() }))
}

impl Table {
    /// Whether it belongs to one session.
    pub fn is_temporary(&self) -> bool {
        self.schema.id == SCHEMA_ID
    }
}

impl Sequence {
    /// Whether it belongs to one session.
    pub fn is_temporary(&self) -> bool {
        self.schema.id == SCHEMA_ID
    }
}

impl Catalog {
    /// The session's temporary schema, once it has one.
    pub fn temporary_schema(&self) -> Option<&Arc<Schema>> {
        self.schema_by_id(SCHEMA_ID)
    }

    /// This stored catalog with a session's temporary objects.
    pub fn merged(&self, overlay: &Overlay) -> Catalog {
        let current = |object: &Object| {
            let mut descriptor = object.to_descriptor();
            // Another session may have changed a type, and cannot rewrite this session's objects.
            if let ObjectDescriptor::Table(shape) | ObjectDescriptor::Type(TypeDefinition { shape, .. }) =
                &mut descriptor
            {
                shape.refresh_types(self);
            }
            descriptor
        };
        self.refreshed(self.version(), &[], overlay.values().map(current))
    }

    /// Splits the edits that led from the merged catalog `before` to this one between `stored` and `overlay`. `stored`
    /// is replaced only if a stored object changed.
    ///
    /// # Errors
    /// 0A000 if the temporary schema changed, an object changed sides, or a stored object depends on a temporary one.
    pub fn split_edits(&self, before: &Catalog, stored: &mut Arc<Catalog>, overlay: &mut Overlay) -> Result<(), Error> {
        let mut written = Vec::new();
        for id in self.edited_since(before) {
            let (object, is_temporary) = (self.object(id), IDS.contains(&id));
            if id == SCHEMA_ID && object != before.object(id) {
                return Err(Error::unsupported("changing the temporary schema", "To empty it, use DISCARD TEMP."));
            }
            if object.and_then(Object::schema).is_some_and(|schema| (schema.id == SCHEMA_ID) != is_temporary) {
                return Err(cross_schema_move_error());
            }
            match object {
                Some(object) if is_temporary => overlay.insert_mut(id, object.clone()),
                None if is_temporary => drop(overlay.remove_mut(&id)),
                _ if id == DatabaseAcl::ID && self.acl() != stored.acl() => {
                    *stored = Arc::new(stored.with(ObjectDescriptor::Acl(self.acl().clone())));
                }
                // This also skips name rows and statistics, which follow from the objects.
                _ if object == stored.object(id) => {}
                _ if id == Schema::INITIAL && self.has_implicit_schema() => {}
                Some(object) => written.push(object),
                None => *stored = Arc::new(stored.without(id)),
            }
        }
        let mut edges = written.iter().flat_map(|object| self.dependencies(object));
        if edges.any(|edge| IDS.contains(&edge.referenced.object)) {
            let hint = "Other sessions cannot see temporary objects. Make both temporary, or both permanent.";
            return Err(Error::unsupported("a permanent object that depends on a temporary one", hint));
        }
        // The second pass records the dependencies on objects that the first pass added or renamed later.
        for object in written.iter().chain(&written) {
            *stored = Arc::new(stored.with(object.to_descriptor()));
        }
        Ok(())
    }
}

/// 0A000 for SET SCHEMA between the temporary schema and another.
pub fn cross_schema_move_error() -> Error {
    let message = "cannot move objects into or out of temporary schemas";
    Error::new(crate::error::SqlState::FEATURE_NOT_SUPPORTED, message)
}
