//! Reading parts of JSON text, and writing JSON strings.

use std::borrow::Cow;
use std::fmt::{self, Write};

use super::Kind;
use super::scanner::{Event, scan, unquote};
use crate::error::Error;

/// One value within a `json` document, without the whitespace around it.
///
/// Methods that decode strings fail with 22P05 for `\u0000`, and with 22P02 for an unpaired surrogate.
#[derive(Clone, Copy, Debug)]
pub struct Fragment<'a>(pub(super) &'a str);

impl<'a> Fragment<'a> {
    /// The text as it was written.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Its type.
    pub fn kind(self) -> Kind {
        match self.0.as_bytes().first() {
            Some(b'{') => Kind::Object,
            Some(b'[') => Kind::Array,
            Some(b'"') => Kind::String,
            Some(b't' | b'f') => Kind::Bool,
            Some(b'n') => Kind::Null,
            _ => Kind::Number,
        }
    }

    /// The characters of a string, or the text of any other value.
    pub fn unquoted(self) -> Result<Cow<'a, str>, Error> {
        if self.kind() == Kind::String { unquote(self.0) } else { Ok(Cow::Borrowed(self.0)) }
    }

    /// Checks that all strings in it can be decoded.
    pub fn check_escapes(self) -> Result<(), Error> {
        if !self.0.contains("\\u") {
            return Ok(());
        }
        scan(self.0, |_, token| Fragment(&self.0[token]).unquoted().map(drop))
    }

    /// Visits the members of an object, including duplicates, or the elements of an array with empty keys.
    pub fn for_each(self, mut visit: impl FnMut(Cow<'a, str>, Self) -> Result<(), Error>) -> Result<(), Error> {
        let (mut depth, mut start, mut key) = (0, 0, Cow::Borrowed(""));
        scan(self.0, |event, token| {
            depth -= usize::from(event == Event::Close);
            match (depth, event) {
                (1, Event::Key) => key = unquote(&self.0[token])?,
                (1, Event::Open) => start = token.start,
                (1, Event::Close) => visit(std::mem::take(&mut key), Fragment(&self.0[start..token.end]))?,
                (1, Event::Scalar) => visit(std::mem::take(&mut key), Fragment(&self.0[token]))?,
                _ => {}
            }
            depth += usize::from(event == Event::Open);
            Ok(())
        })
    }

    /// The text without whitespace, and without the object members that are null.
    pub fn without_nulls(self) -> Result<String, Error> {
        let (mut out, mut key) = (String::with_capacity(self.0.len()), None);
        let push = |out: &mut String, token: Fragment<'_>| {
            match token.kind() {
                Kind::String => Quoted(&token.unquoted()?).append_to(out),
                _ => out.push_str(token.0),
            }
            Ok::<(), Error>(())
        };
        scan(self.0, |event, token| {
            let token = Fragment(&self.0[token]);
            match (event, key.take()) {
                (Event::Key, _) => key = Some(token),
                (Event::Close, _) => out.push_str(token.0),
                (_, Some(_)) if token.kind() == Kind::Null => {}
                (_, key) => {
                    if !out.is_empty() && !out.ends_with(['[', '{']) {
                        out.push(',');
                    }
                    if let Some(key) = key {
                        push(&mut out, key)?;
                        out.push(':');
                    }
                    push(&mut out, token)?;
                }
            }
            Ok(())
        })?;
        Ok(out)
    }
}

/// A text that prints as a JSON string.
pub struct Quoted<'a>(pub &'a str);

impl Quoted<'_> {
    /// Appends the string with its quotes.
    pub fn append_to(&self, out: &mut String) {
        self.write(out).expect("a string takes any text");
    }

    pub(super) fn write(&self, out: &mut impl Write) -> fmt::Result {
        out.write_char('"')?;
        let mut rest = self.0;
        while let Some(at) = rest.bytes().position(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
            out.write_str(&rest[..at])?;
            match rest.as_bytes()[at] {
                b'"' => out.write_str("\\\""),
                b'\\' => out.write_str("\\\\"),
                0x8 => out.write_str("\\b"),
                0xc => out.write_str("\\f"),
                b'\n' => out.write_str("\\n"),
                b'\r' => out.write_str("\\r"),
                b'\t' => out.write_str("\\t"),
                control => write!(out, "\\u{control:04x}"),
            }?;
            rest = &rest[at + 1..];
        }
        out.write_str(rest)?;
        out.write_char('"')
    }
}

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}
