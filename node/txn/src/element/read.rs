//! Snapshots and reads, at the leader or at any replica that has applied the leader's log index.
//!
//! A snapshot S is *safe* when every entry at or below it is applied, and no later entry can get a timestamp at or
//! below it (rule 1, safe snapshots). S stays at or below the *horizon*, a replicated timestamp above which every new
//! leader starts, so S also stays safe under later leaders (rule 4, timestamp horizon). A replica that has applied the
//! leader's index therefore has everything at or below S. Reads wait for the intents (writes of prepared transactions)
//! at or below S. A version above S that may have committed before the read began is *uncertain*, and advances S (rule
//! 3, uncertainty interval).

use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;

use super::locks::OUTCOME_TIMEOUT;
use super::read_index::QuorumCheck;
use super::state::{State, Wait, WaitResult};
use super::{Leader, ReplicaSet};
use crate::clock::{PHYSICAL_MS_MAX, Timestamp};
use crate::protocol::stamped::{UNSTAMPED, may_hold_stamped};
use crate::protocol::{
    Failure, LogIndex, NO_INDEX, ReadOp, ReadResponse, ReadResult, Refusal, Reply, SYSTEM_ROWS, Span, Term, TxnId,
    WaitPolicy, is_system_key,
};
use crate::store::versions::ReadAt;
use crate::traits::LocalReads;

/// How long a request waits for the log to advance, if its wait policy does not apply.
pub(super) const LOG_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum age of a new snapshot, half the default `gc_age`. After an idle period the horizon is in the past, and
/// the GC threshold could pass an older snapshot before its gateway has reported it as open.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(5);

/// A snapshot that is safe in a term.
#[derive(Clone, Copy, Debug)]
pub(super) struct SafeSnapshot {
    pub(super) snapshot: Timestamp,
    pub(super) index: LogIndex,
    pub(super) term: Term,
}

/// A transaction that blocks a request, and the contended key.
#[derive(Clone, Debug)]
pub(super) struct KeyConflict {
    pub(super) key: Bytes,
    pub(super) txn: TxnId,
}

impl ReplicaSet {
    pub(super) async fn snapshot(&self, at: Option<Timestamp>, quorum_check: QuorumCheck) -> Result<Reply, Failure> {
        let safe = self.safe_snapshot(at).await?;
        self.check_quorum_if_required(quorum_check, safe.term).await?;
        Ok(Reply::Snapshot { snapshot: safe.snapshot, index: safe.index })
    }

    pub(super) async fn read(
        &self,
        at: Option<Timestamp>,
        mut quorum_check: QuorumCheck,
        wait_policy: &WaitPolicy,
        reads: &[ReadOp],
    ) -> Result<Reply, Failure> {
        let mut wanted = at;
        // Only a reader that holds locks may get a snapshot that is safe just for its spans. Such a snapshot can come
        // with `NO_INDEX`, and other readers need a real log index to continue at their local element.
        let spans: Option<Vec<Span>> = wait_policy.holds_locks.then(|| reads.iter().flat_map(ReadOp::spans).collect());
        loop {
            let safe = self.safe_snapshot_for_spans(wanted, spans.as_deref()).await?;
            self.check_quorum_if_required(std::mem::replace(&mut quorum_check, QuorumCheck::Skip), safe.term).await?;
            match self.read_at_safe_snapshot(safe.snapshot, false, wait_policy, reads).await? {
                ReadResponse::Rows(results) => {
                    return Ok(Reply::Read { snapshot: safe.snapshot, index: safe.index, results });
                }
                ReadResponse::Uncertain(outcome) if at.is_some() => return Ok(Reply::Uncertain(outcome)),
                // The transaction has read nothing yet, so the snapshot can advance without validation.
                ReadResponse::Uncertain(outcome) => wanted = Some(outcome),
            }
        }
    }

    /// Reads at a safe snapshot at this element, leader or not. Waits until `index` is applied, and for intents at or
    /// below the snapshot, within the wait policy's limit.
    pub async fn read_at(
        &self,
        snapshot: Timestamp,
        index: LogIndex,
        wait_policy: &WaitPolicy,
        reads: &[ReadOp],
    ) -> Result<ReadResponse, Failure> {
        let until = self.now() + Duration::from_millis(u64::from(wait_policy.limit_ms));
        if self.wait(Wait::Applied(index), until).await? == WaitResult::TimedOut {
            return Err(Failure::NotLeader { hint: None });
        }
        self.read_at_safe_snapshot(snapshot, false, wait_policy, reads).await
    }

    /// The approximate compressed size of `[start, end)` on disk.
    pub fn bytes_in(&self, start: &[u8], end: &[u8]) -> u64 {
        self.store.kv().row_bytes_in(start, end)
    }

    /// The approximate compressed size of `[start, end)` on disk, as a fraction of the block cache.
    pub fn cache_share(&self, start: &[u8], end: &[u8]) -> f64 {
        self.store.kv().cache_share(start, end)
    }

    /// Reads at a global snapshot at this element, leader or not. `index` covers everything at or below the snapshot,
    /// so no quorum check is needed. Waits for intents within the wait policy's limit.
    pub(super) async fn read_at_global_snapshot(
        &self,
        at: Timestamp,
        index: LogIndex,
        wait_policy: &WaitPolicy,
        reads: &[ReadOp],
    ) -> Result<Reply, Failure> {
        check_timestamp(at)?;
        let until = self.now() + Duration::from_millis(u64::from(wait_policy.limit_ms));
        if self.wait(Wait::Applied(index), until).await? == WaitResult::TimedOut {
            return Err(Failure::NotLeader { hint: None });
        }
        match self.read_at_safe_snapshot(at, true, wait_policy, reads).await? {
            ReadResponse::Rows(results) => Ok(Reply::Read { snapshot: at, index, results }),
            ReadResponse::Uncertain(outcome) => Ok(Reply::Uncertain(outcome)),
        }
    }

    /// Makes the given snapshot safe in this set, or issues a new one.
    pub(super) fn safe_snapshot(&self, at: Option<Timestamp>) -> impl Future<Output = Result<SafeSnapshot, Failure>> {
        self.safe_snapshot_for_spans(at, None)
    }

    /// Like [`Self::safe_snapshot`], but with `spans`, the snapshot has to be safe only for them and for system rows.
    /// Entries in flight for other keys are then not awaited, and the index may be [`NO_INDEX`].
    pub(super) async fn safe_snapshot_for_spans(
        &self,
        at: Option<Timestamp>,
        spans: Option<&[Span]>,
    ) -> Result<SafeSnapshot, Failure> {
        let until = self.now() + LOG_TIMEOUT;
        loop {
            let wait = {
                let mut state = self.lock_leader_state()?;
                let result = match at {
                    None => self.issue_snapshot(&mut state),
                    Some(at) => self.adopt_snapshot(&mut state, at)?,
                };
                match result {
                    Ok(snapshot) => {
                        let term = leader(&mut state).term;
                        return Ok(SafeSnapshot { snapshot, index: state.covering_index, term });
                    }
                    Err(Wait::ProposalsDone(snapshot))
                        if spans.is_some_and(|spans| self.have_no_pending_writes(&state, spans)) =>
                    {
                        return Ok(SafeSnapshot { snapshot, index: NO_INDEX, term: leader(&mut state).term });
                    }
                    Err(wait) => wait,
                }
            };
            if self.wait(wait, until).await? == WaitResult::TimedOut {
                return Err(Failure::NotLeader { hint: None });
            }
        }
    }

    /// Whether no commit, prepare or outcome in flight can write into the spans or the system rows.
    pub(super) fn have_no_pending_writes(&self, state: &State, spans: &[Span]) -> bool {
        let Some(leader) = &state.leader else { return false };
        let has_intent = |span: &Span| {
            [&leader.in_flight_intents, &state.intents].iter().any(|intent_table| {
                // A read intent does not change the key, but it would conflict with the caller's write.
                let is_read = !is_system_key(&span.start) && intent_table.reader_of(&span.start, None).is_some();
                is_read || intent_table.writer_in(span, None).is_some()
            })
        };
        // Staged writes are not in the intent tables.
        let intents_suffice = state.level >= Feature::UnsettledReads.level()
            && state.staged.is_empty()
            && leader.in_flight_batches.is_empty();
        intents_suffice
            && (self.options.faults.ignore_in_flight_writes || !spans.iter().chain([&SYSTEM_ROWS]).any(has_intent))
    }

    /// Issues a new snapshot that includes everything applied, or returns the condition to wait for.
    pub(super) fn issue_snapshot(&self, state: &mut State) -> Result<Timestamp, Wait> {
        let (max_timestamp, horizon) = (state.max_timestamp, state.horizon);
        let leader = leader(state);
        leader.last_used = self.now();
        let candidate = match leader.in_flight.first_key_value() {
            Some((first, _)) if !self.options.faults.unsafe_snapshots => first.prev(),
            _ => leader.last_timestamp.max(self.clock.now()),
        };
        if self.options.faults.ignore_horizon {
            leader.promise_timestamp(candidate, Timestamp::MAX, &self.clock);
            return Ok(candidate);
        }
        let log = self.log.get().expect("an element that leads is attached");
        leader.extend_horizon(log, &self.clock, &self.options, candidate.plus(self.options.horizon_ahead / 2));
        // The snapshot may be any timestamp at or above that of the last applied entry, but must not exceed the
        // horizon.
        let snapshot = candidate.min(horizon);
        if snapshot < max_timestamp {
            return Err(Wait::Horizon(max_timestamp));
        }
        if snapshot < candidate.minus(SNAPSHOT_AGE_MAX) {
            return Err(Wait::Horizon(candidate));
        }
        leader.promise_timestamp(snapshot, horizon, &self.clock);
        Ok(snapshot)
    }

    /// Promises that no timestamp will be assigned at or below a snapshot that was issued elsewhere or has advanced
    /// (rule 5, foreign snapshots). The inner `Err` is the condition to wait for until the snapshot is safe.
    pub(super) fn adopt_snapshot(&self, state: &mut State, at: Timestamp) -> Result<Result<Timestamp, Wait>, Failure> {
        check_timestamp(at)?;
        if !state.is_readable(at, true) && !self.options.faults.ignore_gc_threshold {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        let horizon = if self.options.faults.ignore_horizon { Timestamp::MAX } else { state.horizon };
        let leader = leader(state);
        leader.last_used = self.now();
        if self.options.faults.ignore_foreign_snapshots {
            return Ok(Ok(at));
        }
        if horizon < at {
            let log = self.log.get().expect("an element that leads is attached");
            leader.extend_horizon(log, &self.clock, &self.options, at);
            return Ok(Err(Wait::Horizon(at)));
        }
        leader.promise_timestamp(at, horizon, &self.clock);
        let is_safe = leader.in_flight.first_key_value().is_none_or(|(first, _)| *first > at);
        Ok(if is_safe || self.options.faults.unsafe_snapshots { Ok(at) } else { Err(Wait::ProposalsDone(at)) })
    }

    async fn read_at_safe_snapshot(
        &self,
        snapshot: Timestamp,
        is_global: bool,
        wait_policy: &WaitPolicy,
        reads: &[ReadOp],
    ) -> Result<ReadResponse, Failure> {
        let since = self.now();
        loop {
            let Some(response) = self.try_read(snapshot, is_global, wait_policy.txn, reads)? else {
                return Err(Failure::Refused(Refusal::SnapshotTooOld));
            };
            match response {
                Ok(response) => return Ok(response),
                Err(conflict) => self.wait_for_conflict(&conflict, since, wait_policy).await?,
            }
        }
    }

    /// Makes one attempt to read. Returns the conflict if an intent blocks it, and `None` below the GC threshold.
    fn try_read(
        &self,
        snapshot: Timestamp,
        is_global: bool,
        own: Option<TxnId>,
        reads: &[ReadOp],
    ) -> Result<Option<Result<ReadResponse, KeyConflict>>, Failure> {
        // Collect the intents before reading. An intent that is resolved meanwhile is in the store before it leaves the
        // table.
        let pending = {
            let state = self.state.lock();
            if !state.is_readable(snapshot, is_global) && !self.options.faults.ignore_gc_threshold {
                return Ok(None);
            }
            let own_staged = own.filter(|own| state.staged.contains_key(own));
            let pending: Vec<PendingWrites> = if self.options.faults.skip_intent_wait || state.prepared.is_empty() {
                Vec::new()
            } else {
                let awaits_stamps = !self.options.faults.skip_stamped_wait;
                let spans = reads.iter().flat_map(ReadOp::spans);
                spans.map(|span| PendingWrites::find(&state, &span, snapshot, own, awaits_stamps)).collect()
            };
            (pending, own_staged)
        };
        let (mut pending, own_staged) = pending;
        // Collect the staged writes before reading too. Otherwise a write that moves from `staged` to `rows` during the
        // read could be missed in both column families.
        for (pending, span) in pending.iter_mut().zip(reads.iter().flat_map(ReadOp::spans)) {
            pending.staged = self.first_staged(&pending.staged_writers, &span)?;
        }
        let at =
            ReadAt { snapshot, own_txn: own_staged, is_global: is_global || self.options.faults.ignore_uncertainty };
        let response = self.store.read(at, reads, &*self.options.pushdown).map_err(|error| self.fatal(error))?;
        // Compaction may have dropped versions while they were read, if the threshold has passed the snapshot.
        if !self.state.lock().is_readable(snapshot, is_global) && !self.options.faults.ignore_gc_threshold {
            return Ok(None);
        }
        let results = if let ReadResponse::Rows(results) = &response { &results[..] } else { &[] };
        let covered = reads.iter().enumerate().flat_map(|(number, read)| {
            let spans = std::iter::once(covered_span(read, results.get(number))).chain(read.joined_spans());
            spans.map(|span| (span, read.is_reverse()))
        });
        let conflict = pending.iter().zip(covered).find_map(|(pending, (span, back))| pending.conflict(&span, back));
        Ok(Some(conflict.map_or(Ok(response), Err)))
    }

    /// The first key in a span that one of these transactions has staged.
    pub(super) fn first_staged(&self, staged_writers: &[TxnId], span: &Span) -> Result<Option<KeyConflict>, Failure> {
        if staged_writers.is_empty() {
            return Ok(None);
        }
        let staged = self.store.find_staged_in_span(span, &|txn| staged_writers.contains(&txn));
        let staged = staged.map_err(|error| self.fatal(error))?;
        Ok(staged.map(|(key, txn)| KeyConflict { key, txn }))
    }

    /// How long a request waits for another transaction's writes. The limit is the same as for a lock that an older
    /// transaction holds (rule 13, bounded waiting). It may be longer if the writer is committing, because that writer
    /// cannot be in a deadlock.
    pub(super) fn wait_limit(&self, wait_policy: &WaitPolicy, is_committing: bool) -> Duration {
        let limit = Duration::from_millis(u64::from(wait_policy.limit_ms));
        match (wait_policy.holds_locks, is_committing) {
            (false, _) => limit,
            (true, true) => limit.min(OUTCOME_TIMEOUT.max(self.options.deadlock_timeout)),
            (true, false) => limit.min(self.options.deadlock_timeout),
        }
    }

    /// Waits for each conflict that `find` returns, until it returns none. All the waits share one time limit.
    pub(super) async fn wait_for_conflicts(
        &self,
        wait_policy: &WaitPolicy,
        find: impl Fn() -> Result<Option<KeyConflict>, Failure>,
    ) -> Result<(), Failure> {
        let since = self.now();
        while let Some(conflict) = find()? {
            Box::pin(self.wait_for_conflict(&conflict, since, wait_policy)).await?;
        }
        Ok(())
    }

    /// Waits until the conflicting transaction has ended. `since` is when the request first waited.
    pub(super) async fn wait_for_conflict(
        &self,
        conflict: &KeyConflict,
        since: Duration,
        wait_policy: &WaitPolicy,
    ) -> Result<(), Failure> {
        let is_prepared = || self.state.lock().prepared.contains_key(&conflict.txn);
        let mut was_prepared = is_prepared();
        loop {
            let until = since + self.wait_limit(wait_policy, was_prepared);
            if self.wait_as_txn(wait_policy.txn, Wait::Ended(conflict.txn), until).await? == WaitResult::Ready {
                return Ok(());
            }
            // If the transaction has prepared during the wait, the longer limit applies.
            if was_prepared || !is_prepared() {
                break;
            }
            was_prepared = true;
        }
        if wait_policy.holds_locks || !was_prepared {
            let (key, holder) = (conflict.key.clone(), Some(conflict.txn));
            return Err(Failure::Refused(Refusal::LockTimeout { key, holder }));
        }
        Err(self.state.lock().blocked_by(conflict.txn, self.set))
    }
}

/// The intents at or below a snapshot that may affect one span of a read.
struct PendingWrites {
    intents: Vec<KeyConflict>,
    /// Prepared transactions whose staged writes may lie in the range.
    staged_writers: Vec<TxnId>,
    /// The staged write with the lowest key in the range, among those of `staged_writers`.
    staged: Option<KeyConflict>,
    /// A write whose final key is not known yet, and may lie anywhere in the range (rule 32, stamped writes).
    unstamped: Option<KeyConflict>,
}

impl PendingWrites {
    fn find(state: &State, span: &Span, snapshot: Timestamp, own: Option<TxnId>, awaits_stamps: bool) -> PendingWrites {
        let intents_in = |span| {
            let found = state
                .intents
                .writers_in(span)
                .filter(|key_intent| key_intent.at <= snapshot && Some(key_intent.txn) != own);
            found.map(|key_intent| KeyConflict { key: key_intent.key, txn: key_intent.txn })
        };
        PendingWrites {
            intents: intents_in(span).collect(),
            staged_writers: state.staged_intents(span, snapshot, own),
            staged: None,
            unstamped: (awaits_stamps && may_hold_stamped(span)).then(|| intents_in(&UNSTAMPED).next()).flatten(),
        }
    }

    /// The intent that blocks a read, given the span that its result covers. Only the staged write with the lowest key
    /// is known. It blocks a reverse scan even if it lies outside that span, because higher staged keys may lie inside.
    fn conflict(&self, span: &Span, backwards: bool) -> Option<KeyConflict> {
        let staged = self.staged.iter().filter(|conflict| backwards || span.contains(&conflict.key));
        self.intents
            .iter()
            .filter(|conflict| span.contains(&conflict.key))
            .chain(staged)
            .chain(&self.unstamped)
            .next()
            .cloned()
    }
}

/// The part of a read's own span that its result covers. A page may end before its range does.
fn covered_span(read: &ReadOp, result: Option<&ReadResult>) -> Span {
    let span = read.span();
    match result {
        Some(ReadResult::Page { resume: Some(resume), .. } | ReadResult::Output { resume: Some(resume), .. }) => {
            let resume = resume.clone();
            if read.is_reverse() { Span { start: resume, ..span } } else { Span { end: Some(resume), ..span } }
        }
        _ => span,
    }
}

/// The leader's state. `state` must come from `lock_leader_state`.
pub(super) fn leader(state: &mut State) -> &mut Leader {
    state.leader.as_mut().expect("lock_leader_state was called under the same lock")
}

/// Refuses a timestamp that no valid clock can have reached. Adopting it could exhaust the timestamps.
pub(super) fn check_timestamp(at: Timestamp) -> Result<(), Failure> {
    if at.ms() > 2 * PHYSICAL_MS_MAX {
        return Err(Failure::Refused(Refusal::Limit(format!("the timestamp {at} is too far in the future"))));
    }
    Ok(())
}

#[async_trait]
impl LocalReads for ReplicaSet {
    fn applied(&self) -> LogIndex {
        ReplicaSet::applied(self)
    }

    fn newest_snapshot(&self) -> (Timestamp, LogIndex) {
        let state = self.state.lock();
        (state.max_timestamp, state.covering_index)
    }

    async fn wait_applied(&self, index: LogIndex, limit: Duration) -> bool {
        self.wait(Wait::Applied(index), self.now() + limit).await == Ok(WaitResult::Ready)
    }

    fn read(&self, at: Timestamp, is_global: bool, reads: &[ReadOp]) -> Option<ReadResponse> {
        self.try_read(at, is_global, None, reads).ok()??.ok()
    }
}
