//! Window functions.
//!
//! Calls with the same PARTITION BY and ORDER BY share one *pass*, which sorts the rows and then evaluates them a
//! partition at a time. Both the sort and a partition can spill. Sorts are stable and run in the same sequence as in
//! PostgreSQL, so the rows come out in PostgreSQL's order. An argument is evaluated only for the rows whose value a
//! function needs.
//!
//! Within a pass, a row has the input's columns, then a column for every call, then the keys of that pass.

mod aggregate;
mod frame;
mod function;
mod partition;
mod range;

use self::frame::Offsets;
use self::function::CallState;
use self::partition::{Partition, Position};
use super::{Frame, Reader, SelectStream};
use crate::cancel::{check_interrupt, yield_now};
use crate::error::Error;
use crate::exec::rows::{BATCH_BYTES, BATCH_ROWS};
use crate::exec::spill::{SortedRows, Sorter};
use crate::logical::query::SortKey;
use crate::logical::relational::WindowCall;
use crate::physical::operator::Window;
use crate::value::{Row, Value, row_memory};

/// The state of a window operator: its last pass, or `None` until the input has been read.
#[derive(Default)]
pub(crate) struct WindowState(Option<Box<Pass>>);

impl WindowState {
    pub(crate) async fn next(
        &mut self,
        plan: &Window,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Option<Vec<Row>>, Error> {
        let pass = match &mut self.0 {
            Some(pass) => {
                yield_now().await;
                pass
            }
            none => none.insert(Box::new(last_pass(plan, frame, reader).await?)),
        };
        pass.next_batch(plan, frame)
    }
}

async fn last_pass(plan: &Window, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Result<Pass, Error> {
    let mut previous: Option<Pass> = None;
    for calls in WindowCall::group_by_window(&plan.calls) {
        let mut input = PassInput::new(calls, plan, frame);
        if let Some(mut previous) = previous.take() {
            while let Some(rows) = previous.next_batch(plan, frame)? {
                input.add(rows, plan, frame)?;
                yield_now().await;
            }
        } else {
            let mut stream = SelectStream::start(&plan.input, frame, None)?;
            while let Some(rows) = stream.pull(&plan.input, frame, reader, usize::MAX).await? {
                input.add(rows, plan, frame)?;
            }
        }
        previous = Some(input.finish(plan, frame)?);
    }
    previous.ok_or_else(|| Error::internal("a window operator has no calls"))
}

/// The number of columns before a pass's sort keys: the input's columns, and one for each call.
fn result_width(plan: &Window) -> usize {
    plan.input.columns.len() + plan.calls.len()
}

/// Fails if the statement was canceled or is out of memory.
fn check_limits() -> Result<(), Error> {
    quorate_budget::check()?;
    check_interrupt()
}

/// A pass that is still collecting its input rows.
struct PassInput {
    /// Indexes into [`Window::calls`].
    calls: Vec<usize>,
    rows: InputRows,
}

enum InputRows {
    Unsorted(Sorter),
    /// Without keys, all rows are one partition in their order.
    Whole(Partition),
}

impl PassInput {
    fn new(calls: Vec<usize>, plan: &Window, frame: &Frame<'_>) -> PassInput {
        let window = &plan.calls[calls[0]];
        let partition_by = window.partition_by.iter().map(|_| (false, false));
        let order_by = window.order_by.iter().map(|(_, _, descending, nulls_first)| (*descending, *nulls_first));
        let key = |(ordinal, (descending, nulls_first))| SortKey { ordinal, descending, nulls_first };
        let keys: Vec<SortKey> = (result_width(plan)..).zip(partition_by.chain(order_by)).map(key).collect();
        let rows = match keys[..] {
            [] => InputRows::Whole(Partition::new(result_width(plan), calls.len(), frame)),
            _ => InputRows::Unsorted(Sorter::new(keys)),
        };
        PassInput { calls, rows }
    }

    fn add(&mut self, rows: Vec<Row>, plan: &Window, frame: &Frame<'_>) -> Result<(), Error> {
        let (window, width, scope) = (&plan.calls[self.calls[0]], result_width(plan), frame.scope());
        let keys = window.partition_by.iter().map(|(key, _)| key).chain(window.order_by.iter().map(|(key, ..)| key));
        for mut row in rows {
            row.reserve_exact(width + window.partition_by.len() + window.order_by.len() - row.len());
            row.resize(width, Value::Null);
            for key in keys.clone() {
                row.push(key.eval(&scope, &row)?);
            }
            match &mut self.rows {
                InputRows::Unsorted(sorter) => sorter.push(row, frame)?,
                InputRows::Whole(partition) => partition.push(row)?,
            }
        }
        check_limits()
    }

    fn finish(self, plan: &Window, frame: &Frame<'_>) -> Result<Pass, Error> {
        let offsets = |number: usize| Ok((number, Offsets::evaluate(&plan.calls[number].frame, &frame.scope())?));
        let calls = self.calls.into_iter().map(offsets).collect::<Result<Vec<_>, Error>>()?;
        let (sorted, current) = match self.rows {
            InputRows::Unsorted(sorter) => (sorter.finish()?, None),
            InputRows::Whole(partition) => (SortedRows::of(Vec::new()), Evaluation::start(partition, calls.len())),
        };
        Ok(Pass { calls, sorted, current })
    }
}

struct Pass {
    /// Indexes into [`Window::calls`], each with the offsets of its frame.
    calls: Vec<(usize, Offsets)>,
    /// The rows of the later partitions.
    sorted: SortedRows,
    current: Option<Evaluation>,
}

/// A partition whose rows from `position` on are still to be returned.
struct Evaluation {
    partition: Partition,
    position: Position,
    /// The state of each call of the pass.
    states: Vec<CallState>,
}

impl Evaluation {
    fn start(partition: Partition, calls: usize) -> Option<Evaluation> {
        Some(Evaluation {
            position: partition.first()?,
            states: (0..calls).map(|_| CallState::default()).collect(),
            partition,
        })
    }
}

impl Pass {
    fn next_batch(&mut self, plan: &Window, frame: &Frame<'_>) -> Result<Option<Vec<Row>>, Error> {
        let (scope, mut rows, mut bytes) = (frame.scope(), Vec::new(), 0);
        while rows.len() < BATCH_ROWS && bytes < BATCH_BYTES {
            if self.current.is_none() {
                self.current = self.next_partition(plan, frame)?;
            }
            let Some(Evaluation { partition, position, states }) = &mut self.current else { break };
            check_limits()?;
            let mut row = partition.row(position.row)?[..result_width(plan)].to_vec();
            for ((number, offsets), state) in self.calls.iter().zip(states) {
                let result = state.evaluate(&plan.calls[*number], offsets, position, partition, &scope)?;
                row[plan.input.columns.len() + number] = result;
            }
            bytes += row_memory(&row);
            rows.push(row);
            if !partition.advance(position) {
                self.current = None;
            }
        }
        Ok((!rows.is_empty()).then_some(rows))
    }

    fn next_partition(&mut self, plan: &Window, frame: &Frame<'_>) -> Result<Option<Evaluation>, Error> {
        let keys = plan.calls[self.calls[0].0].partition_by.len();
        let mut partition = Partition::new(result_width(plan), self.calls.len(), frame);
        while self.sorted.peek().is_some_and(|row| partition.accepts(row, keys))
            && let Some(row) = self.sorted.next_row()?
        {
            partition.push(row)?;
        }
        Ok(Evaluation::start(partition, self.calls.len()))
    }
}
