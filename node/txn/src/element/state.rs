//! An element's in-memory state: indexes over the applied log, the leader's state, and the waiting requests.
//!
//! One mutex protects all of it, and is never held across an await or a slow read. Apply updates the store before this
//! state. So once a committed intent (a prepared transaction's write) is gone from this state, its row is already in
//! the store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::intents::IntentTable;
use super::leader::Leader;
use super::locks::ExportedLocks;
use super::recent_commits::RecentCommits;
use super::{InjectedFaults, Options};
use crate::apply::Effect;
use crate::clock::{Clock, Timestamp};
use crate::protocol::{
    Failure, GatewayId, LogIndex, NO_INDEX, Outcome, Refusal, SetId, SetReplacement, Span, Term, TxnId, any_ended,
    is_system_key,
};
use crate::store::ReplicatedState;
use crate::store::ledger::EpochLedger;
use crate::store::record::{PrepareRecord, StagedRecord};

/// A transaction releases its locks early only within these limits on its keys and spans, and on its written bytes. The
/// limits are needed because every transaction that takes over one of the locks decodes the prepare record, on a
/// consensus thread.
const EARLY_RELEASE_KEYS_MAX: usize = 256;
const EARLY_RELEASE_BYTES_MAX: usize = 64 << 10;

/// The in-memory state of an element. Many fields mirror those of [`ReplicatedState`].
pub(crate) struct State {
    // The state that results from the log, up to `applied`.
    pub(crate) applied: LogIndex,
    /// The index of the last entry that is applied at least in part.
    pub(crate) covering_index: LogIndex,
    /// Like `covering_index`, but only for system rows and their intents, which rarely change.
    pub(crate) system_index: LogIndex,
    pub(crate) max_timestamp: Timestamp,
    pub(crate) horizon: Timestamp,
    pub(crate) gc_threshold: Timestamp,
    pub(crate) level: u32,
    pub(crate) watermarks: BTreeMap<GatewayId, TxnId>,
    pub(crate) incarnations: BTreeMap<u32, u32>,
    pub(crate) set_replacements: Vec<SetReplacement>,
    pub(crate) outcomes_released: Timestamp,
    pub(crate) last_orphan_abort: Timestamp,
    pub(crate) ledger: EpochLedger,
    pub(crate) superseded_bytes: u64,
    pub(crate) staged: BTreeMap<TxnId, StagedRecord>,
    /// Counts changes of staged writes.
    pub(crate) staged_changes: u64,
    pub(crate) prepared: BTreeMap<TxnId, PreparedTxn>,
    pub(crate) intents: IntentTable,
    pub(crate) recent_commits: RecentCommits,
    /// The timestamp of the last write to rows.
    pub(crate) last_write: Timestamp,
    /// Transactions that have ended since the element was opened. One that spans n sets counts as 1/n.
    pub(crate) ended_count: f64,
    /// When a transaction with staged writes was last committed, by the monotonic clock.
    pub(crate) backlog_grew_at: Duration,
    /// Discarded ranges that still take disk space.
    pub(crate) discarded: Vec<std::ops::Range<Bytes>>,
    /// Staged writes were added or removed since their size on disk was last checked.
    pub(crate) is_staged_check_due: bool,
    /// The log's highest timestamp when a load last aborted.
    pub(crate) last_aborted_load: Option<Timestamp>,
    // The state that is not replicated.
    pub(crate) leader: Option<Leader>,
    /// The locks of a leader that is transferring leadership to this element.
    pub(crate) lock_export: Option<LockExport>,
    pub(crate) waiters: Vec<Waiter>,
    /// The element is closed, so waits fail at once.
    pub(crate) closed: bool,
}

#[derive(Debug)]
pub(crate) struct PreparedTxn {
    pub(crate) at: Timestamp,
    pub(crate) participants: Vec<SetId>,
    /// Its staged writes lie in this span.
    pub(crate) staged: Option<Span>,
    /// The keys that it holds in [`crate::protocol::LockMode::KeyShare`]. Each new leader grants these locks again.
    key_shares: Vec<Bytes>,
    /// Whether it may release its locks before its outcome is applied. See [`may_release_early`].
    pub(crate) may_release_early: bool,
    /// This element has proposed its outcome.
    pub(crate) is_outcome_proposed: bool,
    /// When this element applied or loaded the prepare, by its monotonic clock.
    pub(crate) since: Duration,
}

/// A condition that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// This position of the log is applied.
    Applied(LogIndex),
    /// The transaction is neither prepared nor staging.
    Ended(TxnId),
    /// No proposal at or below this timestamp is in flight.
    ProposalsDone(Timestamp),
    /// The horizon is at or above this timestamp.
    Horizon(Timestamp),
    /// The set is not frozen for any global snapshot.
    Unfrozen,
}

/// A waiting request. If only a leader can fulfill its condition, its channel closes when leadership is lost.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) wait: Wait,
    /// The transaction that waits, if it has an id.
    pub(crate) by: Option<TxnId>,
    pub(crate) until: Duration,
    pub(crate) sender: oneshot::Sender<WaitResult>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitResult {
    Ready,
    TimedOut,
}

/// The locks that a leader sends to the next one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LockExport {
    pub(super) term: Term,
    /// The highest timestamp that the old leader has assigned.
    pub(super) last_timestamp: Timestamp,
    pub(super) locks: Vec<ExportedLocks>,
}

/// Whether a transaction may release its locks before its outcome is applied (rule 28, early lock release). DDL may
/// not, because its locks on system keys must keep blocking other commits.
fn may_release_early(record: &PrepareRecord) -> bool {
    let bytes = record.writes.iter().map(|write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len));
    record.staged == 0
        && record.reads.len() + record.writes.len() <= EARLY_RELEASE_KEYS_MAX
        && bytes.sum::<usize>() <= EARLY_RELEASE_BYTES_MAX
        && !record.writes.iter().any(|write| is_system_key(&write.key))
}

/// Whether a transaction is prepared, or its commit or prepare is proposed. From then on, only its outcome releases its
/// locks (rule 33, explicit locks).
pub(super) fn is_committing(prepared: &BTreeMap<TxnId, PreparedTxn>, in_flight: &IntentTable, txn: TxnId) -> bool {
    prepared.contains_key(&txn) || in_flight.contains(txn)
}

impl State {
    pub(crate) fn new(
        replicated: &ReplicatedState,
        prepared: &[(TxnId, PrepareRecord)],
        options: &Options,
        now: Duration,
    ) -> Self {
        let mut state = State {
            applied: replicated.applied,
            covering_index: replicated.covering_index(),
            system_index: replicated.covering_index(),
            max_timestamp: replicated.max_timestamp,
            horizon: replicated.horizon,
            gc_threshold: replicated.gc_threshold,
            level: replicated.level,
            watermarks: replicated.watermarks.clone(),
            incarnations: replicated.incarnations.clone(),
            set_replacements: replicated.set_replacements.clone(),
            outcomes_released: replicated.outcomes_released,
            last_orphan_abort: replicated.last_orphan_abort,
            ledger: replicated.ledger.clone(),
            superseded_bytes: replicated.superseded_bytes,
            staged: replicated.staged.clone(),
            staged_changes: 0,
            prepared: BTreeMap::new(),
            intents: IntentTable::default(),
            recent_commits: RecentCommits::new(replicated.max_timestamp, options.recent_commits_max),
            last_write: replicated.max_timestamp,
            ended_count: 0.0,
            backlog_grew_at: Duration::ZERO,
            discarded: Vec::new(),
            is_staged_check_due: true,
            last_aborted_load: None,
            leader: None,
            lock_export: None,
            waiters: Vec::new(),
            closed: false,
        };
        for (txn, record) in prepared {
            let staged = replicated.staged.get(txn).cloned();
            state.add_prepared(*txn, record, staged, now);
        }
        state
    }

    fn add_prepared(&mut self, txn: TxnId, record: &PrepareRecord, staged: Option<StagedRecord>, now: Duration) {
        let keys = record.writes.iter().map(|write| Bytes::copy_from_slice(&write.key)).collect();
        self.intents.add(txn, record.at, keys, &record.reads);
        let staged = staged.map(|staged| Span::range(staged.first, crate::protocol::next_key(&staged.last)));
        let participants = record.participants.clone();
        let key_shares = record.reads.iter().filter(|span| span.is_key_share());
        self.prepared.insert(
            txn,
            PreparedTxn {
                at: record.at,
                participants,
                staged,
                key_shares: key_shares.map(|span| Bytes::copy_from_slice(&span.start)).collect(),
                may_release_early: may_release_early(record),
                is_outcome_proposed: false,
                since: now,
            },
        );
    }

    /// Updates this state with the effects of a written batch, and wakes the requests that waited for them.
    pub(crate) fn publish(&mut self, replicated: &ReplicatedState, effects: Vec<Effect>, now: Duration) {
        (self.applied, self.covering_index) = (replicated.applied, replicated.covering_index());
        (self.max_timestamp, self.superseded_bytes) = (replicated.max_timestamp, replicated.superseded_bytes);
        if self.horizon != replicated.horizon || self.gc_threshold != replicated.gc_threshold {
            self.horizon = replicated.horizon;
            self.gc_threshold = replicated.gc_threshold;
        }
        for effect in effects {
            if effect.may_touch_system_rows() {
                self.system_index = self.covering_index;
            }
            match effect {
                Effect::CommandApplied(at) => self.retire_proposals(at),
                Effect::Prepared { txn, record, staged } => self.add_prepared(txn, &record, staged, now),
                Effect::Ended { txn, outcome, at, keys, span } => self.end(txn, outcome, at, keys, span.is_some(), now),
                Effect::LedgerChanged => self.ledger.clone_from(&replicated.ledger),
                Effect::Staged => {
                    self.staged.clone_from(&replicated.staged);
                    self.staged_changes += 1;
                    self.is_staged_check_due = true;
                    self.last_aborted_load = replicated.loads.aborted.values().max().copied();
                }
                Effect::Thresholds => {
                    self.level = replicated.level;
                    self.watermarks.clone_from(&replicated.watermarks);
                    self.incarnations.clone_from(&replicated.incarnations);
                    self.set_replacements.clone_from(&replicated.set_replacements);
                    self.outcomes_released = replicated.outcomes_released;
                    self.last_orphan_abort = replicated.last_orphan_abort;
                }
                Effect::Discarded(ranges) => self.discarded.extend(ranges),
                Effect::Installed(_) | Effect::Checkpoint { .. } => {}
            }
        }
        self.wake();
    }

    /// Stops tracking the proposals up to `at`. The command with that timestamp was applied, so earlier proposals of
    /// this term are applied or permanently lost.
    fn retire_proposals(&mut self, at: Timestamp) {
        let Some(leader) = &mut self.leader else { return };
        leader.in_flight_staged_prepares.retain(|_, proposed| *proposed > at);
        while let Some(entry) = leader.in_flight.first_entry() {
            if *entry.key() > at {
                break;
            }
            if let Some(txn) = entry.remove() {
                leader.in_flight_intents.remove(txn);
                leader.in_flight_batches.remove(&txn);
            }
        }
    }

    fn end(&mut self, txn: TxnId, outcome: Outcome, at: Timestamp, keys: Vec<Bytes>, staged: bool, now: Duration) {
        self.ended_count +=
            1.0 / self.prepared.remove(&txn).map_or(1, |prepared| prepared.participants.len().max(1)) as f64;
        self.intents.remove(txn);
        if staged {
            self.backlog_grew_at = now;
        }
        if matches!(outcome, Outcome::Committed(_)) {
            self.last_write = self.last_write.max(at);
            // Only a leader validates. A new leader looks up earlier commits in the store.
            if staged || self.leader.is_none() {
                self.recent_commits.reset(at);
            } else {
                for key in keys {
                    self.recent_commits.insert(at, Bytes::copy_from_slice(&key), txn);
                }
            }
        }
        if let Some(leader) = &mut self.leader {
            leader.seen.insert(txn);
            leader.locks.release(now, txn);
            leader.lost_locks.remove(&txn);
            leader.released_early.remove(&txn);
            leader.resolving.remove(&txn);
            leader.unreachable.remove(&txn);
        }
    }

    /// Begins to lead in a term whose first entry is applied.
    pub(crate) fn become_leader(&mut self, term: Term, clock: &Clock, faults: &InjectedFaults, now: Duration) {
        self.become_follower();
        // Start above all timestamps in the log, and above every snapshot that an earlier leader may have issued.
        let last = if faults.ignore_horizon { self.max_timestamp } else { self.max_timestamp.max(self.horizon) };
        clock.merge(last);
        let mut locks = self.inherited_locks(term, faults);
        let imported = BTreeSet::from_iter(locks.owners());
        let has_lost_locks = |txn: &TxnId| !imported.contains(txn) && !faults.ignore_lost_locks;
        let lost_locks = self.prepared.keys().copied().filter(has_lost_locks).collect();
        for (txn, prepared) in &self.prepared {
            prepared.key_shares.iter().for_each(|key| locks.grant_key_share(*txn, key));
        }
        self.leader = Some(Leader::new(term, last, self.horizon, locks, lost_locks, now));
    }

    /// Drops the leader's state, and fails the waits that only a leader can fulfill.
    pub(crate) fn become_follower(&mut self) {
        self.leader = None;
        self.waiters.retain(|waiter| matches!(waiter.wait, Wait::Applied(_) | Wait::Ended(_)));
    }

    /// The log index that a replica must have applied to read at a snapshot that this leader has issued or made safe.
    pub(crate) fn index_for_snapshot(&self, snapshot: Timestamp) -> LogIndex {
        if self.is_satisfied(Wait::ProposalsDone(snapshot)) { self.covering_index } else { NO_INDEX }
    }

    /// True only if none of the keys was committed after the log had been applied up to `as_of`.
    pub(super) fn are_unchanged_since<'a>(
        &mut self,
        mut keys: impl Iterator<Item = &'a Bytes>,
        as_of: Timestamp,
    ) -> bool {
        let commits = &mut self.recent_commits;
        as_of == self.max_timestamp
            || (as_of >= commits.floor()
                && keys.all(|key| commits.changed_since(&Span::key(key.clone()), as_of).is_none()))
    }

    fn is_satisfied(&self, wait: Wait) -> bool {
        match wait {
            Wait::Applied(index) => self.applied >= index,
            Wait::Ended(txn) => !self.prepared.contains_key(&txn) && !self.staged.contains_key(&txn),
            Wait::ProposalsDone(at) => self.leader.as_ref().is_none_or(|leader| leader.are_proposals_done(at)),
            Wait::Horizon(at) => self.horizon >= at,
            Wait::Unfrozen => self.leader.as_ref().is_none_or(|leader| leader.freezes.is_empty()),
        }
    }

    pub(crate) fn wake(&mut self) {
        if self.waiters.is_empty() {
            return;
        }
        let waiters = std::mem::take(&mut self.waiters);
        for waiter in waiters {
            if self.is_satisfied(waiter.wait) {
                // The request may have been cancelled.
                let _ = waiter.sender.send(WaitResult::Ready);
            } else {
                self.waiters.push(waiter);
            }
        }
    }

    /// Wakes the waiters that have timed out.
    pub(crate) fn expire(&mut self, now: Duration) {
        let waiters = std::mem::take(&mut self.waiters);
        for waiter in waiters {
            if now >= waiter.until {
                let _ = waiter.sender.send(WaitResult::TimedOut);
            } else if !waiter.sender.is_closed() {
                self.waiters.push(waiter);
            }
        }
    }

    /// Registers a waiter. `None` if the condition already holds.
    pub(crate) fn wait(
        &mut self,
        wait: Wait,
        by: Option<TxnId>,
        until: Duration,
    ) -> Option<oneshot::Receiver<WaitResult>> {
        if self.is_satisfied(wait) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        if !self.closed {
            self.waiters.push(Waiter { wait, by, until, sender });
        }
        Some(receiver)
    }

    /// Fails all current and future waits, because apply and tick will not be called again.
    pub(crate) fn close(&mut self) {
        self.become_follower();
        self.waiters.clear();
        self.closed = true;
    }

    /// Whether the store has all versions that a snapshot sees. Below the GC threshold, this holds only for a pinned
    /// global snapshot.
    pub(crate) fn is_readable(&self, snapshot: Timestamp, is_global: bool) -> bool {
        snapshot >= self.gc_threshold || (is_global && self.ledger.is_readable(snapshot, self.gc_threshold))
    }

    /// Whether a transaction's id is below its gateway's replicated watermark, so its outcome may have been forgotten.
    pub(crate) fn is_forgotten(&self, txn: TxnId) -> bool {
        self.watermarks.get(&txn.gateway()).is_some_and(|below| txn < *below)
    }

    /// Whether a transaction is prepared here, and one of its participant sets was removed or lost.
    pub(crate) fn is_orphan(&self, txn: TxnId) -> bool {
        self.prepared.get(&txn).is_some_and(|prepared| any_ended(&self.set_replacements, &prepared.participants))
    }

    /// See [`is_committing`]. Only a leader has locks and proposals.
    pub(super) fn is_committing(&self, txn: TxnId) -> bool {
        self.leader.as_ref().is_some_and(|leader| is_committing(&self.prepared, &leader.in_flight_intents, txn))
    }

    /// Whether the gateway process is known to have ended.
    pub(crate) fn is_gateway_dead(&self, gateway: GatewayId) -> bool {
        self.incarnations.get(&gateway.instance()).is_some_and(|running| gateway.incarnation() < *running)
    }

    /// The refusal for any new request of a transaction that is finished, or whose gateway is dead.
    pub(crate) fn refusal_if_stale(&self, txn: TxnId) -> Option<Refusal> {
        let gateway_info = self.leader.as_ref().and_then(|leader| leader.gateways.get(&txn.gateway()));
        if self.is_forgotten(txn) || gateway_info.is_some_and(|gateway_info| txn < gateway_info.watermark) {
            return Some(Refusal::Forgotten);
        }
        self.is_gateway_dead(txn.gateway()).then_some(Refusal::Aborted)
    }

    /// Prepared transactions with staged writes that may lie in a span, prepared at or below the snapshot.
    pub(crate) fn staged_intents(&self, span: &Span, snapshot: Timestamp, except: Option<TxnId>) -> Vec<TxnId> {
        let staged = self.prepared.iter().filter(|(txn, prepared)| {
            prepared.at <= snapshot
                && Some(**txn) != except
                && prepared.staged.as_ref().is_some_and(|staged| staged.overlaps(span))
        });
        staged.map(|(txn, _)| *txn).collect()
    }

    /// Transactions that have staged writes and an applied prepare. With `proposed`, also those whose prepare is being
    /// validated or is in flight.
    pub(crate) fn staged_prepares(&self, proposed: bool) -> BTreeSet<TxnId> {
        let applied = self.prepared.iter().filter(|(_, prepared)| prepared.staged.is_some()).map(|(txn, _)| *txn);
        let leader = self.leader.as_ref().filter(|_| proposed);
        applied
            .chain(
                leader.into_iter().flat_map(|leader| {
                    leader.in_flight_staged_prepares.keys().chain(&leader.validating_staged).copied()
                }),
            )
            .collect()
    }

    /// The failure for a request that is blocked by this prepared transaction.
    pub(crate) fn blocked_by(&self, txn: TxnId, own_set: SetId) -> Failure {
        let participants = self.prepared.get(&txn).map(|prepared| prepared.participants.clone()).unwrap_or_default();
        Failure::Blocked { by: txn, participants: participants.into_iter().filter(|set| *set != own_set).collect() }
    }

    /// Panics if an invariant of this state or of its parts does not hold. See [`Options::checks_invariants`].
    pub(crate) fn check(&self) {
        assert!(
            (self.applied..=self.applied + 1).contains(&self.covering_index),
            "at most one entry is partly applied"
        );
        assert!(self.system_index <= self.covering_index && self.last_write <= self.max_timestamp);
        self.recent_commits.check();
        self.intents.check();
        let prepared = self.prepared.iter().map(|(txn, prepared)| (*txn, prepared.at));
        assert!(prepared.eq(self.intents.owners()), "exactly the prepared transactions have intents");
        for (txn, prepared) in &self.prepared {
            assert!(prepared.at <= self.max_timestamp, "{txn:?} is prepared above the log's highest timestamp");
            assert_eq!(prepared.staged.is_some(), self.staged.contains_key(txn), "whether {txn:?} has staged writes");
        }
        if let Some(leader) = &self.leader {
            leader.check();
            for txn in leader.lost_locks.iter().chain(leader.released_early.keys()) {
                assert!(self.prepared.contains_key(txn), "the leader takes {txn:?} for prepared");
            }
        }
    }
}
