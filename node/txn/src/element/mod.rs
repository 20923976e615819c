//! One element of a replica set: its store, its in-memory state, and the leader's side of the transaction protocol.
//!
//! The consensus layer calls [`ReplicaSet::apply`], and the network calls [`ReplicaSet::serve`]. The gateway of the
//! same instance calls [`LocalReads::read`](crate::traits::LocalReads::read), and a timer calls [`ReplicaSet::tick`].
//! Timestamps are assigned and commands proposed under one mutex, so timestamps increase in log order.
//!
//! A refused or lost request is a normal result ([`Failure`]). A store error is reported to [`Options::on_fatal`],
//! because the store must not be used any more.

mod aborting_prepares;
mod at_once;
mod backfill;
mod bulk_locks;
mod checked_insert;
mod commit;
mod discard;
mod doubt;
mod early_release;
mod epoch_rollback;
mod epochs;
mod fences;
mod freezes;
mod global_snapshot;
pub mod held_locks;
mod ingest;
mod install_pacing;
mod intents;
mod leader;
mod leadership_transfer;
mod lock_transfer;
mod locking;
mod locks;
mod lost_locks;
mod maintenance;
mod predecessors;
mod predicate_read;
mod read;
mod read_index;
mod recent_commits;
mod replaced;
mod row_hash;
mod set_loss;
mod stage;
mod state;
#[cfg(test)]
mod tests;
mod txn_bitmap;
mod validate;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

pub use crate::apply::{AppliedEntry, FatalError};
use crate::apply::{Applier, Effect};
use crate::clock::{Clock, Timestamp};
use crate::failpoint::is_rule_disabled;
pub use crate::faults::InjectedFaults;
use crate::protocol::{
    FILE_BYTES_MIN, Failure, LeaderCheck, LockMode, LogIndex, Operation, Refusal, Reply, Request, RequiredLocks,
    Response, Sender, SenderVote, SetId, Term, TxnId,
};
use crate::store::{OpenedStore, Pace, ReplicatedState, Store, StoreError, StoreLocation};
use crate::traits::{NoPushdown, PushdownEngine, ReplicaLog, SetRouter};
pub use discard::ReclaimScope;
pub use epoch_rollback::RollbackTargets;
pub use epochs::Retention;
pub use ingest::ingested_rows;
use leader::{GatewayInfo, Leader};
use read_index::QuorumCheck;
use row_hash::{HashJob, HashRequests};
pub use row_hash::{HashPrefix, RowsHash, SCRUB_NONCE_BITS};
pub use set_loss::SurvivorState;
use state::{State, Wait, WaitResult};

/// The default of [`Options::lock_silence_max`]. A gateway that stalls for two seconds keeps its locks.
pub const LOCK_SILENCE_MAX: Duration = Duration::from_secs(3);

/// The limits and timeouts of an element. All times are measured by the local monotonic clock.
#[derive(Clone)]
pub struct Options {
    /// How far ahead of the clock a leader sets the horizon, which is the highest timestamp that it may promise to a
    /// reader. The leader raises the horizon again when half of this time is left.
    pub horizon_ahead: Duration,
    /// How long a prepared transaction may wait for its outcome before the other participants are asked.
    pub in_doubt_timeout: Duration,
    /// How long a gateway may take to send all prepares of a transaction, and how long a dead gateway keeps its locks.
    pub gateway_silence_max: Duration,
    /// How long a gateway that may still be running can be silent before its locks are dropped.
    pub lock_silence_max: Duration,
    /// How long a gateway may be silent before its staged writes are dropped.
    pub staged_silence_max: Duration,
    /// How long the younger transaction in a possible deadlock waits without progress before it gives up.
    pub deadlock_timeout: Duration,
    /// How long a freeze for a global snapshot lasts at most.
    pub freeze_max: Duration,
    /// Versions younger than this are never collected.
    pub gc_age: Duration,
    /// Limits the epochs whose versions are kept beyond `gc_age`.
    pub retention: Retention,
    /// How often the garbage-collection threshold is raised.
    pub gc_interval: Duration,
    /// How often each gateway's watermark (the id below which all its transactions are finished) is written to the log.
    pub watermark_interval: Duration,
    /// The number of committed keys that are kept in memory for validation.
    pub recent_commits_max: usize,
    /// The most staged writes that one tick installs. With 0, a write is installed only when its key is written again.
    pub install_writes: u32,
    /// How long after a commit the installation of its staged writes is delayed, if the backlog has no other
    /// transaction. These writes are still being flushed, and are often read next.
    pub install_delay: Duration,
    /// How long a staged batch waits at most while the backlog lags. Must be well below the gateway's response timeout.
    pub backlog_wait_max: Duration,
    /// The fewest bytes of keys and values for which a batch is ingested as a sorted file.
    pub file_bytes_min: usize,
    /// Runs the pushdown plans of scans.
    pub pushdown: Arc<dyn PushdownEngine>,
    /// Called when this element can no longer be trusted. It must then be given no more entries and no more requests.
    pub on_fatal: Arc<dyn Fn(&FatalError) + Send + Sync>,
    /// Called when a verification finds damage that no request has needed yet.
    pub on_suspicion: Arc<dyn Fn(&StoreError) + Send + Sync>,
    /// Limits the hashing for scrubs.
    pub scrub_pace: Pace,
    /// Simulations switch [`ReplicaSet::serve_at_once`] off, to test the general path without contention too.
    pub serves_at_once: bool,
    /// For simulations: every [`ReplicaSet::tick`] checks the in-memory state, and panics if an invariant is broken.
    /// Apply also checks the logged versions that a commit replaces. Ignored while a rule is disabled on purpose.
    pub checks_invariants: bool,
    #[doc(hidden)]
    pub faults: InjectedFaults,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            horizon_ahead: Duration::from_secs(2),
            in_doubt_timeout: Duration::from_millis(500),
            gateway_silence_max: Duration::from_millis(500),
            lock_silence_max: LOCK_SILENCE_MAX,
            staged_silence_max: Duration::from_secs(5),
            deadlock_timeout: Duration::from_millis(100),
            freeze_max: Duration::from_millis(150),
            gc_age: Duration::from_secs(10),
            retention: Retention { time: Duration::from_secs(3600), bytes: 1 << 30 },
            gc_interval: Duration::from_secs(5),
            watermark_interval: Duration::from_secs(1),
            recent_commits_max: 32_768,
            install_writes: 8192,
            install_delay: Duration::from_secs(2),
            backlog_wait_max: Duration::from_secs(1),
            file_bytes_min: FILE_BYTES_MIN,
            pushdown: Arc::new(NoPushdown),
            on_fatal: Arc::new(|fatal| tracing::error!(%fatal, "an element can no longer be trusted")),
            on_suspicion: Arc::new(|error| tracing::error!(%error, "a verification has found damage")),
            scrub_pace: Pace::new(100),
            serves_at_once: true,
            checks_invariants: false,
            faults: InjectedFaults {
                skip_read_validation: is_rule_disabled("rule.read_validation"),
                skip_read_locks: is_rule_disabled("rule.read_locks"),
                skip_quorum_check: is_rule_disabled("rule.proof"),
                ignore_horizon: is_rule_disabled("rule.horizon"),
                ..InjectedFaults::default()
            },
        }
    }
}

/// The status of an element, for monitoring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementStatus {
    /// The index of the last applied log entry.
    pub applied: LogIndex,
    /// The current term, if the element is the leader.
    pub leader_term: Option<Term>,
    /// Transactions prepared and not resolved.
    pub prepared: usize,
    /// How long the oldest prepared transaction has been prepared, as far as this element knows.
    pub prepared_for: Duration,
    /// Sets that did not respond when a transaction in doubt was to be resolved.
    pub unreachable: Vec<SetId>,
    /// Transactions with staged writes.
    pub staged: usize,
    /// Transactions that have ended, and whose staged writes are still being installed or dropped.
    pub backlog: usize,
    /// Transactions with locks.
    pub locking: usize,
    /// Reads below this timestamp are refused.
    pub gc_threshold: Timestamp,
    /// The feature level at which the log is applied.
    pub level: u32,
}

/// One element of a replica set.
pub struct ReplicaSet {
    set: SetId,
    clock: Arc<Clock>,
    options: Options,
    store: Store,
    /// The state that results from the log. Apply holds the lock for a whole call.
    replicated: Mutex<ReplicatedState>,
    state: Mutex<State>,
    log: OnceLock<Arc<dyn ReplicaLog>>,
    router: OnceLock<Arc<dyn SetRouter>>,
    hashes: Arc<Mutex<BTreeMap<u64, HashJob>>>,
    /// Locked after `hashes`.
    hash_requests: Mutex<HashRequests>,
    raft_state: Mutex<RaftState>,
    violations: AtomicU64,
    /// The feature level at which the log should be applied.
    target_level: AtomicU32,
    /// The number of staged writes that can be installed in the time allowed for one chunk, as last measured.
    install_pace: AtomicU32,
    /// See [`ReplicaSet::set_low_on_disk`].
    is_low_on_disk: AtomicBool,
    /// Held during [`ReplicaSet::reclaim`], so that closing can wait for the step in progress.
    reclaiming: Mutex<()>,
    /// Held by a backfill that may become a sorted file.
    large_backfills: tokio::sync::Mutex<()>,
    /// The element is closed. Its files may be deleted, so read errors no longer indicate damage.
    closed: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct RaftState {
    written: Option<Bytes>,
    flushed: Option<Bytes>,
}

impl ReplicaSet {
    /// Opens the element's store. It serves nothing until [`ReplicaSet::attach`] was called.
    pub fn open(
        set: SetId,
        location: &StoreLocation,
        clock: Arc<Clock>,
        options: Options,
    ) -> Result<Arc<Self>, StoreError> {
        let OpenedStore { store, replicated, prepared, raft_state } = Store::open(location)?;
        let state = State::new(&replicated, &prepared, &options, clock.time().monotonic());
        clock.merge(replicated.max_timestamp);
        Ok(Arc::new(ReplicaSet {
            set,
            clock,
            options,
            store,
            replicated: Mutex::new(replicated),
            state: Mutex::new(state),
            log: OnceLock::new(),
            router: OnceLock::new(),
            hashes: Arc::default(),
            hash_requests: Mutex::default(),
            raft_state: Mutex::new(RaftState { written: raft_state.clone(), flushed: raft_state }),
            violations: AtomicU64::new(0),
            target_level: AtomicU32::new(0),
            install_pace: AtomicU32::new(0),
            is_low_on_disk: AtomicBool::new(false),
            large_backfills: tokio::sync::Mutex::default(),
            reclaiming: Mutex::new(()),
            closed: Arc::default(),
        }))
    }

    /// Connects the element to its log and to the other sets. Must be called exactly once.
    pub fn attach(&self, log: Arc<dyn ReplicaLog>, router: Arc<dyn SetRouter>) {
        let first = self.log.set(log).is_ok() && self.router.set(router).is_ok();
        assert!(first, "an element is attached once");
    }

    /// The replica set's number.
    pub fn set(&self) -> SetId {
        self.set
    }

    /// How many protocol violations this element has observed. Anything but zero is a bug.
    pub fn violations(&self) -> u64 {
        self.violations.load(Ordering::Acquire)
    }

    /// Requests this feature level for the log. A leader proposes it soon, so all replicas must support it.
    pub fn raise_level(&self, level: u32) {
        self.target_level.store(level, Ordering::Release);
    }

    /// The instance's clock.
    pub fn clock(&self) -> &Arc<Clock> {
        &self.clock
    }

    /// Applies log entries, and stores the Raft state with the last batch. Returns a reply for each command, the same
    /// on every replica. Entries that the store already has are skipped. Calls must not overlap. After an error, the
    /// store must not be used any more.
    pub fn apply(&self, entries: &[AppliedEntry], raft_state: Bytes) -> Result<Vec<Vec<Bytes>>, FatalError> {
        let mut replicated = self.replicated.lock();
        let now = self.now();
        let Options { faults, checks_invariants, .. } = &self.options;
        let applier = Applier::new(&self.store, &mut replicated, faults)
            .checking_replaced((*checks_invariants || cfg!(debug_assertions)) && !faults.any());
        let mut batch_began = now;
        let mut publish = |replicated: &ReplicatedState, effects: Vec<Effect>| {
            for effect in &effects {
                match effect {
                    Effect::Checkpoint { nonce } => {
                        self.hash_rows(*nonce, replicated.applied, replicated.max_timestamp)
                    }
                    Effect::Installed(writes) => {
                        self.record_install_pace(*writes, self.now().saturating_sub(batch_began))
                    }
                    _ => {}
                }
            }
            self.state.lock().publish(replicated, effects, now);
            self.clock.merge(replicated.max_timestamp);
            if !replicated.backlog.is_empty() {
                batch_began = self.now();
            }
        };
        let replies = applier.run(entries, raft_state.clone(), &mut publish).inspect_err(|fatal| {
            // Report it before the lock is released, or a waiting checkpoint could pass off half of a command as sound.
            if matches!(fatal, FatalError::Store(error) if error.is_loss()) {
                (self.options.on_fatal)(fatal);
            }
        })?;
        self.raft_state.lock().written = Some(raft_state);
        Ok(replies)
    }

    /// The index of the last applied entry. After a restart, it may be ahead of the Raft state.
    pub fn applied(&self) -> LogIndex {
        self.state.lock().applied
    }

    /// How many transactions have ended here since the element was opened. One that spans n sets counts as 1/n.
    pub fn transactions_ended(&self) -> f64 {
        self.state.lock().ended_count
    }

    /// Makes all applied entries durable, and returns the Raft state that is now on disk. The log may be purged up to
    /// there.
    pub fn flush(&self) -> Result<Option<Bytes>, StoreError> {
        let (replicated, written) = {
            // Apply holds the lock on `replicated` during all its writes, so the two values are consistent.
            let replicated = self.replicated.lock();
            (replicated.clone(), self.raft_state.lock().written.clone())
        };
        let without_pins = self
            .options
            .faults
            .ignore_pins
            .then(|| ReplicatedState { ledger: Default::default(), ..replicated.clone() });
        self.store.flush(without_pins.as_ref().unwrap_or(&replicated))?;
        self.raft_state.lock().flushed.clone_from(&written);
        Ok(written)
    }

    /// Whether the store asks for a flush before the next regular one.
    pub fn is_flush_due(&self) -> bool {
        self.store.kv().is_flush_due()
    }

    /// The raft state that is certainly on disk.
    pub fn flushed_state(&self) -> Option<Bytes> {
        self.raft_state.lock().flushed.clone()
    }

    /// The raft state as of the last call of apply, or as found when the store was opened.
    pub fn raft_state(&self) -> Option<Bytes> {
        self.raft_state.lock().written.clone()
    }

    /// Copies the store into a directory that does not exist yet. Returns the raft state of the copy.
    pub fn checkpoint(&self, target: &Path) -> Result<Option<Bytes>, StoreError> {
        // Flush most data before taking the lock, so that apply waits only for the rest.
        self.flush()?;
        // Hold apply's lock, so that the returned Raft state is exactly that of the copy.
        let _replicated = self.replicated.lock();
        self.store.checkpoint(target)?;
        Ok(self.raft_state.lock().written.clone())
    }

    /// Whether the next call of apply has to wait, perhaps for a disk.
    pub fn is_apply_blocked(&self) -> bool {
        self.replicated.is_locked()
    }

    /// Compacts the whole store now, which is slow. Garbage is otherwise dropped gradually.
    pub fn compact(&self) -> Result<(), StoreError> {
        self.store.compact()
    }

    /// Flushes, stops leading, and ends all waits. The files are closed after the last reference is dropped. See
    /// [`ReplicaSet::in_use`].
    pub fn close(&self) -> Result<(), StoreError> {
        self.closed.store(true, Ordering::Release);
        self.state.lock().close();
        drop(self.reclaiming.lock());
        self.flush().map(drop)
    }

    /// Returns a function that checks whether the store is still open. The store can outlive the element, for example
    /// while rows are being hashed.
    pub fn in_use(&self) -> impl Fn() -> bool + Send + use<> {
        let (kv, files) = (Arc::downgrade(self.store.kv()), self.store.kv().open_files());
        move || kv.strong_count() > 0 || files.strong_count() > 0
    }

    /// Notifies this element that it leads in `term`, as returned by [`ReplicaLog::term`]. Otherwise it notices at its
    /// next request or tick.
    pub fn became_leader(&self, term: Term) {
        if self.log.get().is_some_and(|log| log.term() == Some(term)) {
            let _ = self.lock_leader();
        }
    }

    /// Notifies this element that it no longer leads. Its locks are dropped, and waiting requests fail.
    pub fn lost_leadership(&self) {
        self.state.lock().become_follower();
    }

    /// The element's current status.
    pub fn status(&self) -> ElementStatus {
        let now = self.now();
        let state = self.state.lock();
        let leader = state.leader.as_ref();
        let mut unreachable: Vec<SetId> =
            leader.iter().flat_map(|leader| leader.unreachable.values().flatten().copied()).collect();
        unreachable.sort_unstable();
        unreachable.dedup();
        ElementStatus {
            applied: state.applied,
            leader_term: leader.map(|leader| leader.term),
            prepared: state.prepared.len(),
            prepared_for: state.prepared.values().map(|p| now.saturating_sub(p.since)).max().unwrap_or_default(),
            unreachable,
            staged: state.staged.len(),
            backlog: self.store.backlog().map_or(0, |backlog| backlog.len()),
            locking: leader.map_or(0, |leader| leader.locks.owners().count()),
            gc_threshold: state.gc_threshold,
            level: state.level,
        }
    }

    /// Serves a request to the leader. It may wait long for locks or intents, so calls run concurrently. The future
    /// should not be dropped early, because a commit message is executed only once.
    pub async fn serve(self: &Arc<Self>, request: Request) -> Response {
        self.clock.merge(request.clock);
        let result = match self.record_sender(&request.sender) {
            Ok(()) if let Some(response) = self.respond_at_once(&request.operation, request.sender_vote) => {
                return response;
            }
            Ok(()) => self.dispatch(request.operation, request.clock, request.sender_vote).await,
            Err(failure) => Err(failure),
        };
        let term = self.state.lock().leader.as_ref().map(|leader| leader.term);
        let term = term.filter(|term| self.log.get().and_then(|log| log.term()) == Some(*term));
        Response { clock: self.clock.last(), term, result }
    }

    /// Runs an operation. A future is as large as its largest branch, and is copied when it is spawned. All but the
    /// smallest branches are therefore boxed.
    async fn dispatch(
        self: &Arc<Self>,
        operation: Operation,
        sent_at: Timestamp,
        sender_vote: Option<SenderVote>,
    ) -> Result<Reply, Failure> {
        let of = |check| QuorumCheck::of(check, sender_vote);
        let required = |is_needed| of(LeaderCheck::Quorum.only_if(is_needed));
        match operation {
            Operation::Heartbeat => Ok(Reply::Done),
            Operation::Snapshot { at, leader_check } => self.snapshot(at, of(leader_check)).await,
            Operation::Read { at, leader_check, wait_policy, reads } => {
                Box::pin(self.read(at, of(leader_check), &wait_policy, &reads)).await
            }
            Operation::ReadAtGlobalSnapshot { at, index, wait_policy, reads } => {
                Box::pin(self.read_at_global_snapshot(at, index, &wait_policy, &reads)).await
            }
            Operation::Freeze { first } => Box::pin(self.freeze(first, false)).await,
            Operation::FreezePartial { first } => Box::pin(self.freeze(first, true)).await,
            Operation::Unfreeze { term, freeze_id, at } => {
                Box::pin(self.finish_global_snapshot(term, freeze_id, at)).await
            }
            Operation::Lock { wait_policy, keys } => Box::pin(self.lock_keys(wait_policy, keys)).await,
            Operation::LockRows(request) => Box::pin(self.lock_rows(&request)).await,
            Operation::LockScanned(request) => {
                Box::pin(self.lock_scanned(&request, LockMode::Exclusive)).await.map(Reply::Unchanged)
            }
            Operation::LockScannedForRemoval(request) => {
                Box::pin(self.lock_scanned(&request, LockMode::Removal)).await.map(Reply::Unchanged)
            }
            Operation::LockKeys(request) => {
                Box::pin(self.lock_with_options(&request.0, &request.1, required(true))).await
            }
            Operation::LockAndCheck(insert) => Box::pin(self.lock_and_check(*insert)).await,
            Operation::FindDeletions { wait_policy, keys, since } => {
                Box::pin(self.find_deletions(&wait_policy, &keys, since)).await
            }
            Operation::ReleaseLocks(txn, release) => self.release_locks(txn, &release),
            Operation::WaitGraph => Ok(Reply::WaitGraph(self.wait_graph(&*self.lock_leader_state()?))),
            Operation::GatewaySilence { instance } => self.gateway_silence(instance).map(Reply::GatewaySilence),
            Operation::LockShared { wait_policy, spans } => {
                Box::pin(self.lock_spans(&wait_policy, &spans, LockMode::Shared)).await
            }
            Operation::Unlock { txn } => self.unlock(txn).await,
            Operation::UnlockKeys { txn, keys } => self.unlock_keys(txn, &keys),
            commit @ (Operation::Commit { .. } | Operation::Prepare { .. }) => {
                Box::pin(self.commit(commit, RequiredLocks::default(), sent_at)).await
            }
            Operation::WithRequiredLocks(inner) => {
                let (locks, commit) = *inner;
                Box::pin(self.commit(commit, locks, sent_at)).await
            }
            Operation::Stage { term, txn, batch, writes } => {
                Box::pin(self.stage(term, txn, sent_at, batch, writes)).await
            }
            Operation::Backfill(request) => Box::pin(self.backfill(&request)).await,
            Operation::Resolve { txn, outcome } => self.resolve(txn, outcome).await,
            Operation::Inquire { txn, refuse } => Box::pin(self.inquire(txn, refuse)).await,
            Operation::Validate { txn, snapshot, spans, advance_to, leader_check } => {
                Box::pin(self.validate(txn, snapshot, &spans, advance_to, of(leader_check))).await
            }
            Operation::ValidatePredicate(predicate_read) => {
                Box::pin(self.validate_predicate(&predicate_read, required(predicate_read.quorum_check))).await
            }
            Operation::Fence { wait_policy, spans } => Box::pin(self.fence(&wait_policy, spans)).await,
            Operation::Checkpoint { nonce } => Box::pin(self.propose_checkpoint(nonce)).await,
            Operation::InquireAfterLoss { txn, replacement_count } => self.inquire_after_loss(txn, replacement_count),
            Operation::OldestPrepared { replacement_count } => Box::pin(self.oldest_prepared(replacement_count)).await,
            Operation::ReleaseOutcomes { up_to } => Box::pin(self.release_outcomes(up_to)).await,
            Operation::Epochs(request) => {
                Box::pin(self.serve_epoch_operation(*request)).await.map(|reply| Reply::Epochs(reply.into()))
            }
        }
    }

    /// Records a gateway's status, and drops the state of its finished transactions and earlier incarnations.
    fn record_sender(&self, sender: &Sender) -> Result<(), Failure> {
        let now = self.now();
        let mut state = self.lock_leader_state()?;
        let Sender::Gateway(status) = sender else { return Ok(()) };
        let is_dead = state.is_gateway_dead(status.gateway);
        let State { leader, prepared, .. } = &mut *state;
        let leader = leader.as_mut().expect("checked by lock_leader_state");
        let outdated = |known: &crate::protocol::GatewayId| {
            known.instance() == status.gateway.instance() && known.incarnation() < status.gateway.incarnation()
        };
        let has_newer = leader.gateways.keys().any(|known| {
            known.instance() == status.gateway.instance() && known.incarnation() > status.gateway.incarnation()
        });
        if is_dead || has_newer {
            return Ok(());
        }
        let old_incarnations: Vec<_> = leader.gateways.keys().copied().filter(outdated).collect();
        for gateway in old_incarnations {
            leader.gateways.remove(&gateway);
            for txn in leader.locks.owners_below(gateway, TxnId::new(gateway, (1 << 35) - 1)) {
                if !state::is_committing(prepared, &leader.in_flight_intents, txn) {
                    leader.locks.release(now, txn);
                }
            }
        }
        let first = TxnId::new(status.gateway, 0);
        let gateway_info = leader.gateways.entry(status.gateway).or_insert(GatewayInfo {
            last_seen: now,
            watermark: first,
            oldest_snapshot: None,
        });
        gateway_info.last_seen = now;
        gateway_info.oldest_snapshot = status.oldest_snapshot;
        let old_watermark = gateway_info.watermark;
        // Ignore a watermark that belongs to another gateway.
        if status.watermark > old_watermark && status.watermark.gateway() == status.gateway {
            gateway_info.watermark = status.watermark;
            for txn in leader.locks.owners_below(status.gateway, status.watermark) {
                leader.locks.release(now, txn);
            }
            leader.seen.forget(old_watermark, status.watermark);
            leader.refused.retain(|txn, _| *txn < first || *txn >= status.watermark);
        }
        Ok(())
    }

    async fn propose_checkpoint(&self, nonce: u64) -> Result<Reply, Failure> {
        if self.is_low_on_disk.load(Ordering::Relaxed) && self.store.backlog().is_some() {
            let why = "not enough disk space to finish applying an earlier large transaction";
            return Err(Failure::Refused(Refusal::Limit(why.to_owned())));
        }
        let proposal = {
            let mut leader = self.lock_leader()?;
            leader.propose_now(self.log()?, &self.clock, crate::command::Command::Checkpoint { nonce })
        };
        self.await_proposal(proposal).await.map(|_| Reply::Checkpoint)
    }

    fn now(&self) -> Duration {
        self.clock.time().monotonic()
    }

    fn log(&self) -> Result<&Arc<dyn ReplicaLog>, Failure> {
        self.log.get().ok_or(Failure::NotLeader { hint: None })
    }

    /// Locks the state, and fails unless this element leads. Creates the leader's state at the first call in a term.
    fn lock_leader_state(&self) -> Result<MutexGuard<'_, State>, Failure> {
        let log = self.log()?;
        let mut state = self.state.lock();
        // Read the term under the mutex. Apply publishes the term's first entry before the log reports leadership.
        let term = log.term();
        match (term, state.leader.as_ref().map(|leader| leader.term)) {
            (Some(term), Some(known)) if term == known && state.is_paused() => Err(Failure::NotLeader { hint: None }),
            (Some(term), Some(known)) if term == known => Ok(state),
            (Some(term), _) => {
                state.become_leader(term, &self.clock, &self.options.faults, self.now());
                Ok(state)
            }
            (None, _) => {
                state.become_follower();
                Err(Failure::NotLeader { hint: None })
            }
        }
    }

    fn lock_leader(&self) -> Result<MappedMutexGuard<'_, Leader>, Failure> {
        let state = self.lock_leader_state()?;
        Ok(MutexGuard::map(state, |state| state.leader.as_mut().expect("checked by lock_leader_state")))
    }

    /// Waits for a condition until `until`. Fails if leadership is lost meanwhile.
    async fn wait(&self, wait: Wait, until: Duration) -> Result<WaitResult, Failure> {
        self.wait_as_txn(None, wait, until).await
    }

    /// Like [`Self::wait`], but names the waiting transaction for the wait-for graph.
    async fn wait_as_txn(&self, txn: Option<TxnId>, wait: Wait, until: Duration) -> Result<WaitResult, Failure> {
        let receiver = self.state.lock().wait(wait, txn, until);
        match receiver {
            None => Ok(WaitResult::Ready),
            Some(receiver) => receiver.await.map_err(|_| Failure::NotLeader { hint: None }),
        }
    }

    /// Reports a store error, and returns the failure for the current request.
    fn fatal(&self, error: StoreError) -> Failure {
        if !self.closed.load(Ordering::Acquire) {
            (self.options.on_fatal)(&FatalError::Store(error));
        }
        Failure::NotLeader { hint: None }
    }
}

impl std::fmt::Debug for ReplicaSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ReplicaSet").field("set", &self.set).field("status", &self.status()).finish_non_exhaustive()
    }
}
