//! Locks the rows of a query over one table in the order of its ORDER BY, if the access path finds them in another.
//!
//! Applications rely on that order to avoid deadlocks. The rows are sorted before they are locked, in runs that fit
//! into work memory. The query's own sort follows, because the locked versions may differ from those that were read.

use std::collections::HashSet;

use bytes::Bytes;

use super::select::{next_unlocked, should_drop_surplus};
use super::source::{FoundRow, TableReader};
use super::{Frame, Reader};
use crate::error::Error;
use crate::exec::spill::compare_rows;
use crate::logical::expression::Expr;
use crate::logical::query::SortKey;
use crate::physical::access::Access;
use crate::physical::select::SelectPlan;
use crate::storage::{IfLocked, Isolation};
use crate::value::{Row, row_memory};

/// Whether the rows must be sorted before they are locked.
pub(super) fn needs_lock_order(plan: &SelectPlan, access: &Access, frame: &Frame<'_>) -> bool {
    let may_wait = access.lock.is_some_and(|lock| lock.in_order && lock.if_locked == IfLocked::Wait);
    may_wait
        && !plan.order_by.is_empty()
        // At SERIALIZABLE, a row that is read before a lock wait would fail validation.
        && frame.context.settings.isolation() != Isolation::Serializable
        && !plan.order_by.iter().any(|key| plan.output[key.ordinal].is_volatile())
}

/// Whether a list of keys must be read before it is locked, which costs a round trip.
pub(super) fn reads_keys_before_locking(plan: &SelectPlan, access: &Access, frame: &Frame<'_>) -> bool {
    needs_lock_order(plan, access, frame) && !is_key_order(plan, access)
}

/// Whether ORDER BY is the ascending primary key, in which a list of keys is locked anyway.
fn is_key_order(plan: &SelectPlan, access: &Access) -> bool {
    let is_key_column = |(key, column): (&SortKey, &usize)| {
        !key.descending
            && matches!(plan.output[key.ordinal], Expr::Column(at) if access.columns.get(at) == Some(column))
    };
    plan.order_by.iter().zip(access.table.key_columns()).all(is_key_column)
}

/// Unlocked rows, each after its values of the ORDER BY keys.
#[derive(Default)]
struct Candidates {
    rows: Vec<(Row, FoundRow)>,
    bytes: usize,
}

impl Candidates {
    fn add(&mut self, page: Vec<FoundRow>, plan: &SelectPlan, access: &Access, frame: &Frame<'_>) -> Result<(), Error> {
        let scope = frame.scope();
        for mut found in page {
            // A slice would keep its whole page in memory.
            found.key = Bytes::copy_from_slice(&found.key);
            let row = found.clone().into_row(access);
            let keys = plan.order_by.iter().map(|key| plan.output[key.ordinal].eval(&scope, &row));
            let candidate = (keys.collect::<Result<Row, _>>()?, found);
            self.bytes += memory(&candidate);
            self.rows.push(candidate);
        }
        Ok(quorate_budget::check()?)
    }

    /// Sorts the rows, and keeps the first `wanted`.
    fn sort(&mut self, plan: &SelectPlan, wanted: usize) {
        let order = Vec::from_iter(plan.order_by.iter().zip(0..).map(|(key, ordinal)| SortKey { ordinal, ..*key }));
        self.rows.sort_by(|(a, _), (b, _)| compare_rows(a, b, &order));
        self.rows.truncate(wanted);
        self.bytes = self.rows.iter().map(memory).sum();
    }

    fn into_sorted(mut self, plan: &SelectPlan, wanted: usize) -> Vec<FoundRow> {
        self.sort(plan, wanted);
        self.rows.into_iter().map(|(_, found)| found).collect()
    }
}

fn memory((keys, found): &(Row, FoundRow)) -> usize {
    row_memory(keys) + row_memory(&found.row) + found.key.len()
}

/// The next run of unlocked rows for which WHERE holds, sorted; `None` at the end.
pub(super) async fn next_sorted_run(
    reader: &mut TableReader,
    plan: &SelectPlan,
    access: &Access,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Option<Vec<FoundRow>>, Error> {
    let mut run = Candidates::default();
    while run.bytes <= frame.work_memory
        && let Some(page) = next_unlocked(reader, plan, access, frame, storage).await?
    {
        run.add(page, plan, access, frame)?;
    }
    Ok((!run.rows.is_empty()).then(|| run.into_sorted(plan, usize::MAX)))
}

/// The first `wanted` unlocked rows in ORDER BY order, leaving out those whose keys are in `tried`.
pub(super) async fn first_sorted_rows(
    reader: &mut TableReader,
    wanted: usize,
    tried: &HashSet<Bytes>,
    plan: &SelectPlan,
    access: &Access,
    frame: &Frame<'_>,
    storage: &mut Reader<'_>,
) -> Result<Vec<FoundRow>, Error> {
    let mut first = Candidates::default();
    while let Some(mut page) = next_unlocked(reader, plan, access, frame, storage).await? {
        page.retain(|found| !tried.contains(&found.key));
        first.add(page, plan, access, frame)?;
        if should_drop_surplus(first.rows.len(), wanted, first.bytes, frame) {
            first.sort(plan, wanted);
        }
        crate::cancel::yield_now().await;
    }
    Ok(first.into_sorted(plan, wanted))
}
