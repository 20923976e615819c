//! The `search_path` setting: the schemas in which a session looks up unqualified names.

use std::sync::Arc;

use super::{Catalog, Rights, Schema, system_schema};
use crate::error::Error;
use crate::parse::ddl::{TEMPORARY_SCHEMA, is_temporary_schema};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::parse::stored;

/// The setting, with the role that decides `$user` and which schemas may be used.
#[derive(Clone)]
pub struct SearchPath<'a> {
    pub setting: &'a str,
    pub rights: Arc<Rights>,
}

impl SearchPath<'_> {
    /// The names that the setting lists, each once, whether or not such schemas exist.
    fn listed(&self) -> Vec<String> {
        let mut names = Vec::new();
        for name in stored::identifiers(self.setting, ',') {
            let name = match name.as_str() {
                "$user" => self.rights.user.clone(),
                alias if is_temporary_schema(alias) => TEMPORARY_SCHEMA.to_owned(),
                _ => name,
            };
            if !name.is_empty() && !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Whether the setting itself gives `pg_catalog` a position.
    pub fn lists_built_ins(&self) -> bool {
        self.listed().iter().any(|name| name == "pg_catalog")
    }

    /// The names in search order. Unless the setting lists them, the temporary schema comes first, then `pg_catalog`.
    pub fn searched(&self, catalog: &Catalog) -> Vec<String> {
        let mut names = self.listed();
        if !names.iter().any(|name| name == "pg_catalog") {
            names.insert(0, "pg_catalog".to_owned());
        }
        if catalog.temporary_schema().is_some() && !names.iter().any(|name| name == TEMPORARY_SCHEMA) {
            names.insert(0, TEMPORARY_SCHEMA.to_owned());
        }
        names
    }

    /// Whether a relation with this qualifier is created as a temporary one.
    pub fn creates_temporary(&self, catalog: &Catalog, written: Option<&str>) -> bool {
        match written {
            Some(schema) => is_temporary_schema(schema),
            None => {
                let first =
                    self.listed().into_iter().find(|name| name == TEMPORARY_SCHEMA || self.finds(catalog, name));
                first.is_some_and(|name| name == TEMPORARY_SCHEMA)
            }
        }
    }

    /// Whether a schema exists and may be used.
    fn finds(&self, catalog: &Catalog, name: &str) -> bool {
        system_schema(name).is_some() || catalog.schema(name).is_some_and(|schema| self.may_use(schema))
    }

    /// Whether the role has USAGE on a schema. The search skips the others.
    pub fn may_use(&self, schema: &Schema) -> bool {
        self.rights.has_on_schema(&schema.acl, Privileges::USAGE)
    }

    /// 42501 if a name is qualified with a schema on which the role lacks USAGE.
    pub fn require_usage(&self, catalog: &Catalog, schema: Option<&str>) -> Result<(), Error> {
        match schema.and_then(|name| catalog.schema(name)) {
            Some(schema) if !self.may_use(schema) => Err(Rights::permission_error(ObjectKind::Schema, &schema.name)),
            _ => Ok(()),
        }
    }

    /// `current_schemas(with_implicit)`. New objects go into the first of those that are not implicit.
    pub fn effective(&self, catalog: &Catalog, with_implicit: bool) -> Vec<String> {
        let mut names = if with_implicit { self.searched(catalog) } else { self.listed() };
        names.retain(|name| self.finds(catalog, name));
        names
    }
}
