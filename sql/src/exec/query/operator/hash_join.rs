//! The hash join. Without keys it compares every pair of rows.
//!
//! If the plan says so, one side is read first, and its keys [filter](crate::physical::join_filter) the scan of the
//! other. If the inner side does not fit in memory, the join becomes a [partitioned join](spilled), which uses no such
//! filter.

mod probe;
mod spilled;

use self::probe::Prober;
use self::spilled::SpilledJoin;
use super::Pulled;
use super::row_table::{RowTable, TableInput};
use crate::error::Error;
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::memory;
use crate::exec::spill::Reservation;
use crate::physical::join_filter::column_of;
use crate::physical::operator::{HashJoin, JoinSide};
use crate::pushdown_plan::KeyFilter;

/// The most bytes of outer rows that are read ahead to build a key filter.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

pub(crate) struct State {
    pub(super) outer: SelectStream,
    inner: Inner,
    prober: Prober,
    reservation: Reservation,
    /// Whether only the first rows are expected to be read.
    may_stop_early: bool,
}

enum Inner {
    /// The inner side has not been read yet. Unless the plan says otherwise, the first outer row reads it.
    Unread,
    Table(RowTable),
    Spilled(Box<SpilledJoin>),
    /// The join has no further rows.
    Done,
}

impl State {
    pub(super) fn new(outer: SelectStream, hint: Option<u64>) -> State {
        let (prober, reservation) = (Prober::default(), Reservation::for_hash_table());
        State { outer, inner: Inner::Unread, prober, reservation, may_stop_early: hint.is_some() }
    }

    pub(super) async fn next(
        &mut self,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        match (&self.inner, plan.filtered) {
            (Inner::Unread, _) if plan.builds_first => Box::pin(self.build_first(plan, frame, reader)).await?,
            (Inner::Unread, Some(JoinSide::Inner)) => Box::pin(self.filter_inner(plan, frame, reader)).await?,
            _ => {}
        }
        if matches!(self.inner, Inner::Unread | Inner::Table(_)) && self.prober.needs_rows() {
            match self.outer.pull(&plan.outer, frame, reader, demand).await? {
                Some(rows) => self.prober.feed(rows),
                None if plan.join_type.keeps_inner() => self.prober.end_outer(),
                None => self.inner = Inner::Done,
            }
        }
        if matches!(self.inner, Inner::Unread) {
            let inner = SelectStream::start(&plan.inner, frame, None)?;
            Box::pin(self.build(inner, plan, frame, reader)).await?;
        }
        let pulled = match &mut self.inner {
            Inner::Table(table) if !self.prober.is_done(plan, table) => {
                let (rows, is_interrupted) = self.prober.next_rows(plan, table, frame, reader).await?;
                if is_interrupted {
                    crate::cancel::yield_now().await;
                }
                Some(rows)
            }
            Inner::Spilled(join) => Box::pin(join.next(plan, &mut self.outer, frame, reader, demand)).await?,
            _ => None,
        };
        if pulled.is_none() {
            (self.inner, self.reservation) = (Inner::Done, Reservation::for_hash_table());
        }
        Ok(pulled)
    }

    /// Reads the inner side into a hash table, or else into partitions.
    async fn build(
        &mut self,
        mut inner: SelectStream,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<(), Error> {
        let mut input = TableInput::new(&plan.inner_keys);
        if input.read(&mut inner, &plan.inner, &mut self.reservation, frame, reader).await? {
            self.inner = Inner::Table(RowTable::new(input.rows, &plan.inner_keys, &frame.scope())?);
            return Ok(());
        }
        self.reservation = Reservation::for_hash_table();
        let mut join = SpilledJoin::new(input, inner, self.may_stop_early, plan, frame, reader).await?;
        join.add_outer(std::mem::take(&mut self.prober).into_pending(), plan, frame)?;
        self.inner = Inner::Spilled(Box::new(join));
        Ok(())
    }

    /// Builds the hash table before any outer row is read. Its keys may filter the outer side.
    async fn build_first(&mut self, plan: &HashJoin, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Result<(), Error> {
        self.build(SelectStream::start(&plan.inner, frame, None)?, plan, frame, reader).await?;
        let Inner::Table(table) = &self.inner else { return Ok(()) };
        if table.rows.is_empty() {
            self.inner = Inner::Done;
            return Ok(());
        }
        for (number, key) in plan.outer_keys.iter().enumerate().filter(|_| plan.filtered.is_some()) {
            if let Some((ordinal, filter)) =
                column_of(key).and_then(|column| Some((column, KeyFilter::new(table.key_column(number))?)))
            {
                self.outer.add_key_filter(&plan.outer, frame, ordinal, &filter)?;
            }
        }
        Ok(())
    }

    /// Reads the outer rows ahead, and builds the hash table. If all outer rows fit in memory, their keys filter the
    /// scan of the inner side.
    async fn filter_inner(&mut self, plan: &HashJoin, frame: &Frame<'_>, reader: &mut Reader<'_>) -> Result<(), Error> {
        let (mut rows, mut held, mut is_complete) = (Vec::new(), 0, false);
        while !is_complete && held <= frame.spill_threshold().min(READ_AHEAD_BYTES_MAX) {
            let batch = self.outer.pull(&plan.outer, frame, reader, usize::MAX).await?;
            is_complete = batch.is_none();
            held += batch.as_deref().map_or(0, memory);
            rows.extend(batch.into_iter().flatten());
            quorate_budget::check()?;
        }
        if rows.is_empty() {
            self.inner = Inner::Done;
            return Ok(());
        }
        let mut inner = SelectStream::start(&plan.inner, frame, None)?;
        for (outer_key, inner_key) in plan.outer_keys.iter().zip(&plan.inner_keys).filter(|_| is_complete) {
            if let (Some(from), Some(to)) = (column_of(outer_key), column_of(inner_key))
                && let Some(filter) = KeyFilter::new(rows.iter().map(|row| &row[from]))
            {
                inner.add_key_filter(&plan.inner, frame, to, &filter)?;
            }
        }
        self.prober.feed(rows);
        self.build(inner, plan, frame, reader).await
    }
}
