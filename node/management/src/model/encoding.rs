//! The on-disk format of the model and of commands: JSON with a format version.
//!
//! The version is the feature level that a reader needs. An unknown version is an error, and the replica must stop.

use quorate_levels::{FIRST_LEVEL, FeatureLevel, NEWEST_LEVEL};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::state::Model;

/// Bytes that cannot be understood.
#[derive(Debug, Error)]
pub enum DecodeError {
    /// The bytes are damaged or in a foreign format.
    #[error("management {what} is damaged: {source}")]
    Damaged {
        /// `state` or `command`.
        what: &'static str,
        /// Where it fails.
        source: serde_json::Error,
    },
    /// Written by another version of the product.
    #[error(
        "management {what} has format {found}, but this version reads formats up to {NEWEST_LEVEL}: start the newer version that wrote it"
    )]
    Version {
        /// `state` or `command`.
        what: &'static str,
        /// The format found.
        found: u32,
    },
}

#[derive(Serialize)]
struct Envelope<'a, T> {
    format: u32,
    body: &'a T,
}

#[derive(Deserialize)]
struct Format {
    format: u32,
}

#[derive(Deserialize)]
struct EnvelopeBody<T> {
    body: T,
}

pub(crate) fn encode<T: Serialize>(format: FeatureLevel, body: &T) -> Vec<u8> {
    serde_json::to_vec(&Envelope { format, body }).expect("these types have text keys and no failing serialisers")
}

pub(crate) fn decode<T: for<'de> Deserialize<'de>>(what: &'static str, bytes: &[u8]) -> Result<T, DecodeError> {
    let damaged = |source| DecodeError::Damaged { what, source };
    // Read the version first, because a newer body may not match these types.
    let Format { format } = serde_json::from_slice(bytes).map_err(damaged)?;
    if !(FIRST_LEVEL..=NEWEST_LEVEL).contains(&format) {
        return Err(DecodeError::Version { what, found: format });
    }
    Ok(serde_json::from_slice::<EnvelopeBody<T>>(bytes).map_err(damaged)?.body)
}

impl Model {
    /// The whole state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        encode(self.level, self)
    }

    /// State from [`Model::encode`].
    ///
    /// # Errors
    /// When the bytes are damaged or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode("state", bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn a_model_round_trips() {
        let model = testing::a1_open();
        assert_eq!(Model::decode(&model.encode()).expect("own bytes"), model);
    }

    #[test]
    fn an_unknown_format_version_is_reported() {
        let text = String::from_utf8(testing::a1_open().encode()).expect("JSON is UTF-8").replacen(":1,", ":7,", 1);
        let error = Model::decode(text.as_bytes()).expect_err("format 7 is unknown");
        assert!(matches!(error, DecodeError::Version { what: "state", found: 7 }), "{error}");
        assert!(error.to_string().contains(&format!("formats up to {NEWEST_LEVEL}")), "{error}");
    }

    #[test]
    fn damage_is_an_error() {
        let bytes = testing::a1_open().encode();
        assert!(matches!(Model::decode(&bytes[..bytes.len() - 2]), Err(DecodeError::Damaged { .. })));
    }
}
