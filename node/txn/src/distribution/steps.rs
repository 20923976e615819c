//! Divides the counting, copying and purging of a large extent among the instances that lead the sets.
//!
//! A *step* is at most a few seconds of that work on a key range. It keeps no state, and each of its writes checks the
//! map, so any instance may run it, even twice or late. The mover runs a step that another instance does not complete.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use quorate_async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::mover::{Mover, StoredCatalog};
use super::scan::KeyRange;
use super::{InjectedFaults, Map, MoveObserver, Phase, Schema, SlotOf};
use crate::coordinator::{Coordinator, Options, TxnError};
use crate::protocol::SetId;

const STEP_TIME: Duration = Duration::from_secs(1);
/// The end of a step also ends its batch, which should fill a sorted file even on a busy host.
const COPY_STEP_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Work {
    /// Counts the rows that leave a set. Earlier steps have scanned this many of its rows.
    Count(SetId, u64),
    Copy {
        targets_are_new: bool,
    },
    Purge(SetId),
}

/// A request for a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MoveStep {
    /// The set from which the mover has read the catalog, and the row of the map in it.
    source: SetId,
    map: Option<Bytes>,
    work: Work,
    /// Lies within one extent.
    range: KeyRange,
}

/// The outcome of a step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StepResult {
    pub(super) scanned: u64,
    /// The rows that were counted, copied or deleted.
    pub(super) rows: u64,
    /// The bytes that were copied.
    pub(super) bytes: u64,
    /// The ascending keys at which a count proposes to divide its range.
    pub(super) bounds: Vec<Bytes>,
    /// The part of the range that is left.
    pub(super) rest: Option<KeyRange>,
}

impl StepResult {
    pub(super) fn ended_at(self, position: Option<&Bytes>, (_, end): &KeyRange) -> StepResult {
        StepResult { rest: position.map(|start| (start.clone(), end.clone())), ..self }
    }
}

/// When work on a range stops.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    scanned: u64,
    until: Option<Instant>,
}

impl Limit {
    pub(super) const NONE: Limit = Limit { scanned: u64::MAX, until: None };
    /// An extent within this limit is not worth any steps.
    pub(super) const SMALL_EXTENT: Limit = Limit { scanned: 16 << 10, until: None };

    pub(super) fn is_reached(self, result: &StepResult) -> bool {
        // A step scans some rows even if its time has passed, so that it always advances.
        result.scanned >= self.scanned
            || (result.scanned > 0 && self.until.is_some_and(|until| Instant::now() >= until))
    }
}

/// The observer of a step that is served for another instance. That instance reports the result.
struct Unobserved;

#[async_trait]
impl MoveObserver for Unobserved {
    fn enter_phase(&self, _: Phase) {}

    async fn throttle(&self, _: u64, _: u64) {}
}

impl Mover<'_> {
    /// Runs a step for another instance's mover. `None` if the map has changed, or the extent is unknown here.
    ///
    /// # Errors
    /// Any transaction error.
    pub async fn serve(
        coordinator: &Coordinator,
        schema: &dyn Schema,
        step: MoveStep,
    ) -> Result<Option<StepResult>, TxnError> {
        let mover = Mover { coordinator, schema, observer: &Unobserved, faults: InjectedFaults::default() };
        let mut reader = coordinator.begin(Options::default());
        let found = reader.get(step.source, &[schema.map_key()]).await?.pop().flatten();
        reader.commit().await?;
        let slot_of = schema.cached_extent(&step.range.0).and_then(|extent| extent.slot_of);
        let Some(slot_of) = slot_of.filter(|_| found == step.map) else { return Ok(None) };
        let map = found.as_ref().map_or_else(|| Ok(schema.initial_map()), |row| Map::decode(row))?;
        // Of the catalog's rows, a step needs only the map's.
        let catalog = found.map(|row| (schema.map_key(), row)).into_iter().collect();
        let stored = StoredCatalog { map, catalog, source: step.source };
        mover.run_here(&stored, &slot_of, step.work, &step.range).await.map(Some)
    }

    /// Runs one step, at the leader of `set` if possible.
    pub(super) async fn run_near(
        &self,
        set: SetId,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        work: Work,
        range: KeyRange,
    ) -> Result<StepResult, TxnError> {
        if let Some(instance) = self.schema.worker_for(set)
            && let Some(result) = self.run_at(instance, stored, work, &range).await
        {
            return Ok(result);
        }
        self.run_here(stored, slot_of, work, &range).await
    }

    /// Completes the ranges, with one step at a time on each instance that leads a set.
    pub(super) async fn run_everywhere(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        work: Work,
        ranges: Vec<KeyRange>,
    ) -> Result<(), TxnError> {
        let waiting = Mutex::new(VecDeque::from(ranges));
        let take = || waiting.lock().pop_front();
        let put_back = |rest: Option<KeyRange>| rest.into_iter().for_each(|rest| waiting.lock().push_front(rest));
        let work_at = async |instance: u32| {
            while let Some(range) = take() {
                match self.run_at(instance, stored, work, &range).await {
                    Some(result) => put_back(result.rest),
                    None => return put_back(Some(range)),
                }
            }
        };
        loop {
            let mut workers = Vec::new();
            let leaders = stored.map.members.keys().filter_map(|set| self.schema.worker_for(*set));
            for instance in BTreeSet::from_iter(leaders) {
                workers.push(work_at(instance));
            }
            join_all(workers).await;
            let Some(range) = take() else { return Ok(()) };
            put_back(self.run_here(stored, slot_of, work, &range).await?.rest);
        }
    }

    async fn run_at(&self, instance: u32, stored: &StoredCatalog, work: Work, range: &KeyRange) -> Option<StepResult> {
        if self.observer.is_throttling() {
            return None;
        }
        let map = stored.catalog.get(&self.schema.map_key()).cloned();
        let step = MoveStep { source: stored.source, map, work, range: range.clone() };
        let result = self.schema.request_step(instance, &step).await?;
        if !matches!(work, Work::Count(..)) {
            self.observer.throttle(result.rows, result.bytes).await;
        }
        Some(result)
    }

    async fn run_here(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        work: Work,
        range: &KeyRange,
    ) -> Result<StepResult, TxnError> {
        let time = if matches!(work, Work::Copy { .. }) { COPY_STEP_TIME } else { STEP_TIME };
        let limit = Limit { until: Some(Instant::now() + time), ..Limit::NONE };
        match work {
            Work::Count(set, scanned) => self.count_range(stored, slot_of, &[set], (range, scanned), limit).await,
            Work::Copy { targets_are_new } => self.copy_range(stored, slot_of, targets_are_new, range, limit).await,
            Work::Purge(set) => self.purge_range(stored, slot_of, set, range, limit).await,
        }
    }
}
