//! A statement's output other than rows and errors: its column descriptions, its command tag, and notices.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use crate::error::{Error, ErrorFields, SqlState};
use crate::types::Type;

/// A result column as RowDescription shows it.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    /// The column's name or alias; `?column?` for a nameless expression.
    pub name: String,
    /// The SQL type.
    pub ty: Type,
    /// PostgreSQL's type modifier; -1 if there is none.
    pub type_modifier: i32,
    /// The table's id when the column is a plain column of a table, else 0.
    pub table_oid: u32,
    /// The column's number in that table, else 0.
    pub column_no: i16,
    /// The name of its ICU collation, if it has one.
    pub collation: Option<std::sync::Arc<str>>,
    /// The id of its domain, if it is known to have one. `ty` is then the base type.
    pub domain: Option<u32>,
}

impl Column {
    /// A column that does not come from a table.
    pub fn plain(name: impl Into<String>, ty: Type) -> Column {
        let type_modifier = ty.modifier();
        Column { name: name.into(), ty, type_modifier, table_oid: 0, column_no: 0, collation: None, domain: None }
    }
}

/// The tag in CommandComplete. `Display` gives the protocol's text, such as `INSERT 0 3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandTag {
    /// The command, such as `SELECT` or `CREATE TABLE`.
    pub command: &'static str,
    /// The number of affected rows, for commands that report one.
    pub rows: Option<u64>,
}

impl CommandTag {
    /// A tag without a count.
    pub const fn plain(command: &'static str) -> CommandTag {
        CommandTag { command, rows: None }
    }

    /// A tag with a count of rows.
    pub const fn counted(command: &'static str, rows: u64) -> CommandTag {
        CommandTag { command, rows: Some(rows) }
    }
}

impl fmt::Display for CommandTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.rows {
            Some(rows) if self.command == "INSERT" => write!(f, "INSERT 0 {rows}"),
            Some(rows) => write!(f, "{} {rows}", self.command),
            None => f.write_str(self.command),
        }
    }
}

/// A NOTICE or WARNING that accompanies a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// `NOTICE`, `WARNING` or `INFO`.
    pub severity: &'static str,
    /// SQLSTATE.
    pub code: &'static str,
    /// The text.
    pub message: Cow<'static, str>,
    /// The suggested remedy, if any.
    pub hint: Option<Cow<'static, str>>,
}

/// A notice as the client gets it. It can have all the fields of an error, which are reached through `Deref`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoticeMessage {
    /// `DEBUG`, `LOG`, `INFO`, `NOTICE` or `WARNING`.
    pub severity: &'static str,
    /// The code, the text and the optional fields.
    pub fields: Error,
}

impl Deref for NoticeMessage {
    type Target = ErrorFields;

    fn deref(&self) -> &ErrorFields {
        &self.fields
    }
}

impl From<Notice> for NoticeMessage {
    fn from(notice: Notice) -> NoticeMessage {
        let mut fields = Error::new(SqlState::parse(notice.code).unwrap_or(SqlState::WARNING), notice.message);
        fields.hint = notice.hint.map(Cow::into_owned);
        NoticeMessage { severity: notice.severity, fields }
    }
}
