//! UNION ALL and recursive queries.

use std::collections::HashSet;

use foldhash::fast::RandomState;

use super::Pulled;
use crate::exec::query::frame::WorkTable;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::spill::Spool;
use crate::physical::operator as plan;
use crate::physical::select::SelectPlan;
use crate::value::Row;

pub(crate) struct Append {
    hint: Option<u64>,
    input_index: usize,
    stream: Option<SelectStream>,
}

impl Append {
    pub(super) fn new(hint: Option<u64>) -> Append {
        Append { hint, input_index: 0, stream: None }
    }

    pub(super) async fn next(
        &mut self,
        plans: &[SelectPlan],
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        while let Some(plan) = plans.get(self.input_index) {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                none => none.insert(SelectStream::start(plan, frame, self.hint)?),
            };
            if let Some(rows) = stream.pull(plan, frame, reader, demand).await? {
                return Ok(Some(rows));
            }
            (self.input_index, self.stream) = (self.input_index + 1, None);
        }
        Ok(None)
    }
}

pub(crate) struct Recursive {
    stream: SelectStream,
    /// The rows of the previous iteration; `None` while the non-recursive term is being read.
    previous: Option<Spool>,
    /// The new rows of this iteration.
    found: Spool,
    /// For UNION: all rows so far. As in PostgreSQL, they must fit in memory.
    seen: HashSet<Row, RandomState>,
}

impl Recursive {
    pub(super) fn new(first: SelectStream, frame: &Frame<'_>) -> Recursive {
        Recursive { stream: first, previous: None, found: Spool::new(frame.spool_space()), seen: HashSet::default() }
    }

    pub(super) async fn next(&mut self, plan: &plan::Recursive, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        let rows = match &self.previous {
            None => self.stream.pull(&plan.first, frame, reader, usize::MAX).await?,
            Some(rows) => {
                let table = WorkTable { number: plan.work_table, rows, outer: *frame };
                self.stream.pull(&plan.step, &table.frame(), reader, usize::MAX).await?
            }
        };
        let Some(mut rows) = rows else {
            if self.found.is_empty() {
                return Ok(None);
            }
            // An endless recursion may never wait for storage, so yield to notice interrupts.
            crate::cancel::yield_now().await;
            self.previous = Some(std::mem::replace(&mut self.found, Spool::new(frame.spool_space())));
            self.stream = SelectStream::start(&plan.step, frame, None)?;
            return Ok(Some(Vec::new()));
        };
        rows.retain(|row| plan.all || self.seen.insert(row.clone()));
        quorate_budget::check()?;
        self.found.extend(rows.iter().cloned())?;
        Ok(Some(rows))
    }
}
