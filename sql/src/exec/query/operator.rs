//! The executor's operators ([`crate::physical::operator`]).
//!
//! As with [`SelectStream`], an operator's state is kept apart from its plan, and its rows are pulled a batch at a
//! time. A batch may be empty. `demand` is the number of rows that the consumer expects to need: an operator may return
//! more, but reads no further ahead than that where reading has side effects.

mod correlated;
mod disk_table;
mod hash_join;
mod inputs;
mod materialize;
mod members;
mod nested_loop;
mod project_set;
mod row_table;
mod set_operation;
mod sets;
mod shared;
mod sorted;
mod subplans;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub(super) use disk_table::{DiskTable, DiskTableBuilder};
pub(crate) use materialize::Materialized;
pub(crate) use subplans::evaluate_for_row;

use super::cte::WithState;
use super::window::WindowState;
use super::{Frame, Reader, SelectStream};
use crate::error::Error;
use crate::exec::rows::{BATCH_BYTES, BATCH_ROWS};
use crate::physical::operator::Operator;
use crate::physical::select::SelectPlan;
use crate::value::Row;

/// The next rows of an operator; `None` at the end.
type Pulled = Result<Option<Vec<Row>>, Error>;

#[allow(clippy::large_enum_variant, reason = "it is boxed as a whole")]
pub(crate) enum OperatorState {
    NestedLoop(nested_loop::State),
    HashJoin(hash_join::State),
    Subplans(subplans::State),
    Materialize(materialize::State),
    Shared(shared::State),
    With(WithState),
    Append(sets::Append),
    Inputs(inputs::State),
    SetOperation(set_operation::State),
    Recursive(sets::Recursive),
    /// The number of rows returned so far.
    WorkTable(usize),
    ProjectSet(project_set::State),
    Window(WindowState),
    Unique(sorted::Unique),
    Segments(sorted::Segments),
    LimitWithTies(sorted::LimitWithTies),
}

impl OperatorState {
    /// `hint` is the number of rows that are expected to be read, if not all.
    pub(crate) fn new(operator: &Operator, frame: &Frame<'_>, hint: Option<u64>) -> Result<OperatorState, Error> {
        let start = |input: &SelectPlan| SelectStream::start(input, frame, hint);
        Ok(match operator {
            Operator::NestedLoop(join) => OperatorState::NestedLoop(nested_loop::State::new(start(&join.outer)?, hint)),
            Operator::HashJoin(join) => OperatorState::HashJoin(hash_join::State::new(start(&join.outer)?, hint)),
            Operator::Subplans(plan) => OperatorState::Subplans(subplans::State::new(start(&plan.input)?, hint)),
            Operator::Materialize(_) => OperatorState::Materialize(materialize::State::Unstarted(hint)),
            Operator::Shared(_) => OperatorState::Shared(shared::State::Unstarted),
            Operator::With(plan) => OperatorState::With(WithState::new(plan, start(&plan.input)?, frame)),
            Operator::Append(_) => OperatorState::Append(sets::Append::new(hint)),
            Operator::MergeAppend(merge) => OperatorState::Inputs(inputs::State::new(0..merge.plans.len(), hint)),
            Operator::Partitions(scan) => OperatorState::Inputs(inputs::State::of_partitions(scan, frame, hint)),
            Operator::SetOperation(plan) => OperatorState::SetOperation(set_operation::State::new(start(&plan.left)?)),
            Operator::Recursive(plan) => OperatorState::Recursive(sets::Recursive::new(start(&plan.first)?, frame)),
            Operator::WorkTable(_) => OperatorState::WorkTable(0),
            Operator::ProjectSet(plan) => OperatorState::ProjectSet(project_set::State::new(start(&plan.input)?)),
            Operator::Window(_) => OperatorState::Window(WindowState::default()),
            Operator::Unique(plan) => OperatorState::Unique(sorted::Unique::new(start(&plan.input)?)),
            Operator::Segments(plan) => OperatorState::Segments(sorted::Segments::new(plan, frame, hint)?),
            Operator::LimitWithTies(plan) => OperatorState::LimitWithTies(sorted::LimitWithTies::new(plan, frame)?),
        })
    }

    /// The outer input of a join.
    pub(crate) fn outer(&mut self) -> Option<&mut SelectStream> {
        match self {
            OperatorState::NestedLoop(state) => Some(&mut state.outer),
            OperatorState::HashJoin(state) => Some(&mut state.outer),
            _ => None,
        }
    }

    pub(crate) fn next<'a, 'r: 'a>(
        &'a mut self,
        operator: &'a Operator,
        frame: &'a Frame<'a>,
        reader: &'a mut Reader<'r>,
        demand: usize,
    ) -> BoxFuture<'a, Pulled> {
        use {Operator as Plan, OperatorState as State};
        match (self, operator) {
            (State::NestedLoop(state), Plan::NestedLoop(plan)) => state.next(plan, frame, reader, demand).boxed(),
            (State::HashJoin(state), Plan::HashJoin(plan)) => {
                state.next(plan, frame, reader, demand_on(&plan.outer, demand)).boxed()
            }
            (State::Subplans(state), Plan::Subplans(plan)) => state.next(plan, frame, reader, demand).boxed(),
            (State::Materialize(state), Plan::Materialize(plan)) => state.next(plan, frame, reader).boxed(),
            (State::Shared(state), Plan::Shared(plan)) => state.next(plan, frame, reader).boxed(),
            (State::With(state), Plan::With(plan)) => state.next(plan, frame, reader, demand).boxed(),
            (State::Append(state), Plan::Append(plans)) => state.next(plans, frame, reader, demand).boxed(),
            (State::Inputs(state), Plan::MergeAppend(merge)) => {
                state.merge(&merge.plans, &merge.order, frame, reader, demand).boxed()
            }
            (State::Inputs(state), Plan::Partitions(scan)) => state.next(scan, frame, reader, demand).boxed(),
            (State::SetOperation(state), Plan::SetOperation(plan)) => state.next(plan, frame, reader).boxed(),
            (State::Recursive(state), Plan::Recursive(plan)) => state.next(plan, frame, reader).boxed(),
            (State::WorkTable(returned), Plan::WorkTable(table)) => {
                std::future::ready(work_rows(returned, *table, frame)).boxed()
            }
            (State::ProjectSet(state), Plan::ProjectSet(plan)) => {
                state.next(plan, frame, reader, demand_on(&plan.input, demand)).boxed()
            }
            (State::Window(state), Plan::Window(plan)) => state.next(plan, frame, reader).boxed(),
            (State::Unique(state), Plan::Unique(plan)) => state.next(plan, frame, reader, demand).boxed(),
            (State::Segments(state), Plan::Segments(plan)) => state.next(plan, frame, reader).boxed(),
            (State::LimitWithTies(state), Plan::LimitWithTies(plan)) => state.next(plan, frame, reader).boxed(),
            _ => std::future::ready(Err(Error::internal("an operator and its state differ"))).boxed(),
        }
    }
}

/// The demand to pass on to `input`. Whole batches are cheaper to read, so it is unlimited unless reading has side
/// effects.
fn demand_on(input: &SelectPlan, demand: usize) -> usize {
    if demand < usize::MAX && input.is_volatile() { demand } else { usize::MAX }
}

/// A batch of an operator's output. Its rows share their values with the inputs, so only new values are measured.
#[derive(Default)]
struct Output {
    rows: Vec<Row>,
    new_bytes: usize,
}

impl Output {
    fn push(&mut self, row: Row) {
        self.rows.push(row);
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= BATCH_ROWS || self.new_bytes >= BATCH_BYTES
    }

    /// Returns the batch. Yields first if it is full: an operator may produce any number of batches without waiting,
    /// and interrupts must still be noticed.
    async fn finish(self) -> Pulled {
        if self.is_full() {
            crate::cancel::yield_now().await;
        }
        Ok(Some(self.rows))
    }
}

fn work_rows(returned: &mut usize, table: usize, frame: &Frame<'_>) -> Pulled {
    let batch = frame.work_rows(table)?.read(*returned)?.into_owned();
    *returned += batch.len();
    Ok((!batch.is_empty()).then_some(batch))
}
