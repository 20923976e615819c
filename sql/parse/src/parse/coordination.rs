//! The commands by which sessions get along with each other: LOCK, LISTEN, NOTIFY, and settings for later sessions.

use sqlparser::tokenizer::Token;

use super::adapter::strings::text_of;
use super::ddl::Change;
use super::grant::ddl;
use super::names::TableName;
use super::privileges::OwnerTarget;
use super::roles::RoleName;
use super::set::SetValue;
use super::statement::Statement;
use super::{ParseError, Reader};
use crate::error::Error;

/// LOCK TABLE.
#[derive(Clone, Debug)]
pub struct LockTables {
    /// In the order in which they are locked.
    pub tables: Vec<TableName>,
    /// How.
    pub mode: TableLock,
    /// No NOWAIT.
    pub waits: bool,
}

/// PostgreSQL's modes, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "their names are their words")]
pub enum TableLock {
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    Share,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
}

const MODES: [(&[&str], TableLock); 8] = [
    (&["ACCESS", "SHARE", "MODE"], TableLock::AccessShare),
    (&["ROW", "SHARE", "MODE"], TableLock::RowShare),
    (&["ROW", "EXCLUSIVE", "MODE"], TableLock::RowExclusive),
    (&["SHARE", "UPDATE", "EXCLUSIVE", "MODE"], TableLock::ShareUpdateExclusive),
    (&["SHARE", "MODE"], TableLock::Share),
    (&["SHARE", "ROW", "EXCLUSIVE", "MODE"], TableLock::ShareRowExclusive),
    (&["EXCLUSIVE", "MODE"], TableLock::Exclusive),
    (&["ACCESS", "EXCLUSIVE", "MODE"], TableLock::AccessExclusive),
];

/// ALTER DATABASE or ALTER ROLE with SET or RESET.
#[derive(Clone, Debug)]
pub struct SetDefault {
    /// The command's tag.
    pub tag: &'static str,
    /// Whose sessions.
    pub role: Role,
    /// The database, if one is named.
    pub database: Option<String>,
    /// The setting; `None` for RESET ALL.
    pub name: Option<String>,
    /// Its value; `None` for FROM CURRENT.
    pub value: Option<SetValue>,
}

/// Whose sessions a setting is for.
#[derive(Clone, Debug)]
pub enum Role {
    /// Everybody's.
    All,
    /// The current user's settings.
    Current,
    /// The settings of this user.
    Named(String),
}

impl Reader<'_> {
    /// LOCK, its first word already read.
    pub(super) fn lock(&mut self) -> Result<Statement, ParseError> {
        self.word("TABLE");
        let tables = self.list(|reader| {
            reader.word("ONLY");
            let name = reader.table_name()?;
            let _ = reader.parser.consume_token(&Token::Mul);
            Ok(name)
        })?;
        let mut mode = TableLock::AccessExclusive;
        if self.word("IN") {
            let Some((_, named)) = MODES.iter().find(|(words, _)| self.words(words)) else { return self.unexpected() };
            mode = *named;
        }
        Ok(Statement::Lock(LockTables { tables, mode, waits: !self.word("NOWAIT") }))
    }

    /// NOTIFY, its first word already read.
    pub(super) fn notify(&mut self) -> Result<Statement, ParseError> {
        let (channel, mut payload) = (self.channel()?, String::new());
        if self.parser.consume_token(&Token::Comma) {
            let Some(text) = text_of(&self.parser.peek_token_ref().token) else { return self.unexpected() };
            text.clone_into(&mut payload);
            self.parser.next_token();
        }
        Ok(Statement::Notify { channel, payload })
    }

    pub(super) fn channel(&mut self) -> Result<String, ParseError> {
        if matches!(self.parser.peek_token_ref().token, Token::Word(_)) { self.identifier() } else { self.unexpected() }
    }

    /// ALTER DATABASE, ROLE or USER, its first word already read.
    pub(super) fn set_default(&mut self) -> Result<Statement, ParseError> {
        let (tag, role, database) = if self.word("DATABASE") {
            let name = self.identifier()?;
            if self.words(&["OWNER", "TO"]) {
                return Ok(ddl("ALTER DATABASE", Change::Owner(OwnerTarget::Database(name), self.role_name()?)));
            }
            if !self.peek_word("SET") && !self.peek_word("RESET") {
                return self.alter_database(name);
            }
            ("ALTER DATABASE", Role::All, Some(name))
        } else {
            self.parser.next_token();
            let role = if self.word("ALL") {
                Role::All
            } else {
                match self.role_name()? {
                    name if !["SET", "RESET", "IN"].iter().any(|word| self.peek_word(word)) => {
                        return self.alter_role(name);
                    }
                    RoleName::Current | RoleName::Session => Role::Current,
                    RoleName::Named(name) => Role::Named(name),
                    RoleName::Public => Role::All,
                }
            };
            let database = if self.words(&["IN", "DATABASE"]) { Some(self.identifier()?) } else { None };
            ("ALTER ROLE", role, database)
        };
        let (name, value) = if self.word("RESET") {
            (self.setting_or_all()?, Some(SetValue::Default))
        } else if !self.word("SET") {
            return Err(Error::unsupported(format_args!("{tag} other than with SET or RESET"), "Name a role.").into());
        } else {
            let start = self.parser.index();
            let name = self.setting_name()?;
            if self.words(&["FROM", "CURRENT"]) {
                (Some(name), None)
            } else {
                while self.parser.index() > start {
                    self.parser.prev_token();
                }
                let Statement::Set { name, value, .. } = self.set()? else { return self.unexpected() };
                (Some(name), Some(value))
            }
        };
        Ok(Statement::SetDefault(Box::new(SetDefault { tag, role, database, name, value })))
    }
}
