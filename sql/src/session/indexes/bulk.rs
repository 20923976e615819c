//! Drives the bulk path of an index build, one sorted pass at a time, and reports its progress.

use std::time::Instant;

use bytes::Bytes;

use super::pace::Pacer;
use super::{BATCH_ROWS_MIN, REPORT_EVERY, retry_step, step};
use crate::cancel::Timer;
use crate::error::Error;
use crate::exec::{Build, StatementContext};
use crate::storage::Placement;

/// Writing one chunk takes up to this many transactions.
const COMMITS_PER_CHUNK: u64 = 16;

pub(super) enum PassEnd {
    Complete,
    /// The build's position has advanced, and more rows follow.
    Advanced,
    /// Another session is working on the build.
    TakenOver,
    /// The bulk path cannot be used at present.
    Unavailable,
}

/// The state of a pass in progress.
struct Driver<'a> {
    build: &'a mut Build,
    /// If this session has resumed the build: the stored progress that it saw last. See [`super::backfill`].
    last_seen: &'a mut Option<Build>,
    context: &'a StatementContext,
    timer: &'a dyn Timer,
    reported: Option<Instant>,
    batch_rows: usize,
    pacer: Pacer,
}

/// Builds the entries of as many rows as fit into `runs_max` sorted runs. It can be called again after a retryable
/// error.
pub(super) async fn backfill_pass(
    runs_max: usize,
    build: &mut Build,
    last_seen: &mut Option<Build>,
    context: &StatementContext,
    timer: &dyn Timer,
) -> Result<PassEnd, Error> {
    let Some(mut load) = build.bulk_load(runs_max, context).await? else { return Ok(PassEnd::Unavailable) };
    let (done_before, mut from) = (build.rows_done, build.from.clone());
    let pacer = Pacer::new(Instant::now(), context.database.write_count());
    let mut driver = Driver { build, last_seen, context, timer, reported: None, batch_rows: BATCH_ROWS_MIN, pacer };
    // A row counts half when it is read and half when it is written, so that the progress moves in both phases.
    loop {
        let (failed, next) = driver.paced(load.read_page(from), 0).await?;
        from = next;
        if !driver.advance(&failed, done_before + load.rows / 2).await? {
            return Ok(PassEnd::TakenOver);
        }
        while from.is_some() && driver.paced(load.spill_chunk(), 0).await {
            // Count one more row, because a build whose progress does not change is considered stalled.
            if !driver.advance(&[], driver.build.rows_done + 1).await? {
                return Ok(PassEnd::TakenOver);
            }
        }
        if from.is_none() || load.is_full() {
            break;
        }
    }
    let entries = load.entries_left.max(1);
    while let Some(left_out) = driver.paced(load.write_chunk(driver.pacer.is_busy()), COMMITS_PER_CHUNK).await? {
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

impl Driver<'_> {
    /// Does a piece of work that makes up to `own_commits` commits, and pauses if other sessions are writing.
    async fn paced<T>(&mut self, work: impl Future<Output = T>, own_commits: u64) -> T {
        let began = Instant::now();
        let result = work.await;
        let commits = self.context.database.write_count();
        if let Some(pause) = self.pacer.pause_after(began.elapsed(), Instant::now(), commits, own_commits) {
            self.timer.sleep(pause).await;
        }
        result
    }

    /// Indexes `rows` under locks, and stores the progress when that is due. `false` if the build was taken over.
    async fn advance(&mut self, mut rows: &[(Placement, Bytes)], rows_done: u64) -> Result<bool, Error> {
        self.build.rows_done = self.build.rows_done.max(rows_done);
        loop {
            if self.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                let (build, last_seen) = (&*self.build, self.last_seen.as_ref());
                if !retry_step(self.timer, || build.report(last_seen, &*self.context.database)).await? {
                    return Ok(false);
                }
                *self.last_seen = last_seen.map(|_| build.clone());
                self.reported = Some(Instant::now());
            }
            if rows.is_empty() {
                return Ok(true);
            }
            let left = step(self.build, rows, &mut self.batch_rows, self.context, self.timer).await?;
            // Count one more row, because a build whose progress does not change is considered stalled.
            self.build.rows_done += u64::from(left.len() < rows.len());
            rows = left;
        }
    }
}
