//! TLS for all doors of a grid, and the certificates that say who comes through them.
//!
//! - [`Subject`]: whom a certificate stands for
//! - [`Credentials`]: a directory with a certificate, its key and the authorities that are trusted; handshakes with them
//! - [`authority`]: makes such directories
//! - [`postgres`]: TLS as a client of SQL begins it
//! - [`Stream`]: a connection with or without it
//!
//! A handshake that ends well has checked the other side's certificate; what its subject may do is for the caller to decide.

pub mod authority;
mod credentials;
mod files;
pub mod postgres;
mod stream;
mod subject;
mod validity;
mod verifiers;

use std::path::PathBuf;

pub use credentials::{Accepted, Credentials, Protocol, TrustRoots};
pub use stream::{Encryption, Stream};
pub use subject::{Kind, Subject};

/// A file that cannot be used. No text has anything of a key in it.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct Error {
    /// Which.
    pub path: PathBuf,
    /// What is wrong, and what helps.
    pub why: String,
}

impl Error {
    fn at_path<E: ToString>(path: impl Into<PathBuf>) -> impl FnOnce(E) -> Error {
        |why| Error { path: path.into(), why: why.to_string() }
    }
}

#[cfg(test)]
mod tests;
