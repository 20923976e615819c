//! Drives the bulk path of an index build, one sorted pass at a time, and reports its progress.

use std::time::{Duration, Instant};

use bytes::Bytes;

use super::{REPORT_EVERY, ROWS_AT_FIRST, STEP, persist, step};
use crate::cancel::Timer;
use crate::error::Error;
use crate::exec::{Build, StatementContext};
use crate::storage::Placement;

/// If others commit so many transactions per second, the builder rests for as long as it has worked.
const BUSY_RATE: f64 = 500.0;
/// A chunk is itself committed in up to so many transactions.
const OWN_COMMITS: u64 = 16;

/// How a pass has ended.
pub(super) enum PassEnd {
    /// The index is complete.
    Complete,
    /// The build's position has advanced, and more rows follow.
    Advanced,
    /// Somebody else works on the build.
    TakenOver,
    /// The bulk path cannot be used at present.
    Unavailable,
}

/// One pass in progress.
struct Driver<'a> {
    build: &'a mut Build,
    /// As in [`super::fill`].
    saw: &'a mut Option<Build>,
    context: &'a StatementContext,
    timer: &'a dyn Timer,
    reported: Option<Instant>,
    at_once: usize,
}

/// Builds the entries of as many rows as fit into `runs_max` sorted runs. After a retryable error it can be repeated.
pub(super) async fn fill_pass(
    runs_max: usize,
    build: &mut Build,
    saw: &mut Option<Build>,
    context: &StatementContext,
    timer: &dyn Timer,
) -> Result<PassEnd, Error> {
    let Some(mut load) = build.bulk_load(runs_max, context).await? else { return Ok(PassEnd::Unavailable) };
    let (done_before, mut from) = (build.rows_done, build.from.clone());
    let mut driver = Driver { build, saw, context, timer, reported: None, at_once: ROWS_AT_FIRST };
    // A row counts half when it is read and half when it is written, so that the progress moves in both phases.
    loop {
        let (failed, next) = load.read_page(from).await?;
        from = next;
        if !driver.advance(&failed, done_before + load.rows / 2).await? {
            return Ok(PassEnd::TakenOver);
        }
        while from.is_some() && load.spill_chunk().await {
            // Progress that stands still is taken for a stalled build.
            if !driver.advance(&[], driver.build.rows_done + 1).await? {
                return Ok(PassEnd::TakenOver);
            }
        }
        if from.is_none() || load.is_full() {
            break;
        }
    }
    let entries = load.entries_left.max(1);
    loop {
        let (began, commits) = (Instant::now(), context.database.write_count());
        let Some(left_out) = load.write_chunk().await? else { break };
        let by_others = context.database.write_count().saturating_sub(commits + OWN_COMMITS);
        rest_if_busy(began.elapsed(), by_others, timer).await;
        let rows_left = (load.rows as f64 * load.entries_left as f64 / entries as f64 / 2.0) as u64;
        if !driver.advance(&left_out, done_before + load.rows - rows_left).await? {
            return Ok(PassEnd::TakenOver);
        }
    }
    if from.is_none() {
        return Ok(PassEnd::Complete);
    }
    (driver.build.from, driver.reported) = (from, None);
    Ok(if driver.advance(&[], done_before + load.rows).await? { PassEnd::Advanced } else { PassEnd::TakenOver })
}

async fn rest_if_busy(worked: Duration, commits: u64, timer: &dyn Timer) {
    if commits as f64 > BUSY_RATE * worked.as_secs_f64() {
        timer.sleep(worked.min(STEP)).await;
    }
}

impl Driver<'_> {
    /// Indexes `rows` under locks, and stores the progress when that is due. `false` if the build was taken over.
    async fn advance(&mut self, mut rows: &[(Placement, Bytes)], rows_done: u64) -> Result<bool, Error> {
        self.build.rows_done = self.build.rows_done.max(rows_done);
        loop {
            if self.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                let (build, saw) = (&*self.build, self.saw.as_ref());
                if !persist(self.timer, || build.report(saw, &*self.context.database)).await? {
                    return Ok(false);
                }
                *self.saw = saw.map(|_| build.clone());
                self.reported = Some(Instant::now());
            }
            if rows.is_empty() {
                return Ok(true);
            }
            let left = step(self.build, rows, &mut self.at_once, self.context, self.timer).await?;
            // Progress that stands still is taken for a stalled build.
            self.build.rows_done += u64::from(left.len() < rows.len());
            rows = left;
        }
    }
}
