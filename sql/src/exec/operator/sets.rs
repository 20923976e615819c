//! UNION ALL, INTERSECT, EXCEPT and recursive queries.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use foldhash::fast::RandomState;

use super::Pulled;
use crate::exec::reader::Reader;
use crate::exec::{Frame, SelectStream, memory};
use crate::plan::expression::Slot;
use crate::plan::operator as plan;
use crate::plan::select::SelectPlan;
use crate::value::{Row, row_memory};

pub(in crate::exec) struct Append {
    hint: Option<u64>,
    /// The place of the input being read.
    place: usize,
    stream: Option<SelectStream>,
}

impl Append {
    pub(super) fn new(hint: Option<u64>) -> Append {
        Append { hint, place: 0, stream: None }
    }

    pub(super) async fn next(
        &mut self,
        plans: &[SelectPlan],
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        while let Some(plan) = plans.get(self.place) {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                none => none.insert(SelectStream::start(plan, frame, self.hint)?),
            };
            if let Some(rows) = stream.pull(plan, frame, reader, demand).await? {
                return Ok(Some(rows));
            }
            (self.place, self.stream) = (self.place + 1, None);
        }
        Ok(None)
    }
}

pub(in crate::exec) struct SetOperation {
    left: SelectStream,
    /// How often each row of the right side can still be matched. EXCEPT adds the rows that it has returned.
    counts: Option<HashMap<Row, u64, RandomState>>,
    held: usize,
}

impl SetOperation {
    pub(super) fn new(left: SelectStream) -> SetOperation {
        SetOperation { left, counts: None, held: 0 }
    }

    pub(super) async fn next(
        &mut self,
        plan: &plan::SetOperation,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Pulled {
        if self.counts.is_none() {
            let (mut right, mut counts) = (SelectStream::start(&plan.right, frame, None)?, HashMap::default());
            while let Some(rows) = right.pull(&plan.right, frame, reader, usize::MAX).await? {
                for row in rows {
                    let bytes = row_memory(&row);
                    let count = counts.entry(row).or_insert(0);
                    self.held += if *count == 0 { bytes } else { 0 };
                    *count += 1;
                }
                frame.admit(self.held)?;
            }
            self.counts = Some(counts);
        }
        let counts = self.counts.get_or_insert_default();
        let Some(mut rows) = self.left.pull(&plan.left, frame, reader, usize::MAX).await? else { return Ok(None) };
        rows.retain(|row| {
            let Some(count) = counts.get_mut(row).filter(|count| **count > 0) else {
                if !plan.intersect && !plan.all {
                    self.held += row_memory(row);
                    counts.insert(row.clone(), 1);
                }
                return !plan.intersect;
            };
            *count = if plan.all { *count - 1 } else { u64::from(!plan.intersect) };
            plan.intersect
        });
        frame.admit(self.held)?;
        Ok(Some(rows))
    }
}

pub(in crate::exec) struct Recursive {
    stream: SelectStream,
    /// The arguments of the step, once the first rows have been read.
    arguments: Option<Vec<Slot>>,
    /// The new rows of this iteration.
    found: Vec<Row>,
    /// For UNION: all rows so far.
    seen: HashSet<Row, RandomState>,
    held: usize,
}

impl Recursive {
    pub(super) fn new(first: SelectStream) -> Recursive {
        Recursive { stream: first, arguments: None, found: Vec::new(), seen: HashSet::default(), held: 0 }
    }

    pub(super) async fn next(&mut self, plan: &plan::Recursive, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        let rows = match &self.arguments {
            None => self.stream.pull(&plan.first, frame, reader, usize::MAX).await?,
            Some(arguments) => self.stream.pull(&plan.step, &frame.with(arguments), reader, usize::MAX).await?,
        };
        let Some(mut rows) = rows else {
            if self.found.is_empty() {
                return Ok(None);
            }
            // An endless recursion may never wait for storage.
            crate::cancel::yield_now().await;
            let arguments = frame.bind([(plan.work_table, Slot::Rows(Arc::new(std::mem::take(&mut self.found))))]);
            self.stream = SelectStream::start(&plan.step, &frame.with(&arguments), None)?;
            self.arguments = Some(arguments);
            self.held = if plan.all { 0 } else { self.held };
            return Ok(Some(Vec::new()));
        };
        rows.retain(|row| plan.all || self.seen.insert(row.clone()));
        self.held += memory(&rows);
        frame.admit(self.held)?;
        self.found.extend_from_slice(&rows);
        Ok(Some(rows))
    }
}
