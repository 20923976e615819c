//! DISTINCT and ORDER BY: the stages of a query that take all its output rows before they return one.

use super::Frame;
use super::aggregate::{Aggregation, Groups};
use crate::error::Error;
use crate::exec::profile::Meter;
use crate::exec::spill::{SortedRows, Sorter};
use crate::physical::measurements::Stage;
use crate::physical::select::SelectPlan;
use crate::value::Row;

/// A query's last blocking stage (ORDER BY, else DISTINCT, else grouping), after it has consumed all its input.
pub(crate) enum BlockingStage {
    /// Groups whose output expressions have yet to be evaluated.
    Groups(Groups),
    Distinct(Aggregation),
    Sorted(SortedRows),
}

impl BlockingStage {
    pub(crate) fn is_done(&self) -> bool {
        match self {
            BlockingStage::Groups(groups) => groups.is_done(),
            BlockingStage::Distinct(distinct) => distinct.is_done(),
            BlockingStage::Sorted(sorted) => sorted.peek().is_none(),
        }
    }
}

/// A query's first blocking stage (DISTINCT, else ORDER BY), while it consumes the output rows.
pub(crate) enum OutputSink {
    Distinct(Box<Aggregation>),
    Sort(Sorter),
}

fn sorter(plan: &SelectPlan, wanted: usize) -> Sorter {
    Sorter::new(plan.order_by.clone()).limited_to(wanted)
}

impl OutputSink {
    /// `wanted` is the number of rows that LIMIT and OFFSET read.
    pub(crate) fn new(plan: &SelectPlan, wanted: usize) -> OutputSink {
        if plan.distinct {
            OutputSink::Distinct(Box::new(Aggregation::new(plan.output.len())))
        } else {
            OutputSink::Sort(sorter(plan, wanted))
        }
    }

    pub(crate) fn add(&mut self, rows: Vec<Row>, frame: &Frame<'_>) -> Result<(), Error> {
        match self {
            OutputSink::Distinct(distinct) => rows.iter().try_for_each(|row| distinct.add(row, &[], &[], frame))?,
            OutputSink::Sort(sorter) => rows.into_iter().try_for_each(|row| sorter.push(row, frame))?,
        }
        Ok(quorate_budget::check()?)
    }

    /// Whether further rows could not change the first `wanted` rows of the result, and would have no side effects.
    pub(crate) fn has_enough(&self, plan: &SelectPlan, wanted: usize) -> bool {
        matches!(self, OutputSink::Distinct(rows) if plan.order_by.is_empty() && rows.resident_groups() >= wanted)
            && !plan.is_volatile()
    }

    pub(crate) async fn finish(
        self,
        plan: &SelectPlan,
        wanted: usize,
        meter: Option<&Meter>,
        frame: &Frame<'_>,
    ) -> Result<BlockingStage, Error> {
        let mut distinct = match self {
            OutputSink::Sort(sorter) => return sorter.finish().map(BlockingStage::Sorted),
            OutputSink::Distinct(distinct) if plan.order_by.is_empty() => {
                return Ok(BlockingStage::Distinct(*distinct));
            }
            OutputSink::Distinct(distinct) => distinct,
        };
        let mut sorter = sorter(plan, wanted);
        while let Some(rows) = distinct.next_batch(&[], frame)? {
            meter.iter().for_each(|meter| meter.returned(Stage::Distinct, rows.len()));
            rows.into_iter().try_for_each(|row| sorter.push(row, frame))?;
            if !distinct.is_done() {
                crate::cancel::yield_now().await;
            }
        }
        sorter.finish().map(BlockingStage::Sorted)
    }
}
