//! The types of the extension `ltree`: label paths, and the patterns that match them.
//!
//! Labels follow PostgreSQL 16 and later, which unlike 15 allow hyphens and up to 1,000 characters. The binary and
//! on-disk formats are a version byte and the text. Paths compare label by label, so a subtree is a range of keys.

mod patterns;

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::{BufMut as _, BytesMut};

pub use patterns::{PathPattern, WordPattern};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::input::invalid;
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::unicode;
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[
    (&[Extended::Ltree], Codec::of::<LabelPath>()),
    (&[Extended::Lquery], Codec::of::<PathPattern>()),
    (&[Extended::LtxtQuery], Codec::of::<WordPattern>()),
];

const MAX_LEVELS: usize = u16::MAX as usize;
const MAX_LABEL_CHARACTERS: usize = 1000;
const VERSION: u8 = 1;

/// A position in a literal.
struct Scanner<'a> {
    text: &'a str,
    rest: &'a str,
    kind: Extended,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a str, kind: Extended) -> Scanner<'a> {
        Scanner { text, rest: text, kind }
    }

    fn error(&self) -> Error {
        let name = self.kind.name();
        if self.rest.is_empty() {
            return Error::syntax(format!("{name} syntax error")).with_detail("Unexpected end of input.");
        }
        let position = self.text[..self.text.len() - self.rest.len()].chars().count() + 1;
        Error::syntax(format!("{name} syntax error at character {position}"))
    }

    fn take(&mut self, character: char) -> bool {
        self.rest.strip_prefix(character).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, is_wanted: fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|it| !is_wanted(it)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn label(&mut self) -> Result<&'a str, Error> {
        match self.take_while(|it| unicode::is_alphanumeric(it) || matches!(it, '_' | '-')) {
            "" => Err(self.error()),
            long if long.chars().count() > MAX_LABEL_CHARACTERS => {
                Err(Error::new(SqlState::NAME_TOO_LONG, "label string is too long")
                    .with_detail(format!("A label can have at most {MAX_LABEL_CHARACTERS} characters.")))
            }
            label => Ok(label),
        }
    }

    /// One or more levels with dots between them, up to the end of the text.
    fn levels<T>(&mut self, mut level: impl FnMut(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut levels = vec![level(self)?];
        while self.take('.') {
            check_levels(levels.len() + 1)?;
            levels.push(level(self)?);
        }
        if self.rest.is_empty() { Ok(levels) } else { Err(self.error()) }
    }
}

fn check_levels(count: usize) -> Result<(), Error> {
    if count <= MAX_LEVELS {
        return Ok(());
    }
    let message = format!("number of ltree levels exceeds the maximum allowed ({MAX_LEVELS})");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

/// The text in the binary format.
fn versioned_text(bytes: &[u8]) -> Result<&str, Error> {
    utf8(bytes.strip_prefix(&[VERSION]).ok_or_else(|| invalid("unsupported ltree version number"))?)
}

fn send_text(text: &str, out: &mut BytesMut) -> Result<(), Error> {
    out.put_u8(VERSION);
    out.put_slice(text.as_bytes());
    Ok(())
}

/// A value of type `ltree`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LabelPath(Arc<str>);

impl LabelPath {
    /// Reads the text format.
    ///
    /// # Errors
    /// 42601, 42622, 54000.
    pub fn new(text: &str) -> Result<LabelPath, Error> {
        if !text.is_empty() {
            Scanner::new(text, Extended::Ltree).levels(|scanner| scanner.label().map(drop))?;
        }
        Ok(LabelPath(text.into()))
    }

    /// A path from the labels of other paths.
    ///
    /// # Errors
    /// 54000.
    pub fn of_labels(labels: &[&str]) -> Result<LabelPath, Error> {
        check_levels(labels.len()).map(|()| LabelPath(labels.join(".").into()))
    }

    /// Its text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its labels, from the root on.
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator('.')
    }

    /// Whether it is `other` or an ancestor of it.
    pub fn contains(&self, other: &LabelPath) -> bool {
        self.0.is_empty() || other.0.strip_prefix(&*self.0).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

impl PartialOrd for LabelPath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LabelPath {
    fn cmp(&self, other: &Self) -> Ordering {
        self.labels().cmp(other.labels())
    }
}

impl Datum for LabelPath {
    fn ty(&self) -> Type {
        Extended::Ltree.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.0.len()
    }
}

/// Stands for the dot in a key, and sorts before every character of a label.
const KEY_SEPARATOR: &str = "\x01";

impl Encoding for LabelPath {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        LabelPath::new(text)
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.put_slice(self.0.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        LabelPath::new(versioned_text(bytes)?)
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        send_text(&self.0, out)
    }

    fn load(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(LabelPath(versioned_text(bytes)?.into()))
    }

    fn read_key(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(LabelPath(utf8(bytes)?.replace(KEY_SEPARATOR, ".").into()))
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend_from_slice(self.0.replace('.', KEY_SEPARATOR).as_bytes());
        Ok(())
    }
}
