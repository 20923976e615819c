//! The hash join. Without keys it compares every pair of rows.
//!
//! If the plan says so, one side is read first, and its keys [filter](crate::plan::join_filter) the scan of the other.

use super::row_table::RowTable;
use super::{Output, Pulled, read_all, read_rest};
use crate::error::Error;
use crate::exec::key_index::PREFETCH_ROWS;
use crate::exec::reader::Reader;
use crate::exec::{Frame, SelectStream, memory};
use crate::plan::expression::Expr;
use crate::plan::join_filter::column_of;
use crate::plan::operator::{HashJoin, JoinSide, JoinType};
use crate::program::KeyFilter;
use crate::value::{Row, Value};

/// A call compares at most this many pairs, so that a join with few results still sees interrupts.
const PAIRS_MAX: usize = 1 << 16;
/// The outer rows that are read ahead for a key filter, at most.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

pub(in crate::exec) struct State {
    pub(super) outer: SelectStream,
    /// Without a key filter, it is built when the first outer row needs it.
    table: Option<RowTable>,
    /// For right and full joins: whether each inner row has had a match.
    matched: Vec<bool>,
    pending: std::vec::IntoIter<Row>,
    /// The number of pending rows whose matches are prefetched.
    prefetched: usize,
    current: Option<Probe>,
    /// The key of the current outer row.
    key: Vec<Value>,
    /// After the last outer row: the next inner row to return if it has had no match.
    unmatched: Option<usize>,
}

/// An outer row whose matches are being returned.
struct Probe {
    row: Row,
    candidate: Option<usize>,
    has_matched: bool,
}

impl State {
    pub(super) fn new(outer: SelectStream) -> State {
        let (matched, pending, key) = (Vec::new(), Vec::new().into_iter(), Vec::new());
        State { outer, table: None, matched, pending, prefetched: 0, current: None, key, unmatched: None }
    }

    pub(super) async fn next(
        &mut self,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        let keeps_inner = matches!(plan.join_type, JoinType::Right | JoinType::Full);
        if let (None, Some(side)) = (&self.table, plan.filtered) {
            self.table = match side {
                JoinSide::Outer => Box::pin(self.filter_outer(plan, frame, reader)).await?,
                JoinSide::Inner => Box::pin(self.filter_inner(plan, frame, reader)).await?,
            };
            if self.table.is_none() {
                return Ok(None);
            }
        }
        if self.unmatched.is_none() && self.current.is_none() && self.pending.len() == 0 {
            match self.outer.pull(&plan.outer, frame, reader, demand).await? {
                Some(rows) => self.pending = rows.into_iter(),
                None if keeps_inner => self.unmatched = Some(0),
                None => return Ok(None),
            }
        }
        let table = match self.table.take() {
            Some(table) => table,
            None => RowTable::new(read_all(&plan.inner, frame, reader).await?, &plan.inner_keys, &frame.scope())?,
        };
        self.matched.resize(if keeps_inner { table.rows.len() } else { 0 }, false);
        let needs_match = matches!(plan.join_type, JoinType::Inner | JoinType::Semi | JoinType::Right);
        let is_done = self.unmatched == Some(table.rows.len()) || (table.rows.is_empty() && needs_match);
        let mut output = Output::default();
        let is_interrupted = !is_done && self.fill(plan, &table, frame, &mut output)?;
        self.table = Some(table);
        if is_interrupted {
            crate::cancel::yield_now().await;
        }
        Ok((!is_done).then_some(output.rows))
    }

    /// Builds the hash table, and filters the outer side by its keys. `None` if the join has no rows.
    async fn filter_outer(
        &mut self,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Option<RowTable>, Error> {
        let table = RowTable::new(read_all(&plan.inner, frame, reader).await?, &plan.inner_keys, &frame.scope())?;
        for (number, key) in plan.outer_keys.iter().enumerate() {
            if let Some((place, filter)) = column_of(key).and_then(|at| Some((at, KeyFilter::new(table.key(number))?)))
            {
                self.outer.add_key_filter(&plan.outer, frame, place, &filter)?;
            }
        }
        Ok((!table.rows.is_empty()).then_some(table))
    }

    /// Reads the outer rows ahead, and builds the hash table. If they all fit in memory, it gets only the inner rows
    /// with their keys. `None` if the join has no rows.
    async fn filter_inner(
        &mut self,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<Option<RowTable>, Error> {
        let (mut rows, mut held, mut is_complete) = (Vec::new(), 0, false);
        while !is_complete && held <= frame.work_memory.min(READ_AHEAD_BYTES_MAX) {
            let batch = self.outer.pull(&plan.outer, frame, reader, usize::MAX).await?;
            is_complete = batch.is_none();
            held += batch.as_deref().map_or(0, memory);
            rows.extend(batch.into_iter().flatten());
            quorate_budget::check()?;
        }
        if rows.is_empty() {
            return Ok(None);
        }
        let mut inner = SelectStream::start(&plan.inner, frame, None)?;
        for (outer_key, inner_key) in plan.outer_keys.iter().zip(&plan.inner_keys).filter(|_| is_complete) {
            if let (Some(from), Some(to)) = (column_of(outer_key), column_of(inner_key))
                && let Some(filter) = KeyFilter::new(rows.iter().map(|row| &row[from]))
            {
                inner.add_key_filter(&plan.inner, frame, to, &filter)?;
            }
        }
        self.pending = rows.into_iter();
        let inner = read_rest(inner, &plan.inner, frame, reader).await?;
        RowTable::new(inner, &plan.inner_keys, &frame.scope()).map(Some)
    }

    /// Joins the pending rows, and returns whether it stopped before their end.
    fn fill(
        &mut self,
        plan: &HashJoin,
        table: &RowTable,
        frame: &Frame<'_>,
        output: &mut Output,
    ) -> Result<bool, Error> {
        let (scope, outer_width) = (frame.scope(), plan.outer.columns.len());
        for _ in 0..PAIRS_MAX {
            if output.is_full() {
                break;
            }
            if let Some(place) = &mut self.unmatched {
                let Some(row) = table.rows.get(*place) else { return Ok(false) };
                if !self.matched[*place] {
                    output.push(std::iter::repeat_n(Value::Null, outer_width).chain(row.iter().cloned()).collect());
                }
                *place += 1;
                continue;
            }
            let Some(probe) = &mut self.current else {
                if self.prefetched == 0 {
                    self.prefetched = self.pending.len().min(PREFETCH_ROWS);
                    table.prefetch(&self.pending.as_slice()[..self.prefetched], &plan.outer_keys);
                }
                let Some(row) = self.pending.next() else { return Ok(false) };
                self.prefetched -= 1;
                Expr::eval_all(&plan.outer_keys, &scope, &row, &mut self.key)?;
                self.current = Some(Probe { row, candidate: table.find(&self.key), has_matched: false });
                continue;
            };
            let Some(place) = probe.candidate else {
                let is_returned = match plan.join_type {
                    JoinType::Semi => probe.has_matched,
                    JoinType::Anti => !probe.has_matched,
                    JoinType::Left | JoinType::Full => {
                        probe.row.resize(outer_width + plan.inner.columns.len(), Value::Null);
                        !probe.has_matched
                    }
                    JoinType::Inner | JoinType::Right => false,
                };
                if is_returned {
                    output.push(std::mem::take(&mut probe.row));
                }
                self.current = None;
                continue;
            };
            probe.candidate = table.find_after(place, &self.key);
            probe.row.extend_from_slice(&table.rows[place]);
            if plan.condition.as_ref().map_or(Ok(true), |condition| condition.holds(&scope, &probe.row))? {
                probe.has_matched = true;
                self.matched.get_mut(place).into_iter().for_each(|matched| *matched = true);
                match (plan.join_type, probe.candidate) {
                    (JoinType::Semi | JoinType::Anti, _) => probe.candidate = None,
                    (_, Some(_)) => output.push(probe.row.clone()),
                    (_, None) => {
                        output.push(std::mem::take(&mut probe.row));
                        self.current = None;
                        continue;
                    }
                }
            }
            probe.row.truncate(outer_width);
        }
        Ok(true)
    }
}
