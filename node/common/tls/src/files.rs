//! The files of a directory of certificates, all PEM. Their names are those that Kubernetes gives them.

use std::io::Write as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Error;

/// The authorities that are trusted.
pub(crate) const AUTHORITIES: &str = "ca.crt";
/// The own certificate, followed by its intermediate certificates.
pub(crate) const CERTIFICATE: &str = "tls.crt";
pub(crate) const KEY: &str = "tls.key";

/// Reads a file that must contain at least one certificate.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let text = std::fs::read(path).map_err(Error::at_path(path))?;
    let all = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>().ok().filter(|all| !all.is_empty());
    all.ok_or("it is not a PEM certificate").map_err(Error::at_path(path))
}

pub(crate) fn roots(path: &Path, authorities: Vec<CertificateDer<'static>>) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    authorities.into_iter().try_for_each(|authority| roots.add(authority)).map_err(Error::at_path(path))?;
    Ok(roots)
}

pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    if std::fs::metadata(path).map_err(Error::at_path(path))?.permissions().mode() & 0o006 != 0 {
        return Err(Error::at_path(path)("this key is accessible to all users of this machine: run chmod o-rw on it"));
    }
    let text = std::fs::read(path).map_err(Error::at_path(path))?;
    // The library's error may quote a line.
    PrivateKeyDer::from_pem_slice(&text)
        .map_err(|_| Error::at_path(path)("it is not a PEM private key, or it has a passphrase"))
}

/// Replaces a file atomically.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let draft = path.with_added_extension("new");
    let write = || {
        // A leftover file may have other permissions. If it cannot be removed, the next step fails.
        drop(std::fs::remove_file(&draft));
        let mut file = std::fs::File::options().write(true).create_new(true).mode(mode).open(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&draft, path)
    };
    write().map_err(Error::at_path(path))
}
