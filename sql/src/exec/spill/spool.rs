//! A sequence of rows that overflows to disk. It can be read from any position, also while it still grows.
//!
//! ```text
//! head: in memory, while the budget lasts → blocks: in a temporary file → tail: in memory, less than a block
//! ```
//!
//! The spools of a statement share one [`SpoolSpace`], so more spools need neither a larger memory budget nor more open
//! files. A file is deleted with the last spool that has blocks in it.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::codec::RowCodec;
use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::rows::BATCH_ROWS;
use crate::logical::expression::RelationRows;
use crate::scratch::{Scratch, SpillFile, SpillPurpose};
use crate::value::{Row, row_memory};

/// A block is full once its rows take this much memory, or `1 / BLOCK_SHARE` of the work memory if that is less.
pub(super) const BLOCK_BYTES: usize = 64 << 10;
const BLOCK_SHARE: usize = 16;
/// A file of this size takes no further spools, so that it can be deleted once its spools are finished. The limit rises
/// to `1 / SHARED_FILE_SHARE` of the size of all the instance's temporary files, which keeps the number of files small.
const SHARED_FILE_BYTES: u64 = 16 << 20;
const SHARED_FILE_SHARE: u64 = 8;

/// The memory budget and the temporary files that a group of spools shares. Only one task writes to the group.
pub(crate) struct SpoolSpace {
    scratch: Arc<Scratch>,
    block_bytes: usize,
    free_memory: AtomicUsize,
    newest_file: Mutex<Weak<SpillFile>>,
    written: AtomicU64,
}

impl SpoolSpace {
    pub(crate) fn new(scratch: Arc<Scratch>, memory: usize) -> Arc<SpoolSpace> {
        Arc::new(SpoolSpace {
            scratch,
            block_bytes: BLOCK_BYTES.min(memory / BLOCK_SHARE),
            free_memory: memory.into(),
            newest_file: Mutex::default(),
            written: 0.into(),
        })
    }

    /// The bytes that the spools have written to disk so far.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Relaxed)
    }

    /// The file for a spool that overflows; `None` if the host has no disk.
    fn file(&self) -> Result<Option<Arc<SpillFile>>, Error> {
        if !self.scratch.has_disk() {
            return Ok(None);
        }
        let mut newest = self.newest_file.lock();
        let length_max = SHARED_FILE_BYTES.max(self.scratch.spilled() / SHARED_FILE_SHARE);
        if let Some(file) = newest.upgrade().filter(|file| file.length() < length_max) {
            return Ok(Some(file));
        }
        let file = Arc::new(self.scratch.create_file(SpillPurpose::Query)?);
        *newest = Arc::downgrade(&file);
        Ok(Some(file))
    }
}

struct Block {
    /// The spool position after the block's last row.
    end: usize,
    offset: u64,
    bytes: usize,
}

pub(crate) struct Spool {
    space: Arc<SpoolSpace>,
    block_bytes: usize,
    may_have_head: bool,
    head: Vec<Row>,
    /// The memory that `head` has taken from `space`.
    head_bytes: usize,
    file: Option<Arc<SpillFile>>,
    codec: RowCodec,
    blocks: Vec<Block>,
    tail: Vec<Row>,
    tail_bytes: usize,
    bytes: usize,
}

impl Spool {
    pub(crate) fn new(space: &Arc<SpoolSpace>) -> Spool {
        Spool {
            space: space.clone(),
            block_bytes: space.block_bytes,
            may_have_head: true,
            head: Vec::new(),
            head_bytes: 0,
            file: None,
            codec: RowCodec::default(),
            blocks: Vec::new(),
            tail: Vec::new(),
            tail_bytes: 0,
            bytes: 0,
        }
    }

    /// A spool for an operator that has used up its memory.
    pub(crate) fn on_disk(space: &Arc<SpoolSpace>) -> Spool {
        let mut spool = Spool::new(space);
        spool.may_have_head = false;
        spool
    }

    /// Limits the block size to `bytes`. Smaller blocks suit a spool of which a few rows are read at a time.
    pub(crate) fn with_blocks_of(mut self, bytes: usize) -> Spool {
        self.block_bytes = self.block_bytes.min(bytes);
        self
    }

    /// Creates a spool in the same [`SpoolSpace`] that holds `rows` in memory, without spilling them.
    pub(crate) fn sibling(&self, rows: impl Iterator<Item = Row>) -> Spool {
        let mut spool = Spool::new(&self.space);
        rows.for_each(|row| spool.add_to_tail(row));
        spool
    }

    pub(crate) fn len(&self) -> usize {
        self.tail_start() + self.tail.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that all rows ever added would take if none were on disk.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn tail_start(&self) -> usize {
        self.blocks.last().map_or(self.head.len(), |block| block.end)
    }

    /// Appends a row. Fails with 53100 if the disk budget is used up; all rows can still be read then.
    pub(crate) fn push(&mut self, row: Row) -> Result<(), Error> {
        self.add_to_tail(row);
        if self.tail_bytes >= self.block_bytes { self.move_tail() } else { Ok(()) }
    }

    /// As [`Spool::push`] for each row. Even after an error, the spool holds all of `rows`.
    pub(crate) fn extend(&mut self, rows: impl IntoIterator<Item = Row>) -> Result<(), Error> {
        let mut rows = rows.into_iter();
        let result = rows.by_ref().try_for_each(|row| self.push(row));
        rows.for_each(|row| self.add_to_tail(row));
        result
    }

    fn add_to_tail(&mut self, row: Row) {
        let bytes = row_memory(&row);
        (self.tail_bytes, self.bytes) = (self.tail_bytes + bytes, self.bytes + bytes);
        self.tail.push(row);
    }

    /// Removes the rows from position `len` on. Their disk space is freed only with the spool.
    pub(crate) fn truncate(&mut self, len: usize) {
        let removed: usize = self
            .tail
            .drain(len.saturating_sub(self.tail_start()).min(self.tail.len())..)
            .map(|row| row_memory(&row))
            .sum();
        self.tail_bytes -= removed;
        self.blocks.truncate(if len > self.head.len() {
            1 + self.blocks.partition_point(|it| it.end < len)
        } else {
            0
        });
        if let Some(last) = self.blocks.last_mut() {
            last.end = last.end.min(len);
        }
        // Without a disk, the head also has rows for which no memory was taken.
        let freed =
            self.head.drain(len.min(self.head.len())..).map(|row| row_memory(&row)).sum::<usize>().min(self.head_bytes);
        self.head_bytes -= freed;
        self.space.free_memory.fetch_add(freed, Relaxed);
    }

    /// Called after the last row. If the spool has overflowed to disk, writes its tail there too, to free memory.
    pub(crate) fn seal(mut self) -> Result<Spool, Error> {
        if self.file.is_some() && !self.tail.is_empty() {
            self.move_tail()?;
        }
        self.tail.shrink_to_fit();
        Ok(self)
    }

    fn move_tail(&mut self) -> Result<(), Error> {
        check_interrupt()?;
        if self.file.is_none() && !self.reserve(self.tail_bytes) {
            self.file = self.space.file()?;
        }
        // Encoding can take much memory: a row may refer to one large value many times, and each use is encoded.
        if self.tail_bytes > quorate_budget::SMALL || self.file.is_none() {
            quorate_budget::admit(self.tail_bytes)?;
        }
        if let Some(file) = &self.file {
            let mut bytes = Vec::with_capacity(self.tail_bytes);
            self.tail.iter().try_for_each(|row| self.codec.encode(row, &mut bytes))?;
            let offset = file.append(&bytes)?;
            self.space.written.fetch_add(bytes.len() as u64, Relaxed);
            self.blocks.push(Block { end: self.len(), offset, bytes: bytes.len() });
            self.tail.clear();
        }
        self.head.append(&mut self.tail);
        self.tail_bytes = 0;
        Ok(())
    }

    /// Takes memory for the head, unless the budget is used up or the instance is short of memory.
    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.may_have_head
            && self.space.free_memory.load(Relaxed) >= bytes
            && quorate_budget::admit(self.head_bytes + bytes).is_ok();
        if fits {
            self.space.free_memory.fetch_sub(bytes, Relaxed);
            self.head_bytes += bytes;
        }
        fits
    }

    /// The consecutive in-memory rows that start at `position`; `None` if the row at `position` is on disk.
    pub(crate) fn resident(&self, position: usize) -> Option<&[Row]> {
        if position < self.head.len() {
            return Some(&self.head[position..]);
        }
        position.checked_sub(self.tail_start()).map(|index| &self.tail[index..])
    }

    /// The block that holds a row which is not resident, with the position of the block's first row.
    pub(crate) fn read_block(&self, position: usize) -> Result<(usize, Vec<Row>), Error> {
        check_interrupt()?;
        let number = self.blocks.partition_point(|block| block.end <= position);
        let (Some(block), Some(file)) = (self.blocks.get(number), &self.file) else {
            return Err(Error::internal("a spool was read beyond its blocks"));
        };
        let start = number.checked_sub(1).map_or(self.head.len(), |before| self.blocks[before].end);
        if block.bytes > quorate_budget::SMALL {
            quorate_budget::admit(2 * block.bytes)?;
        }
        let mut bytes = vec![0; block.bytes];
        file.read_at(block.offset, &mut bytes)?;
        let (mut input, mut rows) = (&bytes[..], Vec::with_capacity(block.end - start));
        for _ in start..block.end {
            rows.push(self.codec.decode(&mut input)?);
        }
        Ok((start, rows))
    }

    /// A batch of the rows from `position` on. It is empty only at the end.
    pub(crate) fn read(&self, position: usize) -> Result<Cow<'_, [Row]>, Error> {
        if let Some(rows) = self.resident(position) {
            return Ok(Cow::Borrowed(&rows[..rows.len().min(BATCH_ROWS)]));
        }
        let (start, mut rows) = self.read_block(position)?;
        rows.drain(..position - start);
        Ok(Cow::Owned(rows))
    }

    pub(crate) fn into_reader(self) -> SpoolReader {
        SpoolReader { spool: self, position: 0 }
    }
}

impl RelationRows for Spool {
    fn count(&self) -> usize {
        self.len()
    }

    fn batch(&self, position: usize) -> Result<Vec<Row>, Error> {
        self.read(position).map(Cow::into_owned)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.space.free_memory.fetch_add(self.head_bytes, Relaxed);
    }
}

/// Reads a spool once, and moves its rows out.
pub(crate) struct SpoolReader {
    spool: Spool,
    position: usize,
}

impl SpoolReader {
    pub(crate) fn is_done(&self) -> bool {
        self.position == self.spool.len()
    }

    /// The next batch of rows, which is never empty; `None` at the end.
    pub(crate) fn next_batch(&mut self) -> Result<Option<Vec<Row>>, Error> {
        let (spool, position) = (&mut self.spool, self.position);
        let take = |rows: &mut [Row]| Vec::from_iter(rows.iter_mut().take(BATCH_ROWS).map(std::mem::take));
        let rows = match position.checked_sub(spool.tail_start()) {
            Some(index) => take(&mut spool.tail[index..]),
            None if position < spool.head.len() => take(&mut spool.head[position..]),
            None => spool.read(position)?.into_owned(),
        };
        self.position += rows.len();
        Ok((!rows.is_empty()).then_some(rows))
    }
}
