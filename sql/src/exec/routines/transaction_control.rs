//! COMMIT and ROLLBACK in a procedure or a DO block.
//!
//! Both are allowed only if the top-level statement is the only statement of its transaction, and every call from that
//! statement down to the routine is a CALL or DO. The transaction is replaced by a new one while the top-level
//! statement keeps running. After a COMMIT, only the statements inside it can be retried.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Invocation;
use crate::error::{Error, SqlState};
use crate::exec::context::TransactionChain;
use crate::exec::dml::deferred::run_deferred;
use crate::exec::statement::validate_error;
use crate::storage::{Isolation, SeenIn, StatementOptions, TransactionOptions};
use crate::value::timestamp_from_system;

fn invalid_termination(message: &'static str) -> Error {
    Error::new(SqlState::new("2D000"), message)
}

impl Invocation<'_> {
    /// Returns the top-level statement's chain of transactions, or fails if the transaction may not end here.
    fn chain_to_end(&self, commits: bool) -> Result<Arc<TransactionChain>, Error> {
        let (context, settings) = (&self.context, &self.context.settings);
        let chain =
            context.nesting.chain.clone().ok_or_else(|| invalid_termination("invalid transaction termination"))?;
        if context.nesting.in_subtransaction {
            return Err(invalid_termination(match commits {
                true => "cannot commit while a subtransaction is active",
                false => "cannot roll back while a subtransaction is active",
            }));
        }
        if self.routines().has_query_in_progress() {
            let hint = "Put the COMMIT into the routine that has the loop.";
            return Err(Error::unsupported("ending the transaction inside a caller's loop over a query", hint));
        }
        if ["durable_commit", "create_epoch_at_commit"].iter().any(|name| settings.get(name).as_deref() == Some("on")) {
            let feature = "ending the transaction in a routine while durable_commit or create_epoch_at_commit is on";
            return Err(Error::unsupported(feature, "Call epoch_create() afterwards."));
        }
        Ok(chain)
    }

    /// COMMIT or ROLLBACK. The next transaction has the same characteristics.
    pub(crate) async fn end_transaction(&mut self, commits: bool) -> Result<(), Error> {
        let may_end = self.context.nesting.chain.is_some() && !self.context.nesting.in_subtransaction;
        for name in self.routines().suspended_cursors().into_iter().filter(|_| may_end) {
            self.compute_cursor_rows(&name, crate::exec::context::cursors::CursorMove::Forward(u64::MAX)).await?;
        }
        let chain = self.chain_to_end(commits)?;
        let session_state = self.context.session_state.clone();
        session_state.routines.note_cursors_unlocked(|| self.transaction.row_locks().seen_at(SeenIn::Locks));
        if commits {
            self.transaction.marks().read_as_of(None);
            if session_state.has_deferred_work()
                && let Err(error) = Box::pin(run_deferred(true, &self.context, self.transaction)).await
            {
                return Err(validate_error(error, self.transaction).await);
            }
            if self.context.settings.isolation() != Isolation::Serializable {
                self.transaction.statement().end().await?;
            }
            self.refresh();
        }
        let (context, settings) = (&self.context, &self.context.settings);
        if commits && settings.staged_roles().is_some() {
            let hint = "Change the roles in a statement of their own.";
            return Err(Error::unsupported("COMMIT in a routine that has changed roles", hint));
        }
        if commits && session_state.audit.needs_sync() {
            Box::pin(session_state.audit.sync()).await;
        }
        let options = TransactionOptions { read_only: self.was_read_only, retry_age: None, id: Some(chain.id.clone()) };
        let mut next = context.database.begin(&options)?;
        next.savepoint(chain.savepoint);
        next.statement().declare(crate::storage::Declarations::retry_savepoint());
        let ended = self.transaction.replace(next)?;
        chain.state.lock().ended += 1;
        let outcome = if commits {
            // Set the flag before committing, because a statement that is interrupted here may have committed.
            let had_committed = chain.has_committed.swap(true, Ordering::Relaxed);
            let outcome = session_state.coordination.commit(ended).await;
            if outcome.as_ref().is_err_and(Error::is_retryable) {
                chain.has_committed.store(had_committed, Ordering::Relaxed);
            }
            outcome
        } else {
            ended.rollback().await;
            Ok(())
        };
        session_state.audit.end_transaction(commits, outcome.as_ref().err());
        chain.id.store(0, Ordering::Relaxed);
        // Keep the routines' cursors open across the reset. All their rows have been computed above.
        let cursors = session_state.routines.checkpoint();
        let new_keys = session_state.routines.take_new_keys();
        session_state.reset_transaction_state();
        session_state.routines.rewind(&cursors);
        session_state.routines.state().descriptors = Default::default();
        if let Some(mut new_keys) = new_keys {
            new_keys.end_transaction(commits);
            session_state.routines.state().new_keys = new_keys;
        }
        if session_state.coordination.is_used() {
            Box::pin(session_state.coordination.release_unused()).await;
        }
        self.transaction.begin_statement(StatementOptions {
            isolation: settings.isolation(),
            lock_timeout: settings.lock_timeout(),
            single_statement: false,
            is_retry: false,
            locks_tables: false,
            strict_locks: settings.strict_locks(),
            readers_lock: settings.readers_lock(),
            accepts_leases: settings.accepts_leases(),
        });
        self.transaction.table_locks().uses_unplanned_tables();
        outcome?;
        if commits {
            session_state.coordination.set_waits_inline(true);
            context.top_level.set_retries_nested_statements(true);
            context.top_level.settings.commit();
            *session_state.committed_settings.lock() = Some(context.top_level.settings.mark());
        } else {
            context.top_level.settings.restore(chain.state.lock().settings.clone());
        }
        let began = Some(timestamp_from_system(session_state.coordination.timer.now().into()));
        {
            let mut state = chain.state.lock();
            (state.began, state.settings) = (began, context.top_level.settings.mark());
        }
        let catalog = self.transaction.catalog().read().await?;
        self.context.top_level.set_catalog(catalog);
        self.refresh();
        Ok(())
    }
}
