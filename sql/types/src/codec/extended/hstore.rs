//! `hstore`: a map from text keys to nullable text values.
//!
//! Pairs are sorted by the key's length and then its bytes, and keys are unique. Values sort as in PostgreSQL: by the
//! concatenation of all keys and values, then by the number of pairs, then by where each string ends.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::str::Chars;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::{Codec, Codecs, Encoding};
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, utf8};
use crate::types::{Extended, Type};
use crate::value::Datum;

pub(super) const CODECS: Codecs = &[(&[Extended::Hstore], Codec::of::<Hstore>())];

/// A key and its value.
pub type Pair = (Arc<str>, Option<Arc<str>>);

/// The length that stands for NULL in the binary format.
const NULL_LENGTH: u32 = u32::MAX;

/// A value of type `hstore`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hstore(Vec<Pair>);

fn key_order(left: &str, right: &str) -> Ordering {
    (left.len(), left).cmp(&(right.len(), right))
}

impl Hstore {
    /// The pairs, in the order in which they print.
    pub fn pairs(&self) -> &[Pair] {
        &self.0
    }

    /// The pair with this key.
    pub fn pair(&self, key: &str) -> Option<&Pair> {
        self.0.binary_search_by(|pair| key_order(&pair.0, key)).ok().map(|index| &self.0[index])
    }

    fn strings(&self) -> impl Iterator<Item = Option<&str>> {
        self.0.iter().flat_map(|(key, value)| [Some(&**key), value.as_deref()])
    }

    fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::from_iter(self.strings().flatten().flat_map(str::bytes));
        key.push(0);
        key.put_u32(self.0.len() as u32);
        for string in self.strings() {
            key.put_u32(string.map_or(0, str::len) as u32);
            key.push(string.is_none().into());
        }
        key
    }
}

/// Of several pairs with the same key, the first is kept.
impl FromIterator<Pair> for Hstore {
    fn from_iter<I: IntoIterator<Item = Pair>>(pairs: I) -> Hstore {
        let mut pairs = Vec::from_iter(pairs);
        pairs.sort_by(|left, right| key_order(&left.0, &right.0));
        pairs.dedup_by(|later, earlier| later.0 == earlier.0);
        Hstore(pairs)
    }
}

impl PartialOrd for Hstore {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Hstore {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

impl Datum for Hstore {
    fn ty(&self) -> Type {
        Extended::Hstore.ty()
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(self.pairs()) + self.strings().flatten().map(str::len).sum::<usize>()
    }
}

/// Reads the text format.
struct Scanner<'a>(Peekable<Chars<'a>>);

impl Scanner<'_> {
    fn unexpected(found: Option<char>) -> Error {
        let place = found.map_or("at the end".to_owned(), |found| format!("near \"{found}\""));
        Error::syntax(format!("syntax error in hstore, {place}")).with_hint("Write pairs as key=>value, key=>value.")
    }

    fn peek_after_spaces(&mut self) -> Option<char> {
        while self.0.next_if(char::is_ascii_whitespace).is_some() {}
        self.0.peek().copied()
    }

    fn expect(&mut self, expected: char) -> Result<(), Error> {
        match self.0.next() {
            Some(found) if found == expected => Ok(()),
            found => Err(Self::unexpected(found)),
        }
    }

    /// A key or value, and whether it was quoted. Without quotes, it ends at white space or before `terminator`.
    fn string(&mut self, terminator: char) -> Result<(String, bool), Error> {
        let is_quoted = match self.peek_after_spaces() {
            None => return Err(Self::unexpected(None)),
            Some('=') if terminator == '=' => return Err(Self::unexpected(Some('='))),
            Some(_) => self.0.next_if_eq(&'"').is_some(),
        };
        let mut text = String::new();
        loop {
            let ends = |c: char| !is_quoted && !text.is_empty() && (c == terminator || c.is_ascii_whitespace());
            match self.0.next_if(|c| !ends(*c)) {
                None if is_quoted => return Err(Self::unexpected(None)),
                None => return Ok((text, false)),
                Some('"') if is_quoted => return Ok((text, true)),
                Some('\\') => text.push(self.0.next().ok_or_else(|| Self::unexpected(None))?),
                Some(c) => text.push(c),
            }
        }
    }

    fn pair(&mut self) -> Result<Pair, Error> {
        let (key, _) = self.string('=')?;
        self.peek_after_spaces();
        self.expect('=')?;
        self.expect('>')?;
        let (value, is_quoted) = self.string(',')?;
        if self.peek_after_spaces().is_some() {
            self.expect(',')?;
        }
        Ok((key.into(), (is_quoted || !value.eq_ignore_ascii_case("null")).then(|| value.into())))
    }
}

fn corrupt() -> Error {
    Error::new(SqlState::INVALID_BINARY_REPRESENTATION, "invalid binary value of type hstore")
}

fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], Error> {
    bytes.split_off(..count).ok_or_else(corrupt)
}

fn take_u32(bytes: &mut &[u8]) -> Result<u32, Error> {
    Ok(u32::from_be_bytes(take(bytes, 4)?.try_into().map_err(|_| corrupt())?))
}

fn take_text(bytes: &mut &[u8], length: u32) -> Result<Arc<str>, Error> {
    Ok(utf8(take(bytes, length as usize)?)?.into())
}

fn read_pairs(count: u32, mut next: impl FnMut() -> Result<Option<Arc<str>>, Error>) -> Result<Hstore, Error> {
    (0..count).map(|_| Ok((next()?.ok_or_else(corrupt)?, next()?))).collect()
}

impl Encoding for Hstore {
    fn parse(text: &str, _: &Type, _: &FormatSettings) -> Result<Self, Error> {
        let mut scanner = Scanner(text.chars().peekable());
        std::iter::from_fn(|| scanner.peek_after_spaces().map(|_| scanner.pair())).collect()
    }

    fn write_text(&self, _: &FormatSettings, out: &mut BytesMut) {
        for (index, string) in self.strings().enumerate() {
            if index > 0 {
                out.put_slice(if index % 2 == 1 { b"=>" } else { b", " });
            }
            let Some(string) = string else {
                out.put_slice(b"NULL");
                continue;
            };
            out.put_u8(b'"');
            for byte in string.bytes() {
                if matches!(byte, b'"' | b'\\') {
                    out.put_u8(b'\\');
                }
                out.put_u8(byte);
            }
            out.put_u8(b'"');
        }
    }

    fn receive(mut bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let count = take_u32(&mut bytes)?;
        let store = read_pairs(count, || match take_u32(&mut bytes)? {
            NULL_LENGTH => Ok(None),
            length => take_text(&mut bytes, length).map(Some),
        })?;
        if bytes.is_empty() { Ok(store) } else { Err(corrupt()) }
    }

    fn send(&self, out: &mut BytesMut) -> Result<(), Error> {
        out.put_u32(self.0.len() as u32);
        for string in self.strings() {
            out.put_u32(string.map_or(NULL_LENGTH, |string| string.len() as u32));
            out.put_slice(string.unwrap_or_default().as_bytes());
        }
        Ok(())
    }

    fn read_key(bytes: &[u8], _: &Type) -> Result<Self, Error> {
        let end = bytes.iter().position(|byte| *byte == 0).ok_or_else(corrupt)?;
        let (mut strings, mut lengths) = (&bytes[..end], &bytes[end + 1..]);
        let count = take_u32(&mut lengths)?;
        read_pairs(count, || {
            let string = take_text(&mut strings, take_u32(&mut lengths)?)?;
            Ok((take(&mut lengths, 1)? == [0]).then_some(string))
        })
    }

    fn write_key(&self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.extend(self.sort_key());
        Ok(())
    }
}
