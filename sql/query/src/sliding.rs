//! An aggregate over a frame whose beginning moves.
//!
//! Aggregates cannot take a row back, so the rows of the frame are kept. Where states can be merged, each row is taken in twice, however long the frame: the
//! frame is a queue of two stacks. The others, and short frames, are added up anew for each result.

use std::collections::VecDeque;
use std::fmt;

use datafusion::arrow::array::ArrayRef;
use datafusion::common::{Result as EngineResult, ScalarValue};
use datafusion::logical_expr::Accumulator;
use quorate_sql::error::Error;
use quorate_sql::exec::check_interrupt;
use quorate_sql::functions::{Accumulator as State, AggregateSig};
use quorate_sql::types::Type;
use quorate_sql::value::{Row, Value, row_memory};

use crate::aggregate::rows;
use crate::column::scalar;
use crate::error::to_engine;

/// Up to so many rows are added up more quickly than states are merged.
const FEW: usize = 16;

/// The state of one partition.
pub struct Sliding {
    function: AggregateSig,
    types: Vec<Type>,
    result: Type,
    rows: VecDeque<Row>,
    held: usize,
    /// For each of the first rows, the saved state over it and the later ones among them. That of the very first is last.
    older: Vec<Row>,
    /// Over the rows behind those, up to `taken`.
    newer: Box<dyn State>,
    taken: usize,
}

impl Sliding {
    /// Over an empty frame; `types` are those of the arguments.
    pub fn new(function: AggregateSig, types: Vec<Type>, result: Type) -> Sliding {
        let newer = function.new_state();
        Sliding { function, types, result, rows: VecDeque::new(), held: 0, older: Vec::new(), newer, taken: 0 }
    }

    fn added_up(&self) -> Result<Value, Error> {
        let mut state = self.function.new_state();
        self.rows.iter().try_for_each(|row| state.update(row))?;
        state.finish()
    }

    fn merged(&mut self) -> Result<Value, Error> {
        if self.older.is_empty() {
            for row in self.rows.iter().rev() {
                check_interrupt()?;
                let mut state = self.function.new_state();
                state.update(row)?;
                self.older.last().map_or(Ok(()), |later| state.merge(later))?;
                self.older.push(state.save()?);
            }
            (self.newer, self.taken) = (self.function.new_state(), self.rows.len());
        }
        self.rows.range(self.taken..).try_for_each(|row| self.newer.update(row))?;
        self.taken = self.rows.len();
        let mut state = self.function.new_state();
        self.older.last().map_or(Ok(()), |older| state.merge(older))?;
        state.merge(&self.newer.save()?)?;
        state.finish()
    }

    fn value(&mut self) -> Result<ScalarValue, Error> {
        check_interrupt()?;
        let may_merge = self.rows.len() > FEW && self.function.merges_exactly();
        let value = if may_merge { self.merged()? } else { self.added_up()? };
        scalar(&value, &self.result)
    }
}

impl fmt::Debug for Sliding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sliding").finish_non_exhaustive()
    }
}

impl Accumulator for Sliding {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        for row in rows(values, &self.types).map_err(to_engine)? {
            let row = row.map_err(to_engine)?;
            self.held += row_memory(&row);
            self.rows.push_back(row);
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        let count = values.first().map_or(0, |array| array.len()).min(self.rows.len());
        for row in self.rows.drain(..count) {
            self.held -= row_memory(&row);
        }
        self.older.truncate(self.older.len().saturating_sub(count));
        self.taken = self.taken.saturating_sub(count);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        self.value().map_err(to_engine)
    }

    /// The states are about as large as the rows.
    fn size(&self) -> usize {
        size_of::<Self>() + self.held * if self.older.is_empty() { 1 } else { 2 }
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        Err(to_engine(Error::internal("a frame is worked out in one place")))
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> EngineResult<()> {
        Err(to_engine(Error::internal("a frame is worked out in one place")))
    }
}
