//! Joins outer rows with one hash table, for every join type.
//!
//! The table may be one of several chunks of the inner side. Whether an outer row has a match is then known only after
//! the last chunk, so a [`MatchHistory`] carries that from one pass over the outer rows to the next.

use crate::error::Error;
use crate::exec::query::bitmap::Bitmap;
use crate::exec::query::key_index::PREFETCH_ROWS;
use crate::exec::query::operator::Output;
use crate::exec::query::operator::row_table::RowTable;
use crate::exec::query::{Frame, Reader, evaluate};
use crate::logical::expression::Expr;
use crate::physical::operator::{HashJoin, JoinType};
use crate::value::{Row, Value};

/// One call of `Prober::next_rows` compares at most this many pairs of rows, so that a join with few results still
/// notices interrupts.
const PAIRS_MAX: usize = 1 << 16;

/// One pass over the outer rows. An outer row may have an extra value after its columns: a tag, which is appended to
/// each of its result rows. A spilled join uses the tag to restore the order of the outer rows.
#[derive(Default)]
pub(super) struct Prober {
    /// For right and full joins: the inner rows that have had a match.
    matched: Bitmap,
    pending: std::vec::IntoIter<Row>,
    /// The number of pending rows whose matches are prefetched.
    prefetched: usize,
    current: Option<ProbeRow>,
    /// The key of the current outer row.
    key: Vec<Value>,
    /// The number of outer rows so far, including the current one.
    outer_count: usize,
    /// After the last outer row: the next inner row to return if it has had no match.
    next_unmatched: Option<usize>,
    pub history: Option<MatchHistory>,
}

#[derive(Default)]
pub(super) struct MatchHistory {
    /// The outer rows that have matched in any chunk so far. `matched` counts them.
    rows: Bitmap,
    pub matched: usize,
    pub has_more_chunks: bool,
}

/// An outer row whose matches are being returned.
struct ProbeRow {
    row: Row,
    tag: Option<Value>,
    candidate: Option<usize>,
    has_matched: bool,
}

impl ProbeRow {
    fn result(&self, mut row: Row) -> Row {
        row.extend(self.tag.clone());
        row
    }

    fn into_result(mut self) -> Row {
        self.row.extend(self.tag);
        self.row
    }
}

impl Prober {
    pub(super) fn with(history: Option<MatchHistory>) -> Prober {
        Prober { history, ..Prober::default() }
    }

    pub(super) fn needs_rows(&self) -> bool {
        self.next_unmatched.is_none() && self.current.is_none() && self.pending.len() == 0
    }

    pub(super) fn feed(&mut self, rows: Vec<Row>) {
        self.pending = rows.into_iter();
    }

    pub(super) fn end_outer(&mut self) {
        self.next_unmatched = Some(0);
    }

    pub(super) fn into_pending(self) -> Vec<Row> {
        self.pending.collect()
    }

    /// Whether no further row can come from this table.
    pub(super) fn is_done(&self, plan: &HashJoin, table: &RowTable) -> bool {
        self.next_unmatched.is_some_and(|next| next == table.rows.len() || !plan.join_type.keeps_inner())
            || (table.rows.is_empty() && !plan.join_type.keeps_outer())
    }

    /// Joins the pending outer rows. The returned flag is true if the call stopped early, at a full batch or at
    /// `PAIRS_MAX`.
    pub(super) async fn next_rows(
        &mut self,
        plan: &HashJoin,
        table: &RowTable,
        frame: &Frame<'_>,
        reader: &mut Reader<'_>,
    ) -> Result<(Vec<Row>, bool), Error> {
        let (scope, outer_width, mut output) = (frame.scope(), plan.outer.columns.len(), Output::default());
        let is_semi_or_anti = matches!(plan.join_type, JoinType::Semi | JoinType::Anti);
        // Only a full join can have an asynchronous condition here. Other joins with one are not planned as hash joins.
        let must_await = plan.condition.as_ref().is_some_and(Expr::must_await);
        for _ in 0..PAIRS_MAX {
            if output.is_full() {
                break;
            }
            if let Some(inner_index) = &mut self.next_unmatched {
                let Some(row) = table.rows.get(*inner_index) else { return Ok((output.rows, false)) };
                if !self.matched.contains(*inner_index) {
                    output.push(std::iter::repeat_n(Value::Null, outer_width).chain(row.iter().cloned()).collect());
                }
                *inner_index += 1;
                continue;
            }
            let Some(probe) = &mut self.current else {
                if self.prefetched == 0 {
                    self.prefetched = self.pending.len().min(PREFETCH_ROWS);
                    table.prefetch(&self.pending.as_slice()[..self.prefetched], &plan.outer_keys);
                }
                let Some(mut row) = self.pending.next() else { return Ok((output.rows, false)) };
                (self.prefetched, self.outer_count) = (self.prefetched - 1, self.outer_count + 1);
                let has_matched = self.history.as_ref().is_some_and(|history| history.rows.contains(self.outer_count));
                if !(has_matched && is_semi_or_anti) {
                    Expr::eval_all(&plan.outer_keys, &scope, &row, &mut self.key)?;
                    let tag = if row.len() > outer_width { row.pop() } else { None };
                    self.current = Some(ProbeRow { row, tag, candidate: table.find(&self.key), has_matched });
                }
                continue;
            };
            let is_result = if let Some(inner_index) = probe.candidate {
                probe.candidate = table.find_after(inner_index, &self.key);
                probe.row.extend_from_slice(&table.rows[inner_index]);
                let holds = match &plan.condition {
                    None => true,
                    Some(it) if must_await => {
                        Box::pin(evaluate::value(it, &probe.row, frame, reader)).await?.is_true()?
                    }
                    Some(condition) => condition.holds(&scope, &probe.row)?,
                };
                if !holds {
                    probe.row.truncate(outer_width);
                    continue;
                }
                probe.has_matched = true;
                if plan.join_type.keeps_inner() {
                    self.matched.insert(inner_index);
                }
                if let Some(history) = &mut self.history {
                    history.matched += usize::from(history.rows.insert(self.outer_count));
                }
                if is_semi_or_anti {
                    probe.row.truncate(outer_width);
                } else if probe.candidate.is_some() {
                    output.push(probe.result(probe.row.clone()));
                    probe.row.truncate(outer_width);
                    continue;
                }
                plan.join_type != JoinType::Anti
            } else {
                let is_unmatched = !probe.has_matched && !self.history.as_ref().is_some_and(|it| it.has_more_chunks);
                if is_unmatched && matches!(plan.join_type, JoinType::Left | JoinType::Full) {
                    probe.row.resize(outer_width + plan.inner.columns.len(), Value::Null);
                }
                is_unmatched && plan.join_type.keeps_outer()
            };
            if let Some(probe) = self.current.take().filter(|_| is_result) {
                output.push(probe.into_result());
            }
        }
        Ok((output.rows, true))
    }
}
