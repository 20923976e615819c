//! Validates a transaction at the leader. The transaction's read set must be unchanged, and no other transaction may
//! hold an intent or a lock on its write set.
//!
//! Validation uses the in-memory state (intents, locks and recent commits), and the store for anything older. The store
//! is read first, without the mutex. The result of this *prefetch* holds up to the timestamp that was applied when the
//! read began, and the recent commits cover the time since.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::ReplicaSet;
use super::intents::{IntentTable, KeyIntent};
use super::read::{KeyConflict, check_timestamp, leader};
use super::read_index::QuorumCheck;
use super::replaced::ReadVersions;
use super::state::{State, Wait, WaitResult};
use crate::clock::Timestamp;
use crate::protocol::{FILE_WRITES_MAX, Failure, Refusal, Reply, Span, Term, TxnId, WaitPolicy, Write, is_system_key};
use crate::store::StoreError;

/// The most attempts at a validation. Another attempt is needed when the in-memory state has changed too much since the
/// prefetch.
const ROUNDS_MAX: usize = 16;
/// While other transactions keep staging writes, a prefetch is always stale. The written keys are then looked up among
/// the staged keys under the mutex. The first attempts do so for up to `LOOKUP_WRITES` writes. After
/// `ROUNDS_BEFORE_LARGE_LOOKUP` failed attempts, the limit is `LOOKUP_WRITES_MAX`.
const LOOKUP_WRITES: usize = 64;
const LOOKUP_WRITES_MAX: usize = FILE_WRITES_MAX;
const ROUNDS_BEFORE_LARGE_LOOKUP: usize = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct ValidationRequest<'a> {
    pub(super) txn: Option<TxnId>,
    pub(super) snapshot: Timestamp,
    pub(super) reads: &'a [Span],
    pub(super) writes: &'a [Write],
    /// Decides which conflicts count.
    pub(super) purpose: ValidationPurpose,
    pub(super) stored: StoredVersions<'a>,
}

/// What the caller of a validation knows about the newest versions of its writes.
#[derive(Clone, Copy, Debug)]
pub(super) enum StoredVersions<'a> {
    Unknown,
    Read(&'a ReadVersions),
    /// No key had a committed version. The caller checks that again under the mutex, and otherwise validates anew.
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValidationPurpose {
    /// To check that spans are unchanged. Proposals in flight are no conflict, since they can be ordered after the
    /// reader.
    Reading,
    /// To stage writes. They get their timestamp later, so readers of their keys are no conflict yet.
    Staging,
    /// To commit or prepare.
    Committing,
}

/// The result of reading the store before a validation.
pub(super) struct Prefetched {
    /// The read spans are unchanged up to this timestamp.
    reads_valid_until: Timestamp,
    /// The fields below are valid up to this timestamp.
    max_timestamp: Timestamp,
    staged_changes: u64,
    /// The prepared transactions whose staged writes were checked against the read spans.
    staged_prepares: BTreeSet<TxnId>,
    /// The first inserted key that already has a row.
    duplicate: Option<Bytes>,
}

pub(super) enum ValidationResult {
    Valid,
    Invalid(Refusal),
    /// The prefetch is outdated, and must be repeated.
    Stale,
}

impl ReplicaSet {
    /// Reads the store for the checks that the in-memory state cannot decide. Returns `Err(Ok(refusal))` if that is
    /// enough to refuse.
    pub(super) fn prefetch_for_validation(
        &self,
        validation: &ValidationRequest<'_>,
    ) -> Result<Prefetched, Result<Refusal, Failure>> {
        let (floor, mut prefetched, has_staged) = {
            let state = self.lock_leader_state().map_err(Err)?;
            if !validation.reads.is_empty()
                && validation.snapshot < state.gc_threshold
                && !self.options.faults.ignore_gc_threshold
            {
                return Err(Ok(Refusal::SnapshotTooOld));
            }
            let prefetched = Prefetched {
                reads_valid_until: validation.snapshot,
                max_timestamp: state.max_timestamp,
                staged_changes: state.staged_changes,
                staged_prepares: state.staged_prepares(validation.purpose == ValidationPurpose::Committing),
                duplicate: None,
            };
            (state.recent_commits.floor(), prefetched, !state.staged.is_empty())
        };
        let failed = |error| Err(self.fatal(error));
        if validation.snapshot < floor && !validation.reads.is_empty() {
            for span in validation.reads {
                if let Some((key, writer)) = self.store.changed_since(span, validation.snapshot).map_err(failed)?
                    && !self.options.faults.skip_read_validation
                {
                    return Err(Ok(conflict(key, writer)));
                }
            }
            prefetched.reads_valid_until = prefetched.max_timestamp;
        }
        let mut staged = Vec::new();
        if has_staged {
            let keys: Vec<&[u8]> = validation.writes.iter().map(|write| &write.key[..]).collect();
            staged = self.store.find_staged_keys(&keys).map_err(failed)?;
            if let Some((index, writer, _)) = staged.iter().find(|(_, writer, _)| Some(*writer) != validation.txn) {
                return Err(Ok(conflict(validation.writes[*index].key.clone(), *writer)));
            }
            if prefetched.staged_prepares.iter().any(|txn| Some(*txn) != validation.txn) {
                let is_other = |txn: TxnId| Some(txn) != validation.txn && prefetched.staged_prepares.contains(&txn);
                for span in validation.reads {
                    if let Some((key, writer)) = self.store.find_staged_in_span(span, &is_other).map_err(failed)? {
                        return Err(Ok(conflict(key, writer)));
                    }
                    // Check the rows too. While a transaction is installed, its writes move from `staged` to the rows
                    // key by key, and the transaction appears in the recent commits only at the end.
                    if let Some((key, writer)) = self.store.changed_since(span, validation.snapshot).map_err(failed)?
                        && !self.options.faults.skip_read_validation
                    {
                        return Err(Ok(conflict(key, writer)));
                    }
                }
            }
        }
        prefetched.duplicate = match validation.stored {
            StoredVersions::Absent => {
                let mut own_rows = staged.iter().filter(|(.., is_row)| *is_row).map(|it| &validation.writes[it.0]);
                own_rows.find(|write| write.insert).map(|write| write.key.clone())
            }
            StoredVersions::Read(read) if read.as_of == prefetched.max_timestamp && !has_staged => {
                read.versions.first_duplicate.map(|index| validation.writes[index].key.clone())
            }
            _ => self.first_duplicate(validation.writes, &staged).map_err(failed)?,
        };
        Ok(prefetched)
    }

    /// The first inserted key that already has a row. The transaction's `own` staged writes override stored rows.
    fn first_duplicate(&self, writes: &[Write], own: &[(usize, TxnId, bool)]) -> Result<Option<Bytes>, StoreError> {
        let inserts = || writes.iter().enumerate().filter(|(_, write)| write.insert);
        let keys: Vec<&[u8]> = inserts().map(|(_, write)| &write.key[..]).collect();
        let staged = |index| own.binary_search_by_key(&index, |(index, ..)| *index).ok().map(|found| own[found].2);
        let duplicate =
            inserts().zip(self.store.exist(&keys)?).find(|((index, _), exists)| staged(*index).unwrap_or(*exists));
        Ok(duplicate.map(|((_, write), _)| write.key.clone()))
    }

    /// Validates under the mutex, from the prefetch and the in-memory state. With `may_read_store`, also looks up keys
    /// that other transactions may have staged since the prefetch.
    fn validate_prefetched(
        &self,
        state: &mut State,
        validation: &ValidationRequest<'_>,
        prefetched: &Prefetched,
        may_read_store: bool,
    ) -> ValidationResult {
        let faults = &self.options.faults;
        if !validation.reads.is_empty() && validation.snapshot < state.gc_threshold && !faults.ignore_gc_threshold {
            return ValidationResult::Invalid(Refusal::SnapshotTooOld);
        }
        if !validation.reads.is_empty() && validation.txn.is_some() && validation.snapshot < state.last_orphan_abort {
            return ValidationResult::Invalid(Refusal::Conflict { key: None, with: None });
        }
        let floor = state.recent_commits.floor();
        let inserts = validation.writes.iter().any(|write| write.insert);
        let has_new_staged_prepares = (!validation.reads.is_empty() || inserts)
            && !state
                .staged_prepares(validation.purpose == ValidationPurpose::Committing)
                .is_subset(&prefetched.staged_prepares);
        if has_new_staged_prepares
            || (!validation.reads.is_empty() && prefetched.reads_valid_until < floor)
            || (inserts && prefetched.max_timestamp < floor)
        {
            return ValidationResult::Stale;
        }
        if state.staged_changes != prefetched.staged_changes && may_meet_staged_writes(state, validation) {
            if !may_read_store {
                return ValidationResult::Stale;
            }
            let keys = Vec::from_iter(validation.writes.iter().map(|write| &write.key[..]));
            // The next prefetch hits an error again, and reports it.
            let Ok(staged) = self.store.find_staged_keys(&keys) else { return ValidationResult::Stale };
            if let Some((index, by, _)) = staged.into_iter().find(|(_, by, _)| Some(*by) != validation.txn) {
                return ValidationResult::Invalid(conflict(validation.writes[index].key.clone(), by));
            }
        }
        if let Some(refusal) = conflict_with_others(state, validation) {
            return ValidationResult::Invalid(refusal);
        }
        if !faults.skip_read_validation {
            for span in validation.reads {
                if let Some((key, by)) = state.recent_commits.changed_since(span, prefetched.reads_valid_until) {
                    return ValidationResult::Invalid(conflict(key, by));
                }
            }
        }
        let is_checked_by_caller = matches!(validation.stored, StoredVersions::Absent);
        for write in validation.writes.iter().filter(|write| write.insert && !is_checked_by_caller) {
            if state.recent_commits.changed_since(&Span::key(write.key.clone()), prefetched.max_timestamp).is_some() {
                return ValidationResult::Stale;
            }
        }
        match &prefetched.duplicate {
            Some(key) => ValidationResult::Invalid(Refusal::Duplicate { key: key.clone() }),
            None => ValidationResult::Valid,
        }
    }

    /// Validates, and on success calls `then` under the same mutex. If `term` is given, fails unless this element is
    /// the leader in that term.
    pub(super) fn validate_then<T>(
        &self,
        term: Option<Term>,
        validation: &ValidationRequest<'_>,
        mut then: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        for round in 0..ROUNDS_MAX {
            let limit = if round < ROUNDS_BEFORE_LARGE_LOOKUP { LOOKUP_WRITES } else { LOOKUP_WRITES_MAX };
            let may_read_store = validation.writes.len() <= limit;
            let prefetched = match self.prefetch_for_validation(validation) {
                Ok(prefetched) => prefetched,
                Err(Ok(refusal)) => return Err(Failure::Refused(refusal)),
                Err(Err(failure)) => return Err(failure),
            };
            let mut state = self.lock_leader_state()?;
            if term.is_some_and(|term| leader(&mut state).term != term) && !self.options.faults.skip_term_fencing {
                return Err(Failure::NotLeader { hint: None });
            }
            match self.validate_prefetched(&mut state, validation, &prefetched, may_read_store) {
                ValidationResult::Valid => return then(&mut state),
                ValidationResult::Invalid(refusal) => return Err(Failure::Refused(refusal)),
                ValidationResult::Stale => {}
            }
        }
        Err(Failure::Refused(Refusal::Conflict { key: None, with: None }))
    }

    /// See [`crate::protocol::Operation::Validate`].
    pub(super) async fn validate(
        &self,
        txn: Option<TxnId>,
        snapshot: Timestamp,
        spans: &[Span],
        advance_to: Option<Timestamp>,
        quorum_check: QuorumCheck,
    ) -> Result<Reply, Failure> {
        check_timestamp(snapshot)?;

        if let Some(advance_to) = advance_to {
            // Do this first, because it may wait. The horizon must reach `advance_to` before `promise` below can
            // guarantee that the spans stay unchanged up to that timestamp.
            self.safe_snapshot_for_spans(Some(advance_to), txn.map(|_| spans)).await?;
        }
        let validation = ValidationRequest {
            txn,
            snapshot,
            reads: spans,
            writes: &[],
            purpose: ValidationPurpose::Reading,
            stored: StoredVersions::Unknown,
        };
        self.wait_for_early_releases(&validation).await?;
        let promise = |state: &mut State| {
            if let Some(advance_to) = advance_to {
                // No timestamp at or below `advance_to` can be assigned or is in flight any more, so the spans stay
                // unchanged up to `advance_to`.
                let horizon = state.horizon;
                let promised = leader(state).last_timestamp >= advance_to
                    && (horizon >= advance_to || self.options.faults.ignore_horizon);
                if !promised && !self.options.faults.any() {
                    // `safe_snapshot_for_spans` above ran in an earlier term, so its guarantee no longer holds.
                    return Err(Failure::NotLeader { hint: None });
                }
            }
            Ok((leader(state).term, state.index_for_snapshot(advance_to.unwrap_or(snapshot))))
        };
        let (term, index) = self.validate_awaiting_prepares(None, &validation, promise).await?;
        self.check_quorum_if_required(quorum_check, term).await?;
        Ok(Reply::Valid { index })
    }

    /// Waits until no other transaction has staged writes in the spans. Must be called before the spans are locked. A
    /// staged key counts as locked, and its transaction may request the real lock too. If the caller took that lock
    /// first, the two would deadlock.
    pub(super) async fn wait_for_staged_writers(
        &self,
        txn: TxnId,
        spans: &[Span],
        wait_policy: &WaitPolicy,
    ) -> Result<(), Failure> {
        self.wait_for_conflicts(wait_policy, || self.staged_by_others(txn, spans)).await
    }

    /// Waits for two kinds of other transactions: those that are about to write into the spans, and those that are
    /// committing after reading a system key or guarded key that `txn` has locked among the spans. The caller holds the
    /// locks, so no new transaction of either kind can appear.
    pub(super) async fn wait_for_writers(
        &self,
        txn: TxnId,
        spans: &[Span],
        wait_policy: &WaitPolicy,
    ) -> Result<(), Failure> {
        let since = self.now();
        // Staged writes were awaited before the locks were taken, so any found here were staged in between. The
        // transaction that staged them may need these locks, so wait for that transaction only briefly.
        let brief_wait = WaitPolicy { holds_locks: true, ..*wait_policy };
        loop {
            let (intent, in_flight) = {
                let mut state = self.lock_leader_state()?;
                let locks = &leader(&mut state).locks;
                let guarded_keys: Vec<&Bytes> = spans
                    .iter()
                    .map(|span| &span.start)
                    .filter(|key| (is_system_key(key) && locks.holder(key) == Some(txn)) || locks.holds_guard(txn, key))
                    .collect();
                let blocker = |intent_table: &IntentTable| {
                    spans
                        .iter()
                        .find_map(|span| intent_table.writer_in(span, Some(txn)))
                        .or_else(|| guarded_keys.iter().find_map(|key| intent_table.reader_of(key, Some(txn))))
                };
                let (intent, in_flight) = (blocker(&state.intents), blocker(&leader(&mut state).in_flight_intents));
                // An early-released commit is not in doubt, so a timeout on it is reported as a lock timeout.
                let released_early = intent.clone().and_then(|key_intent| {
                    Some(KeyIntent { at: state.early_release(key_intent.txn)?.outcome, ..key_intent })
                });
                (
                    intent.map(|key_intent| KeyConflict { key: key_intent.key, txn: key_intent.txn }),
                    in_flight.or(released_early),
                )
            };
            if let Some(in_flight) = in_flight {
                let until = since + self.wait_limit(wait_policy, true);
                if self.wait(Wait::ProposalsDone(in_flight.at), until).await? == WaitResult::TimedOut {
                    let refusal = Refusal::LockTimeout { key: in_flight.key, holder: Some(in_flight.txn) };
                    return Err(Failure::Refused(refusal));
                }
                continue;
            }
            if let Some(intent) = intent {
                self.wait_for_conflict(&intent, since, wait_policy).await?;
                continue;
            }
            match self.staged_by_others(txn, spans)? {
                None => return Ok(()),
                Some(staged) => self.wait_for_conflict(&staged, since, &brief_wait).await?,
            }
        }
    }

    pub(super) fn staged_by_others(&self, txn: TxnId, spans: &[Span]) -> Result<Option<KeyConflict>, Failure> {
        let staged_writers: Vec<TxnId> =
            self.lock_leader_state()?.staged.keys().copied().filter(|other| *other != txn).collect();
        for span in spans {
            if let Some(staged) = self.first_staged(&staged_writers, span)? {
                return Ok(Some(staged));
            }
        }
        Ok(None)
    }
}

/// Whether another transaction has staged writes between the lowest and the highest written key.
fn may_meet_staged_writes(state: &State, validation: &ValidationRequest<'_>) -> bool {
    let keys = || validation.writes.iter().map(|write| &write.key);
    let Some((first, last)) = keys().min().zip(keys().max()) else { return false };
    state
        .staged
        .iter()
        .any(|(txn, staged)| Some(*txn) != validation.txn && staged.first <= last && first <= &staged.last)
}

/// A conflict with another transaction's intents (prepared or in flight), locks or fences.
fn conflict_with_others(state: &mut State, validation: &ValidationRequest<'_>) -> Option<Refusal> {
    let except = validation.txn;
    for span in validation.reads {
        if let Some(key_intent) = state.intents.writer_in(span, except) {
            return Some(conflict(key_intent.key, key_intent.txn));
        }
    }
    let leader = state.leader.as_ref().expect("only a leader validates");
    let txn = except.unwrap_or(TxnId(u64::MAX));
    if validation.purpose == ValidationPurpose::Committing {
        for span in validation.reads {
            if is_system_key(&span.start)
                && let Some(holder) = leader.locks.holder(&span.start).filter(|holder| *holder != txn)
            {
                return Some(conflict(span.start.clone(), holder));
            }
            if let Some((key, holder)) = leader.locks.guard_in(span, txn) {
                return Some(conflict(key, holder));
            }
            if let Some(key_intent) = leader.in_flight_intents.writer_in(span, except) {
                return Some(conflict(key_intent.key, key_intent.txn));
            }
        }
    }

    for write in validation.writes {
        let key = &write.key;
        for intent_table in [&state.intents, &leader.in_flight_intents] {
            let reader = || {
                if validation.purpose == ValidationPurpose::Staging {
                    None
                } else {
                    intent_table.reader_of(key, Some(txn))
                }
            };
            if let Some(key_intent) = intent_table.writer_of(key, txn).or_else(reader) {
                return Some(conflict(key_intent.key, key_intent.txn));
            }
        }
        let mut batches = leader.in_flight_batches.iter().filter(|(other, _)| **other != txn);
        let staged_writer = batches.find(|(_, batch)| batch.binary_search_by_key(&key, |write| &write.key).is_ok());
        let fence = || {
            if validation.purpose == ValidationPurpose::Staging { None } else { leader.fences.write_blocker(key, txn) }
        };
        let sharer = || if write.value.is_none() { leader.locks.removal_blocker(key, txn) } else { None };
        let locker = || leader.locks.write_blocker(key, txn).or_else(sharer);
        if let Some(by) = staged_writer.map(|(other, _)| *other).or_else(locker).or_else(fence) {
            return Some(conflict(key.clone(), by));
        }
    }
    None
}

pub(super) fn conflict(key: Bytes, with: TxnId) -> Refusal {
    Refusal::Conflict { key: Some(key), with: Some(with) }
}
