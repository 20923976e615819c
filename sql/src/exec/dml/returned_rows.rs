//! The rows of RETURNING, or of a query that a routine reads ahead. Those beyond the work memory spill to disk.

use crate::error::Error;
use crate::exec::query::Run;
use crate::exec::rows::{BATCH_ROWS, must_spill_early};
use crate::exec::spill::Spool;
use crate::logical::expression::RelationRows;
use crate::value::{Row, row_memory};

#[derive(Default)]
pub(crate) struct ReturnedRows {
    pub(crate) first: Vec<Row>,
    first_bytes: usize,
    pub(crate) spilled: Option<Box<Spool>>,
}

impl ReturnedRows {
    pub(crate) fn push(&mut self, row: Row, run: &Run) -> Result<(), Error> {
        if self.spilled.is_some() || self.first_bytes > run.work_memory() || must_spill_early(self.first_bytes) {
            return self.spilled.get_or_insert_with(|| Box::new(Spool::on_disk(run.spool_space()))).push(row);
        }
        self.first_bytes += row_memory(&row);
        self.first.push(row);
        Ok(())
    }

    /// The first `limit` rows. They count against the session's memory (53200).
    pub(crate) fn into_first(self, limit: usize) -> Result<Vec<Row>, Error> {
        let ReturnedRows { first: mut rows, spilled, .. } = self;
        if let Some(mut reader) = spilled.map(|spool| spool.into_reader()) {
            while rows.len() < limit
                && let Some(batch) = reader.next_batch()?
            {
                rows.extend(batch);
                quorate_budget::check()?;
            }
        }
        rows.truncate(limit);
        Ok(rows)
    }
}

impl RelationRows for ReturnedRows {
    fn count(&self) -> usize {
        self.first.len() + self.spilled.as_deref().map_or(0, Spool::len)
    }

    fn batch(&self, position: usize) -> Result<Vec<Row>, Error> {
        match (position.checked_sub(self.first.len()), &self.spilled) {
            (Some(position), Some(spool)) => spool.batch(position),
            _ => Ok(self.first[position..].iter().take(BATCH_ROWS).cloned().collect()),
        }
    }
}
