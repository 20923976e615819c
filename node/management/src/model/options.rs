//! The options of a database, and the state of its `CREATE DATABASE` statement.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::ids::DatabaseNumber;

/// The default isolation level of a database, if it is not serializable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// READ COMMITTED.
    ReadCommitted,
    /// REPEATABLE READ.
    RepeatableRead,
}

impl Isolation {
    /// The level's name in SQL.
    #[must_use]
    pub fn as_sql(self) -> &'static str {
        match self {
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
        }
    }
}

/// Identifies one `CREATE DATABASE` statement. Chosen at random by its gateway.
pub type RequestId = u64;

/// The locale names of a database; `None` is the default. Never changes, since indexes depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Locale {
    /// `LC_COLLATE`.
    pub collate: Option<String>,
    /// `LC_CTYPE`.
    pub ctype: Option<String>,
    /// `ICU_LOCALE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub icu: Option<String>,
    /// The version of the default collation; `None` for byte order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collation_version: Option<String>,
    /// `STEMMERS`: the PostgreSQL version whose word stems text search produces, if it is not 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stemmers: Option<u32>,
}

impl Locale {
    /// Whether all names are the defaults.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The options of `CREATE DATABASE` that gateways need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// Its locale.
    pub locale: Locale,
    /// `CONNECTION LIMIT`.
    pub connection_limit: Option<u32>,
    /// `IS_TEMPLATE`.
    pub is_template: bool,
    /// `ALLOW_CONNECTIONS false`.
    pub refuses_connections: bool,
    /// Its sessions begin with PostgreSQL's row locks, and not with the stronger ones of feature level 3.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_postgresql_locks: bool,
    /// `SEQUENCES ordered`: the values of sequences with `CACHE 1` increase across instances.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_ordered_sequences: bool,
    /// `PLACEMENT auto`: new tables without a DISTRIBUTE clause start whole in one replica set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_auto_placement: bool,
    /// With `PLACEMENT auto`, its large tables spread by default. Databases from before feature level 5 lack this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub spreads_by_size: bool,
}

impl Options {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The work that remains before a new database is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creation {
    /// The role to own it; `None` for the superusers.
    pub owner: Option<String>,
    /// The database to copy.
    pub template: Option<DatabaseNumber>,
    /// The task that has begun to copy. No other may continue, because it would read another snapshot.
    pub worker: Option<u64>,
}

/// The reasons of the latest failed creations, oldest first.
pub type Failures = VecDeque<(RequestId, String)>;
