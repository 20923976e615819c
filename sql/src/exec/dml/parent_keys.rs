//! The referenced keys that a statement has removed, and their join with the child rows. Both spill to disk.
//!
//! A parent is one row of values: its removed key, followed by its new key if it was updated.

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::cancel::yield_now;
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::{Sorter, SpillContext, Spool, StatementSpace};
use crate::key::encode_key;
use crate::logical::query::SortKey;
use crate::value::{Row, Value, row_memory};

/// For more parents than this, one validated scan replaces the separate range or guard of each parent. Fewer never
/// spill.
pub(super) const FEW_PARENTS_MAX: usize = 20_000;
/// The size of the filter that keeps most children of other parents out of a sort.
const FILTER_BITS_PER_PARENT: usize = 16;

/// The memory and temporary space for referential actions.
pub(super) fn spill_space(context: &StatementContext) -> StatementSpace {
    StatementSpace::new(context.session_state.scratch.clone(), context.spill_threshold())
}

/// Receives the key of a child row, and its parent.
pub(super) type ChildVisitor<'v> = &'v mut (dyn FnMut(&[u8], &[Value]) -> Result<(), Error> + Send);

/// The parents of one foreign key, which were either all deleted or all updated. Also holds the values that a
/// constraint check has not passed.
#[derive(Default)]
pub(super) struct ParentKeys {
    spilled: Option<Box<Spool>>,
    /// The newest parents.
    pub(super) rows: Vec<Row>,
    /// The memory of the first `measured` rows, until any have spilled.
    bytes: usize,
    measured: usize,
}

impl ParentKeys {
    /// Moves all parents but the newest to disk, if they take too much memory.
    pub(super) fn spill_if_large(&mut self, context: &StatementContext) -> Result<(), Error> {
        let count = self.rows.len();
        if count <= FEW_PARENTS_MAX {
            return Ok(());
        }
        self.bytes += self.rows[self.measured.min(count)..].iter().map(|row| row_memory(row)).sum::<usize>();
        self.measured = count;
        // A hash table of the keys takes about as much again.
        if self.spilled.is_none()
            && 2 * self.bytes <= context.spill_threshold()
            && quorate_budget::admit(self.bytes).is_ok()
        {
            return Ok(());
        }
        let spool = self.spilled.get_or_insert_with(|| Box::new(Spool::on_disk(spill_space(context).spool_space())));
        spool.extend(self.rows.drain(..count - 1))
    }

    pub(super) fn as_parents(&self) -> Parents<'_> {
        Parents { spilled: self.spilled.as_deref(), rows: &self.rows }
    }
}

/// Parents to read, in their order.
#[derive(Clone, Copy)]
pub(super) struct Parents<'a> {
    spilled: Option<&'a Spool>,
    rows: &'a [Row],
}

impl<'a> Parents<'a> {
    pub(super) fn of(rows: &'a [Row]) -> Parents<'a> {
        Parents { spilled: None, rows }
    }

    pub(super) fn len(self) -> usize {
        self.spilled.map_or(0, Spool::len) + self.rows.len()
    }

    /// All parents, unless some are on disk.
    pub(super) fn in_memory(self) -> Option<&'a [Row]> {
        self.spilled.is_none().then_some(self.rows)
    }

    /// The next parents from `position` on, which advances. `None` at the end.
    pub(super) fn next_batch(self, position: &mut usize) -> Result<Option<Cow<'a, [Row]>>, Error> {
        let batch = match self.spilled.filter(|spool| *position < spool.len()) {
            Some(spool) => spool.read(*position)?,
            None => Cow::Borrowed(&self.rows[*position - (self.len() - self.rows.len())..]),
        };
        *position += batch.len();
        Ok(Some(batch).filter(|batch| !batch.is_empty()))
    }
}

/// Matches child rows with their parents by their encoded keys, which are the same on both sides. If several parents
/// have one key, the last counts.
pub(super) enum ParentJoin<'a> {
    Hash(HashMap<Bytes, &'a Row>),
    /// Matches are known only at the end.
    Sort(Box<SortJoin>),
}

pub(super) struct SortJoin {
    /// The encoded key, whether the row is a child, and then the parent or the child's key. The sort is stable, and the
    /// parents are added first.
    sorter: Sorter,
    space: StatementSpace,
    /// Has a bit set for each parent.
    filter: Vec<u64>,
}

impl SortJoin {
    fn filter_bit(&mut self, key: &[u8]) -> (&mut u64, u64) {
        let (hash, words) = (xxh3_64(key), self.filter.len());
        (&mut self.filter[(hash >> 6) as usize % words], 1 << (hash % 64))
    }

    fn push(&mut self, key: &[u8], is_child: bool, rest: &[Value]) -> Result<(), Error> {
        self.sorter.push([&[Value::Bytes(key.into()), Value::Bool(is_child)], rest].concat(), &self.space)
    }
}

impl<'a> ParentJoin<'a> {
    /// `width` is the number of columns of the foreign key.
    pub(super) async fn new(
        parents: Parents<'a>,
        width: usize,
        context: &StatementContext,
    ) -> Result<ParentJoin<'a>, Error> {
        if let Some(rows) = parents.in_memory() {
            let by_key = rows.iter().map(|parent| Ok((encode_key(0, &parent[..width])?, parent)));
            return by_key.collect::<Result<_, Error>>().map(ParentJoin::Hash);
        }
        let words = (parents.len() * FILTER_BITS_PER_PARENT / 64).min(context.spill_threshold() / size_of::<u64>());
        let (sorter, filter) = (Sorter::new(vec![SortKey::ascending(0)]), vec![0; words.max(1)]);
        let (mut join, mut position) = (Box::new(SortJoin { sorter, space: spill_space(context), filter }), 0);
        while let Some(batch) = parents.next_batch(&mut position)? {
            for parent in batch.iter() {
                let key = encode_key(0, &parent[..width])?;
                let (word, bit) = join.filter_bit(&key);
                *word |= bit;
                join.push(&key, false, parent)?;
            }
            yield_now().await;
        }
        Ok(ParentJoin::Sort(join))
    }

    /// Adds a child row, with the values of its foreign key.
    pub(super) fn push(&mut self, child: &[u8], reference: &[Value], visit: ChildVisitor<'_>) -> Result<(), Error> {
        let key = encode_key(0, reference)?;
        match self {
            ParentJoin::Hash(parents) => parents.get(&key).map_or(Ok(()), |parent| visit(child, parent)),
            ParentJoin::Sort(join) => match join.filter_bit(&key) {
                (word, bit) if *word & bit == 0 => Ok(()),
                _ => join.push(&key, true, &[Value::Bytes(child.into())]),
            },
        }
    }

    /// Visits the remaining matches.
    pub(super) async fn finish(self, visit: ChildVisitor<'_>) -> Result<(), Error> {
        let ParentJoin::Sort(join) = self else { return Ok(()) };
        let (mut sorted, mut parent, mut count) = (join.sorter.finish()?, Row::new(), 0_usize);
        while let Some(row) = sorted.next_row()? {
            match &row[1..] {
                [Value::Bool(true), Value::Bytes(child)] if parent.first() == row.first() => {
                    visit(child, &parent[2..])?
                }
                [Value::Bool(true), ..] => {}
                _ => parent = row,
            }
            count += 1;
            if count.is_multiple_of(BATCH_ROWS) {
                yield_now().await;
            }
        }
        Ok(())
    }
}
