//! The end of a statement that changes rows: referential actions, constraint checks, and then AFTER triggers.

use super::integrity::PendingConstraintChecks;
use super::key_set::KeySet;
use super::triggers::{TriggerQueue, Triggers};
use crate::error::Error;
use crate::exec::query::Run;
use crate::storage::Transaction;

/// The work that is pending until the end of a statement, collected from all its parts.
#[derive(Default)]
pub struct StatementEnd {
    /// The pending checks, each with the id of its table.
    checks: Vec<(u32, PendingConstraintChecks)>,
    pub(crate) queue: TriggerQueue,
    /// The keys that the statement's parts have updated or deleted, if it has several parts that write.
    pub(super) changed_keys: KeySet,
}

impl StatementEnd {
    /// Takes over the pending work of a part that has written all its rows.
    pub(super) async fn add_part(
        &mut self,
        (table, pending_checks): (u32, PendingConstraintChecks),
        triggers: Option<Box<Triggers>>,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.checks.extend((!pending_checks.is_empty()).then_some((table, pending_checks)));
        if let Some(mut triggers) = triggers {
            self.queue = Box::pin(triggers.end(run, transaction)).await?;
        }
        Ok(())
    }

    /// Runs the referential actions, checks and AFTER triggers. They see all writes of the statement and its triggers.
    pub(crate) async fn finish(mut self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        if !self.checks.is_empty() {
            let firing = Some((run, &mut self.queue));
            Box::pin(PendingConstraintChecks::enforce_constraints(self.checks, firing, &run.context, transaction))
                .await?;
        }
        if self.queue.is_unused() { Ok(()) } else { Box::pin(self.queue.fire(run, transaction)).await }
    }
}
