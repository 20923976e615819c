//! Statements that are repeated within their transaction: all at READ COMMITTED, and those that may wait for an advisory lock.
//!
//! Such a statement runs behind a savepoint of its own, and its rows are held back. When it has lost a race that leaves the transaction whole, its
//! writes are taken back and it runs again, at a new moment and with the locks that it has.

use std::borrow::Cow;
use std::sync::Arc;

use super::prepared::CompiledStatement;
use super::statement::{AttemptResult, HELD_BACK_BYTES_MAX, SessionContext, backoff, finish, plan};
use super::transaction::OpenTransaction;
use crate::error::Error;
use crate::exec::Run;
use crate::exec::context::TopLevel;
use crate::exec::dml::deferred::run_deferred;
use crate::exec::statement::{Outcome, perform, validate_error};
use crate::storage::{Declarations, Isolation};
use crate::value::Value;

/// How often it is repeated before its 40001 is reported. Each time it has more of the rows that it wants.
const ATTEMPTS_MAX: u32 = 20;

/// Runs a statement that was planned as `run`.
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
    let marks = (session_state.deferred().mark(), coordination.mark(), session_state.routines.checkpoint());
    let mut retry_context = Cow::Borrowed(session_context);
    let mut attempt = 1;
    open.transaction.savepoint(savepoint);
    loop {
        let mut notices = Vec::new();
        let performed = async {
            let mode = retry_context.mode(&run.plan, buffer_bytes);
            let outcome = perform(&mut run, mode, &mut *open.transaction, &mut notices).await?;
            let is_suspended = matches!(outcome, Outcome::Rows(_, Some(_)) | Outcome::CopyOut(_));
            let view = if is_suspended { open.transaction.statement().detach_read_view().await? } else { None };
            finish(&outcome, &retry_context, &mut *open.transaction, &mut notices).await?;
            Ok((outcome, view))
        };
        let error = match performed.await {
            Ok((outcome, view)) => {
                open.transaction.release(savepoint);
                open.has_streamed |= !outcome.is_complete();
                if !session_context.commits
                    && !open.has_streamed
                    && session_state.routines.suspended_cursors().is_empty()
                {
                    open.transaction.table_locks().release_unplanned_tables();
                }
                return Ok(AttemptResult { run, outcome, notices, read_view: view });
            }
            Err(error) => error,
        };
        let awaited_lock = coordination.awaited_lock();
        let error = if awaited_lock.is_some() { error } else { validate_error(error, &mut *open.transaction).await };
        let has_conflict = error.is_retryable() && retry_context.settings.isolation() == Isolation::ReadCommitted;
        // Until an upgrade is finalised the transaction is serializable, whatever it is called.
        let has_conflict = has_conflict && retry_context.database.require_feature("READ COMMITTED").is_ok();
        let may_retry = awaited_lock.is_some() || (has_conflict && attempt < ATTEMPTS_MAX);
        if !may_retry || retry_context.has_committed() || open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        session_state.deferred().restore(&marks.0);
        coordination.restore(marks.1);
        coordination.undo_statement();
        session_state.routines.roll_back_to(savepoint, &mut *open.transaction);
        session_state.routines.rewind(&marks.2);
        if let Some(lock) = awaited_lock {
            coordination.await_lock(lock, retry_context.settings.lock_timeout()).await?;
        } else {
            (attempt, retry_context.to_mut().is_retry) = (attempt + 1, true);
            if let Some(pause) = backoff(attempt) {
                coordination.timer.sleep(pause).await;
            }
        }
        open.transaction.statement().restart().await?;
        // Its read point must not outlast the attempt.
        drop(run);
        run = plan(compiled, parameters, &retry_context, open).await?;
    }
}

/// Checks the deferred constraints and fires the deferred triggers. In a READ COMMITTED block, that is retried like a
/// statement. Returns the triggers' changes to the session.
pub(super) async fn check_deferred(
    mut session_context: SessionContext,
    open: &mut OpenTransaction,
) -> Result<Arc<TopLevel>, Error> {
    let (session_state, savepoint) = (session_context.session_state.clone(), session_context.savepoint);
    let marks =
        (session_state.deferred().mark(), session_state.coordination.mark(), session_state.routines.checkpoint());
    let is_retried = !open.single_statement
        && session_context.settings.isolation() == Isolation::ReadCommitted
        && session_context.database.require_feature("READ COMMITTED").is_ok();
    if is_retried {
        open.transaction.savepoint(savepoint);
    }
    let mut attempt = 1;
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
        let may_retry = is_retried && error.is_retryable() && attempt < ATTEMPTS_MAX;
        if !may_retry || session_state.coordination.awaited_lock().is_some() {
            return Err(error);
        }
        if open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        session_state.deferred().restore(&marks.0);
        session_state.coordination.restore(marks.1);
        session_state.routines.roll_back_to(savepoint, &mut *open.transaction);
        session_state.routines.rewind(&marks.2);
        (attempt, session_context.is_retry) = (attempt + 1, true);
        if let Some(pause) = backoff(attempt) {
            session_state.coordination.timer.sleep(pause).await;
        }
        open.transaction.statement().restart().await?;
    }
}
