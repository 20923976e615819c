//! The writer of `jsonb` documents. See [`super::node`] for the format.

use super::node::{key_order, tag};
use super::scanner::{Event, scan, unquote};
use super::{Jsonb, Kind, MAX_DEPTH, Node, number, too_deep};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};

/// PostgreSQL's limit for a `jsonb` value.
const MAX_BYTES: usize = (1 << 28) - 1;

/// The most that the trailer of a container adds to its offsets.
const TRAILER_BYTES: usize = 7;

/// A container that is being written.
struct Open {
    kind: Kind,
    start: usize,
    /// The index of its first entry in [`Builder::ends`].
    first: usize,
}

/// Writes a document in order. Keys may come in any order, and the last of equal keys wins.
///
/// All methods fail with 54001 beyond [`MAX_DEPTH`], 54000 beyond 256 MiB, 53200 without memory, and 57014 when the
/// statement is canceled.
pub struct Builder {
    bytes: Vec<u8>,
    /// The end of each entry of the open containers.
    ends: Vec<u32>,
    open: Vec<Open>,
    /// The size at which limits and interrupts are checked next.
    checkpoint: usize,
}

impl Builder {
    /// The document that `write` produces. It must write exactly one value.
    pub fn build(write: impl FnOnce(&mut Builder) -> Result<(), Error>) -> Result<Jsonb, Error> {
        let mut builder = Builder { bytes: Vec::new(), ends: Vec::new(), open: Vec::new(), checkpoint: 64 << 10 };
        write(&mut builder)?;
        if !builder.open.is_empty() || builder.ends.len() != 1 {
            return Err(Error::internal("a jsonb document is incomplete"));
        }
        Ok(Jsonb(builder.bytes.into()))
    }

    fn admit(&mut self, more: usize) -> Result<(), Error> {
        let size = (self.bytes.len() + size_of_val(&self.ends[..])).saturating_add(more);
        if size > self.checkpoint {
            if size > MAX_BYTES {
                let message = format!("total size of jsonb value exceeds the maximum of {MAX_BYTES} bytes");
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
            check_interrupt()?;
            quorate_budget::admit(2 * size)?;
            self.checkpoint = MAX_BYTES.min(size + size / 8);
        }
        Ok(())
    }

    fn entry(&mut self, payload: &[u8], tag: Option<u8>) -> Result<(), Error> {
        self.admit(payload.len() + 1)?;
        self.bytes.extend_from_slice(payload);
        self.bytes.extend(tag);
        self.ends.push(self.bytes.len() as u32);
        Ok(())
    }

    /// Writes the key of the next member of an object.
    pub fn key(&mut self, key: &str) -> Result<(), Error> {
        self.entry(key.as_bytes(), None)
    }

    /// Copies a value.
    pub fn node(&mut self, node: Node<'_>) -> Result<(), Error> {
        self.entry(node.0, None)
    }

    /// Writes a key, and copies its value.
    pub fn member(&mut self, key: &str, node: Node<'_>) -> Result<(), Error> {
        self.key(key)?;
        self.node(node)
    }

    /// Writes `count` nulls into an array.
    pub fn nulls(&mut self, count: usize) -> Result<(), Error> {
        self.admit(count.saturating_mul(1 + size_of::<u32>()))?;
        (0..count).try_for_each(|_| self.node(Node::NULL))
    }

    /// Writes a string.
    pub fn string(&mut self, text: &str) -> Result<(), Error> {
        self.entry(text.as_bytes(), Some(tag::STRING))
    }

    /// Writes a number whose syntax is valid. Fails with 22003 outside the range of `numeric`.
    pub fn number(&mut self, text: &str) -> Result<(), Error> {
        self.entry(number::canonical(text)?.as_bytes(), Some(tag::NUMBER))
    }

    /// Parses JSON text, and writes its value.
    pub(super) fn text(&mut self, text: &str) -> Result<(), Error> {
        scan(text, |event, token| {
            let token = &text[token];
            match (event, token.as_bytes()[0]) {
                (Event::Open, b'[') => self.open(Kind::Array),
                (Event::Open, _) => self.open(Kind::Object),
                (Event::Close, _) => self.close(),
                (Event::Key, _) => self.key(&unquote(token)?),
                (Event::Scalar, b'"') => self.string(&unquote(token)?),
                (Event::Scalar, b'n') => self.node(Node::NULL),
                (Event::Scalar, first @ (b't' | b'f')) => self.node(Node::boolean(first == b't')),
                (Event::Scalar, _) => self.number(token),
            }
        })
    }

    /// Begins an array or an object.
    pub fn open(&mut self, kind: Kind) -> Result<(), Error> {
        if self.open.len() == MAX_DEPTH {
            return Err(too_deep());
        }
        self.open.push(Open { kind, start: self.bytes.len(), first: self.ends.len() });
        Ok(())
    }

    /// Ends the innermost array or object.
    pub fn close(&mut self) -> Result<(), Error> {
        let open = self.open.pop().ok_or_else(|| Error::internal("no jsonb container is open"))?;
        let is_object = open.kind == Kind::Object;
        if is_object {
            self.sort_members(&open)?;
        }
        let count = self.ends.len() - open.first;
        let values = (usize::from(is_object)..count).step_by(1 + usize::from(is_object));
        let depth = 1 + values.map(|index| Node(self.get(&open, index)).depth()).max().unwrap_or(0);
        if usize::from(depth) > MAX_DEPTH {
            return Err(too_deep());
        }
        let width: u8 = match count.max(self.bytes.len() - open.start) {
            ..=0xff => 1,
            0x100..=0xffff => 2,
            _ => 4,
        };
        self.admit(TRAILER_BYTES)?;
        for offset in self.ends.drain(open.first..).map(|end| end - open.start as u32).chain([count as u32]) {
            self.bytes.extend_from_slice(&offset.to_le_bytes()[..width.into()]);
        }
        self.entry(&depth.to_le_bytes(), Some(width << 4 | if is_object { tag::OBJECT } else { tag::ARRAY }))
    }

    fn get(&self, open: &Open, index: usize) -> &[u8] {
        let start = if index == 0 { open.start } else { self.ends[open.first + index - 1] as usize };
        &self.bytes[start..self.ends[open.first + index] as usize]
    }

    fn sort_members(&mut self, open: &Open) -> Result<(), Error> {
        let count = (self.ends.len() - open.first) / 2;
        let compare = |left: usize, right: usize| key_order(self.get(open, 2 * left), self.get(open, 2 * right));
        if (1..count).all(|member| compare(member - 1, member).is_lt()) {
            return Ok(());
        }
        let size = self.bytes.len() - open.start;
        if size > 64 << 10 {
            check_interrupt()?;
            quorate_budget::admit(size + 16 * count)?;
        }
        // The sort is stable, so reversing first makes the last of equal keys survive.
        let mut members: Vec<usize> = (0..count).rev().collect();
        members.sort_by(|left, right| compare(*left, *right));
        members.dedup_by(|left, right| compare(*left, *right).is_eq());
        let (mut bytes, mut ends) = (Vec::with_capacity(size), Vec::with_capacity(2 * members.len()));
        for index in members.into_iter().flat_map(|member| [2 * member, 2 * member + 1]) {
            bytes.extend_from_slice(self.get(open, index));
            ends.push((open.start + bytes.len()) as u32);
        }
        self.bytes.truncate(open.start);
        self.bytes.append(&mut bytes);
        self.ends.truncate(open.first);
        self.ends.append(&mut ends);
        Ok(())
    }
}
