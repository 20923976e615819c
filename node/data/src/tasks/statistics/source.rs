//! Reads for a background sample: from this instance's own replicas where possible, otherwise from the leaders.
//!
//! The reads share no snapshot and are never validated, so they cannot conflict with a transaction. While slots move,
//! rows that two replica sets hold are counted twice.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_async_trait::async_trait;
use quorate_sql::catalog::{Distribution, SLOTS, Table};
use quorate_sql::error::Error;
use quorate_sql::sampling::{Probe, Source};
use quorate_sql::storage::{RangeRows, StoredRow};
use quorate_txn::clock::Timestamp;
use quorate_txn::coordinator::{Options, ScanRange, SetReads};
use quorate_txn::protocol::{ReadOp, ReadResponse, ReadResult, SetId};
use quorate_txn::traits::SetRouter as _;

use crate::database::state::DatabaseState;

/// Hash partitioning makes a few replica sets a fair sample of all.
const SETS_MAX: usize = 8;
/// The bytes of one probe's response.
const PROBE_BYTES: u32 = 1 << 20;
/// Concurrent requests to leaders, and the time limit for all requests of a round.
const REQUESTS_MAX: usize = 8;
const ROUND_TIMEOUT: Duration = Duration::from_secs(5);
/// The probes in one request to a leader, and those that are read locally before other tasks run.
const PROBES_PER_BATCH: usize = 32;

pub(super) struct ReplicaSource<'a> {
    database: &'a DatabaseState,
    /// The sets to read, each with whether this instance has an up-to-date replica.
    sets: Vec<(SetId, bool)>,
    weight: f64,
    /// False while a replica set does not answer: sessions would queue behind a request to it.
    may_read_at_leaders: bool,
}

impl<'a> ReplicaSource<'a> {
    /// A local replica is used only if it has applied its set's entry in `last_writes`.
    pub(super) fn new(
        database: &'a DatabaseState,
        table: &Table,
        last_writes: Option<&HashMap<SetId, Timestamp>>,
    ) -> Self {
        let is_local = |set: SetId| {
            let written = last_writes.and_then(|writes| writes.get(&set)).copied().unwrap_or(Timestamp::ZERO);
            database.router.local_element(set).is_some_and(|replica| replica.newest_snapshot().0 >= written)
        };
        let catalog_snapshot = database.catalog_snapshot();
        let is_duplicate = table.distribution == Distribution::Duplicate;
        // The home of an evicted set has no owner for a moment.
        let home = table.home.filter(|home| catalog_snapshot.sets.iter().any(|(_, slots)| slots.contains(home)));
        let has_rows = |slots: &[u16]| home.map_or(is_duplicate || !slots.is_empty(), |home| slots.contains(&home));
        let owning = catalog_snapshot.sets.iter().filter(|(_, slots)| has_rows(slots));
        let mut sets: Vec<_> = owning.map(|(set, slots)| (*set, is_local(*set), slots.len())).collect();
        sets.sort_by_key(|(_, is_local, _)| !is_local);
        sets.truncate(if is_duplicate { 1 } else { SETS_MAX });
        let slots: usize = sets.iter().map(|(_, _, slots)| slots).sum();
        let weight = if is_duplicate || home.is_some() { 1.0 } else { f64::from(SLOTS) / slots.max(1) as f64 };
        let may_read_at_leaders = last_writes.is_some() || !database.is_loaded_at_level_2();
        ReplicaSource {
            database,
            sets: sets.into_iter().map(|(set, is_local, _)| (set, is_local)).collect(),
            weight,
            may_read_at_leaders,
        }
    }

    /// `None` if the leader has to be asked: there is no usable replica here, or a prepared write is in the way.
    fn read_locally(&self, probe: &Probe, rows_max: u32) -> Option<RangeRows> {
        let (set, is_local) = self.sets[probe.partition];
        let replica = self.database.router.local_element(set).filter(|_| is_local)?;
        let (start, end, reverse) = (probe.range.start.clone(), probe.range.end.clone(), probe.reverse);
        let scan = ReadOp::Scan { start, end, reverse, rows_max, bytes_max: PROBE_BYTES, pushdown: None };
        // Reading as at a global snapshot means that no version is uncertain.
        let ReadResponse::Rows(mut results) = replica.read(replica.newest_snapshot().0, true, &[scan])? else {
            return None;
        };
        let ReadResult::Page { rows, resume } = results.pop()? else { return None };
        Some(range_rows(rows, resume.is_none()))
    }

    /// Reads probes of one replica set, with one request unless their rows do not fit into one response.
    async fn read_at_leader(&self, probes: Vec<&Probe>, rows_max: u32) -> Result<Vec<RangeRows>, Error> {
        let range = |probe: &&Probe| ScanRange {
            start: probe.range.start.clone(),
            end: probe.range.end.clone(),
            reverse: probe.reverse,
            rows_max,
            bytes_max: PROBE_BYTES,
            pushdown: None,
            predicate: None,
        };
        let mut found = Vec::with_capacity(probes.len());
        while let left @ [first, ..] = &probes[found.len()..] {
            let (set, ranges) = (self.sets[first.partition].0, left.iter().map(range).collect());
            let mut reader = self.database.coordinator.begin(Options::default());
            let results = reader.read_batch(None, &[SetReads { set, keys: Vec::new(), ranges }]).await;
            reader.rollback();
            let pages = results.map_err(|error| self.database.error(error))?.into_iter().flat_map(|it| it.pages);
            found.extend(pages.map(|page| range_rows(page.rows, page.resume.is_none())));
        }
        Ok(found)
    }
}

fn range_rows(rows: Vec<(Bytes, Bytes)>, complete: bool) -> RangeRows {
    RangeRows { rows: rows.into_iter().map(|(key, value)| StoredRow { key, value }).collect(), complete }
}

#[async_trait]
impl Source for ReplicaSource<'_> {
    fn weights(&self) -> Vec<f64> {
        vec![self.weight; self.sets.len()]
    }

    async fn read(&mut self, probes: &[Probe], rows_max: u32) -> Result<Vec<RangeRows>, Error> {
        let source = &*self;
        let mut local = Vec::with_capacity(probes.len());
        for batch in probes.chunks(PROBES_PER_BATCH) {
            // The reads may wait for the disk.
            quorate_budget::run_blocking(|| {
                local.extend(batch.iter().map(|probe| source.read_locally(probe, rows_max)))
            });
            tokio::task::yield_now().await;
        }
        let mut missing = Vec::from_iter((0..probes.len()).filter(|at| local[*at].is_none()));
        if !missing.is_empty() && !source.may_read_at_leaders {
            return Err(Error::serialization_failure("a replica set does not answer"));
        }
        missing.sort_by_key(|at| probes[*at].partition);
        let mut reads = Vec::new();
        for of_set in missing.chunk_by(|a, b| probes[*a].partition == probes[*b].partition) {
            for request in of_set.chunks(PROBES_PER_BATCH) {
                reads.push(Box::pin(source.read_at_leader(request.iter().map(|at| &probes[*at]).collect(), rows_max)));
            }
        }
        let remote = futures::stream::iter(reads).buffered(REQUESTS_MAX).try_concat();
        let timed_out = |_| Error::serialization_failure("a replica set did not answer in time");
        let remote: Vec<RangeRows> = tokio::time::timeout(ROUND_TIMEOUT, remote).await.map_err(timed_out)??;
        missing.into_iter().zip(remote).for_each(|(at, rows)| local[at] = Some(rows));
        Ok(local.into_iter().flatten().collect())
    }
}
