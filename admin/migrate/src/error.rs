//! The errors of a migration. Their messages are for operators.

use quorate_shell::wire::{Failure, Report};

use crate::terminal::option;

pub(crate) const DDL_NOT_REPLICATED: &str = "Logical replication does not carry schema changes";
/// A copy that follows its source is read-only by default.
pub(crate) const COPY_IS_READ_ONLY: &str = "To alter the copy, first run SET default_transaction_read_only = off there";

/// The reason why a migration stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The message states the cause and the remedy.
    #[error("{0}")]
    Invalid(String),
    /// The slot has lost changes, so the copy can no longer be brought up to date.
    #[error("{0}; start over with --abort and --follow")]
    Diverged(String),
    /// The rows of one table are not those of the source.
    #[error("table {table}: {cause}. To copy this table again, add {}", option("--recopy", table))]
    TableDiffers { table: String, cause: String },
    /// The stream has changes of a table whose name or columns the target does not have.
    #[error(
        "the table {0} was altered. {DDL_NOT_REPLICATED}; make the same change on the other server, and run this \
         command again. If you undo the change instead, add {recopy}",
        recopy = option("--recopy", .0)
    )]
    TableAltered(String),
    /// The target has refused a change from the stream. `row` is empty, or names the row after a comma.
    #[error(
        "table {table}{row}: {cause}. If the schema has changed, make the same change on both servers, and run this \
         command again. Otherwise correct or delete the row where it was written, and add {}",
        option("--recopy", table)
    )]
    ChangeRefused { table: String, row: String, cause: Box<Error> },
    /// As `Invalid`, for a server that may come back.
    #[error("{0}")]
    Unreachable(String),
    #[error("{side}: {failure}")]
    Connection { side: &'static str, failure: Failure },
    #[error("{side}: {}", describe(report))]
    Statement { side: &'static str, report: Report },
    /// The source has changed since the pause, and the copy already has its final name.
    #[error(
        "{change}. The grid's database {database:?} has its final name, but may lack changes of the source. Stop the \
         source's writers. If nothing has been written to the grid, run ALTER DATABASE {database:?} RENAME TO \
         {following:?} there, and then --cutover again. Otherwise copy the changes by hand, and run --abort, which \
         keeps that database"
    )]
    ChangedAfterCutover { change: String, database: String, following: String },
    /// The grid has changed since the pause, or that is unknown, and PostgreSQL's database is already open.
    #[error(
        "{0}. PostgreSQL's database is open, but may lack changes of the grid's. Stop the grid's writers, copy their \
         changes by hand, and run --reverse --abort"
    )]
    ChangedAfterCutback(String),
    /// The source's schema has changed since the copy was made, and the copy's does not match.
    #[error(
        "the copy lacks the source's change to the {names}. {DDL_NOT_REPLICATED}; make the same change in the copy, or \
         undo it in the source, before --cutover. {COPY_IS_READ_ONLY}. To keep the copy's version, or if the servers \
         only print it differently, give --cutover the options {options}"
    )]
    ChangedInSource { names: String, options: String },
    /// pg_dump shows a change to objects that cannot be compared with the copy's.
    #[error(
        "the source has a change to the {names}, which this command cannot look for in the copy. Undo it; or make the \
         same change in the copy, and add {options}. {COPY_IS_READ_ONLY}"
    )]
    ChangedInDump { names: String, options: String },
    /// The grid's schema has changed since the cutover, and PostgreSQL's does not match.
    #[error(
        "PostgreSQL lacks a change to the {names}. {DDL_NOT_REPLICATED}; make the same change in PostgreSQL, or \
         undo it in the grid, before --cutback. To keep PostgreSQL's version and lose the grid's, run that and add \
         {options}"
    )]
    ChangedInGrid { names: String, options: String },
    /// As `ChangedInGrid`, if no record shows whether the difference is a change.
    #[error(
        "either PostgreSQL lacks a change to the {names}, or the copy has differed from the start, as after --skip. \
         The cutover has recorded no schema, so compare the servers. If the grid's version is right, make the same \
         change in PostgreSQL, and run --cutback again. If PostgreSQL's is right, add {options}"
    )]
    DiffersFromGrid { names: String, options: String },
    #[error("another run has taken over this migration")]
    TakenOver,
    #[error("{object}: {cause}")]
    Object { object: String, cause: Box<Error> },
}

impl From<quorate_replication::Malformed> for Error {
    fn from(error: quorate_replication::Malformed) -> Error {
        Error::Invalid(format!("received a {error}"))
    }
}

impl Error {
    pub(crate) fn for_object(self, object: &str) -> Error {
        Error::Object { object: object.to_owned(), cause: Box::new(self) }
    }

    /// Whether the same attempt may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Error::Unreachable(_) | Error::Connection { .. } => true,
            Error::Object { cause, .. } => cause.is_temporary(),
            _ => self.code().is_some_and(|code| {
                matches!(code.get(..2), Some("08" | "40" | "57" | "58")) || matches!(code, "55006" | "55P03")
            }),
        }
    }

    /// The SQLSTATE, if the server refused a statement.
    pub(crate) fn code(&self) -> Option<&str> {
        if let Error::Statement { report, .. } = self { Some(report.code()) } else { None }
    }
}

/// Whether a SQLSTATE says that a type, function, relation or schema was not found.
pub(crate) fn is_undefined_name(code: &str) -> bool {
    matches!(code, "42704" | "42883" | "42P01" | "3F000")
}

/// A server's error on one line.
pub(crate) fn describe(report: &Report) -> String {
    let message = format!("{} ({})", report.field(b'M').unwrap_or_default(), report.code());
    b"DWH".iter().filter_map(|letter| report.field(*letter)).fold(message, |text, more| format!("{text}; {more}"))
}
