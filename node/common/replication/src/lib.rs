//! PostgreSQL's logical replication protocol, for publishers and consumers alike.
//!
//! A consumer sends a [`command`]. The messages of the [`stream`] that follows carry the output of a plugin, such as
//! [`pgoutput`]. Nothing here does I/O, and no input causes a panic.

pub mod command;
pub mod pgoutput;
pub mod stream;

use std::fmt;

/// A log sequence number: a position in a database's sequence of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Reads the form `16/B374D848`.
    pub fn parse(text: &str) -> Result<Lsn, Malformed> {
        let half = |digits: &str| {
            let is_valid = digits.len() <= 8 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            u64::from_str_radix(digits, 16).ok().filter(|_| is_valid).ok_or(Malformed)
        };
        let (high, low) = text.split_once('/').ok_or(Malformed)?;
        Ok(Lsn(half(high)? << 32 | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

/// The peer sent something that the protocol does not allow.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed replication message")]
pub struct Malformed;

impl From<bytes::TryGetError> for Malformed {
    fn from(_: bytes::TryGetError) -> Malformed {
        Malformed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lsns_round_trip_through_text() {
        assert_eq!(Lsn::parse("1A/ff000028"), Ok(Lsn(0x1A_FF00_0028)));
        assert_eq!(Lsn(0x1A_0000_0028).to_string(), "1A/28");
        for text in ["", "1", "1/", "+1/1", "1/1 ", "1/123456789", "1/1/1"] {
            assert_eq!(Lsn::parse(text), Err(Malformed), "{text}");
        }
    }
}
