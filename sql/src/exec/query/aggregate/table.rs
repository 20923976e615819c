//! Hash aggregation, for GROUP BY and, without aggregates, for DISTINCT.
//!
//! Once memory is full, the table gets no new groups, and its aggregate states stop growing:
//!
//! - The rows of new keys go to hash partitions, each of which later gets a table of its own.
//! - The inputs of aggregates whose states grow are *deferred*: they are sorted by group, and added when their group is
//!   returned. That applies to DISTINCT, ORDER BY and aggregates such as `array_agg`.
//!
//! A group is therefore in exactly one table, and gets its rows in input order. A group with very many rows needs no
//! more memory than its result. Each table keeps at least one group, so the recursive partitioning ends.

use std::hint::black_box;

use super::state::{State, deferred_order, take_inputs};
use crate::error::Error;
use crate::exec::query::Frame;
use crate::exec::query::key_index::KeyIndex;
use crate::exec::rows::{BATCH_BYTES, BATCH_ROWS};
use crate::exec::spill::{Partitions, Reservation, SortedRows, Sorter, Spool};
use crate::logical::query::Grouping;
use crate::logical::relational::AggregateCall;
use crate::pushdown_plan::PartialGroup;
use crate::value::{Row, Value, row_memory};

/// Estimates of the memory of a group besides its key, and of one aggregate's state.
const GROUP_BYTES: usize = 48;
const STATE_BYTES: usize = 96;

/// A hash aggregation. It consumes all input rows before it returns the first group.
pub(crate) struct Aggregation {
    width: usize,
    /// Empty once the first group has been returned.
    table: Table,
    remaining: RemainingGroups,
    /// The spilled partitions that have not been aggregated yet, each with its recursion depth.
    pending: Vec<(Spool, u32)>,
}

struct Table {
    /// The number of each key's group. Groups are numbered in the order of their first rows.
    key_index: KeyIndex,
    /// The aggregate states, ordered by group and then by aggregate.
    states: Vec<State>,
    held: usize,
    reservation: Reservation,
    depth: u32,
    overflow: Option<Box<Overflow>>,
}

struct Overflow {
    /// The spilled rows. Each holds a key, then either aggregate inputs or partial states, then a flag that is true for
    /// partial states.
    partitions: Partitions,
    /// For each aggregate, the sorter of its deferred inputs; `None` if they are not deferred.
    deferred: Vec<Option<Sorter>>,
}

#[derive(Default)]
struct RemainingGroups {
    groups: std::ops::Range<usize>,
    keys: std::vec::IntoIter<Value>,
    states: std::vec::IntoIter<State>,
    deferred: Vec<Option<SortedRows>>,
    _reservation: Option<Reservation>,
}

impl Aggregation {
    /// `width` is the number of key columns.
    pub(crate) fn new(width: usize) -> Aggregation {
        Aggregation { width, table: Table::new(width, 0), remaining: RemainingGroups::default(), pending: Vec::new() }
    }

    /// The number of groups so far, without those that have spilled.
    pub(crate) fn resident_groups(&self) -> usize {
        self.table.key_index.len()
    }

    /// Adds a group that is returned even if it gets no rows. Must be called before any row is added.
    pub(super) fn add_empty_group(&mut self, key: &[Value], calls: &[AggregateCall]) {
        self.table.group_of(key, calls);
    }

    /// Loads the groups of `rows` into the CPU's cache.
    pub(super) fn prefetch(&self, rows: &[Row], grouping: &Grouping) {
        for number in self.table.key_index.prefetch(rows, &grouping.keys) {
            black_box(self.table.states.get(number * grouping.aggregates.len()).map(State::is_buffered));
        }
    }

    /// Adds one row with the [inputs](super::state::evaluate_inputs) of all calls.
    pub(crate) fn add(
        &mut self,
        key: &[Value],
        inputs: &[Value],
        calls: &[AggregateCall],
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        self.table.add(key, inputs, calls, frame)
    }

    pub(super) fn merge(
        &mut self,
        partial: PartialGroup,
        calls: &[AggregateCall],
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        self.table.merge(&partial.key, partial.states.iter().map(Vec::as_slice), calls, frame)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.remaining.groups.is_empty() && self.table.key_index.len() == 0 && self.pending.is_empty()
    }

    /// Returns the next groups, each as its key followed by its aggregate results. Call it only after the last input
    /// row. Never returns an empty batch.
    pub(crate) fn next_batch(&mut self, calls: &[AggregateCall], frame: &Frame<'_>) -> Result<Option<Vec<Row>>, Error> {
        if self.remaining.groups.is_empty() {
            self.remaining = RemainingGroups::default();
            let table = if self.table.key_index.len() > 0 {
                std::mem::replace(&mut self.table, Table::new(self.width, 0))
            } else if let Some((partition, depth)) = self.pending.pop() {
                self.aggregate_partition(partition, depth, calls, frame)?
            } else {
                return Ok(None);
            };
            self.remaining = table.finish(&mut self.pending)?;
        }
        let RemainingGroups { groups, keys, states, deferred, .. } = &mut self.remaining;
        let (mut rows, mut bytes) = (Vec::with_capacity(groups.len().min(BATCH_ROWS)), 0);
        while rows.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(group) = groups.next()
        {
            let mut row = Row::with_capacity(self.width + calls.len());
            row.extend(keys.by_ref().take(self.width));
            for ((number, call), mut state) in calls.iter().enumerate().zip(&mut *states) {
                if let Some(Some(inputs)) = deferred.get_mut(number) {
                    state.add_deferred(call, group, inputs)?;
                }
                row.push(state.finish(call)?);
            }
            bytes += row_memory(&row[self.width..]);
            rows.push(row);
        }
        Ok(Some(rows))
    }

    fn aggregate_partition(
        &self,
        partition: Spool,
        depth: u32,
        calls: &[AggregateCall],
        frame: &Frame<'_>,
    ) -> Result<Table, Error> {
        let (mut table, mut reader) = (Table::new(self.width, depth), partition.into_reader());
        let state_widths = Vec::from_iter(calls.iter().map(|call| call.function.state_types().len()));
        while let Some(rows) = reader.next_batch()? {
            for mut row in rows {
                let is_partial = matches!(row.pop(), Some(Value::Bool(true)));
                let (key, mut rest) = row.split_at(self.width);
                if is_partial {
                    table.merge(key, state_widths.iter().filter_map(|width| rest.split_off(..*width)), calls, frame)?;
                } else {
                    table.add(key, rest, calls, frame)?;
                }
            }
        }
        Ok(table)
    }
}

impl Table {
    fn new(width: usize, depth: u32) -> Table {
        let (key_index, reservation) = (KeyIndex::new(width), Reservation::for_hash_table());
        Table { key_index, states: Vec::new(), held: 0, reservation, depth, overflow: None }
    }

    /// The number of a key's group, which is added if it is new; `None` if the table is full.
    #[inline]
    fn group_of(&mut self, key: &[Value], calls: &[AggregateCall]) -> Option<usize> {
        let existing = if key.is_empty() && self.key_index.len() > 0 { Some(0) } else { self.key_index.find(key) };
        if existing.is_some() || self.overflow.is_some() {
            return existing;
        }
        self.held += row_memory(key) + GROUP_BYTES + STATE_BYTES * calls.len();
        self.states.extend(calls.iter().map(State::new));
        Some(self.key_index.push(key))
    }

    fn add(
        &mut self,
        key: &[Value],
        inputs: &[Value],
        calls: &[AggregateCall],
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        let Some(group) = self.group_of(key, calls) else { return self.spill(key, [inputs], false) };
        let (states, mut rest) = (&mut self.states[group * calls.len()..][..calls.len()], inputs);
        let before = self.held;
        for (number, (state, call)) in states.iter_mut().zip(calls).enumerate() {
            let Some(inputs) = take_inputs(call, &mut rest) else { continue };
            match self.overflow.as_mut().map(|overflow| &mut overflow.deferred[number]) {
                Some(Some(_)) if state.has_seen(call, inputs) => {}
                Some(Some(sorter)) => sorter.push([inputs, &[Value::Int64(group as i64)]].concat(), frame)?,
                deferred => {
                    let added = state.update(call, inputs)?;
                    self.held += added;
                    // Without a group key, a growing state is not deferred: the only group's result has to fit in
                    // memory anyway.
                    if let Some(sorter) = deferred.filter(|_| added > 0 && !key.is_empty())
                        && !call.function.merges_exactly()
                    {
                        *sorter = Some(deferred_sorter(call, calls));
                    }
                }
            }
        }
        if self.held > before {
            quorate_budget::check()?;
        }
        self.check_memory(calls, frame)
    }

    fn merge<'s>(
        &mut self,
        key: &[Value],
        saved: impl Iterator<Item = &'s [Value]>,
        calls: &[AggregateCall],
        frame: &Frame<'_>,
    ) -> Result<(), Error> {
        let Some(group) = self.group_of(key, calls) else { return self.spill(key, saved, true) };
        for (state, saved) in self.states[group * calls.len()..].iter_mut().zip(saved) {
            self.held += state.merge(saved)?;
        }
        self.check_memory(calls, frame)
    }

    fn spill<'p>(
        &mut self,
        key: &[Value],
        parts: impl IntoIterator<Item = &'p [Value]>,
        is_partial: bool,
    ) -> Result<(), Error> {
        let partitions = &mut self.overflow.as_mut().expect("only a full table refuses a key").partitions;
        let mut parts = parts.into_iter().peekable();
        let mut row = Row::with_capacity(key.len() + parts.peek().map_or(0, |first| first.len()) + 1);
        row.extend_from_slice(key);
        parts.for_each(|part| row.extend_from_slice(part));
        row.push(Value::Bool(is_partial));
        partitions.push(partitions.number_of(key), row)
    }

    #[inline]
    fn check_memory(&mut self, calls: &[AggregateCall], frame: &Frame<'_>) -> Result<(), Error> {
        if self.overflow.is_some() || self.reservation.fits(self.held, frame) {
            return Ok(());
        }
        self.begin_overflow(calls, frame)
    }

    #[cold]
    fn begin_overflow(&mut self, calls: &[AggregateCall], frame: &Frame<'_>) -> Result<(), Error> {
        let mut deferred = Vec::with_capacity(calls.len());
        for (number, call) in calls.iter().enumerate() {
            let mut sorter = (call.distinct || !call.order_by.is_empty()).then(|| deferred_sorter(call, calls));
            if let Some(sorter) = &mut sorter {
                for (group, state) in (0..).zip(self.states.iter_mut().skip(number).step_by(calls.len())) {
                    for mut inputs in state.take_unsorted() {
                        inputs.push(Value::Int64(group));
                        sorter.push(inputs, frame)?;
                    }
                }
            }
            deferred.push(sorter);
        }
        let partitions = Partitions::new(Partitions::count_for(self.held), self.depth, frame);
        self.overflow = Some(Box::new(Overflow { partitions, deferred }));
        Ok(())
    }

    fn finish(self, pending: &mut Vec<(Spool, u32)>) -> Result<RemainingGroups, Error> {
        let mut deferred = Vec::new();
        if let Some(overflow) = self.overflow {
            overflow.partitions.finish_onto(pending)?;
            for sorter in overflow.deferred {
                deferred.push(sorter.map(Sorter::finish).transpose()?);
            }
        }
        Ok(RemainingGroups {
            groups: 0..self.key_index.len(),
            keys: self.key_index.into_keys().into_iter(),
            states: self.states.into_iter(),
            deferred,
            _reservation: Some(self.reservation),
        })
    }
}

fn deferred_sorter(call: &AggregateCall, calls: &[AggregateCall]) -> Sorter {
    let may_defer =
        |call: &&AggregateCall| call.distinct || !call.order_by.is_empty() || !call.function.merges_exactly();
    Sorter::new(deferred_order(call)).sharing(calls.iter().filter(may_defer).count())
}
