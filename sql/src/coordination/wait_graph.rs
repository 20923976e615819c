//! The wait-for graph of sessions, over row, table and advisory locks. If a gateway or a replica set does not respond,
//! its waits are missing from the graph.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use quorate_platform::{find_cycle, reachable};

use super::Coordination;
use crate::session_registry::{Lock, LockTarget, RegistryRequest, RegistryResponse, SessionLocks, SessionToken};
use crate::storage::system_rows::{decode, encode};
use crate::storage::{Gateways, LockWait, TableLockInfo};

pub(super) struct WaitGraph {
    sessions: BTreeMap<SessionToken, SessionLocks>,
    lock_waits: Vec<LockWait>,
}

async fn all_sessions(gateways: &dyn Gateways) -> BTreeMap<SessionToken, SessionLocks> {
    let requests = gateways
        .all_numbers()
        .into_iter()
        .map(|gateway| gateways.send_request(gateway, encode(&RegistryRequest::Locks)));
    let sessions = join_all(requests).await.into_iter().flatten().flat_map(|response| match decode(&response) {
        Ok(RegistryResponse::Locks(sessions)) => sessions,
        _ => Vec::new(),
    });
    sessions.map(|session| (session.token, session)).collect()
}

/// Returns pairs of transaction ids `(waiter, holder)`, where the waiter waits for an advisory lock and is blocked by
/// the holder, directly or indirectly.
pub async fn advisory_waits(gateways: &dyn Gateways) -> Vec<(u64, u64)> {
    let (graph, mut waits) = (WaitGraph { sessions: all_sessions(gateways).await, lock_waits: Vec::new() }, Vec::new());
    for waiter in graph.sessions.values().filter(|it| it.transaction != 0 && it.waiting_for.is_some()) {
        // Follow indirect waits too, because a session in the middle of a chain may have no transaction.
        let holders = reachable(graph.blockers(waiter.token), |token| graph.blockers(token));
        let transactions = holders.iter().map(|token| graph.sessions[token].transaction).filter(|id| *id != 0);
        waits.extend(transactions.map(|holder| (waiter.transaction, holder)));
    }
    waits
}

impl Coordination {
    pub(super) async fn wait_graph(&self) -> WaitGraph {
        if self.database.require_feature("a look at those who wait").is_err() {
            return WaitGraph { sessions: BTreeMap::new(), lock_waits: Vec::new() };
        }
        let lock_waits = self.database.gateways().lock_waits().await;
        WaitGraph { sessions: all_sessions(self.database.gateways()).await, lock_waits }
    }
}

impl WaitGraph {
    /// The sessions that a session in the graph waits for directly.
    fn blockers(&self, token: SessionToken) -> Vec<SessionToken> {
        let waiter = &self.sessions[&token];
        let holders: Vec<u64> =
            self.lock_waits.iter().filter(|wait| wait.waiter == waiter.transaction).map(|wait| wait.blocker).collect();
        let blockers = self.sessions.values().filter(|other| {
            let has_lock =
                waiter.waiting_for.is_some_and(|wanted| other.held.iter().any(|held| held.conflicts_with(wanted)));
            other.token != token && (has_lock || holders.contains(&other.transaction))
        });
        blockers.map(|blocker| blocker.token).collect()
    }

    /// The locks that all sessions hold or wait for, for `pg_locks`.
    pub(super) fn locks(&self, tables: &[TableLockInfo]) -> Vec<Lock> {
        let mut locks = Vec::new();
        for session in self.sessions.values() {
            let own = Some(session.transaction).filter(|id| *id != 0);
            let held = session.held.iter().copied().map(LockTarget::Advisory).chain(own.map(LockTarget::Transaction));
            let tables = tables.iter().filter(|table| Some(table.transaction) == own);
            let waits_for_row = tables.clone().all(|table| table.is_granted);
            let waits = self.lock_waits.iter().filter(|wait| waits_for_row && Some(wait.waiter) == own);
            let holders = waits.map(|wait| wait.blocker);
            let holders = BTreeSet::from_iter(holders).into_iter().map(LockTarget::Transaction);
            let wanted = session.waiting_for.map(LockTarget::Advisory).into_iter().chain(holders);
            let all = held.map(|target| (target, true)).chain(wanted.map(|target| (target, false)));
            let all = all.chain(tables.map(|it| (LockTarget::Relation(it.relation, it.mode), it.is_granted)));
            locks.extend(all.map(|(target, is_granted)| Lock { process_id: session.process_id, target, is_granted }));
        }
        locks.sort_by_key(|lock| lock.process_id);
        locks
    }

    /// The process ids of the sessions that block a session.
    pub(super) fn blockers_of(&self, process_id: i32) -> BTreeSet<i32> {
        let waiter = self.sessions.values().filter(|session| session.process_id == process_id);
        waiter.flat_map(|waiter| self.blockers(waiter.token)).map(|token| self.sessions[&token].process_id).collect()
    }

    /// If the session with this token is the victim of a deadlock, returns the process id of the next session in the
    /// cycle. The victim is the session with the highest token among those in the cycle that wait for advisory locks. A
    /// cycle through a queued DDL lock needs no victim, because the waiter moves ahead of that lock in the queue.
    pub(super) fn find_deadlock(mut self, token: SessionToken) -> Option<i32> {
        self.lock_waits.retain(|wait| !wait.is_queued);
        let ranks_lower = |other: SessionToken| other < token || self.sessions[&other].waiting_for.is_none();
        let blockers_of = |other| if ranks_lower(other) { self.blockers(other) } else { Vec::new() };
        let next = find_cycle(token, self.blockers(self.sessions.get(&token)?.token), blockers_of)?;
        Some(self.sessions[&next].process_id)
    }
}
