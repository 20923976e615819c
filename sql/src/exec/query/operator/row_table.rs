//! Rows in memory that can be found by the values of key expressions.

use std::hint::black_box;

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::query::key_index::KeyIndex;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::memory;
use crate::exec::spill::Reservation;
use crate::logical::expression::{Expr, Scope};
use crate::physical::select::SelectPlan;
use crate::value::{Row, Value};

/// The memory of an index entry besides its key.
const ENTRY_BYTES: usize = 40;

/// The rows that have been read so far to build a [`RowTable`].
pub(super) struct TableInput {
    pub rows: Vec<Row>,
    /// The bytes that the hash table of these rows will take.
    pub held: usize,
    entry_bytes: usize,
}

impl TableInput {
    pub(super) fn new(keys: &[Expr]) -> TableInput {
        TableInput { rows: Vec::new(), held: 0, entry_bytes: ENTRY_BYTES + keys.len() * size_of::<Value>() }
    }

    /// Adds rows, and returns whether there is memory for more.
    pub(super) fn add(
        &mut self,
        rows: Vec<Row>,
        reservation: &mut Reservation,
        frame: &Frame<'_>,
    ) -> Result<bool, Error> {
        self.held += memory(&rows) + rows.len() * self.entry_bytes;
        self.rows.extend(rows);
        quorate_budget::check()?;
        Ok(reservation.fits(self.held, frame))
    }

    /// Reads until memory is full, and returns whether the stream has ended before that.
    pub(super) async fn read(
        &mut self,
        stream: &mut SelectStream,
        plan: &SelectPlan,
        reservation: &mut Reservation,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<bool, Error> {
        while let Some(rows) = stream.pull(plan, frame, reader, usize::MAX).await? {
            if !self.add(rows, reservation, frame)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// A hash table that keeps its rows in their order. A key with a NULL matches nothing; an empty key matches every row.
#[derive(Default)]
pub(crate) struct RowTable {
    pub rows: Vec<Row>,
    index: KeyIndex,
}

impl RowTable {
    pub(super) fn new(rows: Vec<Row>, exprs: &[Expr], scope: &Scope<'_>) -> Result<RowTable, Error> {
        let mut keys = Vec::with_capacity(rows.len() * exprs.len());
        for row in &rows {
            exprs.iter().try_for_each(|expr| expr.eval(scope, row).map(|value| keys.push(value)))?;
        }
        check_interrupt()?;
        Ok(RowTable { index: KeyIndex::for_join(exprs.len(), rows.len(), keys), rows })
    }

    pub(super) fn key_column(&self, number: usize) -> impl Iterator<Item = &Value> {
        (0..self.rows.len()).map(move |index| &self.index.key(index)[number])
    }

    /// The first row that has `key`.
    pub(super) fn find(&self, key: &[Value]) -> Option<usize> {
        self.index.find(key)
    }

    /// The next row after `index` that has `key`.
    pub(super) fn find_after(&self, index: usize, key: &[Value]) -> Option<usize> {
        self.index.find_after(index, key)
    }

    /// For each row in `probes`, loads the first matching row into the CPU's cache.
    pub(super) fn prefetch(&self, probes: &[Row], keys: &[Expr]) {
        for index in self.index.prefetch(probes, keys) {
            black_box(self.rows[index].first().is_some_and(Value::is_null));
        }
    }
}
