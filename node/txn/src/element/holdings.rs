//! What transactions hold at a leader, and who waits for whom: for operators who look for the one that holds others up, and for gateways that look for deadlocks.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_PATIENCE;
use super::state::{State, Wait};
use crate::protocol::{Failure, TxnId, Waiting};

/// What one transaction has at a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// For how long this leader has known it as prepared: only its outcome ends it then.
    pub prepared: Option<Duration>,
    /// It has locks or staged rows, or is prepared.
    pub holds: bool,
    /// Those whose locks or writes it waits for.
    pub waits_for: Vec<TxnId>,
}

impl ReplicaSet {
    /// Transactions that hold something here or wait for somebody. `None` if this element does not lead: others cannot know.
    pub fn holdings(&self) -> Option<BTreeMap<TxnId, Holding>> {
        let state = self.state.lock();
        let leader = state.leader.as_ref()?;
        let mut all: BTreeMap<TxnId, Holding> = BTreeMap::new();
        for txn in leader.locks.owners().chain(state.staged.keys().copied()) {
            all.entry(txn).or_default().holds = true;
        }
        let now = self.now();
        for (txn, prepared) in &state.prepared {
            let holding = all.entry(*txn).or_default();
            (holding.holds, holding.prepared) = (true, Some(now.saturating_sub(prepared.since)));
        }
        for Waiting { txn, holder, .. } in self.waits(&state) {
            let waits_for = &mut all.entry(txn).or_default().waits_for;
            if !waits_for.contains(&holder) {
                waits_for.push(holder);
            }
        }
        Some(all)
    }

    /// Who waits here for whose locks or writes.
    pub(super) fn waits(&self, state: &State) -> Vec<Waiting> {
        let mut waits = state.leader.as_ref().map(|leader| leader.locks.waits()).unwrap_or_default();
        let for_writes = state.waiters.iter().filter(|waiter| !waiter.woken.is_closed());
        waits.extend(for_writes.filter_map(|waiter| match (waiter.by, waiter.wait) {
            // Their ages are not kept: they count as the youngest.
            (Some(txn), Wait::Ended(holder)) => {
                Some(Waiting { txn, age: u64::MAX, holder, key: None, in_doubt: false })
            }
            _ => None,
        }));
        for wait in &mut waits {
            let prepared = state.prepared.get(&wait.holder);
            wait.in_doubt = prepared.is_some_and(|prepared| self.now() >= prepared.since + OUTCOME_PATIENCE);
        }
        waits
    }

    /// See [`crate::protocol::Operation::Silence`].
    pub(super) fn silence(&self, instance: u32) -> Result<Duration, Failure> {
        let leader = self.leading()?;
        let own = leader.gateways.iter().filter(|(gateway, _)| gateway.instance() == instance);
        Ok(self.now().saturating_sub(own.map(|(_, heard)| heard.at).max().unwrap_or(leader.since)))
    }
}
