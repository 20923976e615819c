//! DETACH PARTITION CONCURRENTLY. The plain form waits for readers before it commits; this form commits first and waits
//! afterwards. No query therefore queues behind its wait. Once the statement returns, every transaction block that saw
//! the partition as attached has ended.

use std::sync::Arc;

use super::Session;
use super::prepared::CompiledStatement;
use super::statement::CommitMode;
use super::streams::Execution;
use crate::bind::names::find_table;
use crate::error::Error;
use crate::parse::TableName;

impl Session {
    /// Runs a statement that detaches a partition from `parent`. If its transaction has other statements, it behaves
    /// like the plain form.
    pub(super) async fn detach_concurrently(
        &mut self,
        parent: &TableName,
        compiled: &Arc<CompiledStatement>,
        commit_mode: CommitMode,
    ) -> Result<Execution, Error> {
        let mut deadline = self.deadline();
        let execution = self.run_planned(compiled, Vec::new(), commit_mode).await?;
        if self.open.is_some() || !self.settings.snapshot().readers_lock() {
            return Ok(execution);
        }
        let context = self.internal_context();
        let Ok(parent) = find_table(&context.catalog, &context, parent) else { return Ok(execution) };
        match self.wait_for_lockers(parent, deadline.as_mut()).await {
            Ok(()) => Ok(execution),
            Err(error) => Err(error.with_hint("The partition is detached. Only the wait for its readers has ended.")),
        }
    }
}
