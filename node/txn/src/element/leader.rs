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

/// Remembered refusals of one term; older ones are answered as unknown.
const REFUSALS_MAX: usize = 10_000;

/// In how many steps a leader's past is remembered.
const HISTORY_STEPS: u32 = 8;

/// A proposal that takes longer may be lost.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Far more than are ever in flight.
const RECENT_BACKFILLS_MAX: usize = 256;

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

/// The timestamps of such a commit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutcomeTimestamps {
    pub(super) commit: Timestamp,
    /// That of the proposal.
    pub(super) outcome: Timestamp,
}

/// The state of a leader that has stopped serving for a transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferPause {
    /// The pause ends when a command above this timestamp is applied.
    pub(super) last_timestamp: Timestamp,
    /// When such a command is proposed, by the monotonic clock.
    pub(super) until: Duration,
}

/// Who still gets locks.
#[derive(Debug, Default)]
pub(crate) struct LockAdmission {
    /// Everybody does from then on, by the monotonic clock.
    pub(super) until: Duration,
    /// Before, each gateway's transactions up to its youngest with a lock here. Those that hold one may be waiting elsewhere for any of them.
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
            resumed_at: None,
            horizon_proposed: horizon,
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
        }
    }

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

    pub(super) fn are_proposals_done(&self, at: Timestamp) -> bool {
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
