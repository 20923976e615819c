//! Retries a statement inside a routine by itself, at READ COMMITTED.
//!
//! Normally a conflict makes the top-level statement run again. That is impossible once a procedure has committed, COPY
//! has begun to consume its input, or a query has returned rows. From then on each nested statement runs under a
//! savepoint of its own. After a conflict, the innermost one is rolled back and runs again, with a snapshot that needs
//! no validation. It keeps its locks, so each attempt starts with more of the rows that it needs already locked.

use super::invocation::Subtransaction;
use super::nested::FetchMode;
use super::{Executed, Invocation, NestedStatement, Suspended};
use crate::bind::variables::RoutineScope;
use crate::error::Error;
use crate::exec::context::attempts::Attempts;
use crate::exec::context::routine_state::Checkpoint;
use crate::parse::Statement;
use crate::storage::{Declarations, Isolation};

impl Invocation<'_> {
    /// Whether a statement is retried by itself. It must have a read view of its own. CALL and DO may end the
    /// transaction, so only the statements inside them are retried.
    pub(super) fn is_retried_alone(&self, statement: &NestedStatement) -> bool {
        let (context, nesting) = (&self.context, &self.context.nesting);
        context.top_level.retries_nested_statements()
            && !(nesting.shares_snapshot || nesting.has_no_tables || nesting.within_ddl)
            && !matches!(*statement.parsed.statement, Statement::Call(_) | Statement::Do(_) | Statement::Ddl(_))
            && context.settings.isolation() == Isolation::ReadCommitted
            && context.database.require_feature("READ COMMITTED").is_ok()
    }

    pub(super) async fn run_with_retries(
        &mut self,
        statement: &NestedStatement,
        scope: RoutineScope<'_>,
        wanted: FetchMode,
    ) -> Result<(Executed, Option<Box<Suspended>>), Error> {
        let (session_state, mut attempts) = (self.context.session_state.clone(), Attempts::default());
        let coordination = &session_state.coordination;
        self.refresh();
        let (savepoint, checkpoint) = (self.savepoint(), self.routines().checkpoint());
        self.transaction.statement().declare(Declarations::retry_savepoint());
        let lasting_effects = coordination.lasting_effects();
        let result = loop {
            let result = Box::pin(self.attempt(statement, scope, wanted, attempts.is_retry())).await;
            if !result.as_ref().is_err_and(Error::is_retryable) {
                break result;
            }
            if !attempts.are_left() {
                // Otherwise each enclosing statement would repeat all these attempts.
                self.context.top_level.set_retries_nested_statements(false);
            }
            let may_retry = self.context.top_level.retries_nested_statements()
                && coordination.awaited_lock().is_none()
                && coordination.lasting_effects() == lasting_effects;
            if !may_retry || Box::pin(self.restart(&savepoint, &checkpoint)).await.is_err() {
                break result;
            }
            attempts.back_off(&*coordination.timer).await;
        };
        self.release(savepoint);
        result
    }

    /// Undoes a failed attempt. Fails if the conflict concerns the transaction's earlier work.
    async fn restart(&mut self, savepoint: &Subtransaction, checkpoint: &Checkpoint) -> Result<(), Error> {
        self.transaction.rollback_to(savepoint.number).await?;
        self.restore_session_state(savepoint);
        self.routines().rewind(checkpoint);
        if self.revalidate().await.is_err() {
            // The attempt may have relied on an outdated table definition. That ends only together with its locks.
            self.release_locks().await?;
            self.revalidate().await?;
        }
        self.restore_catalog(savepoint).await?;
        self.refresh();
        Ok(())
    }

    /// Validates what the commit relies on, and continues with the newest catalog.
    async fn revalidate(&mut self) -> Result<(), Error> {
        // The enclosing statement is not complete, so its read view is left out.
        let outer_view = self.transaction.statement().renew_read_view();
        let mut result = self.transaction.validate().await;
        if result.is_ok() {
            result = self.transaction.catalog().is_current().await.map(drop);
        }
        if let Some(mut view) = outer_view {
            self.transaction.statement().swap_read_view(&mut *view);
        }
        result
    }

    /// Gives a read view that has not been used yet a snapshot that needs no validation, as a suspended query has.
    pub(super) async fn pin_read_view(&mut self) -> Result<(), Error> {
        if let Some(mut view) = self.transaction.statement().detach_read_view().await? {
            self.transaction.statement().swap_read_view(&mut *view);
        }
        Ok(())
    }
}
