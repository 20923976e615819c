//! The on-disk and in-memory format of `jsonb`, and its reader.
//!
//! A value is a byte string whose length the enclosing container knows. Its last byte is a tag:
//!
//! ```text
//! null, false, true    tag
//! string               UTF-8, tag
//! number               decimal text, tag
//! array, object        entries, end offset of each entry, entry count, depth (u16), tag
//! ```
//!
//! The entries of an array are its elements. Those of an object are a key (plain UTF-8) and a value in turn, sorted by
//! key length, then by key bytes, without duplicate keys. Offsets and the count are little-endian and 1, 2 or 4 bytes
//! wide; the upper half of the tag holds that width. The table follows the entries so that a writer can stream them.
//!
//! Every value is self-contained, so extracting or embedding one is a plain copy. Loading checks only the outermost
//! trailer, and relies on the checksums of the storage engine for the rest.

use std::cmp::Ordering;
use std::fmt::{self, Write};

use super::{Kind, Quoted};

pub(super) mod tag {
    pub const NULL: u8 = 1;
    pub const STRING: u8 = 2;
    pub const NUMBER: u8 = 3;
    pub const FALSE: u8 = 4;
    pub const TRUE: u8 = 5;
    pub const ARRAY: u8 = 6;
    pub const OBJECT: u8 = 7;
}

/// The order of the keys in an object.
pub(super) fn key_order(left: &[u8], right: &[u8]) -> Ordering {
    left.len().cmp(&right.len()).then_with(|| left.cmp(right))
}

/// One value within a `jsonb` document. It prints as JSON text, and compares as a nested value does.
#[derive(Clone, Copy)]
pub struct Node<'a>(pub(super) &'a [u8]);

/// The entries of a container.
#[derive(Clone, Copy, Default)]
struct Entries<'a> {
    data: &'a [u8],
    ends: &'a [u8],
    width: usize,
    count: usize,
}

fn read_offset(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |offset, byte| offset << 8 | usize::from(*byte))
}

impl<'a> Entries<'a> {
    fn of(bytes: &'a [u8]) -> Option<Entries<'a>> {
        let [rest @ .., _, _, tag] = bytes else { return None };
        let width = Some(usize::from(tag >> 4)).filter(|width| matches!(width, 1 | 2 | 4))?;
        let (rest, count) = rest.split_at(rest.len().checked_sub(width)?);
        let count = read_offset(count);
        let (data, ends) = rest.split_at(rest.len().checked_sub(count * width)?);
        Some(Entries { data, ends, width, count })
    }

    fn end(&self, index: usize) -> usize {
        read_offset(&self.ends[index * self.width..][..self.width])
    }

    fn get(&self, index: usize) -> &'a [u8] {
        let start = index.checked_sub(1).map_or(0, |previous| self.end(previous));
        self.data.get(start..self.end(index)).unwrap_or_default()
    }
}

impl<'a> Node<'a> {
    /// `null`
    pub const NULL: Node<'static> = Node(&[tag::NULL]);
    /// `[]`
    pub const EMPTY_ARRAY: Node<'static> = Node(&[0, 1, 0, 1 << 4 | tag::ARRAY]);
    /// `{}`
    pub const EMPTY_OBJECT: Node<'static> = Node(&[0, 1, 0, 1 << 4 | tag::OBJECT]);

    /// `true` or `false`
    pub fn boolean(truth: bool) -> Node<'static> {
        Node(if truth { &[tag::TRUE] } else { &[tag::FALSE] })
    }

    pub(super) fn tag(self) -> u8 {
        self.0.last().map_or(tag::NULL, |tag| tag & 0xf)
    }

    /// The bytes of a string or number.
    pub(super) fn payload(self) -> &'a [u8] {
        self.0.split_last().map_or(&[], |(_, payload)| payload)
    }

    pub(super) fn has_valid_trailer(self) -> bool {
        match self.0 {
            [tag::NULL | tag::FALSE | tag::TRUE] | [.., tag::STRING] | [_, .., tag::NUMBER] => true,
            _ => Entries::of(self.0).is_some_and(|entries| {
                let end = entries.count.checked_sub(1).map_or(0, |last| entries.end(last));
                !self.kind().is_scalar() && end == entries.data.len()
            }),
        }
    }

    /// The levels of containers, including itself.
    pub(super) fn depth(self) -> u16 {
        match self.0 {
            [.., low, high, _] if !self.kind().is_scalar() => u16::from_le_bytes([*low, *high]),
            _ => 0,
        }
    }

    /// No entries for a value of another kind.
    fn entries(self, tag: u8) -> Entries<'a> {
        if self.tag() == tag { Entries::of(self.0).unwrap_or_default() } else { Entries::default() }
    }

    /// Its type.
    pub fn kind(self) -> Kind {
        match self.tag() {
            tag::STRING => Kind::String,
            tag::NUMBER => Kind::Number,
            tag::FALSE | tag::TRUE => Kind::Bool,
            tag::ARRAY => Kind::Array,
            tag::OBJECT => Kind::Object,
            _ => Kind::Null,
        }
    }

    /// The characters of a string.
    pub fn as_str(self) -> Option<&'a str> {
        (self.tag() == tag::STRING).then(|| text(self.payload()))
    }

    /// The text of a number, as `numeric` prints it.
    pub fn as_number(self) -> Option<&'a str> {
        (self.tag() == tag::NUMBER).then(|| text(self.payload()))
    }

    /// The value of a boolean.
    pub fn as_bool(self) -> Option<bool> {
        (self.kind() == Kind::Bool).then(|| self.tag() == tag::TRUE)
    }

    /// The number of elements or members; 0 for a scalar.
    pub fn count(self) -> usize {
        self.entries(tag::ARRAY).count + self.entries(tag::OBJECT).count / 2
    }

    /// The size of the binary form, in bytes.
    pub fn size(self) -> usize {
        self.0.len()
    }

    /// An element of an array, in constant time.
    pub fn element(self, index: usize) -> Option<Node<'a>> {
        let entries = self.entries(tag::ARRAY);
        (index < entries.count).then(|| Node(entries.get(index)))
    }

    /// A member of an object, by binary search.
    pub fn field(self, key: &str) -> Option<Node<'a>> {
        let entries = self.entries(tag::OBJECT);
        let (mut low, mut high) = (0, entries.count / 2);
        while low < high {
            let middle = low.midpoint(high);
            match key_order(entries.get(2 * middle), key.as_bytes()) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Some(Node(entries.get(2 * middle + 1))),
            }
        }
        None
    }

    /// The elements of an array; none for other values.
    pub fn elements(self) -> impl DoubleEndedIterator<Item = Node<'a>> {
        let entries = self.entries(tag::ARRAY);
        (0..entries.count).map(move |index| Node(entries.get(index)))
    }

    /// The members of an object; none for other values.
    pub fn members(self) -> impl DoubleEndedIterator<Item = (&'a str, Node<'a>)> {
        let entries = self.entries(tag::OBJECT);
        (0..entries.count / 2).map(move |index| (text(entries.get(2 * index)), Node(entries.get(2 * index + 1))))
    }

    /// A number that identifies the value within a document, and is 0 for the root; `None` if it is not part of it.
    pub fn position_in(self, root: Node<'_>) -> Option<usize> {
        let (inner, outer) = (self.0.as_ptr_range(), root.0.as_ptr_range());
        (outer.start <= inner.start && inner.end <= outer.end).then(|| outer.end.addr() - inner.end.addr())
    }

    /// Writes the JSON text.
    pub fn write(self, out: &mut impl Write) -> fmt::Result {
        match self.tag() {
            tag::STRING => Quoted(text(self.payload())).write(out),
            tag::NUMBER => out.write_str(text(self.payload())),
            tag::FALSE => out.write_str("false"),
            tag::TRUE => out.write_str("true"),
            tag::ARRAY | tag::OBJECT => {
                let (entries, is_object) = (self.entries(self.tag()), self.tag() == tag::OBJECT);
                out.write_char(if is_object { '{' } else { '[' })?;
                for index in 0..entries.count {
                    if index > 0 {
                        out.write_str(if is_object && index % 2 == 1 { ": " } else { ", " })?;
                    }
                    match is_object && index % 2 == 0 {
                        true => Quoted(text(entries.get(index))).write(out),
                        false => Node(entries.get(index)).write(out),
                    }?;
                }
                out.write_char(if is_object { '}' } else { ']' })
            }
            _ => out.write_str("null"),
        }
    }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or("\u{fffd}")
}

impl fmt::Display for Node<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f)
    }
}
