//! The in-memory state of a leader: its timestamps, proposals in flight, locks and knowledge of gateways.
//!
//! The state lasts for one term and is never written to disk. Timestamps are assigned and commands proposed under one
//! mutex, so timestamps increase in log order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Options;
use super::fences::Fences;
use super::freezes::Freezes;
use super::install_pacing::InstallPacing;
use super::intents::IntentTable;
use super::locks::LockTable;
use super::txn_bitmap::TxnBitmap;
use crate::clock::{Clock, Timestamp};
use crate::command::{Command, LoggedCommand, Maintenance};
use crate::protocol::{Failure, GatewayId, Refusal, Reply, SetId, Term, TxnId, Write};
use crate::traits::{Proposal, ReplicaLog};

/// The most refusals that a leader remembers. Duplicates of older ones get an unknown result.
const REFUSALS_MAX: usize = 10_000;

/// The number of samples that `timestamp_history` takes during each period of `Options::gc_age`.
const HISTORY_SAMPLES: u32 = 8;

/// A proposal that is in flight for longer than this may be lost.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// The most backfills that a leader remembers. This is far more than are ever in flight.
const RECENT_BACKFILLS_MAX: usize = 256;

pub(crate) struct Leader {
    pub(crate) term: Term,
    /// The highest timestamp assigned or promised.
    pub(crate) last_timestamp: Timestamp,
    /// Proposals that are not applied yet, by timestamp. The value names the transaction whose in-flight intents end
    /// with the proposal.
    pub(crate) in_flight: BTreeMap<Timestamp, Option<TxnId>>,
    pub(crate) in_flight_intents: IntentTable,
    /// Staged batches in flight, each in the order of its keys.
    pub(crate) in_flight_batches: BTreeMap<TxnId, Arc<Vec<Write>>>,
    /// Proposed prepares that have staged writes. These writes are not in an intent table, and are looked up in the
    /// store.
    pub(crate) in_flight_staged_prepares: BTreeMap<TxnId, Timestamp>,
    /// Transactions with staged writes whose prepare is being validated. A new commit is refused if it has read one of
    /// their staged keys.
    pub(crate) validating_staged: BTreeSet<TxnId>,
    pub(crate) locks: LockTable,
    /// Transactions that were prepared in an earlier term, and whose locks were not transferred to this leader.
    pub(crate) lost_locks: BTreeSet<TxnId>,
    /// Prepared transactions that have released their locks early (rule 28, early lock release).
    pub(crate) released_early: BTreeMap<TxnId, OutcomeTimestamps>,
    pub(crate) admission: LockAdmission,
    pub(crate) pause: Option<TransferPause>,
    pub(crate) fences: Fences,
    pub(crate) freezes: Freezes,
    /// Commits, prepares and staged batches in progress, each with the duplicates that wait for its result.
    pub(crate) executing: BTreeMap<TxnId, Vec<oneshot::Sender<Result<Reply, Failure>>>>,
    /// Transactions whose commit or prepare was executed, or that have ended otherwise.
    pub(crate) seen: TxnBitmap,
    pub(crate) refused: BTreeMap<TxnId, Refusal>,
    pub(crate) gateways: BTreeMap<GatewayId, GatewayInfo>,
    /// When this element began to lead, by its monotonic clock.
    pub(crate) since: Duration,
    /// When this leader last checked for silent gateways.
    pub(crate) silence_checked_at: Duration,
    /// The last time that the check for silent gateways ran after a long gap. This leader may itself have been stalled
    /// during such a gap.
    pub(crate) stall_ended_at: Option<Duration>,
    /// The highest horizon proposed.
    pub(crate) proposed_horizon: Timestamp,
    /// The timestamp of the command that proposed `proposed_horizon`.
    pub(crate) horizon_proposed_at: Timestamp,
    /// When a request last needed a timestamp.
    pub(crate) last_used: Duration,
    pub(crate) gc_advanced_at: Duration,
    /// Recent samples of `last_timestamp` with their monotonic times, oldest first.
    pub(crate) timestamp_history: VecDeque<(Duration, Timestamp)>,
    /// The oldest proposal in flight, and since when it has been the oldest.
    oldest_in_flight: Option<(Timestamp, Duration)>,
    pub(crate) watermarks_logged_at: Duration,
    /// The timestamp of the last proposal to install a chunk of the backlog.
    pub(crate) install_proposal: Timestamp,
    /// The timestamp of the last proposal to discard rows.
    pub(crate) discard_proposal: Timestamp,
    pub(crate) install_pacing: InstallPacing,
    pub(crate) backfills: Backfills,
    pub(crate) level_proposed_at: Option<Duration>,
    pub(crate) replacements_proposed_at: Option<Duration>,
    /// Transactions that are being resolved, or whose abandoned writes are being dropped, each with the earliest time
    /// for another attempt.
    pub(crate) resolving: BTreeMap<TxnId, Duration>,
    /// Sets that did not respond when a transaction in doubt was to be resolved.
    pub(crate) unreachable: BTreeMap<TxnId, Vec<SetId>>,
}

/// A gateway's status, from its latest request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GatewayInfo {
    pub(crate) last_seen: Duration,
    pub(crate) watermark: TxnId,
    pub(crate) oldest_snapshot: Option<Timestamp>,
}

/// The timestamps of a commit that has released its locks early.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutcomeTimestamps {
    pub(super) commit: Timestamp,
    /// The timestamp of the outcome's proposal.
    pub(super) outcome: Timestamp,
}

/// The state of a leader that has stopped serving for a transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferPause {
    /// The pause ends when a command above this timestamp is applied.
    pub(super) last_timestamp: Timestamp,
    /// The monotonic time at which this leader gives up on the transfer, and proposes a command to end the pause.
    pub(super) until: Duration,
}

/// Decides which transactions get locks while the lock table is drained for a leadership transfer.
#[derive(Debug, Default)]
pub(crate) struct LockAdmission {
    /// From this monotonic time on, all transactions are admitted.
    pub(super) until: Duration,
    /// Each gateway's youngest transaction with a lock here. Before `until`, only that transaction and the gateway's
    /// older ones are admitted. The older ones must be admitted because a lock holder may be waiting for one of them in
    /// another set.
    pub(super) youngest: BTreeMap<GatewayId, TxnId>,
}

impl LockAdmission {
    pub(super) fn admits(&self, txn: TxnId, now: Duration) -> bool {
        now >= self.until || self.youngest.get(&txn.gateway()).is_some_and(|youngest| txn <= *youngest)
    }
}

/// The latest backfills that a leader has proposed, with their timestamps.
#[derive(Debug, Default)]
pub(crate) struct Backfills(VecDeque<(TxnId, Timestamp)>);

impl Backfills {
    pub(super) fn add(&mut self, txn: TxnId, at: Timestamp) {
        self.0.truncate(RECENT_BACKFILLS_MAX - 1);
        self.0.push_front((txn, at));
    }

    pub(super) fn proposed_at(&self, txn: TxnId) -> Option<Timestamp> {
        self.0.iter().find(|(known, _)| *known == txn).map(|(_, at)| *at)
    }
}

impl Leader {
    pub(super) fn new(
        term: Term,
        last_timestamp: Timestamp,
        horizon: Timestamp,
        locks: LockTable,
        lost_locks: BTreeSet<TxnId>,
        now: Duration,
    ) -> Leader {
        Leader {
            term,
            last_timestamp,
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
            stall_ended_at: None,
            proposed_horizon: horizon,
            horizon_proposed_at: Timestamp::ZERO,
            last_used: now,
            gc_advanced_at: now,
            timestamp_history: VecDeque::new(),
            oldest_in_flight: None,
            watermarks_logged_at: now,
            install_proposal: Timestamp::ZERO,
            discard_proposal: Timestamp::ZERO,
            install_pacing: InstallPacing::default(),
            backfills: Backfills::default(),
            level_proposed_at: None,
            replacements_proposed_at: None,
            resolving: BTreeMap::new(),
            unreachable: BTreeMap::new(),
        }
    }

    /// Samples the current timestamp. Keeps enough samples to tell which timestamp was current `age` ago.
    pub(crate) fn record_timestamp(&mut self, now: Duration, clock: Timestamp, age: Duration) {
        if self.timestamp_history.back().is_none_or(|(at, _)| now >= *at + age / HISTORY_SAMPLES) {
            self.timestamp_history.push_back((now, self.last_timestamp.max(clock)));
        }
        while self.timestamp_history.get(1).is_some_and(|(at, _)| now >= *at + age) {
            self.timestamp_history.pop_front();
        }
    }

    /// Whether the oldest proposal may be lost. Raft drops proposals while it cannot reach a majority, even if the term
    /// continues. The loss shows only when a later command is applied. Returns true once per [`PROPOSAL_TIMEOUT`].
    pub(crate) fn may_have_lost_proposal(&mut self, now: Duration) -> bool {
        let oldest = self.in_flight.first_key_value().map(|(at, _)| *at);
        if self.oldest_in_flight.map(|(at, _)| at) != oldest {
            self.oldest_in_flight = oldest.map(|at| (at, now));
        }
        self.oldest_in_flight.take_if(|(_, since)| now >= *since + PROPOSAL_TIMEOUT).is_some()
    }

    pub(super) fn are_proposals_done(&self, at: Timestamp) -> bool {
        self.in_flight.first_key_value().is_none_or(|(first, _)| *first > at)
    }

    /// The timestamp of the next proposal. It is above `lower_bound`, and above all assigned or promised timestamps.
    pub(crate) fn assign_timestamp(&mut self, clock: &Clock, lower_bound: Timestamp) -> Timestamp {
        let at = clock.now().max(self.last_timestamp.next()).max(lower_bound.next());
        clock.merge(at);
        self.last_timestamp = at;
        at
    }

    /// Promises that all later proposals get timestamps above `at`.
    pub(crate) fn promise_timestamp(&mut self, at: Timestamp, horizon: Timestamp, clock: &Clock) {
        assert!(at <= horizon, "no snapshot is above the horizon");
        self.last_timestamp = self.last_timestamp.max(at);
        clock.merge(at);
    }

    /// Proposes a command with the timestamp that was just assigned. The in-flight intents of `intent_owner` are
    /// removed when the proposal is applied or lost.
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
        if matches!(command, Command::Discard { .. }) {
            self.discard_proposal = at;
        }
        log.propose(LoggedCommand { term: self.term, at, command }.encode())
    }

    /// Assigns the next timestamp to a command without intents, and proposes it.
    pub(crate) fn propose_now(&mut self, log: &Arc<dyn ReplicaLog>, clock: &Clock, command: Command) -> Proposal {
        let at = self.assign_timestamp(clock, Timestamp::ZERO);
        self.propose(log, at, command, None)
    }

    /// Removes a proposal that the log has rejected. Also removes the transaction's intents, unless it has other
    /// proposals in flight.
    pub(crate) fn withdraw(&mut self, txn: TxnId, at: Timestamp) {
        self.in_flight.remove(&at);
        if !self.in_flight.values().any(|owner| *owner == Some(txn)) {
            self.in_flight_intents.remove(txn);
            self.in_flight_batches.remove(&txn);
            self.in_flight_staged_prepares.remove(&txn);
        }
    }

    /// Proposes a higher horizon, unless a sufficient one is already proposed.
    pub(crate) fn extend_horizon(
        &mut self,
        log: &Arc<dyn ReplicaLog>,
        clock: &Clock,
        options: &Options,
        needed: Timestamp,
    ) {
        if self.proposed_horizon >= needed {
            return;
        }
        let at = self.assign_timestamp(clock, Timestamp::ZERO);
        let horizon = at.max(needed).plus(options.horizon_ahead);
        (self.proposed_horizon, self.horizon_proposed_at) = (horizon, at);
        let maintenance = Maintenance { horizon, ..Maintenance::default() };
        // Drop the proposal's reply, because requests wait for the horizon to rise. `may_have_lost_proposal` detects a
        // loss.
        drop(self.propose(log, at, Command::Maintenance(maintenance), None));
    }

    /// Remembers a refusal, for duplicates of the message.
    pub(crate) fn remember_refusal(&mut self, txn: TxnId, refusal: Refusal) {
        self.refused.insert(txn, refusal);
        if self.refused.len() > REFUSALS_MAX {
            self.refused.pop_first();
        }
    }

    /// Panics if the locks or the proposals in flight are inconsistent.
    pub(crate) fn check(&self) {
        self.locks.check();
        self.in_flight_intents.check();
        assert!(self.in_flight.keys().all(|at| *at <= self.last_timestamp), "a proposal is above the last timestamp");
        assert!(self.timestamp_history.iter().map(|(_, at)| at).is_sorted(), "the leader's timestamps have decreased");
        let writers = self.in_flight_intents.owners().map(|(txn, _)| txn);
        for txn in writers.chain(self.in_flight_batches.keys().chain(self.in_flight_staged_prepares.keys()).copied()) {
            assert!(self.in_flight.values().any(|owner| *owner == Some(txn)), "{txn:?} has no proposal in flight");
        }
    }
}
