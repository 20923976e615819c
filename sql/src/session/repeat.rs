//! Statements that are repeated within their transaction: all at READ COMMITTED, and those that may wait for an advisory lock.
//!
//! Such a statement runs behind a savepoint of its own, and its rows are held back. When it has lost a race that leaves the transaction whole, its
//! writes are taken back and it runs again, at a new moment and with the locks that it has.

use std::borrow::Cow;
use std::sync::Arc;

use super::prepared::Compiled;
use super::statement::{Attempted, HELD_BACK_BYTES_MAX, Surroundings, backoff, finish, plan};
use super::transaction::Open;
use crate::error::Error;
use crate::exec::Run;
use crate::exec::deferred::clear_doubts;
use crate::exec::routines::TopLevel;
use crate::exec::statement::{Outcome, perform, valid};
use crate::storage::Isolation;
use crate::value::Value;

/// How often it is repeated before its 40001 is reported. Each time it has more of the rows that it wants.
const ATTEMPTS_MAX: u32 = 20;

/// Runs a statement that was planned as `run`.
pub(super) async fn repeatably(
    mut run: Box<Run>,
    compiled: &Compiled,
    parameters: &[Value],
    surroundings: &Surroundings,
    open: &mut Open,
    hold: usize,
) -> Result<Attempted, Error> {
    let (remembered, hold) = (&surroundings.remembered, hold.max(HELD_BACK_BYTES_MAX));
    let (coordination, savepoint) = (&remembered.coordination, surroundings.savepoint);
    let marks = (remembered.deferred().mark(), coordination.mark(), remembered.routines.checkpoint());
    let mut again = Cow::Borrowed(surroundings);
    let mut attempt = 1;
    open.transaction.savepoint(savepoint);
    loop {
        let mut notices = Vec::new();
        let performed = async {
            let mode = again.mode(&run.plan, hold);
            let outcome = perform(&mut run, mode, &mut *open.transaction, &mut notices).await?;
            let goes_on = matches!(outcome, Outcome::Rows(_, Some(_)) | Outcome::CopyOut(_));
            let view = if goes_on { open.transaction.detach_view().await? } else { None };
            finish(&outcome, &again, &mut *open.transaction, &mut notices).await?;
            Ok((outcome, view))
        };
        let error = match performed.await {
            Ok((outcome, view)) => {
                open.transaction.release(savepoint);
                open.has_streamed |= !outcome.is_complete();
                if !surroundings.commits && !open.has_streamed && remembered.routines.suspended_cursors().is_empty() {
                    open.transaction.release_unplanned_tables();
                }
                return Ok(Attempted { run, outcome, notices, view });
            }
            Err(error) => error,
        };
        let wanted = coordination.wanted();
        let error = if wanted.is_some() { error } else { valid(error, &mut *open.transaction).await };
        let has_lost = error.is_retryable() && again.settings.isolation() == Isolation::ReadCommitted;
        // Until an upgrade is finalised the transaction is serializable, whatever it is called.
        let has_lost = has_lost && again.database.require("READ COMMITTED").is_ok();
        let may_repeat = wanted.is_some() || (has_lost && attempt < ATTEMPTS_MAX);
        if !may_repeat || again.has_committed() || open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        remembered.deferred().restore(&marks.0);
        coordination.restore(marks.1);
        coordination.undo_statement();
        remembered.routines.roll_back_to(savepoint, &mut *open.transaction);
        remembered.routines.rewind(&marks.2);
        if let Some(lock) = wanted {
            coordination.await_lock(lock, again.settings.lock_timeout()).await?;
        } else {
            (attempt, again.to_mut().repeated) = (attempt + 1, true);
            if let Some(pause) = backoff(attempt) {
                coordination.timer.sleep(pause).await;
            }
        }
        open.transaction.restart_statement().await?;
        // Its read point must not outlast the attempt.
        drop(run);
        run = plan(compiled, parameters, &again, open).await?;
    }
}

/// Checks the deferred constraints and fires the deferred triggers. In a READ COMMITTED block, that is retried like a
/// statement. Returns the triggers' changes to the session.
pub(super) async fn check_deferred(mut surroundings: Surroundings, open: &mut Open) -> Result<Arc<TopLevel>, Error> {
    let (remembered, savepoint) = (surroundings.remembered.clone(), surroundings.savepoint);
    let marks = (remembered.deferred().mark(), remembered.coordination.mark(), remembered.routines.checkpoint());
    let is_retried = !open.is_alone
        && surroundings.settings.isolation() == Isolation::ReadCommitted
        && surroundings.database.require("READ COMMITTED").is_ok();
    if is_retried {
        open.transaction.savepoint(savepoint);
    }
    let mut attempt = 1;
    loop {
        if is_retried {
            open.transaction.begin_statement(surroundings.statement_options());
        }
        open.transaction.allow_partial(false);
        open.transaction.read_as_of(None);
        let context = surroundings.context(&open.transaction.catalog().await?, open.began);
        let Err(error) = clear_doubts(true, &context, &mut *open.transaction).await else {
            if is_retried {
                open.transaction.release(savepoint);
            }
            return Ok(context.top_level.clone());
        };
        let error = valid(error, &mut *open.transaction).await;
        let may_retry = is_retried && error.is_retryable() && attempt < ATTEMPTS_MAX;
        if !may_retry || remembered.coordination.wanted().is_some() {
            return Err(error);
        }
        if open.transaction.rollback_to(savepoint).await.is_err() {
            return Err(error);
        }
        remembered.deferred().restore(&marks.0);
        remembered.coordination.restore(marks.1);
        remembered.routines.roll_back_to(savepoint, &mut *open.transaction);
        remembered.routines.rewind(&marks.2);
        (attempt, surroundings.repeated) = (attempt + 1, true);
        if let Some(pause) = backoff(attempt) {
            remembered.coordination.timer.sleep(pause).await;
        }
        open.transaction.restart_statement().await?;
    }
}
