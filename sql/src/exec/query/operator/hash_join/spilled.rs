//! A hash join whose inner side does not fit in memory: a Grace hash join.
//!
//! Both sides are partitioned by their keys, and each pair of partitions is joined by itself. If an inner partition is
//! still too large, the pair is split again, or the partition is joined a chunk at a time with all its outer rows.
//! Splitting cannot help with a single frequent key or a join without keys, so those need chunks.
//!
//! If the consumer might stop early, the join processes the outer rows in *rounds* of growing size. If the plan relies
//! on the order of the outer rows, the rows are numbered, and the results of each round are sorted by that number.

use std::sync::Arc;

use super::probe::{MatchHistory, Prober};
use crate::error::Error;
use crate::exec::query::operator::Pulled;
use crate::exec::query::operator::row_table::{RowTable, TableInput};
use crate::exec::query::{Frame, Reader, SelectStream};
use crate::exec::rows::BATCH_ROWS;
use crate::exec::spill::{Partitions, Reservation, SortedRows, Sorter, Spool};
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::physical::operator::{HashJoin, JoinType};
use crate::value::{Row, Value};

/// The factor by which rounds grow. Each round may read the whole inner side, so there must be few.
const ROUND_GROWTH: usize = 16;

pub(super) struct SpilledJoin {
    inner: Vec<Arc<Spool>>,
    /// The outer rows of the next round.
    outer: Partitions,
    outer_rows: usize,
    /// The next round begins once `outer_rows` reaches this number; `None` after the last round has begun.
    round_threshold: Option<usize>,
    pairs: Vec<Pair>,
    current: Option<PairJoin>,
    reservation: Reservation,
    unsorted: Option<Sorter>,
    sorted: SortedRows,
}

struct Pair {
    inner: Arc<Spool>,
    outer: Spool,
    /// The partitioning depth for splitting this pair again; `None` if the last split made neither side much smaller.
    split_depth: Option<u32>,
}

/// The join of a pair's outer rows with one chunk of its inner rows.
struct PairJoin {
    pair: Pair,
    table: RowTable,
    /// Positions in the pair's spools: the end of the inner chunk, and the end of the outer rows read so far.
    inner_end: usize,
    outer_end: usize,
    prober: Prober,
}

/// Adds each row to the partition of its key. A row whose key has a NULL has no match, so it is dropped unless
/// `keeps_unmatched`.
fn partition(
    rows: Vec<Row>,
    keys: &[Expr],
    keeps_unmatched: bool,
    partitions: &mut Partitions,
    frame: &Frame<'_>,
) -> Result<(), Error> {
    let (scope, mut key) = (frame.scope(), Row::new());
    for row in rows {
        Expr::eval_all(keys, &scope, &row, &mut key)?;
        if keeps_unmatched || !key.iter().any(Value::is_null) {
            partitions.push(partitions.number_of(&key), row)?;
        }
    }
    Ok(())
}

fn split(spool: &Spool, keys: &[Expr], mut partitions: Partitions, frame: &Frame<'_>) -> Result<Vec<Spool>, Error> {
    let mut position = 0;
    while position < spool.len() {
        let rows = spool.read(position)?.into_owned();
        position += rows.len();
        partition(rows, keys, true, &mut partitions, frame)?;
    }
    partitions.finish()
}

/// The inner rows from `start` on that fit in memory; at least one, if there is any.
fn load_chunk(
    inner: &Spool,
    start: usize,
    reservation: &mut Reservation,
    plan: &HashJoin,
    frame: &Frame<'_>,
) -> Result<TableInput, Error> {
    let mut input = TableInput::new(&plan.inner_keys);
    while start + input.rows.len() < inner.len() {
        if !input.add(inner.read(start + input.rows.len())?.into_owned(), reservation, frame)? {
            break;
        }
    }
    Ok(input)
}

impl SpilledJoin {
    /// Partitions the inner side: the rows that were `read` into memory, and the `rest`.
    pub(super) async fn new(
        read: TableInput,
        mut rest: SelectStream,
        may_stop_early: bool,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<SpilledJoin, Error> {
        let (keys, keeps_inner) = (&plan.inner_keys, plan.join_type.keeps_inner());
        assert!(!(plan.keeps_order && keeps_inner), "unmatched inner rows have no place in the order");
        let count = if keys.is_empty() { 1 } else { Partitions::count_for(read.held) };
        let (mut inner, mut next) = (Partitions::new(count, 0, frame), Some(read.rows));
        while let Some(rows) = next {
            partition(rows, keys, keeps_inner, &mut inner, frame)?;
            crate::cancel::yield_now().await;
            next = rest.pull(&plan.inner, frame, reader, usize::MAX).await?;
        }
        // A join that returns unmatched inner rows cannot use rounds: it knows those rows only after the last outer
        // row.
        let has_rounds = !keeps_inner && (may_stop_early || plan.keeps_order || keys.is_empty());
        Ok(SpilledJoin {
            inner: inner.finish()?.into_iter().map(Arc::new).collect(),
            outer: Partitions::new(count, 0, frame),
            outer_rows: 0,
            round_threshold: Some(if has_rounds { BATCH_ROWS } else { usize::MAX }),
            pairs: Vec::new(),
            current: None,
            reservation: Reservation::for_hash_table(),
            unsorted: None,
            sorted: SortedRows::of(Vec::new()),
        })
    }

    pub(super) fn add_outer(&mut self, mut rows: Vec<Row>, plan: &HashJoin, frame: &Frame<'_>) -> Result<(), Error> {
        if plan.keeps_order {
            rows.iter_mut().zip(self.outer_rows as i64..).for_each(|(row, number)| row.push(Value::Int64(number)));
        }
        self.outer_rows += rows.len();
        partition(rows, &plan.outer_keys, plan.join_type.keeps_outer(), &mut self.outer, frame)
    }

    /// Takes one step, which may return no rows.
    pub(super) async fn next(
        &mut self,
        plan: &HashJoin,
        outer: &mut SelectStream,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
        demand: usize,
    ) -> Pulled {
        crate::cancel::yield_now().await;
        if let Some(current) = &mut self.current {
            match (current.next_rows(&mut self.reservation, plan, frame, reader).await?, &mut self.unsorted) {
                (Some(rows), Some(sorter)) => rows.into_iter().try_for_each(|row| sorter.push(row, frame))?,
                (Some(rows), None) => return Ok(Some(rows)),
                (None, _) => self.current = None,
            }
        } else if let Some(pair) = self.pairs.pop() {
            self.start(pair, plan, frame)?;
        } else if let Some(sorter) = self.unsorted.take() {
            self.sorted = sorter.finish()?;
        } else if let Some(mut rows) = self.sorted.next_batch()? {
            rows.iter_mut().for_each(|row| drop(row.pop()));
            return Ok(Some(rows));
        } else {
            let Some(round_threshold) = self.round_threshold else { return Ok(None) };
            if self.outer_rows >= round_threshold {
                self.begin_round(Some(self.outer_rows.saturating_mul(ROUND_GROWTH)), plan, frame)?;
            } else {
                match outer.pull(&plan.outer, frame, reader, demand).await? {
                    Some(rows) => self.add_outer(rows, plan, frame)?,
                    None => self.begin_round(None, plan, frame)?,
                }
            }
        }
        Ok(Some(Vec::new()))
    }

    fn begin_round(&mut self, next_threshold: Option<usize>, plan: &HashJoin, frame: &Frame<'_>) -> Result<(), Error> {
        self.round_threshold = next_threshold;
        let outer = std::mem::replace(&mut self.outer, Partitions::new(self.inner.len(), 0, frame)).finish()?;
        let inner = if next_threshold.is_some() { self.inner.clone() } else { std::mem::take(&mut self.inner) };
        self.add_pairs(inner, outer, 0, plan.join_type);
        let is_semi_or_anti = matches!(plan.join_type, JoinType::Semi | JoinType::Anti);
        let width = plan.outer.columns.len() + if is_semi_or_anti { 0 } else { plan.inner.columns.len() };
        self.unsorted = plan.keeps_order.then(|| Sorter::new(vec![SortKey::ascending(width)]));
        Ok(())
    }

    /// Queues the pairs of one split that can have results.
    fn add_pairs(&mut self, inner: Vec<Arc<Spool>>, outer: Vec<Spool>, depth: u32, join_type: JoinType) {
        let inner_total: usize = inner.iter().map(|spool| spool.len()).sum();
        let outer_total: usize = outer.iter().map(Spool::len).sum();
        for (inner, outer) in inner.into_iter().zip(outer) {
            let has_results = match (inner.is_empty(), outer.is_empty()) {
                (false, false) => true,
                (false, true) => join_type.keeps_inner(),
                (true, false) => join_type.keeps_outer(),
                (true, true) => false,
            };
            let has_shrunk = 2 * inner.len() <= inner_total || 2 * outer.len() < outer_total;
            self.pairs.extend(has_results.then_some(Pair {
                inner,
                outer,
                split_depth: has_shrunk.then_some(depth + 1),
            }));
        }
    }

    /// Begins to join a pair, or replaces it with smaller ones.
    fn start(&mut self, pair: Pair, plan: &HashJoin, frame: &Frame<'_>) -> Result<(), Error> {
        let chunk = load_chunk(&pair.inner, 0, &mut self.reservation, plan, frame)?;
        let (inner_end, outer_bytes) = (chunk.rows.len(), pair.outer.bytes());
        let chunks = pair.inner.len().div_ceil(inner_end.max(1));
        // Joining by chunks reads the outer rows once per chunk. A split writes both sides, and reads them once more.
        let is_split_cheaper = chunks.saturating_mul(outer_bytes) > 2 * (pair.inner.bytes() + outer_bytes);
        if let Some(depth) = pair.split_depth.filter(|_| is_split_cheaper) {
            let count = Partitions::count_for(chunk.held);
            drop(chunk);
            let inner = split(&pair.inner, &plan.inner_keys, Partitions::new(count, depth, frame), frame)?;
            let outer = split(&pair.outer, &plan.outer_keys, Partitions::new(count, depth, frame), frame)?;
            self.add_pairs(inner.into_iter().map(Arc::new).collect(), outer, depth, plan.join_type);
            return Ok(());
        }
        let mut history = (chunks > 1).then(MatchHistory::default);
        history.iter_mut().for_each(|history| history.has_more_chunks = true);
        let table = RowTable::new(chunk.rows, &plan.inner_keys, &frame.scope())?;
        self.current = Some(PairJoin { pair, table, inner_end, outer_end: 0, prober: Prober::with(history) });
        Ok(())
    }
}

impl PairJoin {
    async fn next_rows(
        &mut self,
        reservation: &mut Reservation,
        plan: &HashJoin,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Pulled {
        let Pair { inner, outer, .. } = &self.pair;
        if self.prober.needs_rows() {
            let rows = outer.read(self.outer_end)?.into_owned();
            self.outer_end += rows.len();
            if rows.is_empty() { self.prober.end_outer() } else { self.prober.feed(rows) }
        }
        if !self.prober.is_done(plan, &self.table) {
            return self.prober.next_rows(plan, &self.table, frame, reader).await.map(|(rows, _)| Some(rows));
        }
        let Some(mut history) = self.prober.history.take().filter(|it| it.has_more_chunks) else { return Ok(None) };
        if matches!(plan.join_type, JoinType::Semi | JoinType::Anti) && history.matched == outer.len() {
            return Ok(None);
        }
        self.table = RowTable::default();
        let chunk = load_chunk(inner, self.inner_end, reservation, plan, frame)?;
        self.inner_end += chunk.rows.len();
        history.has_more_chunks = self.inner_end < inner.len();
        self.table = RowTable::new(chunk.rows, &plan.inner_keys, &frame.scope())?;
        (self.outer_end, self.prober) = (0, Prober::with(Some(history)));
        Ok(Some(Vec::new()))
    }
}
