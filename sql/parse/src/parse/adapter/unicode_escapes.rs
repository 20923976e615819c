//! Unicode escapes in `U&'…'` strings, `U&"…"` identifiers and the function `unistr`.
//!
//! The library knows neither the identifiers, nor `UESCAPE`, nor surrogate pairs. So each such token is replaced by a
//! plain one before tokenizing, padded with spaces so that later characters keep their positions.

use std::borrow::Cow;

use super::strings::{GAP_FILLER, lexemes};
use crate::error::Error;

/// The escapes that a text may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    /// `\XXXX` and `\+XXXXXX`, with this character in place of the backslash.
    Quoted(char),
    /// Also `\uXXXX` and `\UXXXXXXXX`.
    Unistr,
}

/// Why an escape is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EscapeError {
    /// The escape lacks hexadecimal digits.
    Malformed,
    /// Its code point is zero or too large.
    CodePoint(u32),
    /// The code point is half of a surrogate pair.
    Surrogate,
}

/// The code point after an escape character, and the text after it.
fn code_point(text: &str, syntax: Syntax) -> Result<(u32, &str), EscapeError> {
    let (start, end) = match text.as_bytes().first() {
        Some(b'+') => (1, 7),
        Some(b'u') if syntax == Syntax::Unistr => (1, 5),
        Some(b'U') if syntax == Syntax::Unistr => (1, 9),
        _ => (0, 4),
    };
    let digits = text.get(start..end).filter(|digits| !digits.starts_with('+'));
    match digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()).ok_or(EscapeError::Malformed)? {
        code @ 1..=0x10_ffff => Ok((code, &text[end..])),
        code => Err(EscapeError::CodePoint(code)),
    }
}

/// The character after an escape character, which may take two escapes, and the text after it.
fn escaped_char(text: &str, escape: char, syntax: Syntax) -> Result<(char, &str), EscapeError> {
    if let Some(rest) = text.strip_prefix(escape) {
        return Ok((escape, rest));
    }
    let (mut code, mut rest) = code_point(text, syntax)?;
    if (0xd800..0xdc00).contains(&code) {
        let second = rest.strip_prefix(escape).filter(|second| !second.starts_with(escape));
        let (low @ 0xdc00..0xe000, after) = code_point(second.ok_or(EscapeError::Surrogate)?, syntax)? else {
            return Err(EscapeError::Surrogate);
        };
        (code, rest) = (0x1_0000 + ((code - 0xd800) << 10) + (low - 0xdc00), after);
    }
    Ok((char::from_u32(code).ok_or(EscapeError::Surrogate)?, rest))
}

/// Replaces the escapes of a text.
///
/// # Errors
/// The byte offset of the first invalid escape, and its fault.
pub fn unescape(text: &str, syntax: Syntax) -> Result<String, (usize, EscapeError)> {
    let escape = if let Syntax::Quoted(escape) = syntax { escape } else { '\\' };
    let (mut out, mut rest) = (String::with_capacity(text.len()), text);
    while let Some((plain, escaped)) = rest.split_once(escape) {
        let offset = text.len() - rest.len() + plain.len();
        let (c, after) = escaped_char(escaped, escape, syntax).map_err(|error| (offset, error))?;
        out.push_str(plain);
        out.push(c);
        rest = after;
    }
    Ok(out + rest)
}

/// The character of a `UESCAPE` clause, given its string constant.
fn escape_character(constant: &str) -> Option<char> {
    let [b'\'', byte, b'\''] = *constant.as_bytes() else { return None };
    (!byte.is_ascii_hexdigit() && !byte.is_ascii_whitespace() && !b"+'\"".contains(&byte)).then_some(byte.into())
}

/// The text with plain tokens in place of those that begin with `U&`. Continued constants must be joined already.
///
/// # Errors
/// 42601 with a position.
pub(super) fn rewrite(text: Cow<'_, str>) -> Result<Cow<'_, str>, Error> {
    if !text.contains("&'") && !text.contains("&\"") {
        return Ok(text);
    }
    let position = |offset: usize| text[..offset].chars().count() as u32 + 1;
    let (mut out, mut copied) = (String::new(), 0);
    let mut tokens = lexemes(&text).peekable();
    while let Some(token) = tokens.next() {
        let [b'u' | b'U', b'&', quote, ref inside @ .., last] = text.as_bytes()[token.clone()] else { continue };
        // The tokenizer reports a token that is not closed.
        if last != quote || inside.iter().filter(|byte| **byte == quote).count() % 2 == 1 {
            continue;
        }
        let (mut escape, mut end) = ('\\', token.end);
        if let Some(word) = tokens.next_if(|word| text[word.clone()].eq_ignore_ascii_case("uescape")) {
            let constant = tokens.next().unwrap_or(word);
            let invalid = || Error::syntax("invalid Unicode escape character").at(position(constant.start));
            (escape, end) = (escape_character(&text[constant.clone()]).ok_or_else(invalid)?, constant.end);
        }
        let (quote, start) = (char::from(quote).to_string(), token.start + 3);
        let written = &text[start..token.end - 1];
        let content = written.replace(&quote.repeat(2), &quote).replace(GAP_FILLER, "");
        let value = unescape(&content, Syntax::Quoted(escape)).map_err(|(offset, error)| {
            let earlier = content[..offset].matches(escape).count();
            let at = position(start + written.match_indices(escape).nth(earlier).map_or(0, |(at, _)| at));
            Error::syntax(match error {
                EscapeError::Malformed => "invalid Unicode escape",
                EscapeError::CodePoint(_) => "invalid Unicode escape value",
                EscapeError::Surrogate => "invalid Unicode surrogate pair",
            })
            .at(at)
        })?;
        let plain = format!("  {quote}{}{quote}", value.replace(&quote, &quote.repeat(2)));
        out.push_str(&text[copied..token.start]);
        out.extend(plain.chars().chain(std::iter::repeat(' ')).take(text[token.start..end].chars().count()));
        copied = end;
    }
    drop(tokens);
    Ok(if copied == 0 { text } else { Cow::Owned(out + &text[copied..]) })
}
