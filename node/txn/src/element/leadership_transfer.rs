//! Emptying the table of locks before the lead is handed over. Locks die with a leader, and whoever loses one that another wants has to repeat
//! its transaction: a move that nothing forces should cost nobody that.
//!
//! Newcomers are answered as by an element that does not lead, so they look for the leader until there is another or the time is over. Nothing that is
//! promised rests on any of this.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplicaSet;
use super::leader::LockAdmission;
use super::read::leader;

impl ReplicaSet {
    /// Gives no locks to newcomers for so long, and says whether nobody holds any or has staged writes: then nobody gets any within that time. To be called
    /// again and again until it says so, and with zero to give up. False unless this element leads.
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
