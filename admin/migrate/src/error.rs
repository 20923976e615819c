//! The errors of a migration. Their messages are for operators.

use quorate_shell::wire::{Failure, Report};

/// The reason why a migration stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The message states the cause and the remedy.
    #[error("{0}")]
    Invalid(String),
    /// The copy can no longer be brought up to date.
    #[error("{0}; start over with --abort and --follow")]
    Diverged(String),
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
    /// The grid's schema has changed since the cutover, and PostgreSQL's does not match.
    #[error(
        "PostgreSQL lacks a change to the {names}. Logical replication does not carry schema changes; make the same \
         change in PostgreSQL, or undo it in the grid, and run --cutback again. To keep PostgreSQL's version and lose \
         the grid's, add {options}"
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

    /// The SQLSTATE, if the server refused a statement.
    pub(crate) fn code(&self) -> Option<&str> {
        if let Error::Statement { report, .. } = self { Some(report.code()) } else { None }
    }
}

/// A server's error on one line.
pub(crate) fn describe(report: &Report) -> String {
    let message = format!("{} ({})", report.field(b'M').unwrap_or_default(), report.code());
    b"DWH".iter().filter_map(|letter| report.field(*letter)).fold(message, |text, more| format!("{text}; {more}"))
}
