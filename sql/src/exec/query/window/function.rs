//! The result of one window call for each row of a partition, in order.

use super::aggregate::FrameAggregate;
use super::frame::{FrameCursor, Offsets};
use super::partition::{Partition, Position};
use crate::error::{Error, SqlState};
use crate::logical::expression::Scope;
use crate::logical::relational::{WindowCall, WindowFunction};
use crate::value::Value;

/// The state of one window call within one partition.
#[derive(Default)]
pub(super) struct CallState {
    frames: FrameCursor,
    aggregate: Option<FrameAggregate>,
    /// For `ntile`: the first row whose argument is not NULL, and that argument. The argument applies to the rest of
    /// the partition, and the buckets start at that row.
    buckets: Option<(usize, usize)>,
}

impl CallState {
    /// Fails with 22014 and 22016 for the arguments of `ntile` and `nth_value`.
    pub(super) fn evaluate(
        &mut self,
        call: &WindowCall,
        offsets: &Offsets,
        position: &Position,
        partition: &mut Partition,
        scope: &Scope<'_>,
    ) -> Result<Value, Error> {
        let count = partition.len();
        let argument = |n: usize, row: usize, rows: &mut Partition| call.arguments[n].eval(scope, rows.row(row)?);
        let ordinal = |index: usize| Ok(Value::Int64(index as i64 + 1));
        let mut frame = |rows: &mut Partition| self.frames.advance(position, call, offsets, rows, scope);
        let source = match &call.function {
            WindowFunction::RowNumber => return ordinal(position.row),
            WindowFunction::Rank => return ordinal(position.peers.start),
            WindowFunction::DenseRank => return ordinal(position.group),
            WindowFunction::PercentRank => {
                return Ok(Value::Float8(position.peers.start as f64 / (count - 1).max(1) as f64));
            }
            WindowFunction::CumeDist => return Ok(Value::Float8(position.peers.end as f64 / count as f64)),
            WindowFunction::Ntile => {
                if self.buckets.is_none() {
                    let (buckets, code) =
                        (argument(0, position.row, partition)?, SqlState::INVALID_ARGUMENT_FOR_NTILE_FUNCTION);
                    self.buckets = positive(&buckets, code, "ntile")?.map(|buckets| (position.row, buckets));
                }
                return Ok(self.buckets.map(|(first, buckets)| bucket(position.row - first, count, buckets)).into());
            }
            WindowFunction::Aggregate(function) => {
                let frame = frame(partition)?;
                let aggregate = self.aggregate.get_or_insert_with(|| FrameAggregate::new(function, call, count));
                return aggregate.over(frame, function, call, partition, scope);
            }
            WindowFunction::Lag | WindowFunction::Lead => {
                let distance =
                    if call.arguments.len() > 1 { argument(1, position.row, partition)?.as_i64() } else { Some(1) };
                let Some(distance) = distance else { return Ok(Value::Null) };
                let distance = if matches!(call.function, WindowFunction::Lag) { -distance } else { distance };
                match usize::try_from(position.row as i64 + distance).ok().filter(|row| *row < count) {
                    None if call.arguments.len() > 2 => return argument(2, position.row, partition),
                    row => row,
                }
            }
            WindowFunction::FirstValue => frame(partition)?.nth(0),
            WindowFunction::LastValue => frame(partition)?.last(),
            WindowFunction::NthValue => {
                let (n, code) =
                    (argument(1, position.row, partition)?, SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION);
                let Some(n) = positive(&n, code, "nth_value")? else { return Ok(Value::Null) };
                frame(partition)?.nth(n - 1)
            }
        };
        source.map_or(Ok(Value::Null), |row| argument(0, row, partition))
    }
}

/// An argument that must be greater than zero; `None` for NULL.
fn positive(argument: &Value, code: SqlState, function: &str) -> Result<Option<usize>, Error> {
    let invalid = || Error::new(code, format!("argument of {function} must be greater than zero"));
    argument.as_i64().map(|n| usize::try_from(n).ok().filter(|n| *n > 0).ok_or_else(invalid)).transpose()
}

/// The bucket of a row, from 1. If the rows do not divide evenly, the first buckets hold one more.
fn bucket(row: usize, rows: usize, buckets: usize) -> i32 {
    let (size, larger) = (rows / buckets, rows % buckets);
    let index = if row < larger * (size + 1) { row / (size + 1) } else { (row - larger) / size };
    index as i32 + 1
}
