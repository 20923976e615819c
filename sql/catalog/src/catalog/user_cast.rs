//! User-defined casts. A cast has no name, schema or owner, and is identified by the OIDs of its two types.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Acl, Catalog, Comments, Object, SignatureType};
use crate::parse::ddl::CastScope;

/// A cast that CREATE CAST has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCast {
    pub id: u32,
    /// Always empty.
    pub acl: Acl,
    pub comments: Comments,
    pub definition: CastDefinition,
}

/// Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CastDefinition {
    pub source: SignatureType,
    pub target: SignatureType,
    /// The id of a routine; `None` if the target type reads the value's text.
    pub function: Option<u32>,
    pub scope: CastScope,
}

impl UserCast {
    /// The OIDs of the source and the target type.
    pub fn types(&self) -> (u32, u32) {
        (self.definition.source.oid(), self.definition.target.oid())
    }
}

impl Catalog {
    /// Whether any user-defined cast exists. Takes constant time.
    pub fn has_casts(&self) -> bool {
        !self.casts.is_empty()
    }

    /// A user-defined cast by its id.
    pub fn cast_by_id(&self, id: u32) -> Option<&Arc<UserCast>> {
        if let Object::Cast(cast) = self.object(id)? { Some(cast) } else { None }
    }

    /// The user-defined cast between the types with these OIDs.
    pub fn cast(&self, source: u32, target: u32) -> Option<&Arc<UserCast>> {
        self.cast_by_id(*self.casts.get(&(source, target))?)
    }

    /// The user-defined casts from the type with this OID.
    pub fn casts_from(&self, source: u32) -> impl Iterator<Item = &Arc<UserCast>> {
        self.casts.range((source, 0)..=(source, u32::MAX)).filter_map(|(_, id)| self.cast_by_id(*id))
    }

    /// All user-defined casts.
    pub fn casts(&self) -> impl Iterator<Item = &Arc<UserCast>> {
        self.casts.values().filter_map(|id| self.cast_by_id(*id))
    }
}
