//! A sequence of rows that overflows to disk. It can be read from any position, also while it still grows.
//!
//! ```text
//! head: in memory, while the budget lasts → blocks: in a temporary file → tail: in memory, less than a block
//! ```
//!
//! The spools of a statement share one [`SpoolSpace`], so their number multiplies neither the memory budget nor the
//! open files. A file is deleted with the last spool that has blocks in it.

use std::borrow::Cow;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};

use super::BATCH_ROWS;
use super::relational::{Engine, SpillFile, SpillPurpose};
use crate::board::locked;
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::value::{Row, row_memory};

/// A block ends with the row that makes it take this much memory.
const BLOCK_BYTES: usize = 64 << 10;
/// A longer file takes no further spools, so that the space of finished ones is returned.
const SHARED_FILE_BYTES: u64 = 16 << 20;

/// The memory and the temporary files of a group of spools.
pub(super) struct SpoolSpace {
    engine: Arc<dyn Engine>,
    free_memory: AtomicUsize,
    newest_file: Mutex<Weak<Mutex<BlockFile>>>,
}

struct BlockFile {
    file: Box<dyn SpillFile>,
    /// The error of a failed write, after which the length is unknown.
    length: Result<u64, Error>,
}

struct Block {
    /// The position after its last row.
    end: usize,
    offset: u64,
    bytes: usize,
}

pub(super) struct Spool {
    space: Arc<SpoolSpace>,
    head: Vec<Row>,
    /// The memory that it has taken from `space`.
    head_bytes: usize,
    file: Option<Arc<Mutex<BlockFile>>>,
    blocks: Vec<Block>,
    tail: Vec<Row>,
    tail_bytes: usize,
}

impl SpoolSpace {
    pub(super) fn new(engine: Arc<dyn Engine>, memory: usize) -> Arc<SpoolSpace> {
        Arc::new(SpoolSpace { engine, free_memory: AtomicUsize::new(memory), newest_file: Mutex::default() })
    }

    /// The file for a spool that overflows; `None` if the host has no disk.
    fn file(&self) -> Result<Option<Arc<Mutex<BlockFile>>>, Error> {
        let mut newest = locked(&self.newest_file);
        if let Some(file) = newest.upgrade().filter(|file| locked(file).is_short()) {
            return Ok(Some(file));
        }
        let file = match self.engine.spill_file(SpillPurpose::Query) {
            Err(error) if error.code == SqlState::FEATURE_NOT_SUPPORTED => return Ok(None),
            file => Arc::new(Mutex::new(BlockFile { file: file?, length: Ok(0) })),
        };
        *newest = Arc::downgrade(&file);
        Ok(Some(file))
    }
}

impl BlockFile {
    fn is_short(&self) -> bool {
        matches!(self.length, Ok(..SHARED_FILE_BYTES))
    }

    /// Returns the offset of the new bytes.
    fn append(&mut self, bytes: &[u8]) -> Result<u64, Error> {
        let offset = self.length.clone()?;
        self.length = self.file.append(bytes).map(|()| offset + bytes.len() as u64);
        self.length.clone().map(|_| offset)
    }
}

fn damaged(error: postcard::Error) -> Error {
    Error::internal(format!("the rows of a temporary file could not be converted: {error}"))
}

impl Spool {
    pub(super) fn new(space: Arc<SpoolSpace>) -> Spool {
        Spool {
            space,
            head: Vec::new(),
            head_bytes: 0,
            file: None,
            blocks: Vec::new(),
            tail: Vec::new(),
            tail_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.tail_start() + self.tail.len()
    }

    fn tail_start(&self) -> usize {
        self.blocks.last().map_or(self.head.len(), |block| block.end)
    }

    /// Appends a row. Fails with 53100 if the disk budget is used up; all rows can still be read then.
    pub(super) fn push(&mut self, row: Row) -> Result<(), Error> {
        self.tail_bytes += row_memory(&row);
        self.tail.push(row);
        if self.tail_bytes >= BLOCK_BYTES { self.move_tail() } else { Ok(()) }
    }

    fn move_tail(&mut self) -> Result<(), Error> {
        check_interrupt()?;
        // A row may hold one large value many times, and each is encoded.
        quorate_budget::admit(self.tail_bytes)?;
        if self.file.is_none() && !self.reserve(self.tail_bytes) {
            self.file = self.space.file()?;
        }
        if let Some(file) = &self.file {
            let bytes = postcard::to_allocvec(&self.tail).map_err(damaged)?;
            let offset = locked(file).append(&bytes)?;
            self.blocks.push(Block { end: self.len(), offset, bytes: bytes.len() });
            self.tail.clear();
        }
        self.head.append(&mut self.tail);
        self.tail_bytes = 0;
        Ok(())
    }

    /// Takes memory for the head, unless the budget is used up or the instance is short of memory.
    fn reserve(&mut self, bytes: usize) -> bool {
        let fits =
            self.space.free_memory.load(Relaxed) >= bytes && quorate_budget::admit(self.head_bytes + bytes).is_ok();
        if fits {
            // A statement's spools are filled by one task.
            self.space.free_memory.fetch_sub(bytes, Relaxed);
            self.head_bytes += bytes;
        }
        fits
    }

    /// A batch of the rows from `position` on. It is empty only at the end.
    pub(super) fn read(&self, position: usize) -> Result<Cow<'_, [Row]>, Error> {
        let block = self.blocks.get(self.blocks.partition_point(|block| block.end <= position));
        let rows = match (block, &self.file) {
            _ if position < self.head.len() => &self.head[position..],
            (Some(block), Some(file)) => {
                let mut bytes = vec![0; block.bytes];
                locked(file).file.read_at(block.offset, &mut bytes)?;
                let mut rows: Vec<Row> = postcard::from_bytes(&bytes).map_err(damaged)?;
                rows.drain(..rows.len().saturating_sub(block.end - position));
                return Ok(Cow::Owned(rows));
            }
            _ => &self.tail[position - self.tail_start()..],
        };
        Ok(Cow::Borrowed(&rows[..rows.len().min(BATCH_ROWS)]))
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.space.free_memory.fetch_add(self.head_bytes, Relaxed);
        // Deleting a large file takes a while.
        if let Some(file) = self.file.take().filter(|file| !locked(file).is_short()) {
            quorate_budget::aside(|| drop(file));
        }
    }
}
