//! The ways in which a statement or a backslash command ends without success.

use std::fmt::Display;

use crate::wire::Failure;

/// Why the shell leaves a script before its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// `\q` ends the script that it is in.
    Quit,
    /// All scripts end, and the prompt is next.
    Prompt,
    /// The shell ends with this code.
    Exit(i32),
}

/// The failure of one statement or command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The input is wrong.
    #[error("{0}")]
    Invalid(String),
    /// A file or a program failed.
    #[error("{subject}: {source}")]
    Io { subject: String, source: std::io::Error },
    /// The cause has been printed.
    #[error("the statement failed")]
    Reported,
    /// The connection is useless afterwards.
    #[error(transparent)]
    Connection(Failure),
    #[error("the script was stopped")]
    Stop(Stop),
}

impl Error {
    /// For `map_err`: names the file or program that failed.
    pub(crate) fn io(subject: impl Display) -> impl FnOnce(std::io::Error) -> Error {
        move |source| Error::Io { subject: subject.to_string(), source }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        match failure {
            Failure::Usage(message) => Error::Invalid(message),
            failure => Error::Connection(failure),
        }
    }
}

impl From<Stop> for Error {
    fn from(stop: Stop) -> Error {
        Error::Stop(stop)
    }
}
