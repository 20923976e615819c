//! Passes a leader's locks to the successor of a leadership transfer, from feature level 4 on.
//!
//! ```text
//! old leader:  stop serving → wait for proposals in flight → export ─┐→ transfer leadership
//! successor:                                          keep the export ┘  → import it before serving the next term
//! ```
//!
//! The import keeps tenures (rule 31, guards), so the export must be the old leader's last word. Two checks ensure
//! that. An old leader serves again only after it has logged a command, and the successor ignores an export if the log
//! has a later command. The successor also ignores it in any term but the next, so that no third leader came between.

use std::time::Duration;

use bytes::Bytes;
use quorate_levels::Feature;
use serde::{Deserialize, Serialize};

use super::locks::{HeldLocks, LockTable};
use super::read::leader;
use super::state::{State, Wait};
use super::{Breaks, ReplicaSet};
use crate::clock::Timestamp;
use crate::command::{Command, Upkeep};
use crate::protocol::Term;

/// How long an export waits for proposals in flight. Their gateways might otherwise not learn the result.
const SETTLE_MAX: Duration = Duration::from_secs(1);
/// A leader that still leads this long after it stopped serving takes the transfer for abandoned.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// The state of a leader that has stopped serving for a transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pause {
    /// The pause ends when a command above this timestamp is applied.
    last: Timestamp,
    /// When such a command is proposed, by the monotonic clock.
    until: Duration,
}

/// The message to the successor.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LockExport {
    term: Term,
    /// The highest timestamp that the old leader has assigned.
    last: Timestamp,
    locks: Vec<HeldLocks>,
}

impl State {
    /// Whether this element leads, and must not serve.
    pub(crate) fn is_paused(&self) -> bool {
        self.leader.as_ref().and_then(|leader| leader.pause).is_some_and(|pause| self.logged <= pause.last)
    }

    /// The lock table with which this element begins to lead in `term`.
    pub(crate) fn inherited_locks(&mut self, term: Term, breaks: &Breaks) -> LockTable {
        let mut table = LockTable::default();
        let is_final = |export: &LockExport| export.term + 1 == term && self.logged <= export.last;
        let export = self.lock_export.take().filter(|export| is_final(export) || breaks.stale_locks);
        export.into_iter().flat_map(|export| export.locks).for_each(|locks| table.import(locks));
        table
    }
}

impl ReplicaSet {
    /// Stops serving, and returns the locks for [`ReplicaSet::expect_locks`] at the successor, if there are any. The
    /// caller must transfer leadership next, or else the replica set is unavailable for some seconds.
    pub async fn export_locks(&self) -> Option<Bytes> {
        let (term, last) = {
            let mut state = self.leading_state().ok().filter(|state| state.level >= Feature::LockTransfer.level())?;
            let leader = leader(&mut state);
            leader.pause = Some(Pause { last: leader.last, until: self.now() + PAUSE_MAX });
            (leader.term, leader.last)
        };
        drop(tokio::time::timeout(SETTLE_MAX, self.wait(Wait::Settled(last), self.now() + SETTLE_MAX)).await);
        let locks = {
            let state = self.state.lock();
            let leader = state.leader.as_ref().filter(|leader| leader.term == term)?;
            // The end of these may be in flight. The successor would then never release their locks.
            let may_end = |txn| {
                leader.flight_claims.claims(txn) || state.prepared.get(&txn).is_some_and(|prepared| prepared.is_decided)
            };
            // A lockless transaction has only its key shares here, which must not pass for all its locks.
            leader.locks.export(|txn| !may_end(txn) && !leader.lockless.contains(&txn))
        };
        (!locks.is_empty()).then(|| postcard::to_stdvec(&LockExport { term, last, locks }).ok())?.map(Bytes::from)
    }

    /// Keeps the result of the leader's [`ReplicaSet::export_locks`] until this element leads.
    pub fn expect_locks(&self, export: &[u8]) {
        let export = postcard::from_bytes(export).ok();
        self.state.lock().lock_export = export;
    }

    /// Proposes the command that ends the pause of an abandoned transfer.
    pub(super) fn end_long_pause(&self, state: &mut State, now: Duration) {
        let is_paused = state.is_paused();
        let (Some(leader), Ok(log)) = (&mut state.leader, self.log()) else { return };
        if let Some(pause) = leader.pause.as_mut().filter(|pause| is_paused && now >= pause.until) {
            pause.until = now + PAUSE_MAX;
            let at = leader.assign(&self.clock, Timestamp::ZERO);
            drop(leader.propose(log, at, Command::Upkeep(Upkeep::default()), None));
        }
    }
}
