//! `citext`: text that compares without regard to case.
//!
//! Values compare, hash and sort as their lower case. That is also their key, so a key does not keep the spelling.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bytes::BytesMut;

use super::{Codec, Codecs, Encoding};
use crate::error::Error;
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::unicode;
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Citext], Codec::of::<Citext>())];

/// The lower case of a character as one character, as PostgreSQL has it: `Σ` is `σ` also at the end of a word.
pub fn lower_of(c: char) -> char {
    // Only `İ` has a lower case of several characters, and the first of them is `i`.
    if c.is_ascii() { c.to_ascii_lowercase() } else { unicode::lowercase(c).next().unwrap_or(c) }
}

/// A value of type `citext`, as it was written.
#[derive(Clone, Debug)]
pub struct Citext(pub Arc<str>);

impl Citext {
    fn folded(&self) -> impl Iterator<Item = char> {
        self.0.chars().map(lower_of)
    }
}

impl PartialEq for Citext {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Citext {}

impl PartialOrd for Citext {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Citext {
    fn cmp(&self, other: &Self) -> Ordering {
        self.folded().cmp(other.folded())
    }
}

impl Hash for Citext {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.folded().collect::<String>().hash(state);
    }
}

impl Datum for Citext {
    fn ty(&self) -> Type {
        Extended::Citext.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + self.0.len()
    }
}

impl Encoding for Citext {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        Ok(Citext(text.into()))
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        out.extend_from_slice(self.0.as_bytes());
    }

    fn receive(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        Ok(Citext(utf8(bytes)?.into()))
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(())
    }

    fn read_key(bytes: &[u8], ty: &Type) -> Result<Self, Error> {
        Self::receive(bytes, ty)
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend_from_slice(self.folded().collect::<String>().as_bytes());
        Ok(())
    }
}
