//! Carries the bytes of a script to the server unchanged if `client_encoding` is not UTF-8, as in the dump of a LATIN1
//! database.
//!
//! Each byte outside ASCII stands as one private-use character while the shell handles the text. Any other character
//! outside ASCII is really Unicode, and is refused because the server would misread it.

use std::borrow::Cow;

use crate::wire::Failure;

/// A byte stands as this code point plus its value.
const ESCAPE_BASE: u32 = 0x10_FF00;

/// In these encodings a character may contain the byte of a backslash or another ASCII character.
const NOT_ASCII_SAFE: &[&str] = &["BIG5", "GB18030", "GBK", "JOHAB", "SHIFT_JIS_2004", "SJIS", "UHC"];

/// Whether the server reads and writes UTF-8 with this `client_encoding`.
pub(crate) fn is_utf8(encoding: &str) -> bool {
    matches!(encoding, "UTF8" | "SQL_ASCII")
}

/// The text for bytes in a client encoding. The error is the cause with a remedy.
pub(crate) fn decode(bytes: &[u8], encoding: &str) -> Result<String, String> {
    if is_utf8(encoding) || bytes.is_ascii() {
        let message = "the input is not UTF-8. Convert it with iconv, or begin it with SET client_encoding";
        return String::from_utf8(bytes.to_vec()).map_err(|_| message.to_owned());
    }
    if NOT_ASCII_SAFE.contains(&encoding) {
        return Err(format!("statements in {encoding} are not supported. Convert them to UTF-8 with iconv"));
    }
    let escape = |byte: u8| char::from_u32(u32::from(byte) + if byte.is_ascii() { 0 } else { ESCAPE_BASE });
    Ok(bytes.iter().copied().filter_map(escape).collect())
}

/// The inverse of [`decode`].
pub(crate) fn encode<'a>(text: &'a str, encoding: &str) -> Result<Cow<'a, [u8]>, Failure> {
    if is_utf8(encoding) || text.is_ascii() {
        return Ok(text.as_bytes().into());
    }
    let unescape = |c: char| u8::try_from(u32::from(c).checked_sub(if c.is_ascii() { 0 } else { ESCAPE_BASE })?).ok();
    text.chars().map(unescape).collect::<Option<Vec<u8>>>().map(Cow::Owned).ok_or_else(|| {
        Failure::Usage(format!("this statement is in UTF-8, but client_encoding is {encoding}. Set it to UTF8"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_round_trip_and_unicode_is_refused() {
        let bytes = Vec::from_iter(0..=u8::MAX);
        assert_eq!(encode(&decode(&bytes, "LATIN1").unwrap(), "LATIN1").unwrap(), bytes);
        assert!(encode("é", "LATIN1").is_err());
        assert!(decode(&bytes, "UTF8").is_err() && decode(&bytes, "SJIS").is_err());
    }
}
