//! Rows in memory that can be found by the values of key expressions.

use std::hint::black_box;

use crate::cancel::check_interrupt;
use crate::error::Error;
use crate::exec::key_index::KeyIndex;
use crate::plan::expression::{Expr, Scope};
use crate::value::{Row, Value};

/// A hash table that keeps its rows in their order. A key with a NULL matches nothing; an empty key matches every row.
pub(in crate::exec) struct RowTable {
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

    /// The values of one part of the key, for all rows.
    pub(super) fn key(&self, number: usize) -> impl Iterator<Item = &Value> {
        (0..self.rows.len()).map(move |place| &self.index.key(place)[number])
    }

    /// The first row that has `key`.
    pub(super) fn find(&self, key: &[Value]) -> Option<usize> {
        self.index.find(key)
    }

    /// The next row after `place` that has `key`.
    pub(super) fn find_after(&self, place: usize, key: &[Value]) -> Option<usize> {
        self.index.find_after(place, key)
    }

    /// Loads the first match of each of the `probes` into the CPU's cache.
    pub(super) fn prefetch(&self, probes: &[Row], keys: &[Expr]) {
        for place in self.index.prefetch(probes, keys) {
            black_box(self.rows[place].first().is_some_and(Value::is_null));
        }
    }
}
