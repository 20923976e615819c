//! Reports the locks and waits at a leader. Administrators use the report to find blocking transactions, and gateways
//! use it to detect deadlocks.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_TIMEOUT;
use super::state::{State, Wait};
use crate::protocol::{Failure, TxnId, WaitEdge};

/// One transaction's locks and waits at a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeldLockInfo {
    /// How long this leader has known the transaction as prepared. A prepared transaction ends only with its outcome.
    pub prepared_for: Option<Duration>,
    /// The transaction has locks or staged rows, or is prepared.
    pub holds_locks: bool,
    /// The transactions whose locks or writes it waits for.
    pub waits_for: Vec<TxnId>,
}

impl ReplicaSet {
    /// The transactions that hold locks or wait here. `None` unless this element leads, since only a leader has locks.
    pub fn held_locks(&self) -> Option<BTreeMap<TxnId, HeldLockInfo>> {
        let state = self.state.lock();
        let leader = state.leader.as_ref()?;
        let mut all: BTreeMap<TxnId, HeldLockInfo> = BTreeMap::new();
        for txn in leader.locks.owners().chain(state.staged.keys().copied()) {
            all.entry(txn).or_default().holds_locks = true;
        }
        let now = self.now();
        for (txn, prepared) in &state.prepared {
            let info = all.entry(*txn).or_default();
            (info.holds_locks, info.prepared_for) = (true, Some(now.saturating_sub(prepared.since)));
        }
        for WaitEdge { txn, holder, .. } in self.wait_graph(&state) {
            let waits_for = &mut all.entry(txn).or_default().waits_for;
            if !waits_for.contains(&holder) {
                waits_for.push(holder);
            }
        }
        Some(all)
    }

    /// The waits for locks and for intents in this set.
    pub(super) fn wait_graph(&self, state: &State) -> Vec<WaitEdge> {
        let mut waits = state.leader.as_ref().map(|leader| leader.locks.wait_graph()).unwrap_or_default();
        let for_writes = state.waiters.iter().filter(|waiter| !waiter.sender.is_closed());
        waits.extend(for_writes.filter_map(|waiter| match (waiter.by, waiter.wait) {
            // The ages of these waiters are not stored, so they count as the youngest.
            (Some(txn), Wait::Ended(holder)) => {
                Some(WaitEdge { txn, age: u64::MAX, holder, key: None, in_doubt: false })
            }
            _ => None,
        }));
        for wait in &mut waits {
            let prepared = state.prepared.get(&wait.holder);
            wait.in_doubt = prepared.is_some_and(|prepared| self.now() >= prepared.since + OUTCOME_TIMEOUT);
        }
        waits
    }

    /// See [`crate::protocol::Operation::GatewaySilence`].
    pub(super) fn gateway_silence(&self, instance: u32) -> Result<Duration, Failure> {
        let leader = self.lock_leader()?;
        let own = leader.gateways.iter().filter(|(gateway, _)| gateway.instance() == instance);
        Ok(self.now().saturating_sub(own.map(|(_, gateway_info)| gateway_info.last_seen).max().unwrap_or(leader.since)))
    }
}
