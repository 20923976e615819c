//! Window functions over rows in memory.
//!
//! Calls with the same PARTITION BY and ORDER BY share one sort. Sorts are stable and run in PostgreSQL's order, so the
//! rows come out as they do there. An argument is evaluated only for the rows whose value a function needs.

mod aggregate;
mod frame;
mod range;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::ops::Range;

use self::aggregate::FrameAggregate;
use self::frame::{FrameCursor, FrameRows, Offsets};
use super::select::compare_values;
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::plan::expression::Scope;
use crate::plan::level::WindowCall;
use crate::plan::relational::WindowFunction;
use crate::value::{Row, Value};

/// Appends one column for each call to every row, and returns the rows sorted by the last window evaluated.
///
/// The expressions of the calls must contain neither subqueries nor references to outer rows.
///
/// # Errors
/// 22004 and 22013 for a NULL or negative frame offset, 22014 and 22016 for the arguments of `ntile` and `nth_value`,
/// the errors of expressions and aggregates, 53200 and 57014.
pub fn compute(calls: &[WindowCall], rows: Vec<Row>, scope: &Scope<'_>) -> Result<Vec<Row>, Error> {
    let offsets = calls.iter().map(|call| Offsets::evaluate(&call.frame, scope)).collect::<Result<Vec<_>, _>>()?;
    let Some(width) = rows.first().map(Vec::len) else { return Ok(rows) };
    let mut rows: Vec<KeyedRow> = rows.into_iter().map(|row| KeyedRow { keys: Vec::new(), row }).collect();
    for KeyedRow { row, .. } in &mut rows {
        row.reserve_exact(calls.len());
        row.resize(width + calls.len(), Value::Null);
    }
    for group in WindowCall::group_by_window(calls) {
        let window = &calls[group[0]];
        sort(&mut rows, window, scope)?;
        let partition_keys = window.partition_by.len();
        for rows in rows.chunk_by_mut(|a, b| a.keys[..partition_keys] == b.keys[..partition_keys]) {
            let peers = peer_groups(rows);
            for &n in &group {
                let results = Partition { rows, peers: &peers }.evaluate(&calls[n], &offsets[n], scope)?;
                rows.iter_mut().zip(results).for_each(|(keyed, result)| keyed.row[width + n] = result);
            }
        }
    }
    Ok(rows.into_iter().map(|keyed| keyed.row).collect())
}

/// A row with the values of the current window's PARTITION BY and ORDER BY keys, in that order.
struct KeyedRow {
    keys: Row,
    row: Row,
}

fn sort(rows: &mut [KeyedRow], window: &WindowCall, scope: &Scope<'_>) -> Result<(), Error> {
    let partition_by = window.partition_by.iter().map(|(expr, _)| (expr, false, false));
    let order_by = window.order_by.iter().map(|(expr, _, descending, nulls_first)| (expr, *descending, *nulls_first));
    let sort_keys: Vec<_> = partition_by.chain(order_by).collect();
    for KeyedRow { keys, row } in rows.iter_mut() {
        check_limits()?;
        *keys = sort_keys.iter().map(|(expr, ..)| expr.eval(scope, row)).collect::<Result<_, _>>()?;
    }
    rows.sort_by(|a, b| {
        (a.keys.iter().zip(&b.keys).zip(&sort_keys))
            .map(|((a, b), (_, descending, nulls_first))| compare_values(a, b, *descending, *nulls_first))
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    });
    Ok(())
}

/// The runs of rows with equal keys.
fn peer_groups(rows: &[KeyedRow]) -> Vec<Range<usize>> {
    let mut end = 0;
    let range = |peers: &[KeyedRow]| {
        end += peers.len();
        end - peers.len()..end
    };
    rows.chunk_by(|a, b| a.keys == b.keys).map(range).collect()
}

/// Fails if the statement was canceled or is out of memory.
fn check_limits() -> Result<(), Error> {
    quorate_budget::check()?;
    check_interrupt()
}

/// The sorted rows of one partition; never empty.
#[derive(Clone, Copy)]
struct Partition<'a> {
    rows: &'a [KeyedRow],
    peers: &'a [Range<usize>],
}

/// The current row and its peer group, as indexes into a [`Partition`].
#[derive(Clone, Copy)]
struct Position {
    row: usize,
    group: usize,
}

impl Partition<'_> {
    /// The result of a call for each row.
    fn evaluate(self, call: &WindowCall, offsets: &Offsets, scope: &Scope<'_>) -> Result<Vec<Value>, Error> {
        let count = self.rows.len();
        let argument = |n: usize, row: usize| call.arguments[n].eval(scope, &self.rows[row].row);
        let value_at = |row: Option<usize>| row.map_or(Ok(Value::Null), |row| argument(0, row));
        let ordinal = |index: usize| Ok(Value::Int64(index as i64 + 1));
        let mut frames = FrameCursor::new(self, call, offsets, scope);
        match &call.function {
            WindowFunction::RowNumber => self.map(|at| ordinal(at.row)),
            WindowFunction::Rank => self.map(|at| ordinal(self.peers[at.group].start)),
            WindowFunction::DenseRank => self.map(|at| ordinal(at.group)),
            WindowFunction::PercentRank => {
                self.map(|at| Ok(Value::Float8(self.peers[at.group].start as f64 / (count - 1).max(1) as f64)))
            }
            WindowFunction::CumeDist => {
                self.map(|at| Ok(Value::Float8(self.peers[at.group].end as f64 / count as f64)))
            }
            WindowFunction::Ntile => {
                // The first argument that is not NULL holds for the rest of the partition, and counting starts there.
                let mut first = None;
                self.map(|at| {
                    if first.is_none() {
                        let code = SqlState::INVALID_ARGUMENT_FOR_NTILE_FUNCTION;
                        first = positive(&argument(0, at.row)?, code, "ntile")?.map(|buckets| (at.row, buckets));
                    }
                    Ok(first.map(|(row, buckets)| bucket(at.row - row, count, buckets)).into())
                })
            }
            WindowFunction::Lag | WindowFunction::Lead => self.map(|at| {
                let distance = if call.arguments.len() > 1 { argument(1, at.row)?.as_i64() } else { Some(1) };
                let Some(distance) = distance else { return Ok(Value::Null) };
                let distance = if matches!(call.function, WindowFunction::Lag) { -distance } else { distance };
                match usize::try_from(at.row as i64 + distance).ok().filter(|row| *row < count) {
                    None if call.arguments.len() > 2 => argument(2, at.row),
                    row => value_at(row),
                }
            }),
            WindowFunction::FirstValue => self.map(|at| value_at(frames.advance(at)?.nth(0))),
            WindowFunction::LastValue => self.map(|at| value_at(frames.advance(at)?.last())),
            WindowFunction::NthValue => self.map(|at| {
                let code = SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE_FUNCTION;
                let Some(n) = positive(&argument(1, at.row)?, code, "nth_value")? else { return Ok(Value::Null) };
                value_at(frames.advance(at)?.nth(n - 1))
            }),
            WindowFunction::Aggregate(function) => {
                let mut aggregate = FrameAggregate::new(function, call, self.rows, scope);
                let mut previous: Option<(FrameRows, Value)> = None;
                self.map(|at| {
                    let frame = frames.advance(at)?;
                    let value = match previous.take() {
                        Some((known, value)) if known == frame => value,
                        _ => aggregate.over(&frame)?,
                    };
                    previous = Some((frame, value.clone()));
                    Ok(value)
                })
            }
        }
    }

    fn map(self, mut result: impl FnMut(Position) -> Result<Value, Error>) -> Result<Vec<Value>, Error> {
        let mut results = Vec::with_capacity(self.rows.len());
        for (group, peers) in self.peers.iter().enumerate() {
            for row in peers.clone() {
                check_limits()?;
                results.push(result(Position { row, group })?);
            }
        }
        Ok(results)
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
