//! The types of full-text search: `tsvector`, `tsquery` and `regconfig`.
//!
//! A query is stored in postfix order and is never walked recursively, so its depth needs no limit.

mod config;
mod query;
mod query_text;
mod scanner;
mod vector;

use bytes::Buf;

pub use config::Config;
pub use query::{Item, Node, Operator, QueryBuilder, Term, TsQuery};
pub use query_text::{Syntax, parse_query};
pub use vector::{Lexeme, Position, TsVector};

use super::{Codec, Codecs};
use crate::error::{Error, SqlState};
use crate::format::utf8;
use crate::types::Extended;
use crate::unicode;

pub(super) const CODECS: Codecs = &[
    (&[Extended::TsVector], Codec::of::<TsVector>()),
    (&[Extended::TsQuery], Codec::of::<TsQuery>()),
    (&[Extended::Regconfig], Codec::of::<Config>()),
];

/// The length of the longest lexeme, in bytes.
pub const MAX_LEXEME_BYTES: usize = 2046;

/// The most bytes that the lexemes of one value may take.
const MAX_TOTAL_BYTES: usize = (1 << 20) - 1;

/// The checksum by which PostgreSQL orders query terms and abbreviates trigrams. It combines the table of the reflected
/// CRC-32 with the shifts of the unreflected one, so no library computes it.
pub fn legacy_crc(bytes: &[u8]) -> u32 {
    let entry = |index: u32| (0..8).fold(index, |bits, _| (bits >> 1) ^ ((bits & 1) * 0xEDB8_8320));
    !bytes.iter().fold(u32::MAX, |crc, byte| entry((crc >> 24) ^ u32::from(*byte)) ^ (crc << 8))
}

/// Whether a character separates words. Spaces that forbid a line break do not.
pub fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Whether a character is a letter. As in the C library, the digits of other scripts count as letters.
pub fn is_letter(c: char) -> bool {
    // The blocks of decimal digits, without fractions, superscripts and circled numbers.
    let is_digit = || matches!(c, '\u{660}'..='\u{1c59}' | '\u{ff10}'..='\u{ff19}') && unicode::is_numeric(c);
    unicode::is_alphabetic(c) || is_digit()
}

/// Reads the fields of a binary value.
struct Reader<'a> {
    bytes: &'a [u8],
    type_name: &'static str,
}

impl<'a> Reader<'a> {
    fn invalid(&self, cause: &str) -> Error {
        Error::new(SqlState::INVALID_BINARY_REPRESENTATION, format!("invalid {}: {cause}", self.type_name))
    }

    fn u8(&mut self) -> Result<u8, Error> {
        self.bytes.try_get_u8().map_err(|_| self.invalid("the value ends early"))
    }

    fn u16(&mut self) -> Result<u16, Error> {
        self.bytes.try_get_u16().map_err(|_| self.invalid("the value ends early"))
    }

    fn u32(&mut self) -> Result<u32, Error> {
        self.bytes.try_get_u32().map_err(|_| self.invalid("the value ends early"))
    }

    /// A lexeme that ends with a zero byte.
    fn lexeme(&mut self) -> Result<&'a str, Error> {
        let end = self.bytes.iter().position(|byte| *byte == 0).filter(|end| *end > 0);
        let end = end.ok_or_else(|| self.invalid("a lexeme is empty or unterminated"))?;
        let text = utf8(&self.bytes[..end])?;
        self.bytes = &self.bytes[end + 1..];
        Ok(text)
    }

    fn finish(self) -> Result<(), Error> {
        if self.bytes.is_empty() { Ok(()) } else { Err(self.invalid("extra bytes follow the value")) }
    }
}

/// Appends a lexeme in quotes.
fn write_quoted(text: &str, out: &mut String) {
    out.push('\'');
    for c in text.chars() {
        out.extend(matches!(c, '\'' | '\\').then_some(c));
        out.push(c);
    }
    out.push('\'');
}
