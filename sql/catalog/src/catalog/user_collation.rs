//! User-defined collations, each of which is another name for an ICU collation.
//!
//! Their names are unique in the database, so stored text finds one whatever its schema is called now.

use std::sync::Arc;

use super::schema::qualified_name;
use super::{Acl, Address, Catalog, Comments, Object, SchemaName, SearchPath};
use crate::collation::{ICU_SUFFIX, undefined_collation};
use crate::error::Error;
use crate::keywords::quote_ident;
use crate::parse::{shown_collation, with_collations};

/// A collation that CREATE COLLATION has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCollation {
    pub id: u32,
    pub name: String,
    pub schema: SchemaName,
    pub acl: Acl,
    pub comments: Comments,
    /// The locale as it was written.
    pub locale: String,
    /// The same as a language tag.
    pub tag: String,
}

impl UserCollation {
    /// The name that columns and keys record.
    pub fn internal_name(&self) -> String {
        format!("{}#{}{ICU_SUFFIX}", self.name, self.tag)
    }
}

impl Catalog {
    /// A user-defined collation by its name.
    pub fn collation(&self, name: &str) -> Option<&Arc<UserCollation>> {
        let object = self.object(*self.collations.get(name)?)?;
        if let Object::Collation(collation) = object { Some(collation) } else { None }
    }

    /// All user-defined collations, in the order of their names.
    pub fn collations(&self) -> impl Iterator<Item = &Arc<UserCollation>> {
        self.collations.keys().filter_map(|name| self.collation(name))
    }

    /// The user-defined collation with this internal name.
    pub fn recorded_collation(&self, internal: &str) -> Option<&Arc<UserCollation>> {
        self.collation(shown_collation(internal)).filter(|collation| collation.internal_name() == internal)
    }

    /// The internal name for a name after COLLATE. An internal name stays as it is.
    ///
    /// # Errors
    /// 42704 for a name that only looks like an internal one.
    pub fn internal_collation(&self, name: &str) -> Result<String, Error> {
        match self.collation(name).or_else(|| self.recorded_collation(name)) {
            Some(collation) => Ok(collation.internal_name()),
            None if name.contains('#') => Err(undefined_collation(name)),
            None => Ok(name.to_owned()),
        }
    }

    /// The object that a column or key with this internal name of a collation depends on.
    pub(super) fn collation_address(&self, internal: Option<&str>) -> Option<Address> {
        self.recorded_collation(internal?).map(|collation| Address::whole(collation.id))
    }

    /// A printed definition in which each user-defined collation has its schema, unless that is on the search path.
    pub fn with_visible_collations(&self, text: String, path: &SearchPath<'_>) -> String {
        if self.collations.is_empty() {
            return text;
        }
        with_collations(&text, &|name| {
            let schema = &self.collation(name)?.schema.name;
            let is_visible = path.effective(self, true).iter().any(|searched| **searched == **schema);
            Some(if is_visible { quote_ident(name) } else { qualified_name(schema, name) })
        })
    }
}
