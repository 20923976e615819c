//! One file of entries in key order, and its sparse index.
//!
//! An entry is the length of its key and of its value, four bytes each, and then both. Entries are grouped into blocks,
//! and the index has the first key of each block.

use std::cmp::Ordering;
use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::{SpillFile, SpillSpace};

/// A block ends once it has this many bytes.
const BLOCK_BYTES: usize = 8 << 10;
/// It also has at least this many times the bytes of its first key, which keeps the index small if keys are long.
const BYTES_PER_INDEX_BYTE: usize = 64;
/// Blocks are written once they add up to this many bytes.
const WRITE_BYTES: usize = 256 << 10;
const HEADER_BYTES: usize = 8;

pub(crate) struct Run {
    file: Box<dyn SpillFile>,
    /// The first key and the offset of each block.
    blocks: Vec<(Bytes, u64)>,
    bytes: u64,
}

/// The unread entries of a block.
#[derive(Default)]
pub(crate) struct Block(Bytes);

/// The key and the value at the start of `bytes`.
fn first_entry(mut bytes: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let lengths = (bytes.try_get_u32_le().ok()).zip(bytes.try_get_u32_le().ok());
    let entry = lengths.and_then(|(key_length, value_length)| {
        let (key, rest) = bytes.split_at_checked(key_length as usize)?;
        Some((key, rest.get(..value_length as usize)?))
    });
    entry.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "a temporary file is damaged"))
}

impl Iterator for Block {
    type Item = io::Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        let lengths =
            (!self.0.is_empty()).then(|| first_entry(&self.0).map(|(key, value)| (key.len(), value.len())))?;
        Some(lengths.map(|(key_length, value_length)| {
            self.0.advance(HEADER_BYTES);
            (self.0.split_to(key_length), self.0.split_to(value_length))
        }))
    }
}

/// Reads a whole run in key order.
struct Cursor<'a> {
    run: &'a Run,
    block: Block,
    next_block: usize,
}

impl Cursor<'_> {
    fn next(&mut self) -> io::Result<Option<(Bytes, Bytes)>> {
        if self.block.0.is_empty() && self.next_block < self.run.blocks.len() {
            self.block = self.run.read_block(self.next_block)?;
            self.next_block += 1;
        }
        self.block.next().transpose()
    }
}

impl Run {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn get(&self, wanted: &[u8]) -> io::Result<Option<Bytes>> {
        let Some(block) = self.blocks.partition_point(|(first, _)| &first[..] <= wanted).checked_sub(1) else {
            return Ok(None);
        };
        let Block(block) = self.read_block(block)?;
        let mut rest = &block[..];
        while !rest.is_empty() {
            let (key, value) = first_entry(rest)?;
            match key.cmp(wanted) {
                Ordering::Less => rest = &rest[HEADER_BYTES + key.len() + value.len()..],
                Ordering::Equal => return Ok(Some(block.slice_ref(value))),
                Ordering::Greater => break,
            }
        }
        Ok(None)
    }

    /// The block at which a scan of `[start, end)` begins. `None` if the run begins after that range.
    pub(crate) fn leading_block(&self, start: &Bytes, end: &Bytes, reverse: bool) -> Option<usize> {
        let last = self.blocks.partition_point(|(first, _)| first < end).checked_sub(1)?;
        Some(if reverse { last } else { self.blocks.partition_point(|(first, _)| first <= start).saturating_sub(1) })
    }

    /// The first key of a block, and that of the next one.
    pub(crate) fn bounds_of(&self, block: usize) -> (&Bytes, Option<&Bytes>) {
        (&self.blocks[block].0, self.blocks.get(block + 1).map(|(first, _)| first))
    }

    pub(crate) fn read_block(&self, block: usize) -> io::Result<Block> {
        let (start, end) = (self.blocks[block].1, self.blocks.get(block + 1).map_or(self.bytes, |(_, offset)| *offset));
        let mut bytes = vec![0; (end - start) as usize];
        self.file.read_at(start, &mut bytes)?;
        Ok(Block(bytes.into()))
    }

    /// Writes the entries of both runs. If both have a key, this run's value is kept.
    pub(crate) fn merge(&self, newer: &Run, mut writer: RunWriter) -> io::Result<Run> {
        let mut cursors = [self, newer].map(|run| Cursor { run, block: Block::default(), next_block: 0 });
        let mut heads = [cursors[0].next()?, cursors[1].next()?];
        // Of equal keys, `min_by_key` returns the first.
        while let Some((key, value)) = heads.iter().flatten().min_by_key(|(key, _)| key).cloned() {
            writer.push(&key, &value)?;
            for (head, cursor) in heads.iter_mut().zip(&mut cursors) {
                if head.as_ref().is_some_and(|(head, _)| *head == key) {
                    *head = cursor.next()?;
                }
            }
        }
        writer.finish()
    }
}

pub(crate) struct RunWriter {
    run: Run,
    unwritten: Vec<u8>,
    /// The offset from which an entry begins a new block.
    block_end: u64,
}

impl RunWriter {
    pub(crate) fn new(space: &Arc<dyn SpillSpace>) -> io::Result<RunWriter> {
        let run = Run { file: space.clone().create_file()?, blocks: Vec::new(), bytes: 0 };
        Ok(RunWriter { run, unwritten: Vec::new(), block_end: 0 })
    }

    /// Adds an entry whose key is above all earlier ones.
    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.run.bytes >= self.block_end {
            self.run.blocks.push((Bytes::copy_from_slice(key), self.run.bytes));
            self.block_end = self.run.bytes + BLOCK_BYTES.max(BYTES_PER_INDEX_BYTE * key.len()) as u64;
        }
        for part in [key, value] {
            self.unwritten.put_u32_le(u32::try_from(part.len()).map_err(io::Error::other)?);
        }
        self.unwritten.put_slice(key);
        self.unwritten.put_slice(value);
        self.run.bytes += (HEADER_BYTES + key.len() + value.len()) as u64;
        if self.unwritten.len() >= WRITE_BYTES {
            self.run.file.append(&self.unwritten)?;
            self.unwritten.clear();
        }
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Run> {
        self.run.file.append(&self.unwritten).map(|()| self.run)
    }
}
