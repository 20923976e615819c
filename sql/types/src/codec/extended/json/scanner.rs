//! The JSON grammar: a scanner that validates text without recursion, and the decoding of string escapes.

use std::borrow::Cow;
use std::ops::Range;

use super::{MAX_DEPTH, too_deep};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};

/// The role of a token. Commas and colons are not reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Open,
    Close,
    Key,
    Scalar,
}

#[derive(Clone, Copy)]
enum Expect {
    Value,
    FirstElement,
    Key,
    FirstKey,
    Colon,
    Separator,
    End,
}

/// Validates a document, and reports each token with its position.
pub(super) fn scan(text: &str, mut visit: impl FnMut(Event, Range<usize>) -> Result<(), Error>) -> Result<(), Error> {
    let mut lexer = Lexer { text, start: 0, end: 0 };
    let (mut closers, mut expect, mut tokens) = (Vec::new(), Expect::Value, 0_usize);
    loop {
        tokens += 1;
        if tokens.is_multiple_of(4096) {
            check_interrupt()?;
        }
        let Some(first) = lexer.advance()? else {
            return match expect {
                Expect::End => Ok(()),
                _ => Err(lexer.error("The input string ended unexpectedly.".to_owned())),
            };
        };
        let closer = closers.last().copied();
        let event = match (expect, first) {
            (Expect::FirstElement | Expect::FirstKey | Expect::Separator, _) if closer == Some(first) => {
                closers.pop();
                Event::Close
            }
            (Expect::Separator, b',') | (Expect::Colon, b':') => {
                expect = if first == b',' && closer == Some(b'}') { Expect::Key } else { Expect::Value };
                continue;
            }
            (Expect::Value | Expect::FirstElement, b'[' | b'{') => {
                if closers.len() == MAX_DEPTH {
                    return Err(too_deep());
                }
                closers.push(if first == b'[' { b']' } else { b'}' });
                Event::Open
            }
            (Expect::Value | Expect::FirstElement, _) if !matches!(first, b']' | b'}' | b',' | b':') => Event::Scalar,
            (Expect::Key | Expect::FirstKey, b'"') => Event::Key,
            _ => return Err(lexer.unexpected(expect, closer)),
        };
        visit(event, lexer.start..lexer.end)?;
        expect = match event {
            Event::Open if first == b'[' => Expect::FirstElement,
            Event::Open => Expect::FirstKey,
            Event::Key => Expect::Colon,
            Event::Close | Event::Scalar if closers.is_empty() => Expect::End,
            Event::Close | Event::Scalar => Expect::Separator,
        };
    }
}

/// The current token is `text[start..end]`.
struct Lexer<'a> {
    text: &'a str,
    start: usize,
    end: usize,
}

impl Lexer<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.end).copied()
    }

    fn take(&mut self, wanted: impl Fn(u8) -> bool) -> bool {
        let found = self.peek().is_some_and(wanted);
        self.end += usize::from(found);
        found
    }

    fn take_all(&mut self, wanted: impl Fn(u8) -> bool) -> bool {
        let count = self.text.as_bytes()[self.end..].iter().take_while(|byte| wanted(**byte)).count();
        self.end += count;
        count > 0
    }

    /// Reads the next token, and returns its first byte.
    fn advance(&mut self) -> Result<Option<u8>, Error> {
        self.take_all(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.start = self.end;
        let Some(first) = self.peek() else { return Ok(None) };
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
        let is_valid = match first {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => self.take(|_| true),
            b'"' => self.string()?,
            b'-' | b'0'..=b'9' => {
                let is_number = self.number();
                !self.take_all(is_word) && is_number
            }
            _ => {
                if !self.take_all(is_word) {
                    self.end += 1;
                }
                matches!(&self.text[self.start..self.end], "true" | "false" | "null")
            }
        };
        if is_valid { Ok(Some(first)) } else { Err(self.error(format!("Token \"{}\" is invalid.", self.shown()))) }
    }

    fn number(&mut self) -> bool {
        let is_digit = |byte: u8| byte.is_ascii_digit();
        self.take(|byte| byte == b'-');
        let mut is_valid = self.take(|byte| byte == b'0') || self.take_all(is_digit);
        if self.take(|byte| byte == b'.') {
            is_valid &= self.take_all(is_digit);
        }
        if self.take(|byte| matches!(byte, b'e' | b'E')) {
            self.take(|byte| matches!(byte, b'+' | b'-'));
            is_valid &= self.take_all(is_digit);
        }
        is_valid
    }

    /// Returns whether the string is terminated.
    fn string(&mut self) -> Result<bool, Error> {
        self.end += 1;
        loop {
            self.take_all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\');
            match self.peek() {
                None => return Ok(false),
                Some(b'"') => return Ok(self.take(|_| true)),
                Some(b'\\') => self.end += 1,
                Some(byte) => return Err(self.error(format!("Character with value {byte:#04x} must be escaped."))),
            }
            let Some(escaped) = self.text[self.end..].chars().next() else { return Ok(false) };
            self.end += escaped.len_utf8();
            match escaped {
                '"' | '\\' | '/' | 'b' | 'f' | 'n' | 'r' | 't' => {}
                'u' if (0..4).all(|_| self.take(|byte| byte.is_ascii_hexdigit())) => {}
                'u' => return Err(self.error("\"\\u\" must be followed by four hexadecimal digits.".to_owned())),
                _ => return Err(self.error(format!("Escape sequence \"\\{escaped}\" is invalid."))),
            }
        }
    }

    /// The token, cut to a length that suits a message.
    fn shown(&self) -> &str {
        let token = &self.text[self.start..self.end];
        &token[..token.floor_char_boundary(200)]
    }

    #[cold]
    fn unexpected(&self, expect: Expect, closer: Option<u8>) -> Error {
        let expected = match expect {
            Expect::Value | Expect::FirstElement => "JSON value",
            Expect::Key => "string",
            Expect::FirstKey => "string or \"}\"",
            Expect::Colon => "\":\"",
            Expect::Separator if closer == Some(b']') => "\",\" or \"]\"",
            Expect::Separator => "\",\" or \"}\"",
            Expect::End => "end of input",
        };
        self.error(format!("Expected {expected}, but found \"{}\".", self.shown()))
    }

    #[cold]
    fn error(&self, detail: String) -> Error {
        let read = &self.text[..self.end];
        let line = read.rsplit('\n').next().unwrap_or(read);
        let cut = line.ceil_char_boundary(line.len().saturating_sub(50));
        let before = if cut > 0 { "..." } else { "" };
        let after = if matches!(self.peek(), None | Some(b'\n' | b'\r')) { "" } else { "..." };
        let number = read.matches('\n').count() + 1;
        invalid("json", detail).with_context(format!("JSON data, line {number}: {before}{}{after}", &line[cut..]))
    }
}

#[cold]
fn invalid(type_name: &str, detail: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("invalid input syntax for type {type_name}"))
        .with_detail(detail)
}

/// The characters of a string token that the scanner has accepted.
pub(super) fn unquote(token: &str) -> Result<Cow<'_, str>, Error> {
    let mut rest = token.get(1..token.len().saturating_sub(1)).unwrap_or_default();
    if !rest.contains('\\') {
        return Ok(Cow::Borrowed(rest));
    }
    let mut decoded = String::with_capacity(rest.len());
    let code_unit = |text: &str| u32::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    while let Some(at) = rest.find('\\') {
        decoded.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(unit) = code_unit(rest) {
            rest = &rest[6..];
            decoded.push(code_point("json", unit, || code_unit(rest).inspect(|_| rest = &rest[6..]))?);
        } else {
            let mut characters = rest[1..].chars();
            decoded.extend(characters.next().map(unescape));
            rest = characters.as_str();
        }
    }
    Ok(Cow::Owned(decoded + rest))
}

/// The character that a backslash and one more character stand for.
pub(super) fn unescape(character: char) -> char {
    match character {
        'b' => '\u{8}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    }
}

/// The character of a `\u` escape. `next` consumes the escape that follows, if there is one.
pub(super) fn code_point(type_name: &str, unit: u32, next: impl FnOnce() -> Option<u32>) -> Result<char, Error> {
    let unpaired = || invalid(type_name, "Unicode low surrogate must follow a high surrogate.");
    let code = match unit {
        0 => {
            return Err(Error::new(SqlState::UNTRANSLATABLE_CHARACTER, "unsupported Unicode escape sequence")
                .with_detail("\\u0000 cannot be converted to text."));
        }
        0xD800..0xDC00 => match next() {
            Some(low @ 0xDC00..0xE000) => 0x10000 + ((unit - 0xD800) << 10) + (low - 0xDC00),
            Some(0xD800..0xDC00) => {
                return Err(invalid(type_name, "Unicode high surrogate must not follow a high surrogate."));
            }
            _ => return Err(unpaired()),
        },
        0xDC00..0xE000 => return Err(unpaired()),
        _ => unit,
    };
    char::from_u32(code).ok_or_else(|| Error::syntax("invalid Unicode code point"))
}
