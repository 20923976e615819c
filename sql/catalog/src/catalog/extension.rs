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
    /// The first feature level whose binaries have it.
    pub feature_level: u32,
    /// The beginnings of the names of its functions, except for overloads on its own type. A whole name ends in `(`.
    functions: &'static [&'static str],
}

/// The extension that always lives in `pg_catalog`. It provides nothing, but schema dumps install it.
pub const PLPGSQL: &str = "plpgsql";

/// All extensions that can be installed.
pub const AVAILABLE_EXTENSIONS: [AvailableExtension; 14] = [
    AvailableExtension {
        name: "btree_gin",
        version: "1.3",
        comment: "support for indexing common datatypes in GIN",
        feature_level: 3,
        functions: &[],
    },
    AvailableExtension {
        name: "btree_gist",
        version: "1.7",
        comment: "support for indexing common datatypes in GiST",
        feature_level: 3,
        functions: &[],
    },
    AvailableExtension {
        name: "citext",
        version: "1.6",
        comment: "data type for case-insensitive character strings",
        feature_level: 3,
        functions: &["citext"],
    },
    AvailableExtension {
        name: "fuzzystrmatch",
        version: "1.1",
        comment: "determine similarities and distance between strings",
        feature_level: 4,
        functions: &["difference(", "levenshtein(", "levenshtein_less_equal(", "soundex(", "text_soundex("],
    },
    AvailableExtension {
        name: "hstore",
        version: "1.8",
        comment: "data type for storing sets of (key, value) pairs",
        feature_level: 3,
        functions: &["hstore"],
    },
    AvailableExtension {
        name: "intarray",
        version: "1.5",
        comment: "functions, operators, and index support for 1-D arrays of integers",
        feature_level: 5,
        functions: &["icount(", "idx(", "intset(", "sort(", "sort_asc(", "sort_desc(", "subarray(", "uniq("],
    },
    AvailableExtension {
        name: "ltree",
        version: "1.2",
        comment: "data type for hierarchical tree-like structures",
        feature_level: 4,
        functions: &["index(", "lca(", "ltree2text(", "nlevel(", "subltree(", "subpath(", "text2ltree("],
    },
    AvailableExtension {
        name: "pg_stat_statements",
        version: "1.10",
        comment: "track planning and execution statistics of all SQL statements executed",
        feature_level: 4,
        functions: &[],
    },
    AvailableExtension {
        name: "pg_trgm",
        version: "1.6",
        comment: "text similarity measurement and index searching based on trigrams",
        feature_level: 3,
        functions: &["set_limit", "show_limit", "show_trgm", "similarity", "strict_word_similarity", "word_similarity"],
    },
    AvailableExtension {
        name: "pgcrypto",
        version: "1.3",
        comment: "cryptographic functions",
        feature_level: 3,
        functions: &[
            "armor(",
            "crypt",
            "dearmor(",
            "decrypt(",
            "decrypt_iv(",
            "digest",
            "encrypt(",
            "encrypt_iv(",
            "gen_random_bytes",
            "gen_salt",
            "hmac",
            "pgp_sym_",
        ],
    },
    AvailableExtension {
        name: PLPGSQL,
        version: "1.0",
        comment: "PL/pgSQL procedural language",
        feature_level: 3,
        functions: &[],
    },
    AvailableExtension {
        name: "unaccent",
        version: "1.1",
        comment: "text search dictionary that removes accents",
        feature_level: 4,
        functions: &["unaccent("],
    },
    AvailableExtension {
        name: "uuid-ossp",
        version: "1.1",
        comment: "generate universally unique identifiers (UUIDs)",
        feature_level: 3,
        functions: &["uuid_generate_", "uuid_nil", "uuid_ns_"],
    },
    AvailableExtension {
        name: "vector",
        version: "0.8.1",
        comment: "vector data type and ivfflat and hnsw access methods",
        feature_level: 4,
        functions: &[
            "binary_quantize(",
            "cosine_distance(",
            "hamming_distance(",
            "inner_product(",
            "jaccard_distance(",
            "l1_distance(",
            "l2_distance(",
            "l2_norm(",
            "l2_normalize(",
            "subvector(",
            "vector_dims(",
            "vector_norm(",
        ],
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

    /// The types that it provides.
    pub fn provided_types(&self) -> impl Iterator<Item = Extended> {
        Extended::ALL.iter().copied().filter(|kind| kind.extension() == Some(&self.name))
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
        let is_named = |start: &&str| name.starts_with(start) || start.strip_suffix('(') == Some(name);
        let provides = |it: &&AvailableExtension| it.functions.iter().any(is_named);
        self.extension(AVAILABLE_EXTENSIONS.iter().find(provides)?.name)
    }
}
