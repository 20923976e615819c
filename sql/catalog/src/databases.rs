//! The properties of a database that are recorded outside its catalog: its locale, and who may connect or copy it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::collation::ICU_SUFFIX;

/// The characters that case conversion, ILIKE and regular expressions treat as letters, digits and spaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ctype {
    /// All of Unicode.
    #[default]
    Unicode,
    /// Only ASCII: `LC_CTYPE 'C'`.
    Ascii,
}

impl Ctype {
    /// The classification of a locale, by its name.
    pub fn of(locale: &str) -> Ctype {
        if matches!(locale, "C" | "POSIX") { Ctype::Ascii } else { Ctype::Unicode }
    }
}

/// The release of PostgreSQL whose word stems text search produces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stemmers {
    /// PostgreSQL 15 to 17.
    #[default]
    Postgres15,
    /// PostgreSQL 18.
    Postgres18,
}

impl Stemmers {
    /// The stemmers with this [number](Self::number). An unknown number cannot be recorded.
    pub fn of(number: Option<u32>) -> Stemmers {
        if number == Some(18) { Stemmers::Postgres18 } else { Stemmers::Postgres15 }
    }

    /// The value of the database option STEMMERS.
    pub fn number(self) -> u32 {
        if self == Stemmers::Postgres18 { 18 } else { 15 }
    }
}

/// The language rules of a database. They never change, since indexes and stored values depend on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Locale {
    /// `LC_COLLATE`.
    pub collate: String,
    /// `LC_CTYPE`.
    pub ctype: String,
    /// `ICU_LOCALE`, a language tag. It takes the place of `collate`.
    pub icu: Option<String>,
    /// The [version](crate::collation::VERSION) of its default collation when it was created; `None` for byte order.
    pub collation_version: Option<String>,
    /// `STEMMERS`.
    pub stemmers: Stemmers,
}

/// The name of the default collation under these `LC_COLLATE` and `ICU_LOCALE`; `None` for byte order. A locale of the
/// operating system stands for ICU's rules of its language.
pub fn default_collation(collate: Option<&str>, icu: Option<&str>) -> Option<Arc<str>> {
    let of_system = || Some(collate?.split('.').next()?).filter(|name| name.contains('_'));
    Some(format!("{}{ICU_SUFFIX}", icu.or_else(of_system)?.replace('_', "-")).into())
}

impl Default for Locale {
    fn default() -> Locale {
        Locale {
            collate: "C".to_owned(),
            ctype: "C.UTF-8".to_owned(),
            icu: None,
            collation_version: None,
            stemmers: Stemmers::default(),
        }
    }
}

/// A database, as `pg_database` lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseInfo {
    /// Its number in the grid, which is never reused.
    pub oid: u32,
    pub name: String,
    pub locale: Locale,
    /// The most sessions on all gateways together. Superusers are exempt.
    pub connection_limit: Option<u32>,
    /// Any role with CREATEDB may copy it, and nobody may drop it.
    pub is_template: bool,
    pub allows_connections: bool,
    /// True for the empty, read-only `postgres`, `template0` and `template1` that every gateway provides.
    pub is_builtin: bool,
}

impl DatabaseInfo {
    /// An ordinary database with default options.
    pub fn new(oid: u32, name: &str) -> DatabaseInfo {
        DatabaseInfo {
            oid,
            name: name.to_owned(),
            locale: Locale::default(),
            connection_limit: None,
            is_template: false,
            allows_connections: true,
            is_builtin: false,
        }
    }
}
