//! Frees disk space. One command discards whole ranges of unused rows, and the store is then compacted (rule 23,
//! reclaiming dropped tables).
//!
//! The caller decides which rows are unused. This module ensures that no timestamp at which they were in use is still
//! readable.

use std::cell::Cell;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_levels::Feature;

use super::ReplicaSet;
use super::state::State;
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{EpochStatus, Failure};
use crate::store::StoreError;
use crate::store::kv::{Family, KeyRange, ReclaimRequest};
use crate::store::record::{self, VersionHead};

/// Staged writes leave garbage once they are installed or dropped. It is compacted only if its files exceed this size.
const DEAD_STAGED_BYTES_MAX: u64 = 1 << 20;

/// The garbage that a requested compaction removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReclaimScope {
    /// The rows that were discarded since the last such compaction, and the remains of staged writes.
    Discarded,
    /// All garbage. This rewrites the whole store.
    Everything,
}

impl ReplicaSet {
    /// This element's epochs, as far as it has applied the log.
    pub fn epoch_status(&self) -> EpochStatus {
        self.state.lock().epoch_status()
    }

    /// Whether a timestamp before `since` is still readable, and stays so until newer epochs are created.
    pub fn needs_newer_epochs(&self, since: Timestamp) -> bool {
        let state = self.state.lock();
        state.ledger.readable_from(state.gc_threshold) < since && !state.ledger.has_kept_epochs_since(since)
    }

    /// About how many bytes of rows have been replaced or deleted since the first epoch.
    pub fn superseded_bytes(&self) -> u64 {
        self.state.lock().superseded_bytes
    }

    /// This element's newest value of a key, and its commit timestamp. There is no quorum check, so it may be stale.
    pub fn newest(&self, key: &[u8]) -> Result<Option<(Timestamp, Bytes)>, StoreError> {
        self.store.newest(key).map(|row| Some(row.committed_at).zip(row.value))
    }

    /// The first key at or after `start` that has a version here, even a deletion or an uncommitted one of a load.
    pub fn first_key(&self, start: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.first_key_where(start, |_| true)
    }

    /// The first key at or after `start` that has a committed version here, even a deletion. It passes over the rows
    /// of open loads one by one, so it may block for long. It finds none if the element closes meanwhile.
    pub fn first_committed_key(&self, start: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.first_key_where(start, |version| VersionHead::decode(version) != Some(VersionHead::NEVER_WRITTEN))
    }

    fn first_key_where(&self, start: &[u8], is_wanted: impl Fn(&[u8]) -> bool) -> Result<Option<Bytes>, StoreError> {
        let mut first = None;
        let range = KeyRange { start: Some(start), ..KeyRange::default() };
        self.store.scan_newest(self.store.backlog().as_deref(), range, Timestamp::ZERO, &mut |key, version| {
            if !is_wanted(version) {
                let is_closed = self.closed.load(Ordering::Acquire);
                return Ok(if is_closed { ControlFlow::Break(()) } else { ControlFlow::Continue(()) });
            }
            first = Some(Bytes::copy_from_slice(key));
            Ok(ControlFlow::Break(()))
        })?;
        Ok(first)
    }

    /// Removes the rows of some ranges. They must contain no system key, and be unused from `since` on. Returns false
    /// and removes nothing while an earlier timestamp is readable. Idempotent.
    pub async fn discard(&self, since: Timestamp, ranges: Vec<Range<Bytes>>) -> Result<bool, Failure> {
        let proposal = {
            let mut state = self.lock_leader_state()?;
            let is_ready = state.level >= Feature::Epochs.level();
            let leader = state.leader.as_mut().filter(|_| is_ready).ok_or(Failure::Unknown)?;
            leader.propose_now(self.log()?, &self.clock, Command::Discard { since, ranges })
        };
        Ok(self.await_proposal(proposal).await? == ApplyResult::Done)
    }

    /// The approximate additional disk space for installing the staged writes, before their staged copies are
    /// reclaimed.
    pub fn disk_space_to_install(&self) -> u64 {
        let has_staged = self.store.backlog().is_some() || !self.state.lock().staged.is_empty();
        if has_staged { self.store.kv().bytes_on_disk(Family::Staged) } else { 0 }
    }

    /// Changes when a load aborts. Its rows are garbage, although no threshold has moved.
    pub fn last_aborted_load(&self) -> Option<Timestamp> {
        self.state.lock().last_aborted_load
    }

    /// Whether [`ReclaimScope::Discarded`] has work to do. A restart forgets the discarded ranges, and leaves them to
    /// regular compactions.
    pub fn has_discarded(&self) -> bool {
        self.is_staged_worth_compacting() || !self.state.lock().discarded.is_empty()
    }

    /// Whether all staged writes are installed or dropped, and their files are large enough to compact.
    fn is_staged_worth_compacting(&self) -> bool {
        let has_drained = |state: &mut State| {
            state.staged.is_empty() && self.store.backlog().is_none() && std::mem::take(&mut state.is_staged_check_due)
        };
        let is_due = has_drained(&mut self.state.lock());
        // Read the size outside the state's mutex, because RocksDB may block.
        let is_worth_compacting = is_due && self.store.kv().bytes_on_disk(Family::Staged) > DEAD_STAGED_BYTES_MAX;
        if is_worth_compacting {
            self.state.lock().is_staged_check_due = true;
        }
        is_worth_compacting
    }

    /// Compacts the store in steps, and returns whether all of them ran. Before each step, `has_disk_space` decides
    /// whether that many bytes may be written. A skipped step stays pending.
    ///
    /// Blocks for long, but stops after the current step if the element is closed. Store errors go to
    /// [`Options::on_fatal`](super::Options::on_fatal).
    pub fn reclaim(&self, scope: ReclaimScope, has_disk_space: &dyn Fn(u64) -> bool) -> bool {
        let _reclaiming = self.reclaiming.lock();
        let discarded = std::mem::take(&mut self.state.lock().discarded);
        let is_complete = Cell::new(true);
        let may_write = &self.compaction_gate(has_disk_space, &is_complete);
        let compact = |family, dead| self.store.kv().reclaim(ReclaimRequest { family, dead, may_write });
        let history_bound = |key: &[u8]| record::history_key(key, Timestamp(u64::MAX));
        let replicated = self.replicated.lock().clone();
        // Flush first, because compaction uses only the thresholds that are on disk.
        let mut result = self.store.flush(&replicated);
        for range in &discarded {
            for family in [Family::Rows, Family::Staged] {
                result = result.and_then(|()| compact(family, Some((&range.start, &range.end))));
            }
            // All older versions in the range were replaced before `since`, so they are garbage.
            let (start, end) = (history_bound(&range.start), history_bound(&range.end));
            let dead = Some((&*start, &*end));
            result = result
                .and_then(|()| self.store.kv().reclaim(ReclaimRequest { family: Family::History, dead, may_write }));
        }
        if !is_complete.get() {
            self.state.lock().discarded.extend_from_slice(&discarded);
        }
        if scope == ReclaimScope::Everything {
            result = result.and_then(|()| Family::ALL.into_iter().try_for_each(|family| compact(family, None)));
        } else if self.is_staged_worth_compacting() {
            result = result.and_then(|()| compact(Family::Staged, None));
        }
        if let Err(error) = result {
            self.fatal(error);
        }
        is_complete.get()
    }

    /// Merges small files and removes expired rows and versions, in a bounded number of compactions. `has_disk_space`
    /// is as for [`ReplicaSet::reclaim`]. Returns whether it has reached the end of the store without skipping a step.
    ///
    /// Fails only if it has sampled a corrupt block. No request needed that block, so the store remains usable.
    pub fn sweep(&self, has_disk_space: &dyn Fn(u64) -> bool) -> Result<bool, StoreError> {
        let (_reclaiming, is_complete) = (self.reclaiming.lock(), Cell::new(true));
        let swept = self.store.kv().sweep(&self.compaction_gate(has_disk_space, &is_complete));
        match swept {
            Err(error) if error.is_corruption() && !self.closed.load(Ordering::Acquire) => Err(error),
            swept => Ok(swept.map_err(|error| self.fatal(error)).unwrap_or(true) && is_complete.get()),
        }
    }

    /// The size of the rows on disk, including garbage.
    pub fn row_bytes_on_disk(&self) -> u64 {
        self.store.kv().bytes_on_disk(Family::Rows)
    }

    /// About how many bytes of expired rows and versions the last sweep has left on disk.
    pub fn dead_bytes(&self) -> u64 {
        self.store.kv().dead_bytes()
    }

    /// Allows a compaction unless the element is closed or disk space is short. Otherwise sets `is_complete` to false.
    fn compaction_gate(&self, has_disk_space: &dyn Fn(u64) -> bool, is_complete: &Cell<bool>) -> impl Fn(u64) -> bool {
        move |bytes| {
            let is_allowed = !self.closed.load(Ordering::Acquire) && has_disk_space(bytes);
            is_complete.set(is_complete.get() && is_allowed);
            is_allowed
        }
    }

    /// While disk space is low, a leader keeps old row versions only for the last epochs, held epochs, and open
    /// snapshots. It also delays installing staged writes until no reader can need the versions that they replace.
    pub fn set_low_on_disk(&self, is_low_on_disk: bool) {
        self.is_low_on_disk.store(is_low_on_disk, Ordering::Relaxed);
    }
}
