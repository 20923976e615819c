//! GRANT and REVOKE, default privileges, and owners.

use std::ops::BitOr;

use serde::{Deserialize, Serialize};
use sqlparser::tokenizer::Token;

use super::ddl::{Change, Ddl, RoutineKind, RoutineName, TypeName};
use super::roles::RoleName;
use super::{ParseError, Reader, Statement, TableName};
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
            ObjectKind::Extension | ObjectKind::Publication => P::default(),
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
    /// All that these roles own.
    By(Vec<RoleName>),
}

pub(super) fn ddl(tag: &'static str, change: Change) -> Statement {
    Statement::Ddl(Box::new(Ddl { tag, concurrently: false, change }))
}

impl Reader<'_> {
    /// GRANT or REVOKE, its first word already read.
    pub(super) fn grant(&mut self, is_grant: bool) -> Result<Statement, ParseError> {
        let ahead = (self.parser.index()..).map(|at| self.parser.token_at(at));
        if !ahead.take_while(|token| token.token != Token::EOF).any(|token| super::is_word(token, "ON")) {
            return self.membership(is_grant);
        }
        let grant = self.privileges_on(is_grant, Self::objects)?;
        Ok(ddl(if is_grant { "GRANT" } else { "REVOKE" }, Change::Grant(grant)))
    }

    /// Parses the rest of ALTER DEFAULT PRIVILEGES.
    pub(super) fn default_privileges(&mut self) -> Result<Statement, ParseError> {
        let (mut of, mut schemas) = (vec![RoleName::Current], Vec::new());
        loop {
            if self.words(&["FOR", "ROLE"]) || self.words(&["FOR", "USER"]) {
                of = self.list(Self::role_name)?;
            } else if self.words(&["IN", "SCHEMA"]) {
                schemas = self.list(Self::identifier)?;
            } else {
                break;
            }
        }
        let is_grant = self.word("GRANT");
        if !is_grant {
            self.expect_word("REVOKE")?;
        }
        let grant = self.privileges_on(is_grant, |reader| {
            if !reader.word("SCHEMAS") {
                return Ok(reader.plural_kind()?.map_or(Objects::Nothing, |kind| Objects::Future(kind, of, schemas)));
            }
            if !schemas.is_empty() {
                let message = "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS";
                return Err(Error::new(SqlState::INVALID_GRANT_OPERATION, message).into());
            }
            Ok(Objects::Future(ObjectKind::Schema, of, schemas))
        })?;
        Ok(ddl("ALTER DEFAULT PRIVILEGES", Change::Grant(grant)))
    }

    /// Parses the rest of REASSIGN.
    pub(super) fn reassign_owned(&mut self) -> Result<Statement, ParseError> {
        ["OWNED", "BY"].iter().try_for_each(|word| self.expect_word(word))?;
        let from = self.list(Self::role_name)?;
        self.expect_word("TO")?;
        Ok(ddl("REASSIGN OWNED", Change::Owner(OwnerTarget::By(from), self.role_name()?)))
    }

    /// Parses the rest of DROP OWNED BY.
    pub(super) fn drop_owned(&mut self) -> Result<Statement, ParseError> {
        Ok(ddl("DROP OWNED", Change::DropOwned { roles: self.list(Self::role_name)?, cascade: self.cascade() }))
    }

    fn privileges_on(
        &mut self,
        is_grant: bool,
        objects: impl FnOnce(&mut Self) -> Result<Objects, ParseError>,
    ) -> Result<Grant, ParseError> {
        let mut grant_option = !is_grant && self.words(&["GRANT", "OPTION", "FOR"]);
        let privileges = self.list(Self::privilege)?;
        self.expect_word("ON")?;
        let on = objects(self)?;
        self.expect_word(if is_grant { "TO" } else { "FROM" })?;
        let grantees = self.list(|reader| {
            reader.word("GROUP");
            reader.role_name()
        })?;
        grant_option |= is_grant && self.words(&["WITH", "GRANT", "OPTION"]);
        let granted_by = self.words(&["GRANTED", "BY"]).then(|| self.role_name()).transpose()?;
        Ok(Grant { is_grant, privileges, on, grantees, grant_option, granted_by, cascade: !is_grant && self.cascade() })
    }

    fn privilege(&mut self) -> Result<(Option<Privileges>, Vec<String>), ParseError> {
        let mut privilege = None;
        if self.word("ALL") {
            self.word("PRIVILEGES");
        } else {
            let word = self.identifier()?;
            let unknown = || Error::syntax(format!("unrecognized privilege type \"{word}\""));
            privilege = Some(Privileges::named(&word).ok_or_else(unknown)?);
        }
        let columns = self.peek_parenthesis().then(|| self.in_parentheses(|reader| reader.list(Self::identifier)));
        Ok((privilege, columns.transpose()?.unwrap_or_default()))
    }

    fn objects(&mut self) -> Result<Objects, ParseError> {
        const OTHERS: [&str; 2] = ["LANGUAGE", "TABLESPACE"];
        // A table may be called so.
        let is_kind = ["TO", "FROM"].iter().all(|word| !super::is_word(self.parser.peek_nth_token_ref(1), word))
            && matches!(self.parser.peek_nth_token_ref(1).token, Token::Word(_));
        if is_kind && self.word("ALL") {
            let routines = [("FUNCTIONS", RoutineKind::Function), ("PROCEDURES", RoutineKind::Procedure)]
                .into_iter()
                .find_map(|(word, kind)| self.peek_word(word).then_some(kind));
            let kind = self.plural_kind()?;
            ["IN", "SCHEMA"].iter().try_for_each(|word| self.expect_word(word))?;
            let schemas = self.list(Self::identifier)?;
            Ok(match kind {
                Some(ObjectKind::Function) => Objects::AllRoutines(routines, schemas),
                Some(kind) => Objects::All(kind, schemas),
                None => Objects::Nothing,
            })
        } else if is_kind && self.peek_routine() && !self.peek_word("OPERATOR") {
            let kind = self.routine_kind();
            self.list(|reader| reader.routine_name(kind)).map(Objects::Routines)
        } else if is_kind && self.word("SCHEMA") {
            self.list(Self::identifier).map(Objects::Schemas)
        } else if is_kind && self.word("DATABASE") {
            self.identifier().map(Objects::Database)
        } else if is_kind && (self.peek_word("TYPE") || self.peek_word("DOMAIN")) {
            let is_domain = !self.word("TYPE") && self.word("DOMAIN");
            self.list(|reader| reader.type_name(is_domain)).map(Objects::Types)
        } else if let Some(other) = OTHERS.iter().find(|word| is_kind && self.peek_word(word)) {
            Err(Error::unsupported(
                format_args!("a privilege on a {}", other.to_lowercase()),
                "Only built-in objects of this kind exist, and every role may use them.",
            )
            .into())
        } else {
            let _ = is_kind && (self.word("TABLE") || self.word("SEQUENCE"));
            self.list(Self::table_name).map(Objects::Relations)
        }
    }

    fn plural_kind(&mut self) -> Result<Option<ObjectKind>, ParseError> {
        if self.word("TABLES") {
            Ok(Some(ObjectKind::Table))
        } else if self.word("SEQUENCES") {
            Ok(Some(ObjectKind::Sequence))
        } else if ["FUNCTIONS", "PROCEDURES", "ROUTINES"].iter().any(|word| self.word(word)) {
            Ok(Some(ObjectKind::Function))
        } else if self.word("TYPES") {
            Ok(None)
        } else {
            self.unexpected()
        }
    }
}
