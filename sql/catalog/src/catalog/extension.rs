//! Extensions. Their code is built in; installing one only makes its names resolve in a database.

use std::sync::Arc;

use super::{Acl, Catalog, Comments, Object, SchemaName};
use crate::types::{Extended, Type};

/// An extension that can be installed.
#[derive(Clone, Copy, Debug)]
pub struct AvailableExtension {
    pub name: &'static str,
    pub version: &'static str,
    pub comment: &'static str,
    /// The beginnings of the names of its functions, except for overloads on its own type.
    functions: &'static [&'static str],
}

/// The extension that always lives in `pg_catalog`. It provides nothing, but schema dumps install it.
pub const PLPGSQL: &str = "plpgsql";

/// All extensions that can be installed.
pub const AVAILABLE_EXTENSIONS: [AvailableExtension; 8] = [
    AvailableExtension {
        name: "btree_gin",
        version: "1.3",
        comment: "support for indexing common datatypes in GIN",
        functions: &[],
    },
    AvailableExtension {
        name: "btree_gist",
        version: "1.7",
        comment: "support for indexing common datatypes in GiST",
        functions: &[],
    },
    AvailableExtension {
        name: "citext",
        version: "1.6",
        comment: "data type for case-insensitive character strings",
        functions: &["citext"],
    },
    AvailableExtension {
        name: "hstore",
        version: "1.8",
        comment: "data type for storing sets of (key, value) pairs",
        functions: &["hstore"],
    },
    AvailableExtension {
        name: "pg_trgm",
        version: "1.6",
        comment: "text similarity measurement and index searching based on trigrams",
        functions: &["set_limit", "show_limit", "show_trgm", "similarity", "strict_word_similarity", "word_similarity"],
    },
    AvailableExtension {
        name: "pgcrypto",
        version: "1.3",
        comment: "cryptographic functions",
        functions: &["crypt", "digest", "gen_random_bytes", "gen_salt", "hmac"],
    },
    AvailableExtension { name: PLPGSQL, version: "1.0", comment: "PL/pgSQL procedural language", functions: &[] },
    AvailableExtension {
        name: "uuid-ossp",
        version: "1.1",
        comment: "generate universally unique identifiers (UUIDs)",
        functions: &["uuid_generate_", "uuid_nil", "uuid_ns_"],
    },
];

/// An installed extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    pub id: u32,
    pub name: String,
    /// `None` for `pg_catalog`.
    pub schema: Option<SchemaName>,
    pub acl: Acl,
    pub comments: Comments,
}

impl Extension {
    /// The extension of this name that can be installed.
    pub fn available(name: &str) -> Option<AvailableExtension> {
        AVAILABLE_EXTENSIONS.into_iter().find(|extension| extension.name == name)
    }

    /// The name of the extension that provides a type or its elements.
    pub fn of_type(ty: &Type) -> Option<&'static str> {
        ty.element().unwrap_or(ty).extended()?.extension()
    }

    /// The type that it provides, which has the extension's name.
    pub fn provided_type(&self) -> Option<Type> {
        Extended::ALL.iter().find(|kind| kind.extension() == Some(&self.name)).map(|kind| kind.ty())
    }

    /// The name of its schema.
    pub fn schema_name(&self) -> &str {
        self.schema.as_ref().map_or("pg_catalog", |schema| &schema.name)
    }
}

impl Catalog {
    /// An installed extension by its name.
    pub fn extension(&self, name: &str) -> Option<&Arc<Extension>> {
        let object = self.object(*self.extensions.get(name)?)?;
        if let Object::Extension(extension) = object { Some(extension) } else { None }
    }

    /// All installed extensions, in the order of their names.
    pub fn extensions(&self) -> impl Iterator<Item = &Arc<Extension>> {
        self.extensions.keys().filter_map(|name| self.extension(name))
    }

    /// The installed extension without which no function of this name exists.
    pub fn extension_of_function(&self, name: &str) -> Option<&Arc<Extension>> {
        let provides = |it: &&AvailableExtension| it.functions.iter().any(|start| name.starts_with(start));
        self.extension(AVAILABLE_EXTENSIONS.iter().find(provides)?.name)
    }
}
