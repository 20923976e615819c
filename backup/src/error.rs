//! How backups fail. The texts are for operators.

/// Why work on a backup has stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// What names the location, or the key, makes no sense.
    #[error("{0}")]
    Invalid(String),
    /// The location has not answered, or has refused.
    #[error("the location cannot be used: {0}")]
    Storage(String),
    /// The database has not.
    #[error("{0}")]
    Database(String),
    /// The epoch that was being read cannot be any more.
    #[error("the epoch is no longer kept")]
    EpochGone,
    /// An object that a backup needs is not there.
    #[error("{0} is missing")]
    Missing(String),
    /// An object is not as it was written.
    #[error("{0} is damaged")]
    Damaged(String),
    /// An object, and why the key does not fit it.
    #[error("{0} {1}")]
    Key(String, &'static str),
    /// An object is of a later format.
    #[error("{0} was written by a newer program")]
    Newer(String),
}

impl Error {
    /// Whether another attempt may succeed although no backup is touched meanwhile.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Error::Storage(_) | Error::Database(_) | Error::EpochGone)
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
