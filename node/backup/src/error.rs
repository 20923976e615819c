//! How backups fail. The texts are for operators.

/// Why work on a backup has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text of the location is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The environment or the key file of this instance is not usable; an operator can correct it.
    #[error("{0}")]
    Configuration(String),
    /// A panic, with its message.
    #[error("internal error: {0} (see the log of the active management instance)")]
    Internal(String),
    /// The location has not answered, or has refused.
    #[error("could not access the backup location: {0}")]
    Storage(String),
    /// The database has not.
    #[error("{0}")]
    Database(String),
    /// The epoch that was being read cannot be any more.
    #[error("the epoch that was being backed up has expired")]
    EpochGone,
    /// An object that a backup needs is not there.
    #[error("{0} is missing from the backup location")]
    Missing(String),
    /// An object is not as it was written.
    #[error("{0} is damaged")]
    Damaged(String),
    /// An object, and why the key does not fit it.
    #[error("backup file {0} {1}")]
    Key(String, &'static str),
    /// The backup needs a higher feature level than the grid has.
    #[error(
        "the backup needs feature level {needed}, and this grid works at level {level}: \
         finalize its upgrade with quorate-admin gridUpgrade -finalize, then restore again"
    )]
    FeatureLevel {
        /// The level at which the backup's tables were defined.
        needed: u32,
        /// The grid's level.
        level: u32,
    },
    /// An object is of a later format.
    #[error("backup file {0} was written by a newer version of Quorate")]
    Newer(String),
}

impl Error {
    /// Whether another attempt may succeed although no backup is touched meanwhile.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Configuration(_) | Error::Storage(_) | Error::Database(_) | Error::EpochGone)
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        // A task is cancelled when the instance stops, and the next manager resumes the job.
        if error.is_panic() { Error::Internal(error.to_string()) } else { Error::Storage(error.to_string()) }
    }
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        // The cause of a failed request is the last of a chain, and a server may answer with a whole page.
        let root = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source()).last();
        let (text, root) = (error.to_string(), root.map(ToString::to_string).unwrap_or_default());
        let text = if text.contains(&root) { text } else { format!("{text}: {root}") };
        Error::Storage(text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(500).collect())
    }
}
