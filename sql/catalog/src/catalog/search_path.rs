//! The `search_path` setting: the schemas in which a session looks up unqualified names.

use std::sync::Arc;

use super::{Catalog, Rights, Schema, system_schema};
use crate::error::Error;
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
            let name = if name == "$user" { self.rights.user.clone() } else { name };
            if !name.is_empty() && !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// The names in search order. `pg_catalog` comes first unless the setting lists it.
    pub fn searched(&self) -> Vec<String> {
        let mut names = self.listed();
        if !names.iter().any(|name| name == "pg_catalog") {
            names.insert(0, "pg_catalog".to_owned());
        }
        names
    }

    /// Whether the role has USAGE on a schema. The search skips the others.
    pub fn may_use(&self, schema: &Schema) -> bool {
        self.rights.has(&schema.acl, Privileges::USAGE, |_| false)
    }

    /// 42501 if a name is qualified with a schema on which the role lacks USAGE.
    pub fn require_usage(&self, catalog: &Catalog, schema: Option<&str>) -> Result<(), Error> {
        match schema.and_then(|name| catalog.schema(name)) {
            Some(schema) if !self.may_use(schema) => Err(Rights::refusal(ObjectKind::Schema, &schema.name)),
            _ => Ok(()),
        }
    }

    /// `current_schemas(with_implicit)`. New objects go into the first of those that are not implicit.
    pub fn effective(&self, catalog: &Catalog, with_implicit: bool) -> Vec<String> {
        let mut names = if with_implicit { self.searched() } else { self.listed() };
        names.retain(|name| {
            system_schema(name).is_some() || catalog.schema(name).is_some_and(|schema| self.may_use(schema))
        });
        names
    }
}
