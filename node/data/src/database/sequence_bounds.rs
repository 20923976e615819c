//! The bounds of sequences that each replica set stores, and those that this gateway has yet to write.
//!
//! Each set is written by a transaction of its own, so a set that is down delays no other. A stored bound never falls.
//! A session waits only for a bound that its values need, for at most [`WAIT_MAX`], and not for a set that has missed
//! that limit since its last write. The writes are retried until the set returns or ends.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use quorate_sql::error::Error;
use quorate_sql::storage::system_rows::SystemRow;
use quorate_sql::storage::{BoundRequest, with_retries};
use quorate_txn::coordinator::Options;
use quorate_txn::protocol::SetId;
use tokio::sync::Notify;

use super::state::DatabaseState;

/// Many times the duration of a commit, and well below that of an election.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// The most bounds in one transaction.
const BATCH: usize = 256;
/// Beyond this many, the cached bounds of a set are forgotten. Nothing reports that a counter was dropped.
const CACHED_MAX: usize = 1 << 14;

/// The state of one gateway.
#[derive(Default)]
pub(crate) struct SequenceBounds {
    sets: Mutex<Sets>,
    /// Signals a new pending request.
    pub(crate) requested: Notify,
    /// Signals a completed write.
    written: Notify,
}

#[derive(Default)]
struct Sets {
    /// The routing of the distribution map that `by_id` follows.
    routing: Option<u64>,
    by_id: BTreeMap<SetId, SetBounds>,
}

/// The maps are by counter.
#[derive(Default)]
struct SetBounds {
    stored: BTreeMap<u128, u128>,
    pending: BTreeMap<u128, BoundRequest>,
    is_late: bool,
}

impl SetBounds {
    fn has(&self, counter: u128, bound: u128) -> bool {
        self.stored.get(&counter).copied().unwrap_or(0) >= bound
    }

    fn is_awaited(&self, counter: u128, needed: u128) -> bool {
        !self.is_late && self.pending.contains_key(&counter) && !self.has(counter, needed)
    }
}

fn decode(row: Option<Bytes>) -> Result<Option<u128>, Error> {
    let bytes = row.map(|row| <[u8; 16]>::try_from(&row[..])).transpose();
    Ok(bytes.map_err(|_| Error::corrupted("the bound of a sequence has a wrong length"))?.map(u128::from_be_bytes))
}

impl DatabaseState {
    /// The state for the sets of the newest known map.
    fn bounds_by_set(&self) -> MutexGuard<'_, Sets> {
        let mut sets = self.sequence_bounds.sets.lock();
        let catalog_snapshot = self.catalog_snapshot();
        if sets.routing.replace(catalog_snapshot.map.routing_version) != Some(catalog_snapshot.map.routing_version) {
            let mut earlier = std::mem::take(&mut sets.by_id);
            // A set may have been filled again from another, whose bounds are lower.
            let keep = |set| (set, SetBounds { stored: BTreeMap::new(), ..earlier.remove(&set).unwrap_or_default() });
            sets.by_id = catalog_snapshot.map.complete_sets().map(keep).collect();
        }
        sets.by_id.retain(|set, _| !self.router.any_ended(&[*set]));
        sets
    }

    /// See [`quorate_sql::storage::SequenceStore::raise_sequence_bound`].
    pub(crate) async fn raise_sequence_bound(&self, counter: u128, request: BoundRequest) {
        for set in self.bounds_by_set().by_id.values_mut().filter(|set| !set.has(counter, request.threshold)) {
            let pending = set.pending.entry(counter).or_insert(request);
            pending.threshold = pending.threshold.max(request.threshold);
            pending.target = pending.target.max(request.target);
            self.sequence_bounds.requested.notify_one();
        }
        let all_written = async {
            loop {
                let written = self.sequence_bounds.written.notified();
                if !self.sequence_bounds.sets.lock().by_id.values().any(|set| set.is_awaited(counter, request.needed)) {
                    return;
                }
                written.await;
            }
        };
        if tokio::time::timeout(WAIT_MAX, all_written).await.is_err() {
            for set in self.sequence_bounds.sets.lock().by_id.values_mut() {
                set.is_late |= set.is_awaited(counter, request.needed);
            }
        }
    }

    /// The sets for which [`Self::write_bounds`] has work.
    pub(crate) fn sets_with_pending_bounds(&self) -> Vec<SetId> {
        self.bounds_by_set().by_id.iter().filter(|(_, set)| !set.pending.is_empty()).map(|(id, _)| *id).collect()
    }

    /// Writes a batch of the pending bounds of one set. After an error they are still pending.
    pub(crate) async fn write_bounds(&self, id: SetId) -> Result<(), Error> {
        let batch: Vec<(u128, BoundRequest)> = {
            let sets = self.sequence_bounds.sets.lock();
            let pending = sets.by_id.get(&id).into_iter().flat_map(|set| &set.pending);
            pending.take(BATCH).map(|(counter, request)| (*counter, *request)).collect()
        };
        let bounds = with_retries(|| self.commit_bounds(id, &batch)).await?;
        if let Some(set) = self.sequence_bounds.sets.lock().by_id.get_mut(&id) {
            if set.stored.len() > CACHED_MAX {
                set.stored.clear();
            }
            for ((counter, _), bound) in batch.into_iter().zip(bounds) {
                set.stored.insert(counter, bound);
                if set.pending.get(&counter).is_some_and(|request| request.threshold <= bound) {
                    set.pending.remove(&counter);
                }
            }
            set.is_late = false;
        }
        self.sequence_bounds.written.notify_waiters();
        Ok(())
    }

    /// Returns the bounds that the set has afterwards.
    async fn commit_bounds(&self, set: SetId, batch: &[(u128, BoundRequest)]) -> Result<Vec<u128>, Error> {
        let fail = |error| self.error(error);
        let keys = Vec::from_iter(batch.iter().map(|(counter, _)| SystemRow::sequence_bound(*counter).key));
        let (mut txn, mut bounds) = (self.coordinator.begin(Options::default()), Vec::with_capacity(batch.len()));
        let rows = txn.get(set, &keys).await.map_err(fail)?;
        for ((key, row), (_, request)) in keys.into_iter().zip(rows).zip(batch) {
            let sufficient = decode(row)?.filter(|stored| *stored >= request.threshold);
            if sufficient.is_none() {
                let value = Bytes::copy_from_slice(&request.target.to_be_bytes());
                txn.put(set, key, Some(value), false).await.map_err(fail)?;
            }
            bounds.push(sufficient.unwrap_or(request.target));
        }
        txn.commit().await.map(|_| bounds).map_err(fail)
    }

    /// For each of the counters, the highest bound in any of these sets.
    pub(crate) async fn read_bounds(&self, sets: &[SetId], counters: &[u128]) -> Result<Vec<Option<u128>>, Error> {
        let mut highest = vec![None; counters.len()];
        for (counters, highest) in counters.chunks(BATCH).zip(highest.chunks_mut(BATCH)) {
            let keys = &Vec::from_iter(counters.iter().map(|counter| SystemRow::sequence_bound(*counter).key));
            let read = |set: SetId| async move {
                self.coordinator.begin(Options::default()).get(set, keys).await.map_err(|error| self.error(error))
            };
            for rows in try_join_all(sets.iter().copied().map(read)).await? {
                for (highest, row) in highest.iter_mut().zip(rows) {
                    *highest = decode(row)?.max(*highest);
                }
            }
        }
        Ok(highest)
    }
}
