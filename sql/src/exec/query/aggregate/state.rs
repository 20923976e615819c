//! The state of one aggregate call for one group.
//!
//! The *inputs* of a call for one row are its arguments, followed by its ORDER BY keys.

use std::collections::HashSet;

use foldhash::fast::RandomState;

use crate::error::Error;
use crate::exec::spill::{SortedRows, sort_rows};
use crate::functions::Accumulator;
use crate::logical::expression::Scope;
use crate::logical::query::SortKey;
use crate::logical::relational::AggregateCall;
use crate::value::{Row, Value, row_memory};

/// The memory of a hash set's entry besides its row.
const ENTRY_BYTES: usize = 24;

/// Evaluates the inputs of all calls into one row. A call with FILTER contributes the filter's result first, and its
/// inputs only if that result is true.
pub(super) fn evaluate_inputs(
    calls: &[AggregateCall],
    scope: &Scope<'_>,
    row: &[Value],
    inputs: &mut Row,
) -> Result<(), Error> {
    inputs.clear();
    for call in calls {
        if let Some(filter) = &call.filter {
            let holds = filter.holds(scope, row)?;
            inputs.push(Value::Bool(holds));
            if !holds {
                continue;
            }
        }
        for argument in &call.arguments {
            inputs.push(argument.eval(scope, row)?);
        }
        for (key, ..) in &call.order_by {
            inputs.push(key.eval(scope, row)?);
        }
    }
    Ok(())
}

/// Takes the inputs of the next call from a row of [`evaluate_inputs`]; `None` if its FILTER has dropped the row.
#[inline]
pub(super) fn take_inputs<'r>(call: &AggregateCall, rest: &mut &'r [Value]) -> Option<&'r [Value]> {
    if call.filter.is_some() && !matches!(rest.split_off_first(), Some(Value::Bool(true))) {
        return None;
    }
    rest.split_off(..call.arguments.len() + call.order_by.len())
}

fn order_of(call: &AggregateCall) -> impl Iterator<Item = SortKey> {
    let keys = (call.arguments.len()..).zip(&call.order_by);
    keys.map(|(ordinal, (_, _, descending, nulls_first))| SortKey {
        ordinal,
        descending: *descending,
        nulls_first: *nulls_first,
    })
}

/// The sort order of *deferred* input rows, which are set aside to be sorted and accumulated later. Each ends with its
/// group's number. The order makes duplicates adjacent.
pub(super) fn deferred_order(call: &AggregateCall) -> Vec<SortKey> {
    let (group, distinct) =
        (call.arguments.len() + call.order_by.len(), if call.distinct { call.arguments.len() } else { 0 });
    [SortKey::ascending(group)].into_iter().chain(order_of(call)).chain((0..distinct).map(SortKey::ascending)).collect()
}

pub(super) struct State {
    accumulator: Box<dyn Accumulator>,
    /// Present only if the call has DISTINCT or ORDER BY.
    buffer: Option<Box<Buffer>>,
}

#[derive(Default)]
struct Buffer {
    /// With DISTINCT: the arguments so far.
    seen: HashSet<Row, RandomState>,
    /// With ORDER BY: the inputs so far, which have not been passed to the accumulator yet.
    unsorted: Vec<Row>,
}

impl State {
    pub(super) fn new(call: &AggregateCall) -> State {
        let buffer = (call.distinct || !call.order_by.is_empty()).then(Box::default);
        State { accumulator: call.function.new_state(), buffer }
    }

    pub(super) fn is_buffered(&self) -> bool {
        self.buffer.is_some()
    }

    /// Adds one row, and returns by how many bytes this state has grown.
    #[inline]
    pub(super) fn update(&mut self, call: &AggregateCall, inputs: &[Value]) -> Result<usize, Error> {
        if inputs.is_empty() {
            return self.accumulator.update(&[]).map(|()| 0);
        }
        let (arguments, mut held) = (&inputs[..call.arguments.len()], 0);
        if let Some(buffer) = &mut self.buffer {
            if call.distinct {
                if buffer.seen.contains(arguments) {
                    return Ok(0);
                }
                buffer.seen.insert(arguments.to_vec());
                held += row_memory(arguments) + ENTRY_BYTES;
            }
            if !call.order_by.is_empty() {
                buffer.unsorted.push(inputs.to_vec());
                return Ok(held + row_memory(inputs));
            }
        }
        let before = self.accumulator.memory();
        self.accumulator.update(arguments)?;
        Ok(held + self.accumulator.memory().saturating_sub(before))
    }

    /// Adds a replica's partial state, and returns by how many bytes this state has grown.
    pub(super) fn merge(&mut self, saved: &[Value]) -> Result<usize, Error> {
        let before = self.accumulator.memory();
        self.accumulator.merge(saved)?;
        Ok(self.accumulator.memory().saturating_sub(before))
    }

    /// Whether DISTINCT drops these inputs.
    pub(super) fn has_seen(&self, call: &AggregateCall, inputs: &[Value]) -> bool {
        self.buffer.as_ref().is_some_and(|buffer| buffer.seen.contains(&inputs[..call.arguments.len()]))
    }

    pub(super) fn take_unsorted(&mut self) -> Vec<Row> {
        self.buffer.take_if(|buffer| !buffer.unsorted.is_empty()).map_or_else(Vec::new, |buffer| buffer.unsorted)
    }

    /// Consumes and accumulates inputs from the front of `deferred` while they belong to `group`.
    pub(super) fn add_deferred(
        &mut self,
        call: &AggregateCall,
        group: usize,
        deferred: &mut SortedRows,
    ) -> Result<(), Error> {
        let mut previous = None;
        while deferred.peek().and_then(|inputs| inputs.last()?.as_i64()) == Some(group as i64)
            && let Some(mut arguments) = deferred.next_row()?
        {
            arguments.truncate(call.arguments.len());
            if !call.distinct || previous.as_ref() != Some(&arguments) {
                self.accumulator.update(&arguments)?;
                quorate_budget::check()?;
            }
            previous = Some(arguments);
        }
        Ok(())
    }

    pub(super) fn finish(mut self, call: &AggregateCall) -> Result<Value, Error> {
        let mut rows = self.take_unsorted();
        if rows.len() > 1 {
            sort_rows(&mut rows, &Vec::from_iter(order_of(call)));
        }
        for inputs in rows {
            self.accumulator.update(&inputs[..call.arguments.len()])?;
            quorate_budget::check()?;
        }
        // The result is a copy of the state, so check that there is memory for it.
        if self.accumulator.memory() > quorate_budget::SMALL {
            quorate_budget::admit(self.accumulator.memory())?;
        }
        self.accumulator.finish()
    }
}
