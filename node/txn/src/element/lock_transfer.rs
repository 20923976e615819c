//! Passes a leader's locks to the new leader in a leadership transfer, from feature level 4 on.
//!
//! ```text
//! old leader:  stop serving → wait for proposals in flight → export ─┐→ transfer leadership
//! new leader:                                         keep the export ┘  → import it before serving the next term
//! ```
//!
//! A lock session is an unbroken period in which a transaction holds its locks (rule 31, guards). The import continues
//! these sessions, so the export must be the old leader's final state. Two checks ensure that. An old leader serves
//! again only after it has logged a command, and the new leader ignores an export if the log has a later command. The
//! new leader also ignores an export unless its own term directly follows the old leader's, because a third leader may
//! have served in between.

use std::time::Duration;

use bytes::Bytes;
use quorate_levels::Feature;

use super::leader::TransferPause;
use super::locks::LockTable;
use super::read::leader;
use super::state::{LockExport, State, Wait};
use super::{InjectedFaults, ReplicaSet};
use crate::command::{Command, Maintenance};
use crate::protocol::Term;

/// How long an export waits for proposals in flight. Without the wait, their gateways might not learn the results.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// A leader that still leads this long after it stopped serving treats the transfer as abandoned.
const PAUSE_MAX: Duration = Duration::from_secs(3);

impl State {
    /// Whether this element is a leader that has stopped serving for a leadership transfer.
    pub(crate) fn is_paused(&self) -> bool {
        self.leader
            .as_ref()
            .and_then(|leader| leader.pause)
            .is_some_and(|pause| self.max_timestamp <= pause.last_timestamp)
    }

    /// The initial lock table for `term`: the previous leader's export if it is still valid, or else empty.
    pub(crate) fn inherited_locks(&mut self, term: Term, faults: &InjectedFaults) -> LockTable {
        let mut table = LockTable::default();
        let is_final = |export: &LockExport| export.term + 1 == term && self.max_timestamp <= export.last_timestamp;
        let export = self.lock_export.take().filter(|export| is_final(export) || faults.import_stale_locks);
        export.into_iter().flat_map(|export| export.locks).for_each(|locks| table.import(locks));
        table
    }
}

impl ReplicaSet {
    /// Stops serving, and returns the locks for [`ReplicaSet::receive_locks`] at the new leader, if there are any. The
    /// caller must transfer leadership next, or else the replica set is unavailable for some seconds.
    pub async fn export_locks(&self) -> Option<Bytes> {
        let (term, last) = {
            let mut state =
                self.lock_leader_state().ok().filter(|state| state.level >= Feature::LockTransfer.level())?;
            let leader = leader(&mut state);
            leader.pause = Some(TransferPause { last_timestamp: leader.last_timestamp, until: self.now() + PAUSE_MAX });
            (leader.term, leader.last_timestamp)
        };
        drop(
            tokio::time::timeout(DRAIN_TIMEOUT, self.wait(Wait::ProposalsDone(last), self.now() + DRAIN_TIMEOUT)).await,
        );
        let locks = {
            let state = self.state.lock();
            let leader = state.leader.as_ref().filter(|leader| leader.term == term)?;
            // Leave out transactions whose outcome may be in flight: the new leader would never release their locks.
            let may_end = |txn| {
                leader.in_flight_intents.contains(txn)
                    || state.prepared.get(&txn).is_some_and(|prepared| prepared.is_outcome_proposed)
            };
            // Also leave out transactions that lost their locks with an earlier leader. Only their key share locks were
            // restored here, and the new leader must not mistake those for all their locks.
            leader.locks.export(|txn| !may_end(txn) && !leader.lost_locks.contains(&txn))
        };
        (!locks.is_empty())
            .then(|| postcard::to_vec(&LockExport { term, last_timestamp: last, locks }).ok())?
            .map(Bytes::from)
    }

    /// Keeps the result of the leader's [`ReplicaSet::export_locks`] until this element leads.
    pub fn receive_locks(&self, export: &[u8]) {
        let export = postcard::from_bytes(export).ok();
        self.state.lock().lock_export = export;
    }

    /// Proposes the command that ends the pause of an abandoned transfer.
    pub(super) fn end_abandoned_pause(&self, state: &mut State, now: Duration) {
        let is_paused = state.is_paused();
        let (Some(leader), Ok(log)) = (&mut state.leader, self.log()) else { return };
        if let Some(pause) = leader.pause.as_mut().filter(|pause| is_paused && now >= pause.until) {
            pause.until = now + PAUSE_MAX;
            drop(leader.propose_now(log, &self.clock, Command::Maintenance(Maintenance::default())));
        }
    }
}
