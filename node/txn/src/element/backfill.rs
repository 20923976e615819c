//! Bulk backfill at the leader (rule 29): commits the entries of an index build whose keys have no MVCC version yet,
//! and reports the other entries as skipped.
//!
//! A writer that changes a row during the build leaves a version, at least a deletion, under the row's old entry key.
//! An entry whose key has no version therefore still matches its row. A backfill skips every key that another
//! transaction uses. A transaction that conflicts with a backfill in flight waits for it instead of failing.

use std::sync::Arc;

use bytes::Bytes;

use super::ReplicaSet;
use super::commit::{EndsTxn, bytes_of, reply_for};
use super::ingest::BuiltFile;
use super::locks::OUTCOME_TIMEOUT;
use super::read::{check_timestamp, leader};
use super::state::{State, Wait, WaitResult};
use super::validate::{StoredVersions, ValidationPurpose, ValidationRequest};
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{
    BACKFILL_WRITES_MAX, Backfill, COMMIT_BYTES_MAX, Failure, Outcome, Refusal, Reply, Span, Term, Write, next_key,
};
use crate::store::kv::Family;
use crate::store::record::{LoggedWrite, VersionHead};
use crate::traits::Proposal;

/// The most attempts for one backfill. The store is read again if the leader's list of recent commits no longer covers
/// the time since the previous read.
const ROUNDS_MAX: usize = 8;
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    /// The key has no version, and no transaction has an intent or a lock on it.
    Unused,
    /// The key already has the value of the write.
    Equal,
    Used,
}

/// The result of one attempt to propose a backfill, made under the state mutex.
enum RoundResult {
    Proposed(Timestamp, Proposal),
    NothingToWrite,
    Frozen,
    Stale,
}

fn unused<'a>(writes: &'a [Write], keys: &'a [KeyState]) -> impl Iterator<Item = &'a Write> {
    writes.iter().zip(keys).filter(|(_, key)| **key == KeyState::Unused).map(|(write, _)| write)
}

impl ReplicaSet {
    /// See [`crate::protocol::Operation::Backfill`].
    pub(super) async fn backfill(&self, request: &Backfill) -> Result<Reply, Failure> {
        check_timestamp(request.snapshot)?;
        let Backfill { txn, writes, .. } = request;
        if writes.is_empty() || bytes_of(writes) > COMMIT_BYTES_MAX || !writes.is_sorted_by(|a, b| a.key < b.key) {
            let limit = format!("a backfill needs ascending keys, and between 1 and {COMMIT_BYTES_MAX} bytes");
            return Err(Failure::Refused(Refusal::Limit(limit)));
        }
        let term = self.lock_leader()?.term;
        match self.execute_once(term, *txn, EndsTxn::Always, self.filter_and_commit(term, request)).await {
            // The outcome does not matter, because the gateway retries with another transaction.
            Err(Failure::Unknown) => Err(Failure::Refused(Refusal::Aborted)),
            result => result,
        }
    }

    async fn filter_and_commit(&self, term: Term, request: &Backfill) -> Result<Reply, Failure> {
        let (txn, (guard, expected)) = (request.txn, &request.guard);
        if let Some(applied) = self.recorded_result(txn)? {
            return reply_for(applied);
        }
        // The commit of a file makes every concurrent backfill read the store again, so large ones take turns.
        let is_large = bytes_of(&request.writes) >= self.options.file_bytes_min;
        let _turn = if is_large { Some(self.large_backfills.lock().await) } else { None };
        let (reads, mut file) = ([Span::key(guard.clone())], None);
        for _ in 0..ROUNDS_MAX {
            let (max_timestamp, staged_changes) =
                self.lock_leader_state().map(|state| (state.max_timestamp, state.staged_changes))?;
            if self.store.newest(guard).map_err(|error| self.fatal(error))?.value.as_ref() != Some(expected) {
                return Err(Failure::Refused(Refusal::Conflict { key: Some(guard.clone()), with: None }));
            }
            let mut key_states = self.stored_states(&request.writes)?;
            let unused = if key_states.iter().all(|key| *key == KeyState::Unused) {
                request.writes.clone()
            } else {
                Arc::new(unused(&request.writes, &key_states).cloned().collect())
            };
            file = self.build_file(txn, &unused, file)?;
            let validation = ValidationRequest {
                txn: Some(txn),
                snapshot: max_timestamp,
                reads: &reads,
                writes: &[],
                purpose: ValidationPurpose::Committing,
                stored: StoredVersions::Unknown,
            };
            let propose = |state: &mut State| {
                self.propose_unused(state, (request, file.as_ref()), &validation, staged_changes, &mut key_states)
            };
            match self.validate_then(Some(term), &validation, propose)? {
                RoundResult::Proposed(at, proposal) => match self.await_txn_proposal(term, txn, at, proposal).await? {
                    ApplyResult::Ended(Outcome::Committed(_)) => {}
                    other => return reply_for(other),
                },
                RoundResult::NothingToWrite => {}
                RoundResult::Frozen => {
                    self.wait_until_unfrozen().await?;
                    continue;
                }
                RoundResult::Stale => continue,
            }
            let used = (0..).zip(key_states).filter(|(_, key)| *key == KeyState::Used);
            return Ok(Reply::Backfilled { skipped: used.map(|(index, _)| index).collect() });
        }
        Err(Failure::Refused(Refusal::Conflict { key: None, with: None }))
    }

    /// The state of each key in the store. Reads the column family `staged` before `rows`, because a version that moves
    /// from `staged` to `rows` meanwhile could otherwise be missed (rule 24, staged write visibility).
    fn stored_states(&self, writes: &[Write]) -> Result<Vec<KeyState>, Failure> {
        let keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
        let (kv, mut states) = (self.store.kv(), vec![KeyState::Unused; keys.len()]);
        kv.get_many(Family::Staged, &keys, &mut |index, _| states[index] = KeyState::Used)
            .map_err(|error| self.fatal(error))?;
        kv.get_many(Family::Rows, &keys, &mut |index, version| {
            let value = VersionHead::split(version).filter(|(head, _)| !head.deleted).map(|(_, value)| value);
            let is_equal =
                states[index] == KeyState::Unused && value.is_some() && value == writes[index].value.as_deref();
            states[index] = if is_equal { KeyState::Equal } else { KeyState::Used };
        })
        .map_err(|error| self.fatal(error))?;
        Ok(states)
    }

    /// Proposes the writes to unused keys. First marks a key as used if it has changed since the store was read, or has
    /// an intent or a lock. `file` has the writes whose keys were unused in the store.
    fn propose_unused(
        &self,
        state: &mut State,
        (Backfill { txn, snapshot, writes, .. }, file): (&Backfill, Option<&BuiltFile>),
        validation: &ValidationRequest<'_>,
        staged_changes: u64,
        keys: &mut [KeyState],
    ) -> Result<RoundResult, Failure> {
        if let Some(refusal) = state.refusal_if_stale(*txn) {
            return Err(Failure::Refused(refusal));
        }
        // Check this after reading the store, because compaction may have dropped deletion markers during that read.
        if *snapshot < state.gc_threshold.max(state.last_orphan_abort) {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        if leader(state).freezes.is_frozen(self.now()) {
            return Ok(RoundResult::Frozen);
        }
        let (first, last) = (&writes[0].key, &writes[writes.len() - 1].key);
        let span = Span::range(first.clone(), next_key(last));
        let may_be_staged = state.staged_changes != staged_changes
            && state.staged.values().any(|staged| staged.first <= *last && *first <= staged.last);
        let Some(changed) = state.recent_commits.keys_since(&span, validation.snapshot).filter(|_| !may_be_staged)
        else {
            return Ok(RoundResult::Stale);
        };
        let mut used_spans: Vec<Span> = changed.into_iter().map(Span::key).collect();
        let State { leader: Some(leader), intents, .. } = state else { unreachable!("only a leader validates") };
        for table in [&*intents, &leader.in_flight_intents] {
            used_spans.extend(table.writers_in(&span).map(|key_intent| Span::key(key_intent.key)));
            used_spans.extend(table.reads_within(first, last, *txn).into_iter().map(|(read, _)| read));
        }
        let staging = leader.in_flight_batches.values().flat_map(|batch| batch.iter());
        used_spans.extend(staging.filter(|write| span.contains(&write.key)).map(|write| Span::key(write.key.clone())));
        for span in used_spans {
            let from = writes.partition_point(|write| write.key < span.start);
            let count = writes[from..].partition_point(|write| span.contains(&write.key));
            keys[from..from + count].fill(KeyState::Used);
        }
        for (write, key) in writes.iter().zip(&mut *keys).filter(|(_, key)| **key == KeyState::Unused) {
            let fence = || leader.fences.write_blocker(&write.key, *txn);
            if leader.locks.write_blocker(&write.key, *txn).or_else(fence).is_some() {
                *key = KeyState::Used;
            }
        }
        let count = unused(writes, keys).count();
        let file = file.filter(|file| file.writes.len() == count);
        if count == 0 {
            return Ok(RoundResult::NothingToWrite);
        }
        if file.is_none() && count > BACKFILL_WRITES_MAX {
            return Err(Failure::Refused(Refusal::Conflict { key: None, with: None }));
        }
        let (log, at) = (self.log()?, leader.assign_timestamp(&self.clock, validation.snapshot.max(*snapshot)));
        let command = if let Some(file) = file {
            leader.in_flight_intents.add_file(*txn, at, file.writes.clone(), validation.reads);
            file.command(*txn, None)
        } else {
            let intent_keys: Vec<Bytes> = unused(writes, keys).map(|write| write.key.clone()).collect();
            leader.in_flight_intents.add(*txn, at, intent_keys, validation.reads);
            let logged = |write: &Write| LoggedWrite { key: write.key.clone(), value: write.value.clone() };
            Command::Commit { txn: *txn, writes: unused(writes, keys).map(logged).collect(), replaced: None }
        };
        leader.last_used = self.now();
        leader.backfills.add(*txn, at);
        Ok(RoundResult::Proposed(at, leader.propose(log, at, command, Some(*txn))))
    }

    /// Like [`ReplicaSet::validate_then`], but first waits for conflicting backfills. Backfills wait only for each
    /// other, so there is no deadlock.
    pub(super) async fn validate_awaiting_backfills<T>(
        &self,
        term: Option<Term>,
        validation: &ValidationRequest<'_>,
        mut then: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut awaited = Timestamp::ZERO;
        loop {
            let (key, other) = match self.validate_then(term, validation, &mut then) {
                Err(Failure::Refused(Refusal::Conflict { key, with: Some(other) })) => (key, other),
                result => return result,
            };
            let Some(at) = self.lock_leader()?.backfills.proposed_at(other).filter(|at| *at > awaited) else {
                return Err(Failure::Refused(Refusal::Conflict { key, with: Some(other) }));
            };
            if Box::pin(self.wait(Wait::ProposalsDone(at), self.now() + OUTCOME_TIMEOUT)).await? == WaitResult::TimedOut
            {
                return Err(Failure::Refused(Refusal::Conflict { key, with: Some(other) }));
            }
            awaited = at;
        }
    }
}
