//! PostgreSQL's order of `jsonb` values, and the sort key that follows it.
//!
//! Values sort by [`Kind`], containers then by their size, and then by their entries in stored order. Strings compare
//! bytewise. As in PostgreSQL, an empty array at the top level sorts before everything else.
//!
//! The key is an on-disk format. Each value is its tag, followed by:
//!
//! ```text
//! string    UTF-8, 0
//! number    sign (0 or 1); then, inverted if negative: count of whole digits, digits without trailing decimal zeros, 0
//! array     count, elements
//! object    count, and for each member: key, 0, value
//! ```
//!
//! A count is one byte below 255, else 255 and a big-endian `u32`.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::node::tag;
use super::number::Decimal;
use super::{Builder, Jsonb, Kind, Node};
use crate::error::Error;
use crate::format::utf8;

/// The whole key of `[]`.
const EMPTY_ARRAY_KEY: u8 = 0;

fn is_empty_array(node: Node<'_>) -> bool {
    node.kind() == Kind::Array && node.count() == 0
}

impl Ord for Node<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = self.tag().cmp(&other.tag()).then_with(|| match self.kind() {
            Kind::Null | Kind::Bool => Ordering::Equal,
            Kind::String => self.payload().cmp(other.payload()),
            Kind::Number => Decimal::of(self.payload()).compare(&Decimal::of(other.payload())),
            Kind::Array | Kind::Object => self.count().cmp(&other.count()),
        });
        match self.kind() {
            Kind::Array if order.is_eq() => compare_entries(self.elements(), other.elements()),
            Kind::Object if order.is_eq() => compare_entries(self.members(), other.members()),
            _ => order,
        }
    }
}

/// `Iterator::cmp` for equal lengths, with fewer stack frames for each level of a document.
fn compare_entries<T: Ord>(left: impl Iterator<Item = T>, right: impl Iterator<Item = T>) -> Ordering {
    for (left, right) in left.zip(right) {
        let order = left.cmp(&right);
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

impl Hash for Node<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let mut key = Vec::with_capacity(self.size() + 2);
        write_value(*self, &mut key);
        key.hash(state);
    }
}

impl Ord for Jsonb {
    fn cmp(&self, other: &Self) -> Ordering {
        let (left, right) = (self.root(), other.root());
        is_empty_array(right).cmp(&is_empty_array(left)).then_with(|| left.cmp(&right))
    }
}

impl Hash for Jsonb {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.root().hash(state);
    }
}

macro_rules! derive_from_ord {
    ($($ty:ty),*) => {$(
        impl PartialOrd for $ty {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $ty {
            fn eq(&self, other: &Self) -> bool {
                self.0 == other.0 || self.cmp(other).is_eq()
            }
        }

        impl Eq for $ty {}
    )*};
}

derive_from_ord!(Node<'_>, Jsonb);

pub(super) fn write_key(root: Node<'_>, out: &mut Vec<u8>) {
    if is_empty_array(root) { out.push(EMPTY_ARRAY_KEY) } else { write_value(root, out) }
}

fn write_count(count: usize, out: &mut Vec<u8>) {
    out.push(count.min(0xff) as u8);
    if count >= 0xff {
        out.extend((count as u32).to_be_bytes());
    }
}

fn write_terminated(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(bytes);
    out.push(0);
}

fn write_number(number: &Decimal<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    write_count(number.whole.len(), out);
    out.extend_from_slice(number.whole);
    write_terminated(number.fraction, out);
    if number.is_negative {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

fn write_value(node: Node<'_>, out: &mut Vec<u8>) {
    out.push(node.tag());
    match node.kind() {
        Kind::Null | Kind::Bool => {}
        Kind::String => write_terminated(node.payload(), out),
        Kind::Number => {
            let number = Decimal::of(node.payload());
            out.push(u8::from(!number.is_negative));
            write_number(&number, out);
        }
        Kind::Array | Kind::Object => {
            write_count(node.count(), out);
            for element in node.elements() {
                write_value(element, out);
            }
            for (key, value) in node.members() {
                write_terminated(key.as_bytes(), out);
                write_value(value, out);
            }
        }
    }
}

pub(super) fn read_key(bytes: &[u8]) -> Result<Jsonb, Error> {
    if bytes == [EMPTY_ARRAY_KEY] {
        return Ok(Node::EMPTY_ARRAY.into());
    }
    let mut reader = KeyReader(bytes);
    let document = Builder::build(|out| reader.document(out))?;
    if reader.0.is_empty() { Ok(document) } else { Err(corrupt()) }
}

#[cold]
fn corrupt() -> Error {
    Error::corrupted("a jsonb key is damaged")
}

/// The unread part of a key. A `mask` of 0xff inverts the bytes.
struct KeyReader<'a>(&'a [u8]);

impl<'a> KeyReader<'a> {
    fn byte(&mut self) -> Result<u8, Error> {
        self.0.split_off_first().copied().ok_or_else(corrupt)
    }

    fn count(&mut self, mask: u8) -> Result<usize, Error> {
        match self.byte()? ^ mask {
            0xff => (0..4).try_fold(0, |count, _| Ok(count << 8 | usize::from(self.byte()? ^ mask))),
            short => Ok(short.into()),
        }
    }

    fn terminated(&mut self, mask: u8) -> Result<&'a [u8], Error> {
        let (bytes, rest) = self.0.split_at(self.0.iter().position(|byte| *byte == mask).ok_or_else(corrupt)?);
        self.0 = &rest[1..];
        Ok(bytes)
    }

    fn number(&mut self) -> Result<String, Error> {
        let (sign, mask) = if self.byte()? == 0 { ("-", 0xff) } else { ("", 0) };
        let count = self.count(mask)?;
        let digits: Vec<u8> = self.terminated(mask)?.iter().map(|byte| byte ^ mask).collect();
        if count == 0 || count > digits.len() || !digits.iter().all(u8::is_ascii_digit) {
            return Err(corrupt());
        }
        let (whole, fraction) = utf8(&digits)?.split_at(count);
        Ok(format!("{sign}{whole}.{fraction}"))
    }

    fn document(&mut self, out: &mut Builder) -> Result<(), Error> {
        // The open containers, each with its number of unread values.
        let mut open: Vec<(Kind, usize)> = Vec::new();
        loop {
            match self.byte()? {
                tag::NULL => out.node(Node::NULL)?,
                tag::STRING => out.string(utf8(self.terminated(0)?)?)?,
                tag::NUMBER => out.number(&self.number()?)?,
                truth @ (tag::FALSE | tag::TRUE) => out.node(Node::boolean(truth == tag::TRUE))?,
                container @ (tag::ARRAY | tag::OBJECT) => {
                    let kind = if container == tag::ARRAY { Kind::Array } else { Kind::Object };
                    out.open(kind)?;
                    open.push((kind, self.count(0)?));
                }
                _ => return Err(corrupt()),
            }
            while open.pop_if(|(_, unread)| *unread == 0).is_some() {
                out.close()?;
            }
            let Some((kind, unread)) = open.last_mut() else { return Ok(()) };
            *unread -= 1;
            if *kind == Kind::Object {
                out.key(utf8(self.terminated(0)?)?)?;
            }
        }
    }
}
