//! An aggregate over the frames of one partition.
//!
//! A frame that only grows adds each row once. Accumulators cannot remove a row, so a frame whose start moves is kept
//! as a queue of two stacks, which adds each row at most twice. The queue needs an aggregate whose partial states can
//! be merged without changing the result. Other aggregates, and short frames, are recomputed whenever the start moves.

use std::ops::Range;

use super::check_limits;
use super::frame::FrameRows;
use super::partition::Partition;
use crate::error::Error;
use crate::functions::{Accumulator, AggregateSig};
use crate::logical::expression::{Expr, Scope};
use crate::logical::relational::{FrameBound, WindowCall};
use crate::parse::FrameExclusion;
use crate::value::{Row, Value, row_memory};

/// Up to this many rows, recomputing is faster than merging states.
const SHORT_FRAME: usize = 16;
/// The number of rows that are added between two checks for an interrupt.
const CHECK_INTERVAL: usize = 256;
/// The arguments of `CACHED_ROWS` consecutive rows are cached. A row whose arguments exceed `CACHED_ROW_BYTES` is
/// skipped.
const CACHED_ROWS: usize = 1024;
const CACHED_ROW_BYTES: usize = 1024;

pub(super) struct FrameAggregate {
    /// The rows before the excluded ones; without EXCLUDE, the whole frame.
    before: Queue,
    /// With EXCLUDE: the rows after the excluded ones.
    after: Option<Queue>,
    /// Cached arguments, indexed by row number modulo the cache's length. The length is 1 if each row is added only
    /// once.
    cache: Vec<Arguments>,
    previous: Option<(FrameRows, Value)>,
}

#[derive(Clone, Default)]
struct Arguments {
    row: Option<usize>,
    passes_filter: bool,
    values: Row,
}

impl FrameAggregate {
    pub(super) fn new(function: &AggregateSig, call: &WindowCall, rows: usize) -> FrameAggregate {
        let after = (call.frame.exclusion != FrameExclusion::NoOthers).then(|| Queue::new(function));
        let only_grows = after.is_none() && matches!(call.frame.start, FrameBound::Start);
        let cache = vec![Arguments::default(); if only_grows { 1 } else { rows.min(CACHED_ROWS) }];
        FrameAggregate { before: Queue::new(function), after, cache, previous: None }
    }

    /// The aggregate's result for `frame`. The frame's start and end must not move backward between calls.
    pub(super) fn over(
        &mut self,
        frame: FrameRows,
        function: &AggregateSig,
        call: &WindowCall,
        partition: &mut Partition,
        scope: &Scope<'_>,
    ) -> Result<Value, Error> {
        if let Some((_, value)) = self.previous.as_ref().filter(|(known, _)| *known == frame) {
            return Ok(value.clone());
        }
        self.previous = None;
        let inputs = &mut Inputs { function, call, partition, scope, cache: &mut self.cache };
        let (before, [first, current, last]) = (&mut self.before, frame.0.clone());
        let value = if let Some(after) = &mut self.after {
            let mut state = function.new_state();
            if function.merges_exactly() {
                before.advance(first, inputs)?;
                before.merge_into(&mut *state)?;
                inputs.add(current, &mut *state)?;
                after.advance(last, inputs)?;
                after.merge_into(&mut *state)?;
            } else {
                [first, current, last].into_iter().try_for_each(|rows| inputs.add(rows, &mut *state))?;
            }
            state.finish()?
        } else {
            before.advance(first, inputs)?;
            before.finish(function)?
        };
        self.previous = Some((frame, value.clone()));
        Ok(value)
    }
}

/// The arguments of the rows of a partition.
struct Inputs<'a> {
    function: &'a AggregateSig,
    call: &'a WindowCall,
    partition: &'a mut Partition,
    scope: &'a Scope<'a>,
    cache: &'a mut [Arguments],
}

impl Inputs<'_> {
    /// Adds the rows that pass FILTER to a state.
    fn add(&mut self, rows: Range<usize>, state: &mut dyn Accumulator) -> Result<(), Error> {
        for n in rows {
            if n.is_multiple_of(CHECK_INTERVAL) {
                check_limits()?;
            }
            let arguments = &mut self.cache[n % self.cache.len()];
            if arguments.row != Some(n) {
                let (row, filter) = (self.partition.row(n)?, self.call.filter.as_ref());
                arguments.passes_filter = filter.map_or(Ok(true), |filter| filter.holds(self.scope, row))?;
                arguments.values.clear();
                if arguments.passes_filter {
                    Expr::eval_all(&self.call.arguments, self.scope, row, &mut arguments.values)?;
                }
                arguments.row = (row_memory(&arguments.values) <= CACHED_ROW_BYTES).then_some(n);
            }
            if arguments.passes_filter {
                state.update(&arguments.values)?;
            }
            if arguments.row.is_none() {
                arguments.values.clear();
                check_limits()?;
            }
        }
        Ok(())
    }
}

/// The aggregate of a range of rows whose ends only move forward.
struct Queue {
    rows: Range<usize>,
    /// The front stack, which covers a prefix of `rows`. For each row of the prefix, it holds the saved state over that
    /// row and the rest of the prefix. The first row's state is on top.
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
