//! User-defined text search configurations and dictionaries.
//!
//! A configuration refers to dictionaries by OID. Built-in ones have OIDs below those of all catalog objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::schema::qualified_name;
use super::{Acl, Catalog, Comments, Object, SchemaName, SearchPath};
use crate::keywords::quote_ident;
use crate::parse::ddl::TextSearchKind;

/// The name of the extension `unaccent`, and of its function, dictionary and template.
pub const UNACCENT: &str = "unaccent";
/// The OID of the dictionary `unaccent`.
pub const UNACCENT_DICTIONARY: u32 = 15_902;

/// A configuration or a dictionary that a user has created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextSearchObject {
    pub id: u32,
    pub name: String,
    pub schema: SchemaName,
    pub acl: Acl,
    pub comments: Comments,
    pub definition: TextSearchDefinition,
}

/// For the number of a token type, the OIDs of the dictionaries to try, in order.
pub type TokenMapping = BTreeMap<u8, Vec<u32>>;

/// Stored in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextSearchDefinition {
    Configuration(TokenMapping),
    /// The names of the options are in lower case.
    Dictionary(DictionaryTemplate, Vec<(String, String)>),
}

/// The algorithm of a dictionary. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DictionaryTemplate {
    Simple,
    Snowball,
    Unaccent,
}

impl DictionaryTemplate {
    pub const ALL: [DictionaryTemplate; 3] = [Self::Simple, Self::Snowball, Self::Unaccent];

    pub fn name(self) -> &'static str {
        ["simple", "snowball", UNACCENT][self as usize]
    }

    /// `pg_ts_template.oid`
    pub fn oid(self) -> u32 {
        [3727, 13_150, 15_901][self as usize]
    }
}

impl TextSearchObject {
    pub fn kind(&self) -> TextSearchKind {
        if self.mapping().is_some() { TextSearchKind::Configuration } else { TextSearchKind::Dictionary }
    }

    /// Present for a configuration.
    pub fn mapping(&self) -> Option<&TokenMapping> {
        if let TextSearchDefinition::Configuration(mapping) = &self.definition { Some(mapping) } else { None }
    }

    /// The OIDs of the dictionaries of a configuration, with repetitions.
    pub fn dictionaries(&self) -> impl Iterator<Item = u32> {
        self.mapping().into_iter().flat_map(|mapping| mapping.values().flatten().copied())
    }

    pub(super) fn needs_unaccent(&self) -> bool {
        matches!(self.definition, TextSearchDefinition::Dictionary(DictionaryTemplate::Unaccent, _))
            || self.dictionaries().any(|oid| oid == UNACCENT_DICTIONARY)
    }

    /// The name that means it under every search path.
    pub fn qualified_name(&self) -> String {
        qualified_name(&self.schema.name, &self.name)
    }
}

impl Catalog {
    /// A user-defined configuration or dictionary by its id, which is its OID.
    pub fn text_search_object(&self, id: u32) -> Option<&Arc<TextSearchObject>> {
        if let Object::TextSearch(object) = self.object(id)? { Some(object) } else { None }
    }

    /// All user-defined configurations and dictionaries.
    pub fn text_search_objects(&self) -> impl Iterator<Item = &Arc<TextSearchObject>> {
        self.text_search.keys().filter_map(|(.., id)| self.text_search_object(*id))
    }

    /// The user-defined object of this kind and name in a schema.
    pub fn text_search_in(&self, kind: TextSearchKind, schema: &str, name: &str) -> Option<&Arc<TextSearchObject>> {
        let schema = self.schema(schema)?.id;
        let named = self.text_search.range((schema, name.to_owned(), 0)..=(schema, name.to_owned(), u32::MAX));
        named.filter_map(|((.., id), ())| self.text_search_object(*id)).find(|object| object.kind() == kind)
    }

    /// The first user-defined object of this kind and name on the search path.
    pub fn text_search_on_path(
        &self,
        kind: TextSearchKind,
        path: &SearchPath<'_>,
        name: &str,
    ) -> Option<&Arc<TextSearchObject>> {
        path.effective(self, false).iter().find_map(|schema| self.text_search_in(kind, schema, name))
    }

    /// The name of an object as the session would write it, unless a built-in object hides it.
    pub fn text_search_name(&self, path: &SearchPath<'_>, object: &TextSearchObject) -> String {
        let first = self.text_search_on_path(object.kind(), path, &object.name);
        if first.is_some_and(|first| first.id == object.id) {
            quote_ident(&object.name)
        } else {
            object.qualified_name()
        }
    }
}
