//! Finds the frame of each row of a partition.
//!
//! Both ends of a frame only move forward, so all frames of a partition are found in linear time.

use std::cmp::Ordering;
use std::ops::Range;

use super::range::compare_with_bound;
use super::{Partition, Position};
use crate::error::{Error, SqlState};
use crate::exec::select::compare_values;
use crate::plan::expression::Scope;
use crate::plan::level::WindowCall;
use crate::plan::relational::{Frame, FrameBound, FrameExclusion, FrameUnit};
use crate::value::Value;

/// The values of a frame's offsets; NULL for a bound that has none.
pub(super) struct Offsets {
    start: Value,
    end: Value,
}

impl Offsets {
    pub(super) fn evaluate(frame: &Frame, scope: &Scope<'_>) -> Result<Offsets, Error> {
        let evaluate = |bound: &FrameBound, which: &str| {
            let Some(offset) = bound.offset() else { return Ok(Value::Null) };
            let invalid = |code, what| Err(Error::new(code, format!("frame {which} offset must not be {what}")));
            match offset.eval(scope, &[])? {
                Value::Null => invalid(SqlState::NULL_VALUE_NOT_ALLOWED, "null"),
                // PostgreSQL checks the sign of a RANGE offset only when it compares two rows.
                Value::Int64(..0) if frame.unit != FrameUnit::Range => {
                    invalid(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, "negative")
                }
                value => Ok(value),
            }
        };
        Ok(Offsets { start: evaluate(&frame.start, "starting")?, end: evaluate(&frame.end, "ending")? })
    }
}

/// The rows of a frame, in order: those before the excluded rows, the current row if only its peers are excluded, and
/// those after the excluded rows. Without EXCLUDE all rows are in the first range. No range ends before it starts.
#[derive(PartialEq, Eq)]
pub(super) struct FrameRows(pub(super) [Range<usize>; 3]);

impl FrameRows {
    /// The row at an index in the frame, from 0.
    pub(super) fn nth(&self, n: usize) -> Option<usize> {
        let [before, current, after] = self.0.clone();
        before.chain(current).chain(after).nth(n)
    }

    pub(super) fn last(&self) -> Option<usize> {
        self.0.iter().rev().find_map(|range| range.clone().next_back())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Edge {
    /// The first row of the frame.
    Start,
    /// The first row after the frame.
    End,
}

/// The frame of one call as it moves through a partition.
pub(super) struct FrameCursor<'a> {
    partition: Partition<'a>,
    call: &'a WindowCall,
    offsets: &'a Offsets,
    scope: &'a Scope<'a>,
    start: usize,
    end: usize,
}

impl<'a> FrameCursor<'a> {
    pub(super) fn new(
        partition: Partition<'a>,
        call: &'a WindowCall,
        offsets: &'a Offsets,
        scope: &'a Scope<'a>,
    ) -> FrameCursor<'a> {
        FrameCursor { partition, call, offsets, scope, start: 0, end: 0 }
    }

    /// The frame of a row, which must not come before the row of the previous call.
    pub(super) fn advance(&mut self, at: Position) -> Result<FrameRows, Error> {
        (self.start, self.end) = (self.find(Edge::Start, at)?, self.find(Edge::End, at)?);
        let (start, end) = (self.start, self.end.max(self.start));
        let exclusion = self.call.frame.exclusion;
        let excluded = match exclusion {
            FrameExclusion::NoOthers => return Ok(FrameRows([start..end, 0..0, 0..0])),
            FrameExclusion::CurrentRow => at.row..at.row + 1,
            FrameExclusion::Group | FrameExclusion::Ties => self.partition.peers[at.group].clone(),
        };
        let keeps_current = exclusion == FrameExclusion::Ties && (start..end).contains(&at.row);
        let current = if keeps_current { at.row..at.row + 1 } else { 0..0 };
        Ok(FrameRows([start..excluded.start.clamp(start, end), current, excluded.end.clamp(start, end)..end]))
    }

    fn find(&self, edge: Edge, at: Position) -> Result<usize, Error> {
        let Partition { rows, peers } = self.partition;
        let frame = &self.call.frame;
        let (bound, offset) = match edge {
            Edge::Start => (&frame.start, &self.offsets.start),
            Edge::End => (&frame.end, &self.offsets.end),
        };
        let preceding = match bound {
            FrameBound::Start => return Ok(0),
            FrameBound::End => return Ok(rows.len()),
            FrameBound::Preceding(_) => true,
            FrameBound::Current | FrameBound::Following(_) => false,
        };
        if frame.unit == FrameUnit::Range && !offset.is_null() {
            return self.find_by_value(edge, at, offset, preceding);
        }
        let distance = offset.as_i64().map_or(0, |distance| usize::try_from(distance).unwrap_or(usize::MAX));
        let current = if frame.unit == FrameUnit::Rows { at.row } else { at.group };
        let current = current + usize::from(edge == Edge::End);
        let target = if preceding { current.saturating_sub(distance) } else { current.saturating_add(distance) };
        Ok(match frame.unit {
            FrameUnit::Rows => target.min(rows.len()),
            FrameUnit::Range | FrameUnit::Groups => peers.get(target).map_or(rows.len(), |peers| peers.start),
        })
    }

    /// Finds an edge of a RANGE frame with an offset. NULLs are in range of each other and of nothing else.
    fn find_by_value(&self, edge: Edge, at: Position, offset: &Value, preceding: bool) -> Result<usize, Error> {
        let [(_, _, descending, nulls_first)] = self.call.order_by[..] else {
            return Err(Error::internal("a RANGE frame with an offset does not have one sort key"));
        };
        let rows = self.partition.rows;
        let key = |row: usize| &rows[row].keys[self.call.partition_by.len()];
        let current = key(at.row);
        let mut row = if edge == Edge::Start { self.start } else { self.end };
        while row < rows.len() {
            let order = if key(row).is_null() || current.is_null() {
                compare_values(key(row), current, descending, nulls_first)
            } else {
                let order = compare_with_bound(key(row), current, offset, preceding != descending, self.scope)?;
                if descending { order.reverse() } else { order }
            };
            if order == Ordering::Greater || (order == Ordering::Equal && edge == Edge::Start) {
                break;
            }
            row += 1;
        }
        Ok(row)
    }
}
