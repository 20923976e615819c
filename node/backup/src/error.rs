//! The errors of backups and restores. Their messages are for operators.

/// The reason why a backup or a restore has stopped.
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
    /// The location did not respond, or refused a request.
    #[error("could not access the backup location: {0}")]
    Storage(String),
    /// The database did not respond, or refused a request.
    #[error("{0}")]
    Database(String),
    /// The epoch that was being read is no longer available.
    #[error("the epoch that was being backed up has expired")]
    EpochGone,
    /// An object that a backup needs is missing.
    #[error("{0} is missing from the backup location")]
    Missing(String),
    /// An object differs from what was written.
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
    /// An object has a newer format.
    #[error("backup file {0} was written by a newer version of Quorate")]
    Newer(String),
    /// A standby of the database has been promoted.
    #[error("a standby of this database has been promoted, and continues its backups")]
    Superseded,
    /// A standby has met a manifest of another database.
    #[error("{0} belongs to another database")]
    Foreign(String),
    /// A standby has met a backup that it can never apply, with the reason.
    #[error("{0}, so this standby needs a new copy")]
    Discontinued(String),
    /// Why a standby cannot be promoted.
    #[error("{0}")]
    Unpromotable(String),
}

impl Error {
    /// Whether a retry may succeed without any change to the stored backups.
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
