//! Drives the bulk path of an index build: locks the rows that its passes leave out, and stores its progress.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::pass::{Pass, Role};
use super::requests::LivePasses;
use super::{BATCH_ROWS_MIN, REPORT_EVERY, retry_step, step};
use crate::cancel::Timer;
use crate::error::Error;
use crate::exec::build_progress::RateMeter;
use crate::exec::{Build, StatementContext};
use crate::storage::Placement;

pub(super) enum PassEnd {
    Complete,
    /// The build's position has changed, and more rows follow.
    Advanced,
    /// Another session is working on the build, or has cancelled it.
    TakenOver,
    /// The bulk path cannot be used at present.
    Unavailable,
}

/// The session's side of the passes in progress.
pub(super) struct Driver<'a> {
    pub build: &'a mut Build,
    /// If this session has resumed the build: the stored progress that it saw last. See [`super::backfill`].
    last_seen: &'a mut Option<Build>,
    pub context: &'a StatementContext,
    pub timer: &'a dyn Timer,
    pub passes: Arc<LivePasses>,
    reported: Option<Instant>,
    meter: RateMeter,
    batch_rows: usize,
}

impl<'a> Driver<'a> {
    pub(super) fn new(
        build: &'a mut Build,
        last_seen: &'a mut Option<Build>,
        context: &'a StatementContext,
        timer: &'a dyn Timer,
    ) -> Driver<'a> {
        Driver {
            meter: RateMeter::start(build),
            build,
            last_seen,
            context,
            timer,
            passes: Arc::default(),
            reported: None,
            batch_rows: BATCH_ROWS_MIN,
        }
    }

    /// Builds the entries of as many rows as fit into `runs_max` sorted runs, in this session. It can be called again
    /// after a retryable error.
    pub(super) async fn run_pass(&mut self, runs_max: usize) -> Result<PassEnd, Error> {
        let Some(mut pass) = Pass::begin(self.build, None, Role::Whole, runs_max, self.context).await? else {
            return Ok(PassEnd::Unavailable);
        };
        let done_before = self.build.rows_done;
        loop {
            let step = pass.step(&*self.context.database, self.timer).await?;
            let end = match step.end {
                None => None,
                Some(None) => return Ok(PassEnd::Complete),
                Some(from) => {
                    self.move_to(from);
                    Some(PassEnd::Advanced)
                }
            };
            if !self.advance(&step.rows_to_lock, done_before + step.rows_done).await? {
                return Ok(PassEnd::TakenOver);
            }
            if let Some(end) = end {
                return Ok(end);
            }
        }
    }

    /// Sets the build's position, which the next [`Self::advance`] stores.
    pub(super) fn move_to(&mut self, from: Option<Bytes>) {
        (self.build.from, self.reported) = (from, None);
    }

    /// Indexes `rows` under locks, and stores the progress when that is due. `false` if the build was taken over
    /// or cancelled.
    pub(super) async fn advance(&mut self, mut rows: &[(Placement, Bytes)], rows_done: u64) -> Result<bool, Error> {
        self.build.rows_done = self.build.rows_done.max(rows_done);
        loop {
            if self.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
                let (build, last_seen, rate) = (&*self.build, self.last_seen.as_ref(), self.meter.rate(self.build));
                let database = &*self.context.database;
                // A pass reads at its old snapshot, and would notice a cancellation only at its first write.
                if retry_step(self.timer, || build.has_ended(database)).await?
                    || !retry_step(self.timer, || build.report(last_seen, rate, database)).await?
                {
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
