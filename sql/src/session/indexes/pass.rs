//! One bulk pass of an index build as a series of short steps: it reads and sorts rows, and then loads their entries.
//!
//! A pass neither locks rows nor stores progress. Its caller does both between the steps, so a pass can run on another
//! instance than the build's session.

use std::time::Instant;

use bytes::Bytes;

use super::pace::Pacer;
use crate::cancel::Timer;
use crate::error::Error;
use crate::exec::maintenance::index_build::{BulkLoad, RowKeys, TablePart};
use crate::exec::{Build, StatementContext};
use crate::storage::Database;

/// Writing one chunk takes up to this many transactions.
const COMMITS_PER_CHUNK: u64 = 16;

pub(super) struct Pass {
    load: BulkLoad,
    /// Where the scan resumes.
    from: Option<Bytes>,
    phase: Phase,
    /// The number of chunks that have been spilled.
    spills: u64,
    pacer: Pacer,
}

#[derive(Clone, Copy)]
enum Phase {
    Reading,
    Spilling,
    /// With the number of entries when the phase began.
    Writing(u64),
}

/// The result of one step.
pub(super) struct PassStep {
    /// The rows that the caller must index under locks.
    pub rows_to_lock: RowKeys,
    /// The progress of the pass. A row counts half when it is read and half when it is written, so that this moves in
    /// both phases.
    pub rows_done: u64,
    /// Set by the last step: where the next pass begins, if more rows follow.
    pub end: Option<Option<Bytes>>,
}

impl Pass {
    /// Begins at the build's position. Arguments and `None` are as for [`Build::bulk_load`].
    pub(super) async fn begin(
        build: &Build,
        part: Option<TablePart>,
        runs_max: usize,
        context: &StatementContext,
    ) -> Result<Option<Pass>, Error> {
        let Some(load) = build.bulk_load(part, runs_max, context).await? else { return Ok(None) };
        let pacer = Pacer::new(Instant::now(), context.database.write_count());
        Ok(Some(Pass { load, from: build.from.clone(), phase: Phase::Reading, spills: 0, pacer }))
    }

    /// Does a piece of work, and pauses if other sessions are writing.
    pub(super) async fn step(&mut self, database: &dyn Database, timer: &dyn Timer) -> Result<PassStep, Error> {
        let (began, own_commits) =
            (Instant::now(), if matches!(self.phase, Phase::Writing(_)) { COMMITS_PER_CHUNK } else { 0 });
        let step = self.work().await?;
        if let Some(pause) =
            self.pacer.pause_after(began.elapsed(), Instant::now(), database.write_count(), own_commits)
        {
            timer.sleep(pause).await;
        }
        Ok(step)
    }

    async fn work(&mut self) -> Result<PassStep, Error> {
        let (load, mut rows_to_lock) = (&mut self.load, Vec::new());
        match self.phase {
            Phase::Reading => {
                (rows_to_lock, self.from) = load.read_page(self.from.take()).await?;
                self.phase = if self.from.is_some() { Phase::Spilling } else { Phase::Writing(load.entries_left) };
            }
            // A spill counts as a row, because a build whose progress does not change is considered stalled.
            Phase::Spilling if load.spill_chunk().await => self.spills += 1,
            Phase::Spilling if load.is_full() => self.phase = Phase::Writing(load.entries_left),
            Phase::Spilling => self.phase = Phase::Reading,
            Phase::Writing(entries) => {
                let written = load.write_chunk(self.pacer.is_busy()).await?;
                let rows_left = (load.rows as f64 * load.entries_left as f64 / entries.max(1) as f64 / 2.0) as u64;
                let end = written.is_none().then(|| self.from.take());
                return Ok(PassStep {
                    rows_to_lock: written.unwrap_or_default(),
                    rows_done: load.rows - rows_left,
                    end,
                });
            }
        }
        Ok(PassStep { rows_to_lock, rows_done: load.rows / 2 + self.spills, end: None })
    }
}
