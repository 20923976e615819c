//! Index work outside the session's own transaction: drives index builds, and verifies indexes against their tables.

mod bulk;
mod pace;
mod parts;
mod pass;
mod requests;
mod rounds;
mod worker;

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bulk::{Driver, PassEnd};
use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_levels::Feature;
use quorate_platform::{Pause, RetryPolicy, retry_with_timer};
use requests::{Request, Response};

pub use worker::IndexWorker;

use super::Session;
use super::placement::MOVE_LOCK_TIMEOUT;
use super::statement::interrupt_error;
use crate::cancel::{Deadline, Timer, interruptible};
use crate::catalog::OutdatedObject;
use crate::context::{CatalogInfo as _, EvalContext as _};
use crate::error::{Error, SqlState};
use crate::exec::build_progress::RateMeter;
use crate::exec::maintenance::verify;
use crate::exec::{Build, IndexReport, StatementContext};
use crate::storage::{Declarations, ExcludedReaders, Gateways, Placement, TransactionOptions, with_retries};

/// The maximum number of rows that a build locks at once. A writer of one of them waits until the batch's index entries
/// are committed.
const BATCH_ROWS_MAX: usize = 512;
const BATCH_ROWS_MIN: usize = 32;
/// If indexing a batch takes longer than this, the next batch is smaller.
const STEP_DURATION: Duration = Duration::from_millis(100);
/// The number of pages that a build reads from one snapshot. It is a compromise: taking a snapshot delays writers
/// briefly, and holding it retains old row versions.
const PAGES_PER_SNAPSHOT: usize = 64;
/// Progress is also reported within a page, so that a slow build is not mistaken for a stalled one.
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// This many commits during one step show that other sessions are writing. The build then pauses for as long as the
/// step took.
const BUSY_WRITE_COUNT: u64 = 5;
/// A *bulk pass* sorts the entries of many rows and loads them without row locks. A failed pass loses all its work, so
/// after this many consecutive failures the build only indexes small batches under row locks.
const FAILED_PASSES_MAX: usize = 3;
/// The pause before a step is retried after a conflict.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// How long a failed statement waits for open writers, before it leaves its rollback to a background session.
const ROLLBACK_WAIT: Duration = Duration::from_secs(1);

impl Session {
    pub(super) fn internal_context(&self) -> StatementContext {
        self.session_context().for_statement(&self.database.cached_catalog(), self.now())
    }

    /// The index builds in progress in the database. If a build's progress stays the same for several seconds, the
    /// build has lost its session.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn index_builds(&mut self) -> BoxFuture<'_, Result<Vec<Build>, Error>> {
        Box::pin(async move { with_retries(|| Build::all(&*self.database)).await })
    }

    /// Finishes a build that has lost its session, and returns whether the build has ended. Stops as soon as another
    /// session is seen to work on it.
    ///
    /// # Errors
    /// 23505 and other errors caused by rows, after which the index is dropped; 40003, after which another session
    /// resumes the build.
    pub fn resume_build(&mut self, build: Build) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            if build.is_abandoned() {
                let ended = self.commit_end(&build, false, None, None).await;
                self.transaction_id.store(0, Ordering::Relaxed);
                return ended.map(|_| true);
            }
            // The rows of an unfinished first pass are read again.
            let rows_done = if build.from.is_some() { build.rows_done } else { 0 };
            match backfill(
                Build { process_id: 0, rows_done, ..build.clone() },
                Some(build.clone()),
                &self.internal_context(),
                &*self.environment.timer,
            )
            .await
            {
                Ok(false) => Ok(false),
                backfilled => self.end_build(&build, backfilled.map(drop), None).await.map(|()| true),
            }
        })
    }

    /// The indexes, check constraints and generated columns that were created before a release corrected the results of
    /// their expressions.
    pub fn outdated_objects(&self) -> Vec<OutdatedObject> {
        self.internal_context().outdated_objects()
    }

    /// Begins to rebuild an outdated index online, for [`Session::resume_build`] to complete. `None` if the grid's
    /// feature level does not yet correct the results of the index's expressions, or if another build conflicts with
    /// the rebuild.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn begin_rebuild(&mut self, index: u32) -> BoxFuture<'_, Result<Option<Build>, Error>> {
        Box::pin(async move {
            let (semantics, database) = (self.internal_context().grid_semantics(), &*self.database);
            with_retries(|| Build::begin_rebuild(index, semantics, database)).await
        })
    }

    /// Runs a build that this session has begun. Errors are as for [`Session::resume_build`]; an interrupt also drops
    /// the index.
    pub(super) async fn build_index(&mut self, build: Build, mut deadline: Option<&mut Deadline>) -> Result<(), Error> {
        let (context, timer) = (self.internal_context(), &*self.environment.timer);
        let backfilled = {
            let work = pin!(backfill(build.clone(), None, &context, timer));
            interruptible(&self.cancel, deadline.as_deref_mut(), None, work)
                .await
                .unwrap_or_else(|interrupt| Err(interrupt_error(interrupt)))
        };
        // The rollback of a failed backfill runs without the deadline, which may have caused the failure.
        let deadline = deadline.filter(|_| backfilled.is_ok());
        self.end_build(&build, backfilled.map(drop), deadline).await
    }

    /// Commits the end of a build. The wait for open writers is interruptible, but the commit is not.
    async fn commit_end(
        &mut self,
        build: &Build,
        is_complete: bool,
        lock_timeout: Option<Duration>,
        deadline: Option<&mut Deadline>,
    ) -> Result<bool, Error> {
        let options = TransactionOptions { id: Some(self.transaction_id.clone()), ..TransactionOptions::default() };
        let mut transaction = self.database.begin(&options)?;
        let is_automatic = build.is_automatic(&self.database.cached_catalog());
        transaction.statement().set_lock_timeout(if is_automatic { Some(MOVE_LOCK_TIMEOUT) } else { lock_timeout });
        if is_automatic {
            transaction
                .statement()
                .declare(Declarations { excluded_readers: Some(ExcludedReaders::Unplanned), ..Default::default() });
        }
        let exists = {
            let mut work = Box::pin(build.prepare_end(is_complete, &mut *transaction));
            interruptible(&self.cancel, deadline, None, work.as_mut()).await.map_err(interrupt_error)??
        };
        transaction.commit().await.map(|()| exists)
    }

    async fn end_build(
        &mut self,
        build: &Build,
        backfilled: Result<(), Error>,
        mut deadline: Option<&mut Deadline>,
    ) -> Result<(), Error> {
        // The cancel request that stopped the backfill must not cancel its rollback too.
        self.cancel.clear();
        let has_table_locks = self.database.feature_level() >= Feature::TableLocks.level();
        let lock_timeout = match backfilled {
            Err(_) if has_table_locks => Some(ROLLBACK_WAIT),
            _ => self.settings.snapshot().lock_timeout(),
        };
        let ended = match &backfilled {
            Err(error) if error.ends_transaction() => Err(error.clone()),
            _ => loop {
                let ended = self.commit_end(build, backfilled.is_ok(), lock_timeout, deadline.as_deref_mut()).await;
                self.transaction_id.store(0, Ordering::Relaxed);
                if !ended.as_ref().is_err_and(is_retryable_step) {
                    break ended;
                }
                self.environment.timer.sleep(RETRY_DELAY).await;
            },
        };
        match ended {
            Ok(true) => Ok(()),
            Ok(false) => backfilled.and(Err(Error::new(
                SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the index build or online table change was aborted",
            )
            .with_detail(
                "Another session dropped or altered the object, or another instance took over the operation and \
                 rolled it back.",
            )
            .with_hint("Check the table's definition, and run the statement again if necessary."))),
            // A table move by the placement advisor is left to finish later, because its rollback would have to wait
            // for the same writers.
            Err(error) if backfilled.is_ok() && build.is_automatic(&self.database.cached_catalog()) => {
                Err(unfinished_build_error(error))
            }
            Err(error)
                if has_table_locks
                    && [SqlState::LOCK_NOT_AVAILABLE, SqlState::QUERY_CANCELED].contains(&error.code) =>
            {
                with_retries(|| build.abandon(&*self.database)).await.map_err(unfinished_build_error)?;
                backfilled.and(Err(error))
            }
            Err(error) => Err(unfinished_build_error(error)),
        }
    }

    /// Compares all indexes with their tables, and reports the estimated fraction that is done.
    ///
    /// # Errors
    /// The errors of the transactions that it runs.
    pub fn verify_indexes<'a>(
        &'a mut self,
        report: &'a (dyn Fn(f64) + Sync),
    ) -> BoxFuture<'a, Result<Vec<IndexReport>, Error>> {
        Box::pin(async move { verify::indexes(&self.internal_context(), request_digest, report).await })
    }
}

/// A [`verify::RequestDigest`].
fn request_digest(
    gateways: &dyn Gateways,
    gateway: u32,
    epoch: u64,
    scan: verify::DigestScan,
) -> BoxFuture<'_, Option<verify::DigestStep>> {
    Box::pin(async move {
        match Request::Digest(epoch, scan).send(gateways, gateway).await? {
            Response::Digested(step) => Some(step),
            _ => None,
        }
    })
}

/// The error for a statement that has committed the start of a build but could not finish it. The SQLSTATE of `cause`
/// would imply that nothing happened, so it is replaced by 40003 unless the error ends the session.
fn unfinished_build_error(cause: Error) -> Error {
    let error = match cause.code.class() {
        "57" | "08" if cause.ends_transaction() => cause,
        _ => Error::new(
            SqlState::STATEMENT_COMPLETION_UNKNOWN,
            format!("the outcome of the schema change is not known yet: {}", cause.message),
        ),
    };
    error.with_hint(
        "The build continues in the background. When it has left pg_stat_progress_create_index, check the table's \
         definition.",
    )
}

/// Writes the index entries of all rows. A session that resumes a build passes the stored progress as `last_seen`. If
/// another session then changes that progress, returns `false`, because concurrent builders only slow each other down.
async fn backfill(
    mut build: Build,
    mut last_seen: Option<Build>,
    context: &StatementContext,
    timer: &dyn Timer,
) -> Result<bool, Error> {
    retry_step(timer, || Box::pin(build.check_space(context))).await?;
    let (mut reported, meter) = (Instant::now(), RateMeter::start(&build));
    let (mut batch_rows, mut failed_passes) = (BATCH_ROWS_MIN, 0);
    // Only a complete pass advances the stored position. After a failure, passes start short and double in length.
    let mut runs_max = usize::MAX;
    loop {
        match Box::pin(Driver::new(&mut build, &mut last_seen, context, timer).run_parts()).await? {
            PassEnd::Complete => return Ok(true),
            PassEnd::TakenOver => return Ok(false),
            PassEnd::Advanced => {}
            PassEnd::Unavailable => break,
        }
    }
    loop {
        let rows_done = build.rows_done;
        let pass = if failed_passes < FAILED_PASSES_MAX {
            Box::pin(Driver::new(&mut build, &mut last_seen, context, timer).run_pass(runs_max)).await
        } else {
            Ok(PassEnd::Unavailable)
        };
        match pass {
            Ok(PassEnd::Complete) => return Ok(true),
            Ok(PassEnd::TakenOver) => return Ok(false),
            Ok(PassEnd::Advanced) => {
                (failed_passes, runs_max) = (0, runs_max.saturating_mul(2));
                continue;
            }
            Ok(PassEnd::Unavailable) => {}
            // The next rows are indexed under row locks, below, because that path keeps its progress across conflicts.
            Err(error) if is_retryable_step(&error) => {
                (build.rows_done, failed_passes, runs_max) = (rows_done, failed_passes + 1, 1)
            }
            Err(error) => return Err(error),
        }
        let Some(mut row_scan) = retry_step(timer, || build.begin_row_scan(&*context.database)).await? else {
            return Ok(true);
        };
        for _ in 0..PAGES_PER_SNAPSHOT {
            let (rows, from) = match build.next_rows(&mut row_scan).await {
                Err(error) if is_retryable_step(&error) => break,
                listed => listed?,
            };
            let (mut left, done_after) = (&rows[..], build.rows_done + rows.len() as u64);
            loop {
                while !left.is_empty() && reported.elapsed() < REPORT_EVERY {
                    left = step(&build, left, &mut batch_rows, context, timer).await?;
                }
                match (left, &from) {
                    ([], None) => return Ok(true),
                    ([], Some(_)) => build.from.clone_from(&from),
                    _ => {}
                }
                build.rows_done = done_after - left.len() as u64;
                if !retry_step(timer, || build.report(last_seen.as_ref(), meter.rate(&build), &*context.database))
                    .await?
                {
                    return Ok(false);
                }
                (last_seen, reported) = (last_seen.map(|_| build.clone()), Instant::now());
                if left.is_empty() {
                    break;
                }
            }
        }
        timer.sleep(RETRY_DELAY).await;
    }
}

/// Tries to index the first `batch_rows` rows, and adapts that number. Returns the remaining rows.
async fn step<'a>(
    build: &Build,
    rows: &'a [(Placement, Bytes)],
    batch_rows: &mut usize,
    context: &StatementContext,
    timer: &dyn Timer,
) -> Result<&'a [(Placement, Bytes)], Error> {
    let ((some, rest), began) = (rows.split_at(rows.len().min(*batch_rows)), Instant::now());
    let written = context.database.write_count();
    match build.add(some, context).await {
        Ok(()) if began.elapsed() < STEP_DURATION => *batch_rows = (*batch_rows * 2).min(BATCH_ROWS_MAX),
        Ok(()) => *batch_rows = (*batch_rows / 2).max(BATCH_ROWS_MIN),
        // The batch shrinks to the one conflicting row, so that the build waits for it without holding other locks.
        Err(error) if is_retryable_step(&error) => {
            *batch_rows = batch_rows.div_ceil(4);
            timer.sleep(RETRY_DELAY).await;
            return Ok(rows);
        }
        Err(error) => return Err(error),
    }
    if context.database.write_count() >= written + BUSY_WRITE_COUNT {
        timer.sleep(began.elapsed().min(STEP_DURATION)).await;
    }
    Ok(rest)
}

/// The steps of a build are idempotent, so an unknown outcome (40003) is retried like a conflict.
fn is_retryable_step(error: &Error) -> bool {
    error.code.class() == "40"
}

async fn retry_step<T, F: Future<Output = Result<T, Error>>>(
    timer: &dyn Timer,
    step: impl Fn() -> F,
) -> Result<T, Error> {
    let policy = RetryPolicy { pause: Pause::Fixed(RETRY_DELAY), ..RetryPolicy::UNLIMITED };
    retry_with_timer(|pause| timer.sleep(pause), policy, is_retryable_step, step).await
}
