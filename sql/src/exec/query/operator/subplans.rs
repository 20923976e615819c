//! Evaluates expressions that contain subqueries, for a batch of rows at a time.
//!
//! CASE, COALESCE, AND and OR narrow the selection of rows from one operand to the next, so a subquery runs only for
//! the rows that reach it, and for all of those together.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::Pulled;
use super::correlated::{BatchSize, Probe, Probes, arguments_of};
use super::members::Members;
use crate::error::{Error, SqlState};
use crate::exec::query::{Frame, Reader, SelectStream, evaluate};
use crate::exec::rows::memory;
use crate::physical::operator::{Subplan, SubplanExpr, SubplanKind, Subplans};
use crate::value::{Array, Row, Value, row_memory};

/// Results are cached for later batches until they take this many bytes.
const CACHE_BYTES_MAX: usize = 1 << 20;

pub(crate) struct State {
    input: SelectStream,
    size: BatchSize,
    pending: std::vec::IntoIter<Row>,
    cache: Cache,
}

/// The results of earlier runs, by subplan and arguments.
#[derive(Default)]
struct Cache {
    results: HashMap<(usize, Row), Outcome, RandomState>,
    bytes: usize,
}

/// The result of one run of a subplan.
#[derive(Clone)]
enum Outcome {
    Value(Value),
    Members(Arc<Members>),
}

impl State {
    pub(super) fn new(input: SelectStream, hint: Option<u64>) -> State {
        State { input, size: BatchSize::new(hint), pending: Vec::new().into_iter(), cache: Cache::default() }
    }

    pub(super) async fn next(
        &mut self,
        plan: &Subplans,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        let size = if plan.is_sequential { 1 } else { self.size.get(plan.is_lazy, demand) };
        if self.pending.len() == 0 {
            let demand = if plan.is_lazy { size } else { usize::MAX };
            let Some(rows) = self.input.pull(&plan.input, frame, reader, demand).await? else { return Ok(None) };
            self.pending = rows.into_iter();
        }
        let mut rows: Vec<Row> = self.pending.by_ref().take(size).collect();
        if plan.values.iter().all(|value| matches!(value, SubplanExpr::Plain(_))) {
            self.size.adjust(append_plain(&plan.values, &mut rows, frame, reader).await?);
            if rows.len() == size {
                crate::cancel::yield_now().await;
            }
            return Ok(Some(rows));
        }
        let all: Vec<usize> = (0..rows.len()).collect();
        let mut evaluator = Evaluator { rows: &mut rows, cache: &mut self.cache, frame, bytes: 0 };
        let mut columns = Vec::with_capacity(plan.values.len());
        for value in &plan.values {
            columns.push(evaluator.values(value, &all, reader).await?);
        }
        self.size.adjust(evaluator.bytes);
        for column in columns {
            rows.iter_mut().zip(column).for_each(|(row, value)| row.push(value));
        }
        crate::cancel::yield_now().await;
        Ok(Some(rows))
    }
}

/// Evaluates `values`, which have no subqueries, row by row as a select list would, and appends the results to each
/// row. Returns their size in bytes.
async fn append_plain(
    values: &[SubplanExpr],
    rows: &mut [Row],
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<usize, Error> {
    let mut bytes = 0;
    for row in rows {
        for computed in values {
            let SubplanExpr::Plain(expr) = computed else { return Err(Error::internal("a value has a subquery")) };
            let value = evaluate::value(expr, row, frame, reader).await?;
            bytes += value.memory();
            row.push(value);
        }
    }
    Ok(bytes)
}

/// Evaluates expressions for a single row.
pub(crate) async fn evaluate_for_row(
    values: &[SubplanExpr],
    row: &Row,
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<Row, Error> {
    let (mut rows, mut cache, mut results) = ([row.clone()], Cache::default(), Vec::with_capacity(values.len()));
    let mut evaluator = Evaluator { rows: &mut rows, cache: &mut cache, frame, bytes: 0 };
    for value in values {
        results.extend(evaluator.values(value, &[0], reader).await?);
    }
    Ok(results)
}

struct Evaluator<'e> {
    rows: &'e mut [Row],
    cache: &'e mut Cache,
    frame: &'e Frame<'e>,
    /// The size of the subplans' results.
    bytes: usize,
}

impl Evaluator<'_> {
    /// The value of `computed` for each of the `selected` rows.
    fn values<'a, 'r: 'a>(
        &'a mut self,
        computed: &'a SubplanExpr,
        selected: &'a [usize],
        reader: &'a mut Reader<'r>,
    ) -> BoxFuture<'a, Result<Vec<Value>, Error>> {
        async move {
            let scope = self.frame.scope();
            match computed {
                _ if selected.is_empty() => Ok(Vec::new()),
                SubplanExpr::Plain(expr) if expr.must_await() => {
                    let mut values = Vec::with_capacity(selected.len());
                    for row in selected {
                        values.push(evaluate::value(expr, &self.rows[*row], self.frame, reader).await?);
                    }
                    self.bytes += memory(std::slice::from_ref(&values));
                    Ok(values)
                }
                SubplanExpr::Plain(expr) => selected.iter().map(|row| expr.eval(&scope, &self.rows[*row])).collect(),
                SubplanExpr::Subplan(subplan) => self.subplan(subplan, selected, reader).await,
                SubplanExpr::Over { inputs, expr } => {
                    let (inputs, mut values) =
                        (self.tuples(inputs.iter().collect(), selected, reader).await?, Vec::new());
                    let has_calls = expr.must_await();
                    for (row, inputs) in selected.iter().zip(inputs) {
                        let row = &mut self.rows[*row];
                        let width = row.len();
                        row.extend(inputs);
                        values.push(if has_calls {
                            evaluate::value(expr, row, self.frame, reader).await?
                        } else {
                            expr.eval(&scope, row)?
                        });
                        row.truncate(width);
                    }
                    Ok(values)
                }
                SubplanExpr::Let { input, value } => {
                    let inputs = self.values(input, selected, reader).await?;
                    selected.iter().zip(inputs).for_each(|(row, input)| self.rows[*row].push(input));
                    let values = self.values(value, selected, reader).await;
                    selected.iter().for_each(|row| drop(self.rows[*row].pop()));
                    values
                }
                SubplanExpr::And(parts) => self.fold(parts, Some(true), selected, reader).await,
                SubplanExpr::Or(parts) => self.fold(parts, Some(false), selected, reader).await,
                SubplanExpr::Coalesce(parts) => self.fold(parts, None, selected, reader).await,
                SubplanExpr::Case { branches, otherwise } => {
                    let mut results = vec![Value::Null; selected.len()];
                    let mut undecided: Vec<usize> = (0..selected.len()).collect();
                    for (when, then) in branches {
                        let holds = self.values(when, &pick(selected, &undecided), reader).await?;
                        let mut holds = holds.into_iter();
                        let chosen: Vec<usize> =
                            undecided.extract_if(.., |_| holds.next() == Some(Value::Bool(true))).collect();
                        let values = self.values(then, &pick(selected, &chosen), reader).await?;
                        chosen.into_iter().zip(values).for_each(|(index, value)| results[index] = value);
                    }
                    let values = self.values(otherwise, &pick(selected, &undecided), reader).await?;
                    undecided.into_iter().zip(values).for_each(|(index, value)| results[index] = value);
                    Ok(results)
                }
            }
        }
        .boxed()
    }

    /// Evaluates AND, OR or COALESCE, for which `neutral` is true, false or NULL respectively. The first operand that
    /// is neither `neutral` nor NULL decides the result.
    async fn fold(
        &mut self,
        parts: &[SubplanExpr],
        neutral: Option<bool>,
        selected: &[usize],
        reader: &mut Reader<'_>,
    ) -> Result<Vec<Value>, Error> {
        let neutral = Value::from(neutral);
        let mut results = vec![neutral.clone(); selected.len()];
        let mut undecided: Vec<usize> = (0..selected.len()).collect();
        for part in parts {
            let mut values = self.values(part, &pick(selected, &undecided), reader).await?.into_iter();
            undecided.retain(|index| {
                let Some(value) = values.next().filter(|value| *value != neutral) else { return true };
                results[*index] = value;
                results[*index].is_null()
            });
        }
        Ok(results)
    }

    /// The values of all `parts`, by selected row.
    async fn tuples(
        &mut self,
        parts: Vec<&SubplanExpr>,
        selected: &[usize],
        reader: &mut Reader<'_>,
    ) -> Result<Vec<Row>, Error> {
        let mut tuples = vec![Row::new(); selected.len()];
        for part in parts {
            let values = self.values(part, selected, reader).await?;
            tuples.iter_mut().zip(values).for_each(|(tuple, value)| tuple.push(value));
        }
        Ok(tuples)
    }

    async fn subplan(
        &mut self,
        subplan: &Subplan,
        selected: &[usize],
        reader: &mut Reader<'_>,
    ) -> Result<Vec<Value>, Error> {
        let (query, frame) = (&subplan.query, self.frame);
        let (operands, wanted) = match &subplan.kind {
            SubplanKind::In(operands) => (&operands[..], None),
            SubplanKind::Exists => (&[][..], Some(1)),
            SubplanKind::Scalar => (&[][..], Some(2)),
            SubplanKind::Array(_) => (&[][..], None),
        };
        let tuples = self.tuples(operands.iter().map(|(operand, _)| operand).collect(), selected, reader).await?;
        let store_results = |outcome: &Outcome, indexes: &[usize], results: &mut [Value]| match outcome {
            Outcome::Value(value) => {
                indexes.iter().for_each(|index| results[*index] = value.clone());
                Ok(())
            }
            Outcome::Members(members) => members.evaluate_in(&tuples, indexes, results, operands, frame),
        };
        let (mut results, mut missing) = (vec![Value::Null; selected.len()], Vec::new());
        // All rows share the result of an uncorrelated subquery. They are tested together, so that a spilled result is
        // read only once.
        let step = if query.arguments.is_empty() { selected.len() } else { 1 };
        for indexes in Vec::from_iter(0..selected.len()).chunks(step) {
            let may_be_cached = query.is_repeatable && !self.cache.results.is_empty();
            let key = || (subplan.id, arguments_of(query, &self.rows[selected[indexes[0]]]));
            match may_be_cached.then(|| self.cache.results.get(&key())).flatten() {
                Some(outcome) => store_results(outcome, indexes, &mut results)?,
                None => missing.extend_from_slice(indexes),
            }
        }
        let outer: Vec<&[Value]> = missing.iter().map(|index| &self.rows[selected[*index]][..]).collect();
        let probes = Probes::start(query, &outer, wanted, frame, reader).await?;
        self.bytes += probes.bytes();
        let mut probe_rows = vec![Vec::new(); probes.probes.len()];
        missing.into_iter().zip(probes.probe_indexes).for_each(|(index, probe)| probe_rows[probe].push(index));
        for (probe, probe_rows) in probes.probes.into_iter().zip(probe_rows) {
            let (outcome, bytes) = outcome(probe, subplan, frame, reader).await?;
            store_results(&outcome, &probe_rows, &mut results)?;
            if query.is_repeatable && (query.arguments.is_empty() || self.cache.bytes + bytes < CACHE_BYTES_MAX) {
                let arguments = arguments_of(query, &self.rows[selected[probe_rows[0]]]);
                self.cache.bytes += if arguments.is_empty() { 0 } else { bytes + row_memory(&arguments) };
                self.cache.results.insert((subplan.id, arguments), outcome);
            }
        }
        Ok(results)
    }
}

/// Reads a subplan's run to its end. Returns the result and its size in bytes.
async fn outcome(
    mut probe: Probe,
    subplan: &Subplan,
    frame: &Frame<'_>,
    reader: &mut Reader<'_>,
) -> Result<(Outcome, usize), Error> {
    if let SubplanKind::In(operands) = &subplan.kind {
        let members = Members::read(probe, &subplan.query, operands, frame, reader).await?;
        let bytes = members.bytes;
        return Ok((Outcome::Members(Arc::new(members)), bytes));
    }
    let mut rows = std::mem::take(&mut probe.rows);
    let mut bytes = memory(&rows);
    while let Some(more) = probe.more(&subplan.query, frame, reader).await? {
        bytes += memory(&more);
        quorate_budget::check()?;
        rows.extend(more);
    }
    let value = match &subplan.kind {
        SubplanKind::Exists => Value::Bool(!rows.is_empty()),
        SubplanKind::Array(element) => Value::Array(Arc::new(Array::new(
            element.clone(),
            rows.into_iter().filter_map(|mut row| row.pop()).collect(),
        ))),
        _ if rows.len() > 1 => {
            let message = "more than one row returned by a subquery used as an expression";
            return Err(Error::new(SqlState::CARDINALITY_VIOLATION, message));
        }
        _ => rows.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Null),
    };
    Ok((Outcome::Value(value), bytes))
}

fn pick(selected: &[usize], indexes: &[usize]) -> Vec<usize> {
    indexes.iter().map(|index| selected[*index]).collect()
}
