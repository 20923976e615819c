//! The parts of SET, which routines and the defaults of roles also contain.

/// How long a SET lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetScope {
    /// Until the session ends; undone if the transaction is rolled back.
    Session,
    /// Until the transaction ends.
    Local,
}

/// The value of a SET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetValue {
    /// TO DEFAULT.
    Default,
    /// The values as text; several only for list settings.
    Values(Vec<String>),
}
