//! Snapshots and reads: at the leader, and at any replica that has applied what the leader named.
//!
//! A snapshot S is safe when every entry at or below it is applied and nothing later can take a timestamp at or below it
//! (rule 1). It stays at or below the replicated horizon, so that no successor can either (rule 4). With that, what a
//! replica has applied up to the leader's index is all there will ever be at or below S: intents among it are waited for, and
//! uncertain versions move S up (rule 3).

use std::time::Duration;

use bytes::Bytes;
use quorate_async_trait::async_trait;
use quorate_levels::Feature;

use super::locks::OUTCOME_PATIENCE;
use super::proof::Proof;
use super::state::{State, Wait, Woken};
use super::{Leader, ReplicaSet};
use crate::clock::{PHYSICAL_MS_MAX, Timestamp};
use crate::protocol::stamped::{UNSTAMPED, may_hold_stamped};
use crate::protocol::{
    Failure, LogIndex, Patience, ReadAnswer, ReadOp, ReadResult, Refusal, Reply, SYSTEM_ROWS, Span, Term, TxnId,
    UNSETTLED, is_system_key,
};
use crate::store::versions::ReadAt;
use crate::traits::LocalReads;

/// How long a request waits for the log to move when its patience says nothing about that.
pub(super) const LOG_PATIENCE: Duration = Duration::from_secs(10);

/// After a rest the horizon lies in the past. A new snapshot is no older than this, half the default `garbage_age`: the threshold could pass it
/// before its gateway has said that it is open.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(5);

/// A snapshot that is safe in a term.
#[derive(Clone, Copy, Debug)]
pub(super) struct Safe {
    pub(super) snapshot: Timestamp,
    pub(super) index: LogIndex,
    pub(super) term: Term,
}

/// What stands in the way of a reader.
#[derive(Clone, Debug)]
pub(super) struct Obstacle {
    pub(super) key: Bytes,
    pub(super) txn: TxnId,
}

impl ReplicaSet {
    pub(super) async fn snapshot(&self, at: Option<Timestamp>, proof: Proof) -> Result<Reply, Failure> {
        let safe = self.safe_snapshot(at).await?;
        self.give(proof, safe.term).await?;
        Ok(Reply::Snapshot { snapshot: safe.snapshot, index: safe.index })
    }

    pub(super) async fn read(
        &self,
        at: Option<Timestamp>,
        mut proof: Proof,
        patience: &Patience,
        reads: &[ReadOp],
    ) -> Result<Reply, Failure> {
        let mut wanted = at;
        // Others want an index, to go on at their own element.
        let spans: Option<Vec<Span>> = patience.holds_locks.then(|| reads.iter().map(span_of).collect());
        loop {
            let safe = self.safe_within(wanted, spans.as_deref()).await?;
            self.give(std::mem::replace(&mut proof, Proof::Unwanted), safe.term).await?;
            match self.read_safe(safe.snapshot, false, patience, reads).await? {
                ReadAnswer::Rows(results) => {
                    return Ok(Reply::Read { snapshot: safe.snapshot, index: safe.index, results });
                }
                ReadAnswer::Uncertain(outcome) if at.is_some() => return Ok(Reply::Uncertain(outcome)),
                // Nothing was read before, so nothing needs to be validated: only move.
                ReadAnswer::Uncertain(outcome) => wanted = Some(outcome),
            }
        }
    }

    /// Reads at a snapshot that the set's leader has made safe, at this element, leader or not. Waits until `index` is
    /// applied, and for intents at or below the snapshot, as long as the patience lasts.
    pub async fn read_at(
        &self,
        snapshot: Timestamp,
        index: LogIndex,
        patience: &Patience,
        reads: &[ReadOp],
    ) -> Result<ReadAnswer, Failure> {
        let until = self.now() + Duration::from_millis(u64::from(patience.limit_ms));
        if self.wait(Wait::Applied(index), until).await? == Woken::Late {
            return Err(Failure::NotLeader { hint: None });
        }
        self.read_safe(snapshot, false, patience, reads).await
    }

    /// About how much the files of `[start, end)` take, compressed, as a fraction of the block cache.
    pub fn cache_share(&self, start: &[u8], end: &[u8]) -> f64 {
        self.store.kv().cache_share(start, end)
    }

    /// Reads at a cut, at this element, leader or not. The index says all that there will ever be at or below the cut, so
    /// no leadership has to be proved. Waits for intents as long as the patience lasts.
    pub(super) async fn read_cut(
        &self,
        at: Timestamp,
        index: LogIndex,
        patience: &Patience,
        reads: &[ReadOp],
    ) -> Result<Reply, Failure> {
        check_reasonable(at)?;
        let until = self.now() + Duration::from_millis(u64::from(patience.limit_ms));
        if self.wait(Wait::Applied(index), until).await? == Woken::Late {
            return Err(Failure::NotLeader { hint: None });
        }
        match self.read_safe(at, true, patience, reads).await? {
            ReadAnswer::Rows(results) => Ok(Reply::Read { snapshot: at, index, results }),
            ReadAnswer::Uncertain(outcome) => Ok(Reply::Uncertain(outcome)),
        }
    }

    /// A snapshot (a new one, or the one given) that is safe here from now on, and the position that covers it.
    pub(super) fn safe_snapshot(&self, at: Option<Timestamp>) -> impl Future<Output = Result<Safe, Failure>> {
        self.safe_within(at, None)
    }

    /// The same for who needs it to be safe only in these spans and in the system's rows. That takes no wait for entries which concern other keys; its
    /// index is [`UNSETTLED`] then.
    pub(super) async fn safe_within(&self, at: Option<Timestamp>, spans: Option<&[Span]>) -> Result<Safe, Failure> {
        let until = self.now() + LOG_PATIENCE;
        loop {
            let wait = {
                let mut state = self.leading_state()?;
                let result = match at {
                    None => self.fresh(&mut state),
                    Some(at) => self.adopt(&mut state, at)?,
                };
                match result {
                    Ok(snapshot) => {
                        let term = leader(&mut state).term;
                        return Ok(Safe { snapshot, index: state.covering, term });
                    }
                    Err(Wait::Settled(snapshot)) if spans.is_some_and(|spans| self.are_at_rest(&state, spans)) => {
                        return Ok(Safe { snapshot, index: UNSETTLED, term: leader(&mut state).term });
                    }
                    Err(wait) => wait,
                }
            };
            if self.wait(wait, until).await? == Woken::Late {
                return Err(Failure::NotLeader { hint: None });
            }
        }
    }

    /// Whether nothing in flight can write into the spans or the system's rows: no commit, no prepare, and no outcome.
    pub(super) fn are_at_rest(&self, state: &State, spans: &[Span]) -> bool {
        let Some(leader) = &state.leader else { return false };
        let is_claimed = |span: &Span| {
            [&leader.flight_claims, &state.intents].iter().any(|claims| {
                // A reader does not change the key, but would have the asker's write of it refused.
                let is_read = !is_system_key(&span.start) && claims.reader_of(&span.start, None).is_some();
                is_read || claims.writer_in(span, None).is_some()
            })
        };
        // Staged writes are no claims.
        let may_tell = state.level >= Feature::UnsettledReads.level()
            && state.staged.is_empty()
            && leader.flight_staged.is_empty();
        may_tell && (self.options.breaks.at_rest || !spans.iter().chain([&SYSTEM_ROWS]).any(is_claimed))
    }

    /// A new snapshot: everything applied is at or below it.
    fn fresh(&self, state: &mut State) -> Result<Timestamp, Wait> {
        let (logged, horizon) = (state.logged, state.horizon);
        let leader = leader(state);
        leader.demand = self.now();
        let candidate = match leader.flight.first_key_value() {
            Some((first, _)) if !self.options.breaks.safe_time => first.prev(),
            _ => leader.last.max(self.clock.now()),
        };
        if self.options.breaks.horizon {
            leader.promise(candidate, Timestamp::MAX, &self.clock);
            return Ok(candidate);
        }
        let log = self.log.get().expect("an element that leads is attached");
        leader.extend_horizon(log, &self.clock, &self.options, candidate.plus(self.options.horizon_ahead / 2));
        // Anything from the last entry up is as good; what was promised never lies above the horizon.
        let snapshot = candidate.min(horizon);
        if snapshot < logged {
            return Err(Wait::Horizon(logged));
        }
        if snapshot < candidate.minus(SNAPSHOT_AGE_MAX) {
            return Err(Wait::Horizon(candidate));
        }
        leader.promise(snapshot, horizon, &self.clock);
        Ok(snapshot)
    }

    /// A snapshot given out elsewhere, or moved: nothing may be assigned at or below it from now on (rule 5).
    pub(super) fn adopt(&self, state: &mut State, at: Timestamp) -> Result<Result<Timestamp, Wait>, Failure> {
        check_reasonable(at)?;
        if !state.keeps(at, true) && !self.options.breaks.garbage {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        let horizon = if self.options.breaks.horizon { Timestamp::MAX } else { state.horizon };
        let leader = leader(state);
        leader.demand = self.now();
        if self.options.breaks.foreign_snapshot {
            return Ok(Ok(at));
        }
        if horizon < at {
            let log = self.log.get().expect("an element that leads is attached");
            leader.extend_horizon(log, &self.clock, &self.options, at);
            return Ok(Err(Wait::Horizon(at)));
        }
        leader.promise(at, horizon, &self.clock);
        let settled = leader.flight.first_key_value().is_none_or(|(first, _)| *first > at);
        Ok(if settled || self.options.breaks.safe_time { Ok(at) } else { Err(Wait::Settled(at)) })
    }

    /// Reads at a snapshot that is safe here; waits for intents.
    async fn read_safe(
        &self,
        snapshot: Timestamp,
        cut: bool,
        patience: &Patience,
        reads: &[ReadOp],
    ) -> Result<ReadAnswer, Failure> {
        let since = self.now();
        loop {
            let Some(answer) = self.try_read(snapshot, cut, patience.txn, reads)? else {
                return Err(Failure::Refused(Refusal::SnapshotTooOld));
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(obstacle) => self.wait_for(&obstacle, since, patience).await?,
            }
        }
    }

    /// Reads once; the obstacle if an intent is in the way, `None` below the garbage-collection threshold.
    fn try_read(
        &self,
        snapshot: Timestamp,
        cut: bool,
        own: Option<TxnId>,
        reads: &[ReadOp],
    ) -> Result<Option<Result<ReadAnswer, Obstacle>>, Failure> {
        // Intents first: one that is resolved meanwhile has its rows in the store before it leaves the index.
        let pending = {
            let state = self.state.lock();
            if !state.keeps(snapshot, cut) && !self.options.breaks.garbage {
                return Ok(None);
            }
            let own_staged = own.filter(|own| state.staged.contains_key(own));
            let pending: Vec<Pending> = if self.options.breaks.wait_intents || state.prepared.is_empty() {
                Vec::new()
            } else {
                let awaits_stamps = !self.options.breaks.stamps;
                reads.iter().map(|read| Pending::find(&state, &span_of(read), snapshot, own, awaits_stamps)).collect()
            };
            (pending, own_staged)
        };
        let (mut pending, own_staged) = pending;
        // Staged ones too: those that become rows while these are read would be found in neither place.
        for (pending, read) in pending.iter_mut().zip(reads) {
            pending.staged = self.first_staged(&pending.stagers, &span_of(read))?;
        }
        let at = ReadAt { snapshot, own: own_staged, cut: cut || self.options.breaks.uncertain };
        let answer = self.store.read(at, reads, &*self.options.programs).map_err(|error| self.fatal(error))?;
        // Compaction may have dropped versions while they were read, if the threshold has passed the snapshot.
        if !self.state.lock().keeps(snapshot, cut) && !self.options.breaks.garbage {
            return Ok(None);
        }
        for (number, pending) in pending.iter().enumerate() {
            let result = match &answer {
                ReadAnswer::Rows(results) => results.get(number),
                ReadAnswer::Uncertain(_) => None,
            };
            if let Some(obstacle) = pending.obstacle(&reads[number], result) {
                return Ok(Some(Err(obstacle)));
            }
        }
        Ok(Some(Ok(answer)))
    }

    /// The first key in a span that one of these transactions has staged.
    pub(super) fn first_staged(&self, stagers: &[TxnId], span: &Span) -> Result<Option<Obstacle>, Failure> {
        if stagers.is_empty() {
            return Ok(None);
        }
        let staged = self.store.staged_in(span, &|txn| stagers.contains(&txn));
        let staged = staged.map_err(|error| self.fatal(error))?;
        Ok(staged.map(|(key, txn)| Obstacle { key, txn }))
    }

    /// How long a request waits for another transaction's writes: they obey the same rule as locks (rule 13), their owners counting as
    /// older. `decided`: the other one waits for nobody any more.
    pub(super) fn patience_with(&self, patience: &Patience, decided: bool) -> Duration {
        let limit = Duration::from_millis(u64::from(patience.limit_ms));
        match (patience.holds_locks, decided) {
            (false, _) => limit,
            (true, true) => limit.min(OUTCOME_PATIENCE.max(self.options.deadlock_timeout)),
            (true, false) => limit.min(self.options.deadlock_timeout),
        }
    }

    /// Waits until the transaction in the way has ended. `since` is when the request first waited.
    pub(super) async fn wait_for(
        &self,
        obstacle: &Obstacle,
        since: Duration,
        patience: &Patience,
    ) -> Result<(), Failure> {
        let is_decided = || self.state.lock().prepared.contains_key(&obstacle.txn);
        let mut decided = is_decided();
        loop {
            let until = since + self.patience_with(patience, decided);
            if self.wait_as(patience.txn, Wait::Ended(obstacle.txn), until).await? == Woken::Ready {
                return Ok(());
            }
            // It may have prepared while it was waited for.
            if decided || !is_decided() {
                break;
            }
            decided = true;
        }
        if patience.holds_locks || !decided {
            let (key, holder) = (obstacle.key.clone(), Some(obstacle.txn));
            return Err(Failure::Refused(Refusal::LockTimeout { key, holder }));
        }
        Err(self.state.lock().blocked_by(obstacle.txn, self.set))
    }
}

/// Intents at or below a snapshot that may lie in what is read.
struct Pending {
    intents: Vec<Obstacle>,
    /// Transactions with staged writes nearby.
    stagers: Vec<TxnId>,
    /// The first of these writes.
    staged: Option<Obstacle>,
    /// A write whose final key is not known yet, and may lie anywhere in the range (rule 32, stamped writes).
    unstamped: Option<Obstacle>,
}

impl Pending {
    fn find(state: &State, span: &Span, snapshot: Timestamp, own: Option<TxnId>, awaits_stamps: bool) -> Pending {
        let intents_in = |span| {
            let found = state.intents.writers_in(span).filter(|owned| owned.at <= snapshot && Some(owned.txn) != own);
            found.map(|owned| Obstacle { key: owned.key, txn: owned.txn })
        };
        Pending {
            intents: intents_in(span).collect(),
            stagers: state.staged_intents(span, snapshot, own),
            staged: None,
            unstamped: (awaits_stamps && may_hold_stamped(span)).then(|| intents_in(&UNSTAMPED).next()).flatten(),
        }
    }

    /// What stands in the way of a read, by what it has touched. From the other end, the first staged write says nothing about the
    /// next ones, so it counts wherever it is.
    fn obstacle(&self, read: &ReadOp, result: Option<&ReadResult>) -> Option<Obstacle> {
        let span = span_read(read, result);
        let backwards = matches!(read, ReadOp::Scan { reverse: true, .. });
        let staged = self.staged.iter().filter(|obstacle| backwards || span.contains(&obstacle.key));
        self.intents
            .iter()
            .filter(|obstacle| span.contains(&obstacle.key))
            .chain(staged)
            .chain(&self.unstamped)
            .next()
            .cloned()
    }
}

/// The whole span that a read may touch.
fn span_of(read: &ReadOp) -> Span {
    match read {
        ReadOp::Get { key } => Span::key(key.clone()),
        ReadOp::Scan { start, end, .. } => Span::range(start.clone(), end.clone()),
    }
}

/// The span that a read has touched, by its result: the page is shorter than the range.
fn span_read(read: &ReadOp, result: Option<&ReadResult>) -> Span {
    match (read, result) {
        (
            ReadOp::Scan { start, end, reverse, .. },
            Some(ReadResult::Page { resume: Some(resume), .. } | ReadResult::Output { resume: Some(resume), .. }),
        ) => {
            if *reverse {
                Span::range(resume.clone(), end.clone())
            } else {
                Span::range(start.clone(), resume.clone())
            }
        }
        _ => span_of(read),
    }
}

/// The leader's memory; only called where `leading_state` has seen to it.
pub(super) fn leader(state: &mut State) -> &mut Leader {
    state.leader.as_mut().expect("leading_state was called under the same lock")
}

/// Refuses timestamps that no clock with valid readings can have reached: taking them over would use up the numbers.
pub(super) fn check_reasonable(at: Timestamp) -> Result<(), Failure> {
    if at.ms() > 2 * PHYSICAL_MS_MAX {
        return Err(Failure::Refused(Refusal::Limit(format!("the timestamp {at} is out of all reason"))));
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
        (state.logged, state.covering)
    }

    async fn reached(&self, index: LogIndex, limit: Duration) -> bool {
        self.wait(Wait::Applied(index), self.now() + limit).await == Ok(Woken::Ready)
    }

    fn read(&self, at: Timestamp, cut: bool, reads: &[ReadOp]) -> Option<ReadAnswer> {
        self.try_read(at, cut, None, reads).ok()??.ok()
    }
}
