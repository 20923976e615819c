//! The error of an export or an import.

use std::path::{Path, PathBuf};

/// Why nothing was exported or imported. The texts are for operators.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A file cannot be written or read, or the database has refused its rows.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: Box<Error>,
    },
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// An error of the Parquet library.
    #[error(transparent)]
    Parquet(#[from] ::parquet::errors::ParquetError),
    /// The database has refused, or the connection broke.
    #[error("{}", format_db_error(.0))]
    Database(#[from] tokio_postgres::Error),
}

fn format_db_error(error: &tokio_postgres::Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        return std::error::Error::source(error).map_or(error.to_string(), |cause| format!("{error}: {cause}"));
    };
    let more = [refusal.where_(), refusal.detail(), refusal.hint()].into_iter().flatten();
    more.fold(format!("{} ({})", refusal.message(), refusal.code().code()), |text, more| format!("{text}; {more}"))
}

impl Error {
    /// Whether the transaction certainly had no effect, and may succeed if it is retried.
    pub(crate) fn is_rolled_back(&self) -> bool {
        matches!(self.code(), Some("40001" | "40P01"))
    }

    /// Whether a unique constraint has refused a row.
    #[must_use]
    pub fn is_duplicate_key(&self) -> bool {
        self.code() == Some("23505")
    }

    fn code(&self) -> Option<&str> {
        match self {
            Error::File { why, .. } => why.code(),
            Error::Database(error) => error.code().map(|code| code.code()),
            _ => None,
        }
    }

    pub(crate) fn for_file(self, path: &Path) -> Error {
        Error::File { path: path.to_owned(), why: Box::new(self) }
    }
}
