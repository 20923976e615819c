//! GROUP BY and grouping sets: evaluates keys and arguments for a [hash aggregation](table), and applies HAVING.
//!
//! With grouping sets, a row is added once for each set. Its key has NULL for the columns outside the set, and ends
//! with the number of the set.

mod state;
mod table;

pub(crate) use table::Aggregation;

use super::Frame;
use super::key_index::PREFETCH_ROWS;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::logical::query::Grouping;
use crate::pushdown_plan;
use crate::value::{Row, Value};

pub(crate) struct Groups {
    aggregation: Aggregation,
    /// Whether replicas have sent partial groups instead of rows.
    pub(super) is_merged: bool,
}

fn key_of_set(key: &[Value], set: &[usize], number: i32, masked: &mut Row) {
    masked.clear();
    masked.resize(key.len(), Value::Null);
    set.iter().for_each(|ordinal| masked[*ordinal] = key[*ordinal].clone());
    masked.push(Value::Int32(number));
}

impl Groups {
    pub(crate) fn new(grouping: &Grouping) -> Groups {
        let (width, calls) = (grouping.keys.len(), &grouping.aggregates);
        let mut aggregation = Aggregation::new(width + usize::from(grouping.sets.is_some()));
        // A group without keys exists even if there are no rows.
        if width == 0 && grouping.sets.is_none() {
            aggregation.add_empty_group(&[], calls);
        }
        for (number, _) in (0..).zip(grouping.sets.iter().flatten()).filter(|(_, set)| set.is_empty()) {
            aggregation.add_empty_group(&[vec![Value::Null; width], vec![Value::Int32(number)]].concat(), calls);
        }
        Groups { aggregation, is_merged: false }
    }

    pub(super) fn add_rows(&mut self, rows: &[Row], grouping: &Grouping, frame: &Frame<'_>) -> Result<(), Error> {
        let (scope, calls) = (frame.scope(), &grouping.aggregates);
        let (mut key, mut masked, mut inputs) = (Row::new(), Row::new(), Row::new());
        for chunk in rows.chunks(PREFETCH_ROWS) {
            if grouping.sets.is_none() {
                self.aggregation.prefetch(chunk, grouping);
            }
            for row in chunk {
                Expr::eval_all(&grouping.keys, &scope, row, &mut key)?;
                state::evaluate_inputs(calls, &scope, row, &mut inputs)?;
                let Some(sets) = &grouping.sets else {
                    self.aggregation.add(&key, &inputs, calls, frame)?;
                    continue;
                };
                crate::cancel::check_interrupt()?;
                for (number, set) in (0..).zip(sets) {
                    key_of_set(&key, set, number, &mut masked);
                    self.aggregation.add(&masked, &inputs, calls, frame)?;
                }
            }
        }
        Ok(())
    }

    /// Adds the partial groups of a replica.
    pub(crate) fn merge(&mut self, output: &[u8], grouping: &Grouping, frame: &Frame<'_>) -> Result<(), Error> {
        self.is_merged = true;
        let partials = pushdown_plan::groups(output, grouping.keys.len(), &grouping.aggregates)?;
        partials.into_iter().try_for_each(|partial| self.aggregation.merge(partial, &grouping.aggregates, frame))
    }

    pub(crate) fn is_done(&self) -> bool {
        self.aggregation.is_done()
    }

    /// Returns the next groups that pass HAVING, possibly none. Call it only after the last input row. A group has its
    /// keys, then the aggregate results, then the GROUPING results.
    pub(crate) fn next_batch(&mut self, grouping: &Grouping, frame: &Frame<'_>) -> Result<Option<Vec<Row>>, Error> {
        let Some(rows) = self.aggregation.next_batch(&grouping.aggregates, frame)? else { return Ok(None) };
        let (scope, mut kept) = (frame.scope(), Vec::with_capacity(rows.len()));
        for mut row in rows {
            let set =
                grouping.sets.as_ref().and_then(|sets| sets.get(row.remove(grouping.keys.len()).as_i64()? as usize));
            let is_left_out = |ordinal: &usize| set.is_some_and(|set| !set.contains(ordinal));
            let bits =
                |ordinals: &Vec<usize>| ordinals.iter().fold(0, |bits, n| (bits << 1) | i32::from(is_left_out(n)));
            row.extend(grouping.groupings.iter().map(|ordinals| Value::Int32(bits(ordinals))));
            if grouping.having.as_ref().map_or(Ok(true), |having| having.holds(&scope, &row))? {
                kept.push(row);
            }
        }
        Ok(Some(kept))
    }
}
