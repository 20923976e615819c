//! The leader's part of a cut through all sets: a snapshot at which read-only transactions see several sets as they were at one
//! instant, whatever is written meanwhile (rule 17 in `docs/internals/transactions.md`).
//!
//! A gateway freezes all sets, waits until each has said so, and then sends all of them the highest timestamp that they answered with:
//! the cut. While a set is frozen, no commit and no prepare gets a timestamp. So there is an instant, when the last set has
//! frozen and none has thawed, at which every transaction has either all its timestamps, which lie at or below the cut, or still
//! misses one, which will lie above. That instant is the reader's place in the order of transactions.
//!
//! The lowest set of a cut is frozen before the others. There cuts take turns, and after each writers have as much time
//! as it took. Cuts through the same sets thus leave writers that time in all of them at once.
//!
//! A freeze is a promise in memory. It ends with its term, and by itself when the gateway is too slow; then the cut is refused
//! and the gateway begins again. So a gateway that dies holds writers up for [`Options::freeze_max`] at most.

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

/// How long a cut waits for its turn.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);

impl ReplicaSet {
    /// See [`Operation::Freeze`](crate::protocol::Operation::Freeze), and
    /// [`Operation::FreezePartial`](crate::protocol::Operation::FreezePartial).
    pub(super) async fn freeze(&self, first: bool, is_partial: bool) -> Result<Reply, Failure> {
        let refused = Err(Failure::Refused(Refusal::NotFrozen));
        let turn_ends = self.now() + TURN_WAIT_MAX;
        let (term, freeze_id, at) = loop {
            let begin = {
                let mut state = self.lock_leader_state()?;
                let (now, logged, horizon) = (self.now(), state.max_timestamp, state.horizon);
                let leader = leader(&mut state);
                leader.last_used = now;
                match leader.freezes.begin(now, self.options.freeze_max, first) {
                    // Not above the horizon, if possible: else the cut would have to wait for a higher one.
                    FreezeAttempt::Frozen(freeze_id) => {
                        let at = leader.last_timestamp.max(logged).max(self.clock.now().min(horizon));
                        break (leader.term, freeze_id, at);
                    }
                    begin => begin,
                }
            };
            let now = self.now();
            if now >= turn_ends {
                return refused;
            }
            match begin {
                FreezeAttempt::Cooldown(until) => tokio::time::sleep(until.saturating_sub(now)).await,
                FreezeAttempt::Busy | FreezeAttempt::Frozen(_) => {
                    if self.wait(Wait::Unfrozen, turn_ends).await? == WaitResult::TimedOut {
                        return refused;
                    }
                }
            }
        };
        let give_up = self.now() + self.options.freeze_max;
        // Who reads here next must see all that was given a timestamp before the cut.
        if !self.options.faults.skip_freeze_drain
            && self.wait(Wait::ProposalsDone(at), give_up).await? == WaitResult::TimedOut
        {
            self.unfreeze(term, freeze_id)?;
            return refused;
        }
        if !is_partial {
            return Ok(Reply::Frozen { term, freeze_id, at });
        }
        // Outcomes are applied during a freeze too. Under one lock, a transaction is either listed or below `at`.
        let state = self.lock_leader_state()?;
        let participants = BTreeSet::from_iter(state.prepared.values().flat_map(|it| &it.participants).copied());
        let at = if self.options.faults.ignore_late_outcomes { at } else { at.max(state.max_timestamp) };
        Ok(Reply::FrozenPartial { term, freeze_id, at, participants: Vec::from_iter(participants) })
    }

    /// See [`Operation::Cut`](crate::protocol::Operation::Cut).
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
            // Under the same mutex: whoever waited for the thaw gets a timestamp above the cut.
            leader.last_timestamp = leader.last_timestamp.max(at);
            self.clock.merge(at);
            state.wake();
        }
        // The horizon tells successors. Nobody else has led between the freeze and the proof, so nobody has given out a timestamp.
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

    /// Waits until nothing is frozen, or what is has lasted too long.
    pub(super) async fn wait_until_unfrozen(&self) -> Result<(), Failure> {
        self.wait(Wait::Unfrozen, self.now() + self.options.freeze_max).await.map(drop)
    }
}
