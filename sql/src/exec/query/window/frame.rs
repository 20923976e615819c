//! Finds the frame of each row of a partition.
//!
//! Both ends of a frame only move forward, so all frames of a partition are found in linear time.

use std::cmp::Ordering;
use std::ops::Range;

use super::partition::{Partition, Position};
use super::range::compare_with_bound;
use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::logical::query::compare_values;
use crate::logical::relational::{Frame, FrameBound, FrameUnit, WindowCall};
use crate::parse::FrameExclusion;
use crate::value::Value;

/// The values of a frame's offsets; NULL for a bound that has none.
pub(super) struct Offsets {
    start: Value,
    end: Value,
}

impl Offsets {
    /// Fails with 22004 and 22013 for a NULL or negative offset.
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

/// The frame of one call as it moves through a partition.
#[derive(Default)]
pub(super) struct FrameCursor {
    /// The first row of the frame.
    start: Edge,
    /// The first row after the frame.
    end: Edge,
}

#[derive(Default)]
struct Edge {
    row: usize,
    /// The peer group that begins at `row`, if the edge moves by groups.
    group: usize,
}

/// The definition of one edge.
struct Bound<'a> {
    bound: &'a FrameBound,
    offset: &'a Value,
    is_end: bool,
}

impl FrameCursor {
    /// The frame of a row, which must not come before the row of the previous call.
    pub(super) fn advance(
        &mut self,
        position: &Position,
        call: &WindowCall,
        offsets: &Offsets,
        partition: &mut Partition,
        scope: &Scope<'_>,
    ) -> Result<FrameRows, Error> {
        let start = Bound { bound: &call.frame.start, offset: &offsets.start, is_end: false };
        self.start.advance(&start, position, call, partition, scope)?;
        let end = Bound { bound: &call.frame.end, offset: &offsets.end, is_end: true };
        self.end.advance(&end, position, call, partition, scope)?;
        let (start, end) = (self.start.row, self.end.row.max(self.start.row));
        let exclusion = call.frame.exclusion;
        let excluded = match exclusion {
            FrameExclusion::NoOthers => return Ok(FrameRows([start..end, 0..0, 0..0])),
            FrameExclusion::CurrentRow => position.row..position.row + 1,
            FrameExclusion::Group | FrameExclusion::Ties => position.peers.clone(),
        };
        let keeps_current = exclusion == FrameExclusion::Ties && (start..end).contains(&position.row);
        let current = if keeps_current { position.row..position.row + 1 } else { 0..0 };
        Ok(FrameRows([start..excluded.start.clamp(start, end), current, excluded.end.clamp(start, end)..end]))
    }
}

impl Edge {
    fn advance(
        &mut self,
        bound: &Bound<'_>,
        position: &Position,
        call: &WindowCall,
        partition: &mut Partition,
        scope: &Scope<'_>,
    ) -> Result<(), Error> {
        let unit = call.frame.unit;
        let distance = bound.offset.as_i64().map_or(0, |distance| usize::try_from(distance).unwrap_or(usize::MAX));
        let current = usize::from(bound.is_end) + if unit == FrameUnit::Rows { position.row } else { position.group };
        let target = match bound.bound {
            FrameBound::Start => 0,
            FrameBound::End => usize::MAX,
            _ if unit == FrameUnit::Range && !bound.offset.is_null() => {
                return self.advance_by_value(bound, position, call, partition, scope);
            }
            FrameBound::Preceding(_) => current.saturating_sub(distance),
            FrameBound::Current | FrameBound::Following(_) => current.saturating_add(distance),
        };
        if unit == FrameUnit::Rows || target >= partition.len() {
            self.row = target.min(partition.len());
            return Ok(());
        }
        while self.group < target && self.row < partition.len() {
            (self.group, self.row) = (self.group + 1, partition.group_end(self.row));
        }
        Ok(())
    }

    /// For a RANGE frame with an offset. NULLs are in range of each other and of nothing else.
    fn advance_by_value(
        &mut self,
        bound: &Bound<'_>,
        position: &Position,
        call: &WindowCall,
        partition: &mut Partition,
        scope: &Scope<'_>,
    ) -> Result<(), Error> {
        let [(_, _, descending, nulls_first)] = call.order_by[..] else {
            return Err(Error::internal("a RANGE frame with an offset does not have one sort key"));
        };
        let subtract = matches!(bound.bound, FrameBound::Preceding(_)) != descending;
        let current = partition.key(position.row, call.partition_by.len())?.clone();
        while self.row < partition.len() {
            let key = partition.key(self.row, call.partition_by.len())?;
            let order = if key.is_null() || current.is_null() {
                compare_values(key, &current, descending, nulls_first)
            } else {
                let order = compare_with_bound(key, &current, bound.offset, subtract, scope)?;
                if descending { order.reverse() } else { order }
            };
            if order == Ordering::Greater || (order == Ordering::Equal && !bound.is_end) {
                break;
            }
            self.row += 1;
        }
        Ok(())
    }
}
