//! Describes a certificate outside its validity period with dates. The library's own messages use UNIX seconds.

use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::pki_types::UnixTime;

/// A predicate such as "expired on DATE". `None` for any other error.
pub(crate) fn describe(error: &rustls::Error) -> Option<String> {
    let date = |time: &UnixTime| chrono::DateTime::from_timestamp(time.as_secs().try_into().ok()?, 0);
    match error {
        rustls::Error::InvalidCertificate(ExpiredContext { not_after, .. }) => {
            Some(format!("expired on {}", date(not_after)?))
        }
        rustls::Error::InvalidCertificate(NotValidYetContext { not_before, .. }) => {
            Some(format!("is not valid yet: it begins on {}", date(not_before)?))
        }
        _ => None,
    }
}
