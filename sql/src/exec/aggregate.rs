//! GROUP BY: one state for each aggregate and group.

use std::hint::black_box;

use super::Frame;
use super::key_index::{KeyIndex, PREFETCH_ROWS};
use super::select::compare_values;
use crate::error::Error;
use crate::functions::Accumulator;
use crate::functions::aggregate::Seen;
use crate::plan::expression::{Expr, Scope};
use crate::plan::level::AggregateCall;
use crate::plan::select::Grouping;
use crate::program::{self, Partial};
use crate::value::{Row, Value, row_memory};

/// A guess at the size of one group besides its key.
const GROUP_BYTES: usize = 128;

pub(super) struct Groups<'a> {
    grouping: &'a Grouping,
    /// The number of each key's group. Groups are numbered in the order of their first rows, so that results do not
    /// depend on hashing. A query without GROUP BY has one group, whose key is empty.
    numbers: KeyIndex,
    /// By group, then by aggregate.
    states: Vec<State>,
    held: usize,
}

/// One aggregate of one group.
struct State {
    accumulator: Box<dyn Accumulator>,
    seen: Option<Box<Seen>>,
    /// Arguments to be sorted first, with their sort keys.
    sorted: Option<Vec<(Row, Row)>>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(grouping: &'a Grouping) -> Groups<'a> {
        let mut groups = Groups { grouping, numbers: KeyIndex::new(grouping.keys.len()), states: Vec::new(), held: 0 };
        if grouping.keys.is_empty() {
            groups.states_of(&[]);
        }
        groups
    }

    /// Adds rows, and returns whether the groups still fit in memory.
    pub(super) fn take(&mut self, rows: Vec<Row>, run: &Frame<'_>) -> Result<bool, Error> {
        let (scope, grouping) = (run.scope(), self.grouping);
        let (mut key, mut arguments) = (Row::new(), Row::new());
        for (place, row) in rows.iter().enumerate() {
            if place % PREFETCH_ROWS == 0 {
                self.prefetch(&rows[place..rows.len().min(place + PREFETCH_ROWS)]);
            }
            Expr::eval_all(&grouping.keys, &scope, row, &mut key)?;
            let mut held = 0;
            for (state, call) in self.states_of(&key).iter_mut().zip(&grouping.aggregates) {
                held += state.take(call, &scope, row, &mut arguments)?;
            }
            self.held += held;
            if self.held > run.work_memory {
                break;
            }
        }
        Ok(self.held <= run.work_memory)
    }

    /// Loads the groups of `rows` into the CPU's cache.
    fn prefetch(&self, rows: &[Row]) {
        for number in self.numbers.prefetch(rows, &self.grouping.keys) {
            black_box(self.states.get(number * self.grouping.aggregates.len()).map(|state| state.seen.is_some()));
        }
    }

    /// Merges the partial groups of a replica, and returns whether the groups still fit in memory.
    pub(super) fn merge(&mut self, output: &[u8], run: &Frame<'_>) -> Result<bool, Error> {
        for Partial { key, states: saved } in
            program::groups(output, self.grouping.keys.len(), &self.grouping.aggregates)?
        {
            let mut held = 0;
            for (state, saved) in self.states_of(&key).iter_mut().zip(saved) {
                let before = state.accumulator.memory();
                state.accumulator.merge(&saved)?;
                held += state.accumulator.memory().saturating_sub(before);
            }
            self.held += held;
        }
        Ok(self.held <= run.work_memory)
    }

    /// The states of a group, which is added if it is new.
    fn states_of(&mut self, key: &[Value]) -> &mut [State] {
        let calls = &self.grouping.aggregates;
        let known = if key.is_empty() && self.numbers.len() > 0 { Some(0) } else { self.numbers.find(key) };
        let number = known.unwrap_or_else(|| {
            self.held += row_memory(key) + GROUP_BYTES * (1 + calls.len());
            self.states.extend(calls.iter().map(State::new));
            self.numbers.push(key)
        });
        &mut self.states[number * calls.len()..][..calls.len()]
    }

    /// One row for each group that passes HAVING: its keys, then its results.
    pub(super) fn finish(self, run: &Frame<'_>) -> Result<Vec<Row>, Error> {
        let scope = run.scope();
        let (count, width) = (self.numbers.len(), self.grouping.keys.len());
        let mut keys = self.numbers.into_keys().into_iter();
        let (mut states, mut rows) = (self.states.into_iter(), Vec::new());
        for _ in 0..count {
            let mut row = Row::with_capacity(width + self.grouping.aggregates.len());
            row.extend(keys.by_ref().take(width));
            for (call, state) in self.grouping.aggregates.iter().zip(&mut states) {
                row.push(state.finish(call)?);
            }
            let kept = match &self.grouping.having {
                Some(having) => having.holds(&scope, &row)?,
                None => true,
            };
            if kept {
                rows.push(row);
            }
        }
        Ok(rows)
    }
}

impl State {
    fn new(call: &AggregateCall) -> State {
        State {
            accumulator: call.function.new_state(),
            seen: call.distinct.then(Box::default),
            sorted: (!call.order_by.is_empty()).then(Vec::new),
        }
    }

    /// Adds one row, and returns the bytes that it holds more than before. `arguments` is scratch space.
    fn take(
        &mut self,
        call: &AggregateCall,
        scope: &Scope<'_>,
        row: &[Value],
        arguments: &mut Row,
    ) -> Result<usize, Error> {
        if let Some(filter) = &call.filter
            && !filter.holds(scope, row)?
        {
            return Ok(0);
        }
        if call.arguments.is_empty() {
            self.accumulator.update(&[])?;
            return Ok(0);
        }
        let mut held = 0;
        Expr::eval_all(&call.arguments, scope, row, arguments)?;
        if let Some(seen) = &mut self.seen {
            let before = seen.memory();
            if !seen.insert(arguments) {
                return Ok(0);
            }
            held += seen.memory() - before;
        }
        match &mut self.sorted {
            Some(rows) => {
                let keys: Row = call.order_by.iter().map(|(key, ..)| key.eval(scope, row)).collect::<Result<_, _>>()?;
                held += row_memory(&keys) + row_memory(arguments);
                rows.push((keys, arguments.clone()));
            }
            None => {
                let before = self.accumulator.memory();
                self.accumulator.update(arguments)?;
                held += self.accumulator.memory().saturating_sub(before);
            }
        }
        Ok(held)
    }

    fn finish(mut self, call: &AggregateCall) -> Result<Value, Error> {
        if let Some(mut rows) = self.sorted.take() {
            rows.sort_by(|(a, _), (b, _)| {
                let keys = call.order_by.iter().enumerate();
                keys.map(|(n, (_, _, descending, nulls_first))| compare_values(&a[n], &b[n], *descending, *nulls_first))
                    .find(|order| order.is_ne())
                    .unwrap_or(std::cmp::Ordering::Equal)
            });
            for (_, arguments) in rows {
                self.accumulator.update(&arguments)?;
            }
        }
        self.accumulator.finish()
    }
}
