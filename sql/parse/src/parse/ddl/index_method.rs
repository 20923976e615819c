//! The access method of an index, as it was written.

use serde::{Deserialize, Serialize};

use crate::keywords::quote_ident;

/// `USING method`. Stored in the catalog, so new variants go at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessMethod {
    #[default]
    Btree,
    Hash,
    Gist,
    Gin,
    SpGist,
    Brin,
    Hnsw,
    IvfFlat,
}

impl AccessMethod {
    /// All of them.
    pub const ALL: [AccessMethod; 8] =
        [Self::Btree, Self::Hash, Self::Gist, Self::Gin, Self::SpGist, Self::Brin, Self::Hnsw, Self::IvfFlat];

    fn properties(self) -> (u32, &'static str, &'static str) {
        match self {
            AccessMethod::Btree => (403, "btree", "bthandler"),
            AccessMethod::Hash => (405, "hash", "hashhandler"),
            AccessMethod::Gist => (783, "gist", "gisthandler"),
            AccessMethod::Gin => (2742, "gin", "ginhandler"),
            AccessMethod::SpGist => (4000, "spgist", "spghandler"),
            AccessMethod::Brin => (3580, "brin", "brinhandler"),
            AccessMethod::Hnsw => (15_900, "hnsw", "hnswhandler"),
            AccessMethod::IvfFlat => (15_901, "ivfflat", "ivfflathandler"),
        }
    }

    /// Whether it belongs to the extension `vector`.
    pub fn is_for_vectors(self) -> bool {
        matches!(self, AccessMethod::Hnsw | AccessMethod::IvfFlat)
    }

    /// Its OID in `pg_am`.
    pub fn oid(self) -> u32 {
        self.properties().0
    }

    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        self.properties().1
    }

    /// `pg_am.amhandler`
    pub fn handler(self) -> &'static str {
        self.properties().2
    }
}

/// An access method with its storage parameters. The parameters have no effect, and are kept for dumps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexMethod {
    pub kind: AccessMethod,
    /// Names and values. A btree index keeps none.
    pub options: Vec<(String, String)>,
}

/// `(name=value, …)`, as PostgreSQL prints storage parameters.
pub fn option_list(options: &[(String, String)]) -> String {
    let shown = options.iter().map(|(name, value)| match quote_ident(value) == *value {
        true => format!("{name}={value}"),
        false => format!("{name}='{}'", value.replace('\'', "''")),
    });
    format!("({})", shown.collect::<Vec<_>>().join(", "))
}
