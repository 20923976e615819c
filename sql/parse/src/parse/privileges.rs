//! Privileges, the kinds of objects that have them, and the syntax trees of GRANT, REVOKE and OWNER TO.

use std::ops::BitOr;

use serde::{Deserialize, Serialize};

use super::TableName;
use super::ddl::{RoutineKind, RoutineName, TypeName};
use super::roles::RoleName;
use crate::error::{Error, SqlState};

/// A set of privileges. Stored in the catalog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privileges(u16);

impl Privileges {
    pub const INSERT: Privileges = Privileges(1);
    pub const SELECT: Privileges = Privileges(1 << 1);
    pub const UPDATE: Privileges = Privileges(1 << 2);
    pub const DELETE: Privileges = Privileges(1 << 3);
    pub const TRUNCATE: Privileges = Privileges(1 << 4);
    pub const REFERENCES: Privileges = Privileges(1 << 5);
    pub const TRIGGER: Privileges = Privileges(1 << 6);
    pub const USAGE: Privileges = Privileges(1 << 7);
    pub const CREATE: Privileges = Privileges(1 << 8);
    pub const TEMPORARY: Privileges = Privileges(1 << 9);
    pub const CONNECT: Privileges = Privileges(1 << 10);
    pub const EXECUTE: Privileges = Privileges(1 << 11);
    /// Of PostgreSQL 17. GRANT ALL includes it only where version 18 is reported.
    pub const MAINTAIN: Privileges = Privileges(1 << 12);

    /// In the order of the bits, each with the letter that PostgreSQL shows.
    const NAMES: [(&str, char); 13] = [
        ("INSERT", 'a'),
        ("SELECT", 'r'),
        ("UPDATE", 'w'),
        ("DELETE", 'd'),
        ("TRUNCATE", 'D'),
        ("REFERENCES", 'x'),
        ("TRIGGER", 't'),
        ("USAGE", 'U'),
        ("CREATE", 'C'),
        ("TEMPORARY", 'T'),
        ("CONNECT", 'c'),
        ("EXECUTE", 'X'),
        ("MAINTAIN", 'm'),
    ];

    pub fn named(word: &str) -> Option<Privileges> {
        let word = if word.eq_ignore_ascii_case("TEMP") { "TEMPORARY" } else { word };
        Self::NAMES.iter().position(|(name, _)| name.eq_ignore_ascii_case(word)).map(|bit| Privileges(1 << bit))
    }

    /// Each as a word and as a letter.
    pub fn names(self) -> impl Iterator<Item = (&'static str, char)> {
        Self::NAMES.into_iter().enumerate().filter(move |(bit, _)| self.0 & 1 << bit != 0).map(|(_, name)| name)
    }

    pub fn letters(self) -> String {
        self.names().map(|(_, letter)| letter).collect()
    }

    pub fn has_any(self, others: Privileges) -> bool {
        self.0 & others.0 != 0
    }

    pub fn intersection(self, others: Privileges) -> Privileges {
        Privileges(self.0 & others.0)
    }

    pub fn without(self, others: Privileges) -> Privileges {
        Privileges(self.0 & !others.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl BitOr for Privileges {
    type Output = Privileges;

    fn bitor(self, other: Privileges) -> Privileges {
        Privileges(self.0 | other.0)
    }
}

/// The kinds of objects that have privileges. Stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectKind {
    Table,
    Column,
    Sequence,
    Schema,
    Database,
    Type,
    Extension,
    /// In default privileges it includes procedures.
    Function,
    Procedure,
    Publication,
    Collation,
    Cast,
    TextSearch,
    LargeObject,
}

impl ObjectKind {
    pub fn word(self) -> &'static str {
        match self {
            ObjectKind::Table => "table",
            ObjectKind::Column => "column",
            ObjectKind::Sequence => "sequence",
            ObjectKind::Schema => "schema",
            ObjectKind::Database => "database",
            ObjectKind::Type => "type",
            ObjectKind::Extension => "extension",
            ObjectKind::Publication => "publication",
            ObjectKind::Collation => "collation",
            ObjectKind::Cast => "cast",
            ObjectKind::TextSearch => "text search object",
            ObjectKind::LargeObject => "large object",
            ObjectKind::Function => "function",
            ObjectKind::Procedure => "procedure",
        }
    }

    /// The privileges that ALL means.
    pub fn privileges(self) -> Privileges {
        use Privileges as P;
        match self {
            ObjectKind::Table => ObjectKind::Column.privileges() | P::DELETE | P::TRUNCATE | P::TRIGGER,
            ObjectKind::Column => P::INSERT | P::SELECT | P::UPDATE | P::REFERENCES,
            ObjectKind::Sequence => P::SELECT | P::UPDATE | P::USAGE,
            ObjectKind::Schema => P::USAGE | P::CREATE,
            ObjectKind::Database => P::CREATE | P::TEMPORARY | P::CONNECT,
            ObjectKind::Type => P::USAGE,
            ObjectKind::LargeObject => P::SELECT | P::UPDATE,
            ObjectKind::Extension
            | ObjectKind::Publication
            | ObjectKind::Collation
            | ObjectKind::Cast
            | ObjectKind::TextSearch => P::default(),
            ObjectKind::Function | ObjectKind::Procedure => P::EXECUTE,
        }
    }

    /// The privileges that it can have.
    pub fn valid_privileges(self) -> Privileges {
        if self == ObjectKind::Table { self.privileges() | Privileges::MAINTAIN } else { self.privileges() }
    }

    /// Checks the privileges that were written for this kind of object; `None` means ALL. Errors: 0LP01.
    pub fn validate_privileges(self, written: Option<Privileges>) -> Result<Privileges, Error> {
        let written = written.unwrap_or(self.privileges());
        written.without(self.valid_privileges()).names().next().map_or(Ok(written), |(name, _)| {
            let message = format!("invalid privilege type {name} for {}", self.word());
            Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message))
        })
    }
}

/// GRANT or REVOKE of privileges.
#[derive(Clone, Debug)]
pub struct Grant {
    /// GRANT.
    pub is_grant: bool,
    /// `None` for ALL; each with its columns, if any are named.
    pub privileges: Vec<(Option<Privileges>, Vec<String>)>,
    pub on: Objects,
    pub grantees: Vec<RoleName>,
    /// WITH GRANT OPTION, or GRANT OPTION FOR in a REVOKE.
    pub grant_option: bool,
    pub granted_by: Option<RoleName>,
    pub cascade: bool,
}

#[derive(Clone, Debug)]
pub enum Objects {
    /// Tables or sequences.
    Relations(Vec<TableName>),
    /// ALL … IN SCHEMA.
    All(ObjectKind, Vec<String>),
    /// The objects that these roles will create in these schemas, or anywhere if no schema is named.
    Future(ObjectKind, Vec<RoleName>, Vec<String>),
    Schemas(Vec<String>),
    Database(String),
    Types(Vec<TypeName>),
    Routines(Vec<RoutineName>),
    LargeObjects(Vec<u32>),
    /// ALL FUNCTIONS, PROCEDURES or ROUTINES IN SCHEMA.
    AllRoutines(Option<RoutineKind>, Vec<String>),
    /// Future types: scripts name them, and their privileges are not stored.
    Nothing,
}

/// The object whose owner changes.
#[derive(Clone, Debug)]
pub enum OwnerTarget {
    Relation {
        name: TableName,
        if_exists: bool,
    },
    Database(String),
    Schema(String),
    LargeObject(u32),
    /// All that these roles own.
    By(Vec<RoleName>),
}
