//! The automatic retry of statements.
//!
//! | Unit | When | After | Code |
//! |---|---|---|---|
//! | Transaction | The client has seen none of its results | 40001, 40P01 | `Session::run_buffered` |
//! | Statement | READ COMMITTED | 40001 | [`run_with_retries`] |
//! | Statement | Any isolation level | An unavailable advisory lock | [`run_with_retries`] |
//! | Nested statement | READ COMMITTED, if the client's cannot run again | 40001 | `exec::routines::retry` |
//! | Deferred checks | READ COMMITTED, if the transaction cannot run again | 40001 | [`check_deferred`] |
//!
//! An unknown outcome (40003) is never retried, because the commit may have succeeded. Neither is an error that a
//! routine has raised, or a statement in which a routine has committed.
//!
//! A statement that may be retried within its transaction runs under an internal savepoint, and its result rows are
//! held back from the client. After a conflict, its writes are rolled back, and it runs again with a new read view. It
//! keeps its locks, so each attempt starts with more of the rows that it needs already locked.

use std::borrow::Cow;
use std::sync::Arc;

use super::prepared::CompiledStatement;
use super::statement::{AttemptResult, HELD_BACK_BYTES_MAX, SessionContext, finish, plan};
use super::transaction::OpenTransaction;
use crate::error::Error;
use crate::exec::Run;
use crate::exec::context::TopLevel;
use crate::exec::context::attempts::Attempts;
use crate::exec::dml::deferred::run_deferred;
use crate::exec::statement::{Outcome, perform, validate_error};
use crate::storage::{Declarations, Isolation, Transaction};
use crate::value::Value;

/// Counts the retries of a transaction, a statement or its deferred checks.
#[derive(Default)]
pub(super) struct Retries(Attempts);

impl Retries {
    pub(super) fn are_left(&self) -> bool {
        self.0.are_left()
    }

    /// Counts a retry, marks the context as retried, and pauses.
    pub(super) async fn back_off(&mut self, session_context: &mut SessionContext) {
        session_context.is_retry = true;
        self.0.back_off(&*session_context.session_state.coordination.timer).await;
    }
}

/// Until an upgrade is finalized, a transaction is serializable whatever level it has requested.
fn is_read_committed(session_context: &SessionContext) -> bool {
    session_context.settings.isolation() == Isolation::ReadCommitted
        && session_context.database.require_feature("READ COMMITTED").is_ok()
}

/// Saves the session's part of the transaction's state. The returned function restores it, after the storage
/// transaction was rolled back to the statement's savepoint.
fn save_session_state(session_context: &SessionContext) -> impl Fn(&mut dyn Transaction) + use<> {
    let (state, savepoint) = (session_context.session_state.clone(), session_context.savepoint);
    let deferred = state.deferred().mark();
    let (coordination, routines) = (state.coordination.mark(), state.routines.checkpoint());
    move |transaction| {
        state.deferred().restore(&deferred);
        state.coordination.restore(coordination);
        state.routines.roll_back_to(savepoint, transaction);
        state.routines.rewind(&routines);
    }
}

/// Runs a statement that was planned as `run`, and retries it within its transaction.
pub(super) async fn run_with_retries(
    mut run: Box<Run>,
    compiled: &CompiledStatement,
    parameters: &[Value],
    session_context: &SessionContext,
    open: &mut OpenTransaction,
    buffer_bytes: usize,
) -> Result<AttemptResult, Error> {
    let (session_state, buffer_bytes) = (&session_context.session_state, buffer_bytes.max(HELD_BACK_BYTES_MAX));
    let (coordination, savepoint) = (&session_state.coordination, session_context.savepoint);
    let restore_session_state = save_session_state(session_context);
    let (mut retry_context, mut retries) = (Cow::Borrowed(session_context), Retries::default());
    open.transaction.savepoint(savepoint);
    open.transaction.statement().declare(Declarations::retry_savepoint());
    loop {
        let mut notices = Vec::new();
        let performed = async {
            let mode = retry_context.mode(&run.plan, buffer_bytes);
            let outcome = perform(&mut run, mode, &mut *open.transaction, &mut notices).await?;
            let is_suspended = matches!(outcome, Outcome::Rows(_, Some(_)) | Outcome::CopyOut(_));
            let read_view = if is_suspended { open.transaction.statement().detach_read_view().await? } else { None };
            finish(&outcome, &retry_context, &mut *open.transaction, &mut notices).await?;
            Ok((outcome, read_view))
        };
        let error = match performed.await {
            Ok((outcome, read_view)) => {
                open.transaction.release(savepoint);
                open.has_streamed |= !outcome.is_complete();
                if !session_context.commits
                    && !open.has_streamed
                    && session_state.routines.suspended_cursors().is_empty()
                {
                    open.transaction.table_locks().release_unplanned_tables();
                }
                return Ok(AttemptResult { run, outcome, notices, read_view });
            }
            Err(error) => error,
        };
        let awaited_lock = coordination.awaited_lock();
        let error = if awaited_lock.is_some() { error } else { validate_error(error, &mut *open.transaction).await };
        let may_retry = awaited_lock.is_some()
            || (error.is_retryable() && is_read_committed(session_context) && retries.are_left());
        if !may_retry || retry_context.has_committed() || open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        restore_session_state(&mut *open.transaction);
        coordination.undo_statement();
        if let Some(lock) = awaited_lock {
            coordination.await_lock(lock, retry_context.settings.lock_timeout()).await?;
        } else {
            retries.back_off(retry_context.to_mut()).await;
        }
        open.transaction.statement().restart().await?;
        // The failed attempt may hold a write mark, which hides the transaction's later writes from it. Release that
        // mark before the next attempt begins.
        drop(run);
        run = plan(compiled, parameters, &retry_context, open).await?;
    }
}

/// Checks the deferred constraints and fires the deferred triggers. At READ COMMITTED, this step is retried like a
/// statement, unless the whole transaction can be. Returns the triggers' changes to the session.
pub(super) async fn check_deferred(
    mut session_context: SessionContext,
    open: &mut OpenTransaction,
) -> Result<Arc<TopLevel>, Error> {
    let (savepoint, restore_session_state) = (session_context.savepoint, save_session_state(&session_context));
    let follows_commit = session_context.session_state.committed_settings.lock().is_some();
    let is_retried =
        (!open.single_statement || open.has_streamed || follows_commit) && is_read_committed(&session_context);
    if is_retried {
        open.transaction.savepoint(savepoint);
        open.transaction.statement().declare(Declarations::retry_savepoint());
    }
    let mut retries = Retries::default();
    loop {
        if is_retried {
            open.transaction.begin_statement(session_context.statement_options());
        }
        open.transaction.statement().declare(Declarations { allows_partial: Some(false), ..Default::default() });
        open.transaction.marks().read_as_of(None);
        let context = session_context.for_statement(&open.transaction.catalog().read().await?, open.began);
        let Err(error) = run_deferred(true, &context, &mut *open.transaction).await else {
            if is_retried {
                open.transaction.release(savepoint);
            }
            return Ok(context.top_level.clone());
        };
        let error = validate_error(error, &mut *open.transaction).await;
        let awaits_lock = session_context.session_state.coordination.awaited_lock().is_some();
        let may_retry = is_retried && error.is_retryable() && !awaits_lock && retries.are_left();
        if !may_retry || open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        restore_session_state(&mut *open.transaction);
        retries.back_off(&mut session_context).await;
        open.transaction.statement().restart().await?;
    }
}
