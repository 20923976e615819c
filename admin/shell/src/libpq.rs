//! The connection options of libpq that the URL parser lacks, so that a URL written for psql works here.
//!
//! Invariant: an option that demands a protection which this client cannot give is refused, never ignored.

use crate::wire::{Failure, take_written_parameter};

/// Options that only tune the connection, or apply to GSSAPI and Unix sockets, which are never used.
const IGNORED: &[&str] = &[
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "keepalives_count",
    "krbsrvname",
    "max_protocol_version",
    "requirepeer",
    "sslcompression",
];

/// Options with the values that describe this client's behavior. Any other value is refused.
const FIXED: &[(&str, &[&str])] = &[
    ("client_encoding", &["UTF8", "UTF-8", "unicode", "auto"]),
    ("gssencmode", &["disable", "prefer"]),
    ("min_protocol_version", &["3.0"]),
    ("replication", &["false", "off", "no", "0"]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", &["allow"]),
    ("sslsni", &["1"]),
];

/// Options that are refused with any value, each with a remedy.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("passfile", "set PGPASSWORD instead"),
    ("require_auth", "use channel_binding=require to insist on SCRAM"),
    ("service", "write the host, port and database in the URL"),
    ("sslcrl", "revocation lists are not read, so remove it"),
    ("sslcrldir", "revocation lists are not read, so remove it"),
    ("sslpassword", "give sslkey a key that is not encrypted"),
];

/// Removes these options from a URL.
pub(crate) fn take_options(url: &mut String) -> Result<(), Failure> {
    for name in IGNORED {
        take_written_parameter(url, name);
    }
    for (name, accepted) in FIXED {
        if let Some(value) = take_written_parameter(url, name)
            && !accepted.iter().any(|known| known.eq_ignore_ascii_case(&value))
        {
            return Err(Failure::Usage(format!("{name}={value} is not supported; remove it, or use {}", accepted[0])));
        }
    }
    match UNSUPPORTED.iter().find(|(name, _)| take_written_parameter(url, name).is_some()) {
        Some((name, remedy)) => Err(Failure::Usage(format!("the URL option {name} is not supported; {remedy}"))),
        None => Ok(()),
    }
}

/// The parser's error. Its cause is shown only if it names an option, as another could quote part of a password.
pub(crate) fn explain(error: &tokio_postgres::Error) -> String {
    let cause = std::error::Error::source(error).map(ToString::to_string);
    cause.filter(|cause| cause.contains(" option `")).unwrap_or_else(|| error.to_string())
}

#[cfg(test)]
mod tests {
    use crate::wire::Target;

    #[test]
    fn options_of_libpq_are_accepted_or_named() {
        for url in [
            "postgres://h/bank?gssencmode=disable",
            "postgres://h/bank?keepalives_count=2&connect_timeout=3&client_encoding=utf8&sslmode=disable&sslsni=1",
            "host=h gssencmode=prefer dbname=bank",
        ] {
            assert_eq!(url.parse::<Target>().expect(url).database, "bank");
        }
        for (option, expected) in [
            ("gssencmode=require", "gssencmode=require is not supported"),
            ("sslpassword=secret", "option sslpassword is not supported"),
            ("colour=red", "unknown option `colour`"),
            ("connect_timeout=soon", "option `connect_timeout`"),
        ] {
            let error = format!("postgres://ann:secret@h/bank?{option}").parse::<Target>().unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
