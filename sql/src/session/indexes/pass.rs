//! One bulk pass of an index build as a series of short steps: it reads and sorts rows, and then loads their entries.
//!
//! A pass neither locks rows nor stores progress. Its caller does both between the steps, so a pass can run on another
//! instance than the build's session.

use std::time::Instant;

use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::pace::Pacer;
use super::requests::PassAddress;
use crate::cancel::Timer;
use crate::error::Error;
use crate::exec::maintenance::index_build::{BulkLoad, EntryBatch, RowKeys, TablePart};
use crate::exec::{Build, StatementContext};
use crate::storage::Database;

/// Writing one chunk takes up to this many transactions.
const COMMITS_PER_CHUNK: u64 = 16;

/// The work of a pass.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Role {
    /// Reads rows, and loads their entries.
    Whole,
    /// Reads rows, and sends their entries to these loaders, one for each replica set.
    Reader(Vec<PassAddress>),
    /// Receives entries until its first step, and then loads them.
    Loader,
}

pub(super) struct Pass {
    role: Role,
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
    Receiving,
    /// With the number of entries when the phase began.
    Writing(u64),
}

/// The result of one step.
pub(super) struct PassStep {
    /// The rows that the caller must index under locks.
    pub rows_to_lock: RowKeys,
    /// The progress of the pass. A row counts half when it is read and half when it is written, so that this moves in
    /// both phases. A reader counts its rows fully.
    pub rows_done: u64,
    /// Set by the last step: where the next pass begins, if more rows follow.
    pub end: Option<Option<Bytes>>,
}

impl Pass {
    /// Begins at the build's position. Arguments and `None` are as for [`Build::bulk_load`].
    pub(super) async fn begin(
        build: &Build,
        part: Option<TablePart>,
        role: Role,
        runs_max: usize,
        context: &StatementContext,
    ) -> Result<Option<Pass>, Error> {
        let Some(mut load) = build.bulk_load(part, runs_max, context).await? else { return Ok(None) };
        let phase = match role {
            Role::Whole => Phase::Reading,
            Role::Reader(_) => {
                load.begin_sending();
                Phase::Reading
            }
            Role::Loader => load.begin_receiving().await.map(|()| Phase::Receiving)?,
        };
        let pacer = Pacer::new(Instant::now(), context.database.write_count());
        Ok(Some(Pass { role, load, from: build.from.clone(), phase, spills: 0, pacer }))
    }

    /// As [`BulkLoad::receive`]. `None` if the pass is no loader, or has begun to load.
    pub(super) async fn receive(&mut self, batch: EntryBatch) -> Result<Option<bool>, Error> {
        if matches!(self.phase, Phase::Receiving) { self.load.receive(batch).await.map(Some) } else { Ok(None) }
    }

    /// Does a piece of work, and pauses if other sessions are writing.
    pub(super) async fn step(&mut self, database: &dyn Database, timer: &dyn Timer) -> Result<PassStep, Error> {
        let (began, own_commits) =
            (Instant::now(), if matches!(self.phase, Phase::Writing(_)) { COMMITS_PER_CHUNK } else { 0 });
        let step = self.work(database).await?;
        if let Some(pause) =
            self.pacer.pause_after(began.elapsed(), Instant::now(), database.write_count(), own_commits)
        {
            timer.sleep(pause).await;
        }
        Ok(step)
    }

    async fn work(&mut self, database: &dyn Database) -> Result<PassStep, Error> {
        let (load, mut rows_to_lock) = (&mut self.load, Vec::new());
        if let Role::Reader(loaders) = &self.role {
            let rows_before = load.rows;
            let (rows_to_lock, from) = load.read_page(self.from.take()).await?;
            let batches =
                loaders.iter().zip(load.take_batches(load.rows - rows_before)?).filter(|(_, batch)| batch.count > 0);
            let sent =
                join_all(Vec::from_iter(batches.map(|(loader, batch)| loader.deliver(batch, database.gateways()))));
            let are_full = sent.await.into_iter().collect::<Option<Vec<_>>>();
            let are_full = are_full.ok_or_else(|| Error::serialization_failure("a loader of index entries is gone"))?;
            let end = (from.is_none() || are_full.contains(&true)).then(|| from.clone());
            self.from = from;
            return Ok(PassStep { rows_to_lock, rows_done: load.rows, end });
        }
        match self.phase {
            Phase::Receiving => self.phase = Phase::Writing(load.entries_left),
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
