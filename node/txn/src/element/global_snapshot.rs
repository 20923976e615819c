//! The leader's side of global read snapshots (rule 17), at which a read-only transaction sees several sets as of one
//! instant.
//!
//! A gateway freezes all sets. When all have confirmed, it sends them the highest timestamp that they returned, which
//! is the snapshot. A frozen set assigns no timestamps to commits and prepares. There is thus an instant at which all
//! sets are frozen. At that instant, a transaction either has all its timestamps, which are at or below the snapshot,
//! or lacks one, which will be above it. The reader serializes at that instant.
//!
//! The set with the lowest id is frozen before the others. That set admits one global snapshot at a time. Each is
//! followed by a *cooldown* of the same duration, in which the set admits no other, so that writers can run. If the
//! snapshots cover the same sets, all those sets are therefore open to writers during the cooldown.
//!
//! A freeze exists only in memory. It ends with its term, or expires if the gateway is too slow. The snapshot is then
//! refused, and the gateway starts over. A gateway that dies delays writers by at most [`Options::freeze_max`].

use std::collections::BTreeSet;
use std::time::Duration;

#[cfg(doc)]
use super::Options;
use super::ReplicaSet;
use super::freezes::FreezeAttempt;
use super::read::{check_timestamp, leader};
use super::state::{Wait, WaitResult};
use crate::clock::Timestamp;
use crate::protocol::{Failure, Refusal, Reply, Term};

/// How long a global snapshot waits for earlier freezes and their cooldown.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);

impl ReplicaSet {
    /// See [`Operation::Freeze`](crate::protocol::Operation::Freeze), and
    /// [`Operation::FreezePartial`](crate::protocol::Operation::FreezePartial).
    pub(super) async fn freeze(&self, first: bool, is_partial: bool) -> Result<Reply, Failure> {
        let refused = Err(Failure::Refused(Refusal::NotFrozen));
        let turn_deadline = self.now() + TURN_WAIT_MAX;
        let (term, freeze_id, at) = loop {
            let begin = {
                let mut state = self.lock_leader_state()?;
                let (now, max_timestamp, horizon) = (self.now(), state.max_timestamp, state.horizon);
                let leader = leader(&mut state);
                leader.last_used = now;
                match leader.freezes.begin(now, self.options.freeze_max, first) {
                    // If possible, stay at or below the horizon, the highest snapshot that a leader may issue.
                    // Otherwise the snapshot would have to wait until a higher horizon is logged.
                    FreezeAttempt::Frozen(freeze_id) => {
                        let at = leader.last_timestamp.max(max_timestamp).max(self.clock.now().min(horizon));
                        break (leader.term, freeze_id, at);
                    }
                    begin => begin,
                }
            };
            let now = self.now();
            if now >= turn_deadline {
                return refused;
            }
            match begin {
                FreezeAttempt::Cooldown(until) => tokio::time::sleep(until.saturating_sub(now)).await,
                FreezeAttempt::Busy | FreezeAttempt::Frozen(_) => {
                    if self.wait(Wait::Unfrozen, turn_deadline).await? == WaitResult::TimedOut {
                        return refused;
                    }
                }
            }
        };
        let drain_deadline = self.now() + self.options.freeze_max;
        // Later readers must see every command that got its timestamp before the freeze.
        if !self.options.faults.skip_freeze_drain
            && self.wait(Wait::ProposalsDone(at), drain_deadline).await? == WaitResult::TimedOut
        {
            self.unfreeze(term, freeze_id)?;
            return refused;
        }
        if !is_partial {
            return Ok(Reply::Frozen { term, freeze_id, at });
        }
        // Outcomes are still applied during a freeze. Reading `prepared` and `max_timestamp` under one lock ensures
        // that each transaction is either listed as prepared, or covered by `at`.
        let state = self.lock_leader_state()?;
        let participants = BTreeSet::from_iter(state.prepared.values().flat_map(|it| &it.participants).copied());
        let at = if self.options.faults.ignore_late_outcomes { at } else { at.max(state.max_timestamp) };
        Ok(Reply::FrozenPartial { term, freeze_id, at, participants: Vec::from_iter(participants) })
    }

    /// See [`Operation::Unfreeze`](crate::protocol::Operation::Unfreeze).
    pub(super) async fn finish_global_snapshot(
        &self,
        term: Term,
        freeze_id: u64,
        at: Option<Timestamp>,
    ) -> Result<Reply, Failure> {
        let Some(at) = at else {
            self.unfreeze(term, freeze_id)?;
            return Ok(Reply::Done);
        };
        check_timestamp(at)?;
        {
            let mut state = self.lock_leader_state()?;
            let leader = leader(&mut state);
            let held = leader.term == term && leader.freezes.end(freeze_id, self.now());
            if !held && !self.options.faults.ignore_lost_freeze {
                state.wake();
                return Err(Failure::Refused(Refusal::NotFrozen));
            }
            // Raise the timestamp under the mutex that ended the freeze, so that the writers that waited for the freeze
            // get timestamps above the snapshot.
            leader.last_timestamp = leader.last_timestamp.max(at);
            self.clock.merge(at);
            state.wake();
        }
        // The horizon keeps later leaders' timestamps above the snapshot. The quorum check shows that no other leader
        // has assigned a timestamp since the freeze.
        let safe = self.safe_snapshot(Some(at)).await?;
        if safe.term != term && !self.options.faults.ignore_lost_freeze {
            return Err(Failure::Refused(Refusal::NotFrozen));
        }
        self.check_quorum(safe.term).await?;
        Ok(Reply::Snapshot { snapshot: at, index: safe.index })
    }

    fn unfreeze(&self, term: Term, freeze_id: u64) -> Result<(), Failure> {
        let mut state = self.lock_leader_state()?;
        let leader = leader(&mut state);
        if leader.term == term {
            leader.freezes.end(freeze_id, self.now());
        }
        state.wake();
        Ok(())
    }

    /// Waits until the set is no longer frozen, but at most for the lifetime of one freeze.
    pub(super) async fn wait_until_unfrozen(&self) -> Result<(), Failure> {
        self.wait(Wait::Unfrozen, self.now() + self.options.freeze_max).await.map(drop)
    }
}
