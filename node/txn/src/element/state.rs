//! What an element keeps in memory beside its store: indexes of what the log says, the leader's own memory, and those who wait.
//!
//! Everything here is under one mutex, never held across an await or a slow read. Apply writes the store first and then this, so
//! whoever finds no intent here finds the rows it has become there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::backfill::Backfills;
use super::early_release::{self, OutcomeTimestamps};
use super::global_snapshot::Freezes;
use super::install_pacing::InstallPacing;
use super::intents::IntentTable;
use super::leadership_transfer::LockAdmission;
use super::lock_transfer::{LockExport, TransferPause};
use super::locks::LockTable;
use super::predicate_read::Fences;
use super::recent_commits::RecentCommits;
use super::txn_bitmap::TxnBitmap;
use super::{InjectedFaults, Options};
use crate::apply::Effect;
use crate::clock::{Clock, Timestamp};
use crate::command::{Command, LoggedCommand, Maintenance};
use crate::protocol::{
    Failure, GatewayId, LogIndex, NO_INDEX, Outcome, Refusal, Reply, SetId, SetReplacement, Span, Term, TxnId, Write,
    any_ended,
};
use crate::store::ReplicatedState;
use crate::store::ledger::EpochLedger;
use crate::store::record::{PrepareRecord, StagedRecord};
use crate::traits::{Proposal, ReplicaLog};

/// Remembered refusals of one term; older ones are answered as unknown.
const REFUSALS_MAX: usize = 10_000;

/// See the module's text.
pub(crate) struct State {
    // What the log says, up to `applied`.
    pub(crate) applied: LogIndex,
    /// Who has applied this has everything that is here: more than `applied` while a large transaction is being installed.
    pub(crate) covering_index: LogIndex,
    /// The same for the system's rows and their intents alone, which change seldom.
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
    /// When rows were last written.
    pub(crate) last_write: Timestamp,
    /// Transactions that have ended since the element was opened; one over several sets counts by its share.
    pub(crate) ended_count: f64,
    /// When the last one with staged writes was committed, by the monotonic clock.
    pub(crate) backlog_grew_at: Duration,
    /// Rows that were discarded, and still take room.
    pub(crate) discarded: Vec<std::ops::Range<Bytes>>,
    /// Staged writes have come or gone since their room was last looked at.
    pub(crate) has_staged: bool,
    // What only this element knows.
    pub(crate) leader: Option<Leader>,
    /// The locks of a leader that is transferring leadership to this element.
    pub(crate) lock_export: Option<LockExport>,
    pub(crate) waiters: Vec<Waiter>,
    /// Nothing will happen here any more, so nobody may wait for it.
    pub(crate) closed: bool,
}

/// A prepared transaction.
#[derive(Debug)]
pub(crate) struct PreparedTxn {
    pub(crate) at: Timestamp,
    pub(crate) participants: Vec<SetId>,
    /// Its staged writes lie in this span.
    pub(crate) staged: Option<Span>,
    /// The keys that it holds in [`crate::protocol::LockMode::KeyShare`], under any leader.
    key_shares: Vec<Bytes>,
    /// See [`early_release::may_release_early`].
    pub(crate) may_release_early: bool,
    /// This element has proposed its outcome.
    pub(crate) is_outcome_proposed: bool,
    /// When this element learnt of it, by its monotonic clock.
    pub(crate) since: Duration,
}

/// The memory of a leader; it dies with its term.
pub(crate) struct Leader {
    pub(crate) term: Term,
    /// The highest timestamp assigned or promised.
    pub(crate) last_timestamp: Timestamp,
    /// Proposals not yet applied, by their timestamps; those of transactions have claims.
    pub(crate) in_flight: BTreeMap<Timestamp, Option<TxnId>>,
    pub(crate) in_flight_intents: IntentTable,
    /// Staged batches in flight, each in the order of its keys.
    pub(crate) in_flight_batches: BTreeMap<TxnId, Arc<Vec<Write>>>,
    /// Proposed prepares with staged writes, which are no claims: they are looked up in the store like those of applied ones.
    pub(crate) in_flight_staged_prepares: BTreeMap<TxnId, Timestamp>,
    /// Transactions with staged writes whose prepare is being validated. Nobody new commits on the ground of their keys.
    pub(crate) validating_staged: BTreeSet<TxnId>,
    pub(crate) locks: LockTable,
    /// Transactions that were prepared in an earlier term, and whose locks did not come with the leadership.
    pub(crate) lost_locks: BTreeSet<TxnId>,
    /// Prepared transactions that have handed their locks on.
    pub(crate) released_early: BTreeMap<TxnId, OutcomeTimestamps>,
    pub(crate) admission: LockAdmission,
    pub(crate) pause: Option<TransferPause>,
    pub(crate) fences: Fences,
    pub(crate) freezes: Freezes,
    /// Commits, prepares and stages that are being worked on, with those who have sent the same again.
    pub(crate) executing: BTreeMap<TxnId, Vec<oneshot::Sender<Result<Reply, Failure>>>>,
    /// Transactions whose commit or prepare was taken, or that ended otherwise.
    pub(crate) seen: TxnBitmap,
    pub(crate) refused: BTreeMap<TxnId, Refusal>,
    pub(crate) gateways: BTreeMap<GatewayId, GatewayInfo>,
    /// When this element began to lead, by its monotonic clock.
    pub(crate) since: Duration,
    /// When it last checked for silent gateways.
    pub(crate) silence_checked_at: Duration,
    /// When it last did so after a long gap, in which it may have been stalled itself.
    pub(crate) resumed_at: Option<Duration>,
    /// The highest horizon proposed.
    pub(crate) horizon_proposed: Timestamp,
    /// The timestamp under which it was proposed.
    pub(crate) horizon_proposal: Timestamp,
    /// When somebody last needed timestamps.
    pub(crate) last_used: Duration,
    pub(crate) gc_advanced_at: Duration,
    /// What `last_timestamp` was at some moments of the last while, oldest first.
    pub(crate) timestamp_history: VecDeque<(Duration, Timestamp)>,
    /// The oldest proposal in flight, and since when it is that.
    oldest_in_flight: Option<(Timestamp, Duration)>,
    pub(crate) watermarks_logged_at: Duration,
    /// The timestamp under which a chunk of the backlog was last proposed.
    pub(crate) install_proposal: Timestamp,
    pub(crate) install_pacing: InstallPacing,
    pub(crate) backfills: Backfills,
    /// When another feature level was last proposed.
    pub(crate) level_proposed_at: Option<Duration>,
    /// When another view was.
    pub(crate) replacements_proposed_at: Option<Duration>,
    /// Transactions whose outcome is being found out, or whose abandoned writes are being dropped: not again before this.
    pub(crate) resolving: BTreeMap<TxnId, Duration>,
    /// Sets that did not answer when a transaction in doubt was to be resolved.
    pub(crate) unreachable: BTreeMap<TxnId, Vec<SetId>>,
}

/// What a leader knows about a gateway.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayInfo {
    pub(crate) last_seen: Duration,
    pub(crate) watermark: TxnId,
    pub(crate) oldest_snapshot: Option<Timestamp>,
}

/// What somebody waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    /// This position of the log is applied.
    Applied(LogIndex),
    /// The transaction is neither prepared nor staging.
    Ended(TxnId),
    /// No proposal at or below this timestamp is in flight.
    ProposalsDone(Timestamp),
    /// The horizon is at or above this.
    Horizon(Timestamp),
    /// Nothing is frozen.
    Unfrozen,
}

/// Somebody who waits. Its end closes when leadership is lost, if only a leader can do what is waited for.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) wait: Wait,
    /// The transaction that waits, if it has an id.
    pub(crate) by: Option<TxnId>,
    pub(crate) until: Duration,
    pub(crate) sender: oneshot::Sender<WaitResult>,
}

/// How a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitResult {
    Ready,
    TimedOut,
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
            has_staged: true,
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
        let staged = staged.map(|staged| Span::range(staged.first, crate::apply::next_key(&staged.last)));
        let participants = record.participants.clone();
        let key_shares = record.reads.iter().filter(|span| span.is_key_share());
        self.prepared.insert(
            txn,
            PreparedTxn {
                at: record.at,
                participants,
                staged,
                key_shares: key_shares.map(|span| Bytes::copy_from_slice(&span.start)).collect(),
                may_release_early: early_release::may_release_early(record),
                is_outcome_proposed: false,
                since: now,
            },
        );
    }

    /// Takes over what a written batch has changed, and wakes those who waited for it.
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
                    self.has_staged = true;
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

    /// A command with this timestamp was applied: earlier proposals of this term were too, or are lost for ever.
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
            // Only a leader validates; a new one asks the store about what came before its time.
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
        // Above everything the log says and everything an earlier leader has promised.
        let last = if faults.ignore_horizon { self.max_timestamp } else { self.max_timestamp.max(self.horizon) };
        clock.merge(last);
        let mut locks = self.inherited_locks(term, faults);
        let imported = BTreeSet::from_iter(locks.owners());
        let has_lost_locks = |txn: &TxnId| !imported.contains(txn) && !faults.ignore_lost_locks;
        let lost_locks = self.prepared.keys().copied().filter(has_lost_locks).collect();
        for (txn, prepared) in &self.prepared {
            prepared.key_shares.iter().for_each(|key| locks.grant_key_share(*txn, key));
        }
        self.leader = Some(Leader {
            term,
            last_timestamp: last,
            in_flight: BTreeMap::new(),
            in_flight_intents: IntentTable::default(),
            in_flight_batches: BTreeMap::new(),
            in_flight_staged_prepares: BTreeMap::new(),
            validating_staged: BTreeSet::new(),
            locks,
            lost_locks,
            released_early: BTreeMap::new(),
            admission: LockAdmission::default(),
            pause: None,
            fences: Fences::default(),
            freezes: Freezes::default(),
            executing: BTreeMap::new(),
            seen: TxnBitmap::default(),
            refused: BTreeMap::new(),
            gateways: BTreeMap::new(),
            since: now,
            silence_checked_at: now,
            resumed_at: None,
            horizon_proposed: self.horizon,
            horizon_proposal: Timestamp::ZERO,
            last_used: now,
            gc_advanced_at: now,
            timestamp_history: VecDeque::new(),
            oldest_in_flight: None,
            watermarks_logged_at: now,
            install_proposal: Timestamp::ZERO,
            install_pacing: InstallPacing::default(),
            backfills: Backfills::default(),
            level_proposed_at: None,
            replacements_proposed_at: None,
            resolving: BTreeMap::new(),
            unreachable: BTreeMap::new(),
        });
    }

    /// Leads no longer: the leader's memory is gone, and who waits for what only a leader can do is told.
    pub(crate) fn become_follower(&mut self) {
        self.leader = None;
        self.waiters.retain(|waiter| matches!(waiter.wait, Wait::Applied(_) | Wait::Ended(_)));
    }

    /// What a replica must have applied to be read at a snapshot that was promised here.
    pub(crate) fn index_for_snapshot(&self, snapshot: Timestamp) -> LogIndex {
        if self.is_satisfied(Wait::ProposalsDone(snapshot)) { self.covering_index } else { NO_INDEX }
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
                // Whoever waited may have gone.
                let _ = waiter.sender.send(WaitResult::Ready);
            } else {
                self.waiters.push(waiter);
            }
        }
    }

    /// Wakes those whose time is over.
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

    /// Joins those who wait; `None` if there is nothing to wait for.
    pub(crate) fn wait(
        &mut self,
        wait: Wait,
        by: Option<TxnId>,
        until: Duration,
    ) -> Option<oneshot::Receiver<WaitResult>> {
        if self.is_satisfied(wait) {
            return None;
        }
        let (woken, receiver) = oneshot::channel();
        if !self.closed {
            self.waiters.push(Waiter { wait, by, until, sender: woken });
        }
        Some(receiver)
    }

    /// Ends all waits, and those that are still to come: nobody will call apply or tick any more.
    pub(crate) fn close(&mut self) {
        self.become_follower();
        self.waiters.clear();
        self.closed = true;
    }

    /// Whether all versions are there that a snapshot sees; below the threshold only those of a `is_global` that is pinned are.
    pub(crate) fn is_readable(&self, snapshot: Timestamp, is_global: bool) -> bool {
        snapshot >= self.gc_threshold || (is_global && self.ledger.is_readable(snapshot, self.gc_threshold))
    }

    /// Whether a transaction lies below its gateway's watermark, as the log has it.
    pub(crate) fn is_forgotten(&self, txn: TxnId) -> bool {
        self.watermarks.get(&txn.gateway()).is_some_and(|below| txn < *below)
    }

    /// Whether a transaction is prepared here, and one of its participants has ended.
    pub(crate) fn is_orphan(&self, txn: TxnId) -> bool {
        self.prepared.get(&txn).is_some_and(|prepared| any_ended(&self.set_replacements, &prepared.participants))
    }

    /// Whether the gateway process is known to have ended.
    pub(crate) fn is_gateway_dead(&self, gateway: GatewayId) -> bool {
        self.incarnations.get(&gateway.instance()).is_some_and(|running| gateway.incarnation() < *running)
    }

    /// Why a new message of a transaction must be refused without looking at what it asks for.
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

    /// Transactions with staged writes whose prepare is applied, or (`proposed`) on its way.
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

    /// The participants of a prepared transaction.
    pub(crate) fn blocked_by(&self, txn: TxnId, this: SetId) -> Failure {
        let participants = self.prepared.get(&txn).map(|prepared| prepared.participants.clone()).unwrap_or_default();
        Failure::Blocked { by: txn, participants: participants.into_iter().filter(|set| *set != this).collect() }
    }
}

/// In how many steps a leader's past is remembered.
const HISTORY_STEPS: u32 = 8;

/// A proposal that takes longer may be lost.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

impl Leader {
    /// Notes where timestamps stand, and forgets what is older than needed to tell where they stood `age` ago.
    pub(crate) fn record_timestamp(&mut self, now: Duration, clock: Timestamp, age: Duration) {
        if self.timestamp_history.back().is_none_or(|(at, _)| now >= *at + age / HISTORY_STEPS) {
            self.timestamp_history.push_back((now, self.last_timestamp.max(clock)));
        }
        while self.timestamp_history.get(1).is_some_and(|(at, _)| now >= *at + age) {
            self.timestamp_history.pop_front();
        }
    }

    /// Whether the oldest proposal may be lost. Raft takes none while it hears from no majority, and the term can outlast that; what became of
    /// them shows only when something behind them is applied. True once for each [`PROPOSAL_TIMEOUT`].
    pub(crate) fn may_have_lost_proposal(&mut self, now: Duration) -> bool {
        let oldest = self.in_flight.first_key_value().map(|(at, _)| *at);
        if self.oldest_in_flight.map(|(at, _)| at) != oldest {
            self.oldest_in_flight = oldest.map(|at| (at, now));
        }
        self.oldest_in_flight.take_if(|(_, since)| now >= *since + PROPOSAL_TIMEOUT).is_some()
    }

    fn are_proposals_done(&self, at: Timestamp) -> bool {
        self.in_flight.first_key_value().is_none_or(|(first, _)| *first > at)
    }

    /// The timestamp of the next proposal: above all assigned or promised, and above `over`.
    pub(crate) fn assign_timestamp(&mut self, clock: &Clock, over: Timestamp) -> Timestamp {
        let at = clock.now().max(self.last_timestamp.next()).max(over.next());
        clock.merge(at);
        self.last_timestamp = at;
        at
    }

    /// Promises that nothing will be assigned at or below a timestamp.
    pub(crate) fn promise_timestamp(&mut self, at: Timestamp, horizon: Timestamp, clock: &Clock) {
        assert!(at <= horizon, "no snapshot is above the horizon");
        self.last_timestamp = self.last_timestamp.max(at);
        clock.merge(at);
    }

    /// Proposes a command stamped with a timestamp just assigned. `intent_owner`: the transaction whose claims in flight end with it.
    pub(crate) fn propose(
        &mut self,
        log: &Arc<dyn ReplicaLog>,
        at: Timestamp,
        command: Command,
        intent_owner: Option<TxnId>,
    ) -> Proposal {
        assert!(
            self.last_timestamp == at,
            "a command is proposed under the mutex under which its timestamp was assigned"
        );
        self.in_flight.insert(at, intent_owner);
        log.propose(LoggedCommand { term: self.term, at, command }.encode())
    }

    /// Takes back a proposal that the log has not taken, and its claims unless others of the transaction are in flight.
    pub(crate) fn withdraw(&mut self, txn: TxnId, at: Timestamp) {
        self.in_flight.remove(&at);
        if !self.in_flight.values().any(|owner| *owner == Some(txn)) {
            self.in_flight_intents.remove(txn);
            self.in_flight_batches.remove(&txn);
            self.in_flight_staged_prepares.remove(&txn);
        }
    }

    /// Proposes a higher horizon, unless one that suffices is on its way.
    pub(crate) fn extend_horizon(
        &mut self,
        log: &Arc<dyn ReplicaLog>,
        clock: &Clock,
        options: &Options,
        needed: Timestamp,
    ) {
        if self.horizon_proposed >= needed {
            return;
        }
        let at = self.assign_timestamp(clock, Timestamp::ZERO);
        let horizon = at.max(needed).plus(options.horizon_ahead);
        (self.horizon_proposed, self.horizon_proposal) = (horizon, at);
        let maintenance = Maintenance { horizon, ..Maintenance::default() };
        // Its effect is awaited, not its reply; if it is lost, that is found out ([`Leader::may_have_lost_proposal`]).
        drop(self.propose(log, at, Command::Maintenance(maintenance), None));
    }

    /// Remembers a refusal, for duplicates of the message.
    pub(crate) fn remember_refusal(&mut self, txn: TxnId, refusal: Refusal) {
        self.refused.insert(txn, refusal);
        if self.refused.len() > REFUSALS_MAX {
            self.refused.pop_first();
        }
    }
}
