//! Reads the partitions that pruning leaves, or the branches of a union: one after another, or merged by a sort order.

use std::collections::VecDeque;

use super::Pulled;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::compare_rows;
use crate::logical::query::SortKey;
use crate::physical::operator::PartitionScan;
use crate::physical::select::SelectPlan;
use crate::value::Row;

/// An input that has not been read to its end.
struct Input {
    /// Its index among the operator's plans.
    plan: usize,
    stream: Option<SelectStream>,
    /// Rows that have been read but not merged yet.
    rows: VecDeque<Row>,
}

impl Input {
    async fn pull(
        &mut self,
        plans: &[SelectPlan],
        hint: Option<u64>,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        let plan = &plans[self.plan];
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(SelectStream::start(plan, frame, hint)?),
        };
        stream.pull(plan, frame, reader, demand).await
    }
}

pub(crate) struct State {
    hint: Option<u64>,
    inputs: VecDeque<Input>,
}

impl State {
    pub(super) fn new(plans: impl Iterator<Item = usize>, hint: Option<u64>) -> State {
        State { hint, inputs: plans.map(|plan| Input { plan, stream: None, rows: VecDeque::new() }).collect() }
    }

    pub(super) fn of_partitions(scan: &PartitionScan, frame: &Frame<'_>, hint: Option<u64>) -> State {
        let leaves = scan.pruning.leaves_in(&frame.scope());
        State::new(leaves.iter().filter_map(|leaf| scan.leaves.binary_search(leaf).ok()), hint)
    }

    pub(super) async fn next(
        &mut self,
        scan: &PartitionScan,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        if !scan.order.is_empty() {
            return self.merge(&scan.plans, &scan.order, frame, reader, demand).await;
        }
        while let Some(input) = self.inputs.front_mut() {
            if let Some(rows) = input.pull(&scan.plans, self.hint, frame, reader, demand).await? {
                return Ok(Some(rows));
            }
            self.inputs.pop_front();
        }
        Ok(None)
    }

    pub(super) async fn merge(
        &mut self,
        plans: &[SelectPlan],
        order: &[SortKey],
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        while let Some(index) = self.inputs.iter().position(|input| input.rows.is_empty()) {
            match self.inputs[index].pull(plans, self.hint, frame, reader, demand).await? {
                Some(rows) if rows.is_empty() => return Ok(Some(rows)),
                Some(rows) => self.inputs[index].rows = rows.into(),
                None => drop(self.inputs.remove(index)),
            }
        }
        let mut merged = Vec::new();
        while let Some(first) = self.inputs.iter_mut().min_by(|a, b| compare_rows(&a.rows[0], &b.rows[0], order)) {
            merged.extend(first.rows.pop_front());
            // Stop when an input's buffer is empty: its next unread row may sort before all buffered rows.
            if first.rows.is_empty() || merged.len() >= demand.min(BATCH_ROWS) {
                break;
            }
        }
        Ok((!merged.is_empty()).then_some(merged))
    }
}
