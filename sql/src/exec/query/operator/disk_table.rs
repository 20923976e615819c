//! Rows on disk that can be found by the values of key expressions, at the cost of about one small read.
//!
//! The rows are sorted by the hash of their key, and a lookup starts from a sparse in-memory index. As in a
//! [`RowTable`](super::row_table::RowTable), equal keys keep their order, and a key with a NULL matches nothing.

use super::Pulled;
use crate::error::Error;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::spill::{Sorter, SpillContext, Spool, hash_key};
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::physical::operator::Materialize;
use crate::value::{Row, Value};

const BLOCK_BYTES: usize = 4 << 10;
/// The sparse index stores the hash of every `INDEX_INTERVAL`th row.
const INDEX_INTERVAL: usize = 16;

pub(crate) struct DiskTable {
    /// Each row is followed by its key and the key's hash.
    rows: Spool,
    index: Vec<i64>,
}

/// A search for one key.
pub(crate) struct Lookup {
    key: Row,
    hash: i64,
    /// `None` after the last row with that hash.
    position: Option<usize>,
}

fn hash_of(key: &[Value]) -> i64 {
    hash_key(key, 0).cast_signed()
}

fn stored_hash(row: &[Value]) -> i64 {
    row.last().and_then(Value::as_i64).expect("a stored row ends with its hash")
}

pub(crate) struct DiskTableBuilder {
    sorter: Sorter,
    has_keys: bool,
}

impl DiskTableBuilder {
    pub(crate) fn new(columns: usize, keys: usize) -> DiskTableBuilder {
        DiskTableBuilder { sorter: Sorter::new(vec![SortKey::ascending(columns + keys)]), has_keys: keys > 0 }
    }

    pub(crate) fn push(&mut self, mut row: Row, key: &[Value], context: &impl SpillContext) -> Result<(), Error> {
        if key.iter().any(Value::is_null) {
            return Ok(());
        }
        row.extend(key.iter().cloned().chain([Value::Int64(hash_of(key))]));
        self.sorter.push(row, context)
    }

    pub(crate) fn finish(self, context: &impl SpillContext) -> Result<DiskTable, Error> {
        let (mut sorted, mut index) = (self.sorter.finish()?, Vec::new());
        let block_bytes = if self.has_keys { BLOCK_BYTES } else { usize::MAX };
        let mut rows = Spool::on_disk(context.spool_space()).with_blocks_of(block_bytes);
        while let Some(row) = sorted.next_row()? {
            if rows.len().is_multiple_of(INDEX_INTERVAL) {
                index.push(stored_hash(&row));
            }
            rows.push(row)?;
        }
        Ok(DiskTable { rows, index })
    }
}

impl DiskTable {
    /// Builds a table from the rows already in memory (`read`) and the input's remaining rows (`rest`).
    pub(super) async fn new(
        read: Vec<Row>,
        mut rest: SelectStream,
        plan: &Materialize,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<DiskTable, Error> {
        let mut builder = DiskTableBuilder::new(plan.input.columns.len(), plan.keys.len());
        let (mut next, mut key) = (Some(read), Row::new());
        while let Some(rows) = next {
            for row in rows {
                Expr::eval_all(&plan.keys, &frame.scope(), &row, &mut key)?;
                builder.push(row, &key, frame)?;
            }
            next = rest.pull(&plan.input, frame, reader, usize::MAX).await?;
        }
        builder.finish(frame)
    }

    pub(crate) fn contains(&self, key: Row) -> Result<bool, Error> {
        let mut lookup = self.find(key);
        while let Some(rows) = self.next_rows(&mut lookup)? {
            if !rows.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The next batch of keys, starting at the row at `position`. The table's rows must consist only of their keys.
    pub(super) fn keys_from(&self, position: usize) -> Result<Vec<Row>, Error> {
        Ok(self.rows.read(position)?.iter().map(|row| row[..row.len() - 1].to_vec()).collect())
    }

    pub(super) fn find(&self, key: Row) -> Lookup {
        let hash = hash_of(&key);
        let start = self.index.partition_point(|indexed| *indexed < hash).saturating_sub(1) * INDEX_INTERVAL;
        Lookup { position: (!key.iter().any(Value::is_null)).then_some(start), key, hash }
    }

    /// The next batch of rows that have the key, which may be empty. `None` when the lookup has ended.
    pub(super) fn next_rows(&self, lookup: &mut Lookup) -> Pulled {
        let Some(position) = lookup.position else { return Ok(None) };
        let rows = self.rows.read(position)?;
        let has_more = rows.last().is_some_and(|last| stored_hash(last) <= lookup.hash);
        lookup.position = has_more.then_some(position + rows.len());
        let matching = rows.iter().filter(|row| stored_hash(row) == lookup.hash).filter_map(|row| {
            let (columns, key) = row[..row.len() - 1].split_at(row.len() - 1 - lookup.key.len());
            (key == lookup.key).then(|| columns.to_vec())
        });
        Ok(Some(matching.collect()))
    }
}
