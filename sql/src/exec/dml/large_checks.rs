//! Runs and defers constraint checks whose values may not fit into memory.

use super::parent_keys::{FEW_PARENTS_MAX, ParentKeys, Parents};
use crate::cancel::yield_now;
use crate::catalog::Constraint;
use crate::error::Error;
use crate::exec::context::StatementContext;
use crate::exec::context::deferred::ConstraintCheck;
use crate::storage::Transaction;
use crate::value::Row;

impl ConstraintCheck {
    /// As [`ConstraintCheck::narrow`], for the values that `next_batch` returns. Few values are narrowed together, and
    /// many in large chunks, because `narrow` locks what it checks unless there is much of it.
    pub(super) async fn narrow_batches(
        &self,
        mut next_batch: impl FnMut() -> Result<Option<Vec<Row>>, Error>,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<ParentKeys, Error> {
        let (mut chunk, mut remaining) = (ConstraintCheck { values: Vec::new(), ..*self }, ParentKeys::default());
        loop {
            while chunk.values.len() < FEW_PARENTS_MAX
                && let Some(batch) = next_batch()?
            {
                chunk.values.extend(batch);
            }
            let is_last = chunk.values.len() < FEW_PARENTS_MAX;
            if !chunk.values.is_empty() {
                chunk.narrow(context, transaction).await?;
            }
            remaining.rows.append(&mut chunk.values);
            remaining.spill_if_large(context)?;
            if is_last {
                return Ok(remaining);
            }
            yield_now().await;
        }
    }

    /// Runs this check for values that a statement has spilled, or defers those that do not pass yet. `has_rows` is as
    /// for [`ConstraintCheck::report_violation`].
    pub(super) async fn run_for_spilled(
        &self,
        values: Parents<'_>,
        has_rows: bool,
        context: &StatementContext,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        // An updated parent's new key follows its removed one.
        let width = match self.constraint(&context.catalog) {
            Some((_, Constraint::Foreign(key))) => key.columns.len(),
            _ => usize::MAX,
        };
        let (checked_part, mut position) = (|row: &Row| row[..width.min(row.len())].to_vec(), 0);
        let next_batch = || Ok(values.next_batch(&mut position)?.map(|batch| batch.iter().map(checked_part).collect()));
        let remaining = self.narrow_batches(next_batch, context, transaction).await?;
        if context.deferred().defers(self, &context.catalog) {
            return self.defer(remaining.as_parents(), context);
        }
        self.report_violation(remaining.as_parents(), has_rows, context, transaction).await
    }

    /// Queues this check for `values` in the transaction.
    pub(super) fn defer(&self, values: Parents<'_>, context: &StatementContext) -> Result<(), Error> {
        let mut position = 0;
        while let Some(batch) = values.next_batch(&mut position)? {
            context.deferred().queue_check(ConstraintCheck { values: batch.into_owned(), ..*self }, context)?;
        }
        Ok(())
    }
}
