//! The sorted rows of one window partition, and its peer groups.
//!
//! A large partition is on disk. Each window function call reads it at a few positions that move steadily, so a small
//! cache of blocks serves nearly all reads.

use std::ops::Range;

use crate::error::Error;
use crate::exec::query::Run;
use crate::exec::query::bitmap::Bitmap;
use crate::exec::spill::Spool;
use crate::value::{Row, Value};

/// The number of blocks cached per call. A call reads at four positions: both ends of its frame, and the next row to
/// aggregate on each side of the rows that EXCLUDE omits.
const BLOCKS_PER_CALL: usize = 4;

pub(super) struct Partition {
    rows: Spool,
    /// The column at which the keys of a row begin.
    key_start: usize,
    last_keys: Row,
    /// The first row of each peer group but the first.
    group_starts: Bitmap,
    /// Blocks with the position of their first row, the most recently used last.
    cache: Vec<(usize, Vec<Row>)>,
    cached_max: usize,
}

/// The current row, the number of its peer group, and the rows of that group.
pub(super) struct Position {
    pub row: usize,
    pub group: usize,
    pub peers: Range<usize>,
}

impl Partition {
    pub(super) fn new(key_start: usize, calls: usize, run: &Run) -> Partition {
        Partition {
            rows: Spool::new(run.spool_space()),
            key_start,
            last_keys: Row::new(),
            group_starts: Bitmap::default(),
            cache: Vec::new(),
            cached_max: 2 + BLOCKS_PER_CALL * calls,
        }
    }

    /// Whether the next sorted row belongs to this partition, judging by its first `partition_keys` keys.
    pub(super) fn accepts(&self, row: &[Value], partition_keys: usize) -> bool {
        self.rows.is_empty() || row[self.key_start..][..partition_keys] == self.last_keys[..partition_keys]
    }

    pub(super) fn push(&mut self, row: Row) -> Result<(), Error> {
        if row[self.key_start..] != self.last_keys {
            if !self.rows.is_empty() {
                self.group_starts.insert(self.rows.len());
            }
            row[self.key_start..].clone_into(&mut self.last_keys);
        }
        self.rows.push(row)
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn row(&mut self, position: usize) -> Result<&Row, Error> {
        if let Some(rows) = self.rows.resident(position) {
            return Ok(&rows[0]);
        }
        let holds = |(start, rows): &(usize, Vec<Row>)| (*start..start + rows.len()).contains(&position);
        match self.cache.iter().rposition(holds) {
            Some(index) => self.cache[index..].rotate_left(1),
            None => {
                self.cache.drain(..usize::from(self.cache.len() == self.cached_max));
                self.cache.push(self.rows.read_block(position)?);
            }
        }
        let (start, rows) = &self.cache[self.cache.len() - 1];
        Ok(&rows[position - start])
    }

    /// One of a row's PARTITION BY and ORDER BY keys.
    pub(super) fn key(&mut self, position: usize, number: usize) -> Result<&Value, Error> {
        let column = self.key_start + number;
        Ok(&self.row(position)?[column])
    }

    /// The first row after the peer group of `row`.
    pub(super) fn group_end(&self, row: usize) -> usize {
        self.group_starts.first_from(row + 1).unwrap_or(self.len())
    }

    /// The position of the first row; `None` if the partition is empty.
    pub(super) fn first(&self) -> Option<Position> {
        (!self.rows.is_empty()).then(|| Position { row: 0, group: 0, peers: 0..self.group_end(0) })
    }

    /// Moves to the next row, and returns whether there is one.
    pub(super) fn advance(&self, position: &mut Position) -> bool {
        position.row += 1;
        if position.row == position.peers.end {
            (position.group, position.peers) = (position.group + 1, position.row..self.group_end(position.row));
        }
        position.row < self.len()
    }
}
