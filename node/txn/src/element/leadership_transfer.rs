//! Drains the lock table before a leadership transfer. Locks can be lost with their leader, and a transaction that
//! loses a contended lock must be retried. A planned transfer should not cause that.
//!
//! While the table drains, new transactions get `NotLeader`. They keep looking for the leader until there is a new one
//! or the drain times out. Correctness does not depend on any of this.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplicaSet;
use super::leader::LockAdmission;
use super::read::leader;

impl ReplicaSet {
    /// Denies locks to new transactions for `time`. Returns true if no transaction has locks or staged writes. None can
    /// then get any during `time`. Returns false if this element does not lead.
    ///
    /// The caller repeats the call until it returns true, or passes a `time` of zero to cancel the drain.
    pub fn drain_locks(&self, time: Duration) -> bool {
        let Ok(mut state) = self.lock_leader_state() else { return false };
        let has_staged = !state.staged.is_empty();
        let leader = leader(&mut state);
        let youngest: BTreeMap<_, _> = leader.locks.owners().map(|txn| (txn.gateway(), txn)).collect();
        let is_drained = youngest.is_empty() && !has_staged && leader.in_flight_batches.is_empty();
        leader.admission = LockAdmission { until: self.now() + time, youngest };
        is_drained
    }
}
