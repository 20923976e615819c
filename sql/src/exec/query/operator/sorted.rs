//! Operators over sorted rows: DISTINCT ON, incremental sorting and grouping, and WITH TIES.

use super::Pulled;
use crate::error::{Error, SqlState};
use crate::exec::query::frame::WorkTable;
use crate::exec::query::select::row_count;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::spill::Spool;
use crate::physical::operator as plan;
use crate::value::{Row, Value};

fn have_equal_keys(a: &[Value], b: &[Value], keys: &[usize]) -> bool {
    keys.iter().all(|key| a[*key] == b[*key])
}

pub(crate) struct Unique {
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

/// A segment (rows with equal keys) is processed by itself if its size exceeds the work memory divided by this number.
const LONG_SEGMENT_SHARE: usize = 4;

/// The state of incremental sorting or grouping. A *segment* is a sequence of input rows with equal keys, and the
/// plan's body runs over one *chunk* of whole segments at a time. A grouping that spills reorders its groups, so a
/// chunk is either one segment, or several that are small enough not to spill.
pub(crate) struct Segments {
    /// The sorted input; `None` after its last row.
    input: Option<SelectStream>,
    /// The rows after the last chunk. They have equal keys, and more such rows may follow.
    segment: Spool,
    /// The last row of `segment`.
    last: Option<Row>,
    /// Rows that were read, and are in neither `segment` nor `chunk` yet.
    pending: Vec<Row>,
    chunk: Option<Chunk>,
}

struct Chunk {
    rows: Spool,
    is_one_segment: bool,
    body: SelectStream,
}

impl Segments {
    pub(super) fn new(plan: &plan::Segments, frame: &Frame<'_>, hint: Option<u64>) -> Result<Segments, Error> {
        // Expect one row more than the hint, because only the following row shows that a segment has ended.
        let input = Some(SelectStream::start(&plan.input, frame, hint.map(|rows| rows.saturating_add(1)))?);
        Ok(Segments { input, segment: Spool::new(frame.spool_space()), last: None, pending: Vec::new(), chunk: None })
    }

    pub(super) async fn next(&mut self, plan: &plan::Segments, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Pulled {
        if let Some(Chunk { rows, is_one_segment, body }) = &mut self.chunk {
            let mut table = WorkTable { number: plan.work_table, rows, outer: *frame };
            table.outer.may_spill = *is_one_segment;
            if let Some(rows) = body.pull(&plan.body, &table.frame(), reader, usize::MAX).await? {
                return Ok(Some(rows));
            }
        }
        self.chunk = None;
        let Some(input) = &mut self.input else { return Ok(None) };
        let rows = match std::mem::take(&mut self.pending) {
            pending if pending.is_empty() => input.pull(&plan.input, frame, reader, usize::MAX).await?,
            pending => Some(pending),
        };
        let mut is_one_segment = true;
        if let Some(mut rows) = rows {
            let is_boundary = |index: &usize| {
                let previous = index.checked_sub(1).map_or(self.last.as_ref(), |previous| Some(&rows[previous]));
                previous.is_some_and(|previous| !have_equal_keys(previous, &rows[*index], &plan.keys))
            };
            is_one_segment = self.segment.bytes() > frame.spill_threshold() / LONG_SEGMENT_SHARE;
            let end =
                if is_one_segment { (0..rows.len()).find(is_boundary) } else { (0..rows.len()).rfind(is_boundary) };
            let Some(end) = end else {
                self.last = rows.last().cloned();
                return self.segment.extend(rows).map(|()| Some(Vec::new()));
            };
            (self.pending, self.last) = (rows.split_off(end), None);
            self.segment.extend(rows)?;
        } else {
            self.input = None;
        }
        if !self.segment.is_empty() {
            let rows = std::mem::replace(&mut self.segment, Spool::new(frame.spool_space()));
            self.chunk = Some(Chunk { rows, is_one_segment, body: SelectStream::start(&plan.body, frame, None)? });
        }
        Ok(Some(Vec::new()))
    }
}

pub(crate) struct LimitWithTies {
    /// `None` after the last tie.
    input: Option<SelectStream>,
    skip: u64,
    remaining: u64,
    /// The last row within the limit.
    last: Option<Row>,
}

impl LimitWithTies {
    pub(super) fn new(plan: &plan::LimitWithTies, frame: &Frame<'_>) -> Result<LimitWithTies, Error> {
        let remaining = row_count(Some(&plan.limit), SqlState::INVALID_ROW_COUNT_IN_LIMIT, "LIMIT", frame)?;
        let skip =
            row_count(plan.offset.as_ref(), SqlState::INVALID_ROW_COUNT_IN_OFFSET, "OFFSET", frame)?.unwrap_or(0);
        let hint = remaining.map(|remaining| remaining.saturating_add(skip).saturating_add(1));
        let input = SelectStream::start(&plan.input, frame, hint)?;
        let input = (remaining != Some(0)).then_some(input);
        Ok(LimitWithTies { input, skip, remaining: remaining.unwrap_or(u64::MAX), last: None })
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
            if self.remaining == 1 {
                self.last = Some(row.clone());
            }
            self.remaining = self.remaining.saturating_sub(1);
            output.push(row);
        }
        Ok(Some(output))
    }
}
