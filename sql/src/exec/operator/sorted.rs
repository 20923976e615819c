//! Operators over sorted rows: DISTINCT ON, incremental sorting and grouping, and WITH TIES.

use std::sync::Arc;

use super::Pulled;
use crate::error::{Error, SqlState};
use crate::exec::reader::Reader;
use crate::exec::select::row_count;
use crate::exec::{Frame, SelectStream, memory};
use crate::plan::expression::Slot;
use crate::plan::operator as plan;
use crate::value::{Row, Value};

fn have_equal_keys(a: &[Value], b: &[Value], keys: &[usize]) -> bool {
    keys.iter().all(|key| a[*key] == b[*key])
}

pub(in crate::exec) struct Unique {
    input: SelectStream,
    last: Option<Row>,
}

impl Unique {
    pub(super) fn new(input: SelectStream) -> Unique {
        Unique { input, last: None }
    }

    pub(super) async fn next(
        &mut self,
        plan: &plan::Unique,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        let Some(mut rows) = self.input.pull(&plan.input, frame, reader, demand).await? else { return Ok(None) };
        rows.retain(|row| {
            let is_first = self.last.as_ref().is_none_or(|last| !have_equal_keys(last, row, &plan.keys));
            if is_first {
                self.last = Some(row.clone());
            }
            is_first
        });
        Ok(Some(rows))
    }
}

pub(in crate::exec) struct Segments {
    /// `None` after its last row.
    input: Option<SelectStream>,
    /// The rows after the last chunk. They have equal keys, and more such rows may follow.
    tail: Vec<Row>,
    held: usize,
    /// The body's run over the current chunk, with its arguments.
    body: Option<(SelectStream, Vec<Slot>)>,
}

impl Segments {
    pub(super) fn new(plan: &plan::Segments, frame: &Frame<'_>, hint: Option<u64>) -> Result<Segments, Error> {
        // One more row shows that the last segment has ended.
        let input = SelectStream::start(&plan.input, frame, hint.map(|rows| rows.saturating_add(1)))?;
        Ok(Segments { input: Some(input), tail: Vec::new(), held: 0, body: None })
    }

    pub(super) async fn next(&mut self, plan: &plan::Segments, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        if let Some((stream, arguments)) = &mut self.body
            && let Some(rows) = stream.pull(&plan.body, &frame.with(arguments), reader, usize::MAX).await?
        {
            return Ok(Some(rows));
        }
        self.body = None;
        let Some(input) = &mut self.input else { return Ok(None) };
        let end = match input.pull(&plan.input, frame, reader, usize::MAX).await? {
            Some(rows) => {
                let known = self.tail.len().max(1);
                self.held += memory(&rows);
                frame.admit(self.held)?;
                self.tail.extend(rows);
                let begins = |place: &usize| !have_equal_keys(&self.tail[place - 1], &self.tail[*place], &plan.keys);
                (known..self.tail.len()).rfind(begins).unwrap_or(0)
            }
            None => {
                self.input = None;
                self.tail.len()
            }
        };
        if end > 0 {
            let chunk: Vec<Row> = self.tail.drain(..end).collect();
            self.held = memory(&self.tail);
            let arguments = frame.bind([(plan.work_table, Slot::Rows(Arc::new(chunk)))]);
            self.body = Some((SelectStream::start(&plan.body, &frame.with(&arguments), None)?, arguments));
        }
        Ok(Some(Vec::new()))
    }
}

pub(in crate::exec) struct LimitWithTies {
    /// `None` after the last tie.
    input: Option<SelectStream>,
    skip: u64,
    left: u64,
    /// The last row within the limit.
    last: Option<Row>,
}

impl LimitWithTies {
    pub(super) fn new(plan: &plan::LimitWithTies, frame: &Frame<'_>) -> Result<LimitWithTies, Error> {
        let left = row_count(Some(&plan.limit), SqlState::INVALID_ROW_COUNT_IN_LIMIT, "LIMIT", frame)?;
        let skip =
            row_count(plan.offset.as_ref(), SqlState::INVALID_ROW_COUNT_IN_OFFSET, "OFFSET", frame)?.unwrap_or(0);
        let hint = left.map(|left| left.saturating_add(skip).saturating_add(1));
        let input = Some(SelectStream::start(&plan.input, frame, hint)?).filter(|_| left != Some(0));
        Ok(LimitWithTies { input, skip, left: left.unwrap_or(u64::MAX), last: None })
    }

    pub(super) async fn next(
        &mut self,
        plan: &plan::LimitWithTies,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Pulled {
        let Some(input) = &mut self.input else { return Ok(None) };
        let Some(rows) = input.pull(&plan.input, frame, reader, usize::MAX).await? else { return Ok(None) };
        let mut output = Vec::new();
        for row in rows {
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            if self.last.as_ref().is_some_and(|last| !have_equal_keys(last, &row, &plan.keys)) {
                self.input = None;
                break;
            }
            if self.left == 1 {
                self.last = Some(row.clone());
            }
            self.left = self.left.saturating_sub(1);
            output.push(row);
        }
        Ok(Some(output))
    }
}
