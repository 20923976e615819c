//! An aggregate over the frames of one partition.
//!
//! A frame that only grows adds each row once. Accumulators cannot remove a row, so a frame whose start moves is kept
//! as a queue of two stacks, which adds each row at most twice. That needs states that merge exactly; the other
//! aggregates, and short frames, are recomputed whenever the start moves.

use std::ops::Range;

use super::frame::FrameRows;
use super::{KeyedRow, check_limits};
use crate::error::Error;
use crate::functions::{Accumulator, AggregateSig};
use crate::plan::expression::Scope;
use crate::plan::level::WindowCall;
use crate::plan::relational::FrameExclusion;
use crate::value::{Row, Value};

/// Up to this many rows, recomputing is faster than merging states.
const SHORT_FRAME: usize = 16;
/// The number of rows that are added between two checks for an interrupt.
const CHECK_INTERVAL: usize = 256;

pub(super) struct FrameAggregate<'a> {
    inputs: Inputs<'a>,
    /// The rows before the excluded ones; without EXCLUDE, the whole frame.
    before: Queue,
    /// The rows after the excluded ones.
    after: Queue,
}

impl<'a> FrameAggregate<'a> {
    pub(super) fn new(
        function: &'a AggregateSig,
        call: &'a WindowCall,
        rows: &'a [KeyedRow],
        scope: &'a Scope<'a>,
    ) -> FrameAggregate<'a> {
        let inputs = Inputs { function, call, rows, scope, evaluated: vec![Input::Pending; rows.len()] };
        FrameAggregate { inputs, before: Queue::new(function), after: Queue::new(function) }
    }

    /// The result for a frame, neither end of which may lie before that of the previous frame.
    pub(super) fn over(&mut self, frame: &FrameRows) -> Result<Value, Error> {
        let FrameAggregate { inputs, before, after } = self;
        let [first, current, last] = frame.0.clone();
        if inputs.call.frame.exclusion == FrameExclusion::NoOthers {
            before.advance(first, inputs)?;
            return before.finish(inputs.function);
        }
        let mut state = inputs.function.new_state();
        if inputs.function.merges_exactly() {
            before.advance(first, inputs)?;
            before.merge_into(&mut *state)?;
            inputs.add(current, &mut *state)?;
            after.advance(last, inputs)?;
            after.merge_into(&mut *state)?;
        } else {
            [first, current, last].into_iter().try_for_each(|rows| inputs.add(rows, &mut *state))?;
        }
        state.finish()
    }
}

#[derive(Clone)]
enum Input {
    Pending,
    FilteredOut,
    Arguments(Row),
}

/// The arguments of each row, evaluated when the row first enters a frame.
struct Inputs<'a> {
    function: &'a AggregateSig,
    call: &'a WindowCall,
    rows: &'a [KeyedRow],
    scope: &'a Scope<'a>,
    evaluated: Vec<Input>,
}

impl Inputs<'_> {
    /// Adds the rows that pass FILTER to a state.
    fn add(&mut self, rows: Range<usize>, state: &mut dyn Accumulator) -> Result<(), Error> {
        for n in rows {
            if n.is_multiple_of(CHECK_INTERVAL) {
                check_limits()?;
            }
            if matches!(self.evaluated[n], Input::Pending) {
                self.evaluated[n] = self.evaluate(&self.rows[n].row)?;
            }
            if let Input::Arguments(arguments) = &self.evaluated[n] {
                state.update(arguments)?;
            }
        }
        Ok(())
    }

    fn evaluate(&self, row: &[Value]) -> Result<Input, Error> {
        if let Some(filter) = &self.call.filter
            && !filter.holds(self.scope, row)?
        {
            return Ok(Input::FilteredOut);
        }
        let arguments = self.call.arguments.iter().map(|argument| argument.eval(self.scope, row));
        arguments.collect::<Result<_, _>>().map(Input::Arguments)
    }
}

/// The aggregate of a range of rows whose ends only move forward.
struct Queue {
    rows: Range<usize>,
    /// For each of the first rows, the saved state over it and the later ones among them. The first row's is on top.
    front: Vec<Row>,
    /// The state over the remaining rows.
    back: Box<dyn Accumulator>,
}

impl Queue {
    fn new(function: &AggregateSig) -> Queue {
        Queue { rows: 0..0, front: Vec::new(), back: function.new_state() }
    }

    fn advance(&mut self, rows: Range<usize>, inputs: &mut Inputs<'_>) -> Result<(), Error> {
        let mut missing = self.rows.end..rows.end;
        if let Some(kept) = self.front.len().checked_sub(rows.start - self.rows.start) {
            self.front.truncate(kept);
        } else {
            self.front.clear();
            self.back = inputs.function.new_state();
            missing = rows.clone();
            if rows.len() > SHORT_FRAME && inputs.function.merges_exactly() {
                for row in std::mem::take(&mut missing).rev() {
                    let mut state = inputs.function.new_state();
                    inputs.add(row..row + 1, &mut *state)?;
                    self.front.last().map_or(Ok(()), |later| state.merge(later))?;
                    self.front.push(state.save()?);
                }
            }
        }
        self.rows = rows;
        inputs.add(missing, &mut *self.back)
    }

    fn merge_into(&self, state: &mut dyn Accumulator) -> Result<(), Error> {
        self.front.last().map_or(Ok(()), |front| state.merge(front))?;
        state.merge(&self.back.save()?)
    }

    fn finish(&self, function: &AggregateSig) -> Result<Value, Error> {
        if self.front.is_empty() {
            return self.back.finish();
        }
        let mut state = function.new_state();
        self.merge_into(&mut *state)?;
        state.finish()
    }
}
