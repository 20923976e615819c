//! TLS for all ports of a grid, and the certificates that identify their callers.
//!
//! - [`Subject`]: the identity in a certificate
//! - [`Credentials`]: a directory with a certificate, its key and the trusted authorities; handshakes that use them
//! - [`authority`]: creates such directories
//! - [`postgres`]: TLS negotiation for SQL clients
//! - [`Stream`]: a connection with or without TLS
//!
//! A successful handshake has verified the peer's certificate. Authorization is the caller's job.

pub mod authority;
mod credentials;
mod files;
mod negotiated;
pub mod postgres;
mod stream;
mod subject;
mod validity;
mod verifiers;

use std::path::PathBuf;

pub use credentials::{Accepted, Credentials, Protocol, TrustRoots};
pub use negotiated::Negotiated;
pub use stream::{Encryption, Stream};
pub use subject::{Kind, Subject};

/// A file that cannot be used. The message never contains key material.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct Error {
    /// The file.
    pub path: PathBuf,
    /// The problem and its remedy.
    pub why: String,
}

impl Error {
    fn at_path<E: ToString>(path: impl Into<PathBuf>) -> impl FnOnce(E) -> Error {
        |why| Error { path: path.into(), why: why.to_string() }
    }
}

#[cfg(test)]
mod tests;
