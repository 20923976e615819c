//! The identity in a certificate: its common name, and a kind, which is its organizational unit.

use std::fmt;

use ring::digest;
use x509_certificate::{SignatureAlgorithm, X509Certificate};

/// The role of a certificate's holder in a grid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A member: it is trusted with everything.
    Instance,
    /// May run any command of `quorate-admin`.
    Operator,
    /// May run the read-only commands.
    Viewer,
    /// A client of SQL, whose role has the certificate's name.
    Client,
}

impl Kind {
    /// All of them.
    pub const ALL: [Kind; 4] = [Kind::Instance, Kind::Operator, Kind::Viewer, Kind::Client];

    /// The spelling in a certificate.
    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Instance => "instance",
            Kind::Operator => "operator",
            Kind::Viewer => "viewer",
            Kind::Client => "client",
        }
    }
}

/// The contents of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    /// Its common name.
    pub name: String,
    /// `None` unless it names exactly one.
    pub kind: Option<Kind>,
    /// The common name of its authority.
    pub issuer: String,
    /// The fingerprint of its key: the first 16 bytes of its SHA-256, in hexadecimal.
    pub key: String,
    /// The start of its validity, in seconds since 1970.
    pub not_before: i64,
    /// The end of its validity.
    pub not_after: i64,
}

impl Subject {
    /// Parses a certificate without verifying it. `None` if it is malformed.
    pub(crate) fn of(certificate: &[u8]) -> Option<Subject> {
        let certificate = X509Certificate::from_der(certificate).ok()?;
        let units = certificate.subject_name().iter_organizational_unit().filter_map(|unit| unit.to_string().ok());
        let kinds: Vec<Kind> =
            units.filter_map(|unit| Kind::ALL.into_iter().find(|kind| kind.as_str() == unit)).collect();
        Some(Subject {
            name: certificate.subject_common_name().unwrap_or_default(),
            kind: kinds.first().copied().filter(|_| kinds.len() == 1),
            issuer: certificate.issuer_common_name().unwrap_or_default(),
            key: hex::encode(&digest::digest(&digest::SHA256, &certificate.public_key_data()).as_ref()[..16]),
            not_before: certificate.validity_not_before().timestamp(),
            not_after: certificate.validity_not_after().timestamp(),
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind.map_or("unknown", Kind::as_str), self.name)
    }
}

/// The channel binding `tls-server-end-point` of RFC 5929; `None` where that defines none.
pub(crate) fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    use SignatureAlgorithm::{EcdsaSha256, EcdsaSha384, RsaSha1, RsaSha256, RsaSha384, RsaSha512};

    let hash = match X509Certificate::from_der(certificate).ok()?.signature_algorithm()? {
        RsaSha1 | RsaSha256 | EcdsaSha256 => &digest::SHA256,
        RsaSha384 | EcdsaSha384 => &digest::SHA384,
        RsaSha512 => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(hash, certificate).as_ref().to_vec())
}
