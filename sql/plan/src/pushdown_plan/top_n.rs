//! ORDER BY with LIMIT in a pushdown plan: a page returns only those of its rows that sort first.
//!
//! The gateway sorts and limits again, so a page may return more rows than requested, but never fewer than it has.

use std::cmp::Ordering;

use super::columns::{Columns, CurrentRow, DecodedColumns};
use super::wire::put;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::value::{Row, row_memory};

pub(super) struct TopN {
    /// The sort keys. Each [`SortKey`] refers to one of them.
    keys: Vec<Expr>,
    order: Vec<SortKey>,
    count: usize,
    key_columns: Columns,
    /// The ordinals of the columns that are returned, and those among them that no key needs.
    projection: Vec<usize>,
    other_columns: Columns,
    /// The keys and the columns of the candidates. Most are beaten later, so only the winners are encoded.
    rows: Vec<(Row, Row)>,
    /// Whether `rows` begins with `count` sorted rows, the last of which a new one has to beat.
    has_cutoff: bool,
    bytes: usize,
    scratch: Row,
}

fn compare(a: &Row, b: &Row, order: &[SortKey]) -> Ordering {
    order
        .iter()
        .map(|key| key.compare(&a[key.ordinal], &b[key.ordinal]))
        .find(|it| it.is_ne())
        .unwrap_or(Ordering::Equal)
}

impl TopN {
    pub(super) fn new(
        keys: Vec<(Expr, SortKey)>,
        count: usize,
        projection: Vec<usize>,
        decoded: &mut DecodedColumns<'_>,
    ) -> Result<TopN, Error> {
        let (keys, order): (Vec<Expr>, _) = keys.into_iter().unzip();
        let key_columns = decoded.add(&keys)?;
        let other_columns = decoded.missing(&Vec::from_iter(projection.iter().copied().map(Expr::Column)))?;
        let (rows, scratch) = Default::default();
        let count = count.max(1);
        Ok(TopN {
            keys,
            order,
            count,
            key_columns,
            projection,
            other_columns,
            rows,
            has_cutoff: false,
            bytes: 0,
            scratch,
        })
    }

    /// Takes a row in, and returns the bytes that are held.
    pub(super) fn add_row(&mut self, row: &mut CurrentRow<'_>) -> Result<usize, Error> {
        row.decode(&self.key_columns)?;
        Expr::eval_all(&self.keys, &row.scope, row.values, &mut self.scratch)?;
        if self.has_cutoff && compare(&self.scratch, &self.rows[self.count - 1].0, &self.order).is_ge() {
            return Ok(self.bytes);
        }
        row.decode(&self.other_columns)?;
        let columns = Vec::from_iter(self.projection.iter().map(|ordinal| row.values[*ordinal].clone()));
        self.bytes += row_memory(&columns) + row_memory(&self.scratch);
        self.rows.push((std::mem::take(&mut self.scratch), columns));
        if self.rows.len() == 2 * self.count {
            self.prune();
        }
        Ok(self.bytes)
    }

    fn prune(&mut self) {
        self.rows.sort_by(|a, b| compare(&a.0, &b.0, &self.order));
        self.rows.truncate(self.count);
        self.has_cutoff = self.rows.len() == self.count;
        self.bytes = self.rows.iter().map(|(keys, columns)| row_memory(columns) + row_memory(keys)).sum();
    }

    pub(super) fn finish(mut self) -> Result<Vec<u8>, Error> {
        self.prune();
        let mut encoded = Vec::with_capacity(self.bytes);
        self.rows.iter().flat_map(|(_, columns)| columns).try_for_each(|value| put(value, &mut encoded))?;
        Ok(encoded)
    }
}
