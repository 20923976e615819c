//! The properties of a database that are recorded outside its catalog: its locale, and who may connect or copy it.

use serde::{Deserialize, Serialize};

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

/// The locale names of a database. Text is sorted in byte order under all that are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Locale {
    /// `LC_COLLATE`.
    pub collate: String,
    /// `LC_CTYPE`.
    pub ctype: String,
}

impl Default for Locale {
    fn default() -> Locale {
        Locale { collate: "C".to_owned(), ctype: "C.UTF-8".to_owned() }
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
    /// It is `postgres`, `template0` or `template1` as every gateway provides them: empty and read-only.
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
