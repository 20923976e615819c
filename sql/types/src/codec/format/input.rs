//! Checks on input bytes that the readers of all types share.

use crate::error::{Error, SqlState};
use crate::types::Type;

pub(crate) fn exactly<const N: usize>(bytes: &[u8], ty: &Type) -> Result<[u8; N], Error> {
    bytes
        .try_into()
        .map_err(|_| invalid(format!("incorrect binary data format: {ty} takes {N} bytes, got {}", bytes.len())))
}

#[cold]
pub(crate) fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message)
}

/// The text in some bytes.
///
/// # Errors
/// 22021 for invalid UTF-8 and for NUL.
pub fn utf8(bytes: &[u8]) -> Result<&str, Error> {
    let bad = |byte: u8| {
        Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            format!("invalid byte sequence for encoding \"UTF8\": 0x{byte:02x}"),
        )
    };
    if bytes.contains(&0) {
        return Err(bad(0));
    }
    std::str::from_utf8(bytes).map_err(|e| bad(bytes[e.valid_up_to()]))
}
