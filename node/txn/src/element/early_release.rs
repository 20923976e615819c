//! Early lock release (rule 28). A commit releases the locks on its writes as soon as its outcome is proposed, so that
//! the next holder's client can work while the entry is replicated.
//!
//! The commit's intents (its prepared writes) stay. If the next holder has waited since before the prepare, it reads
//! the intent's value, at a snapshot at or above the outcome's timestamp. The leader promises that later proposals get
//! timestamps above that snapshot. The next holder is validated only once the outcome is no longer in flight. If the
//! proposal was lost, the outcome is logged again above that snapshot, and the validation fails.
//!
//! The loss of a participant can even turn the commit into an abort, which leaves no version for validation to find.
//! Such an abort therefore invalidates all older snapshots ([`State::last_orphan_abort`]).

use std::time::Duration;

use bytes::Bytes;

use super::ReplicaSet;
use super::leader::OutcomeTimestamps;
use super::read::{LOG_TIMEOUT, SafeSnapshot, leader};
use super::state::{State, Wait, WaitResult};
use super::validate::ValidationRequest;
use crate::clock::Timestamp;
use crate::protocol::{Failure, LockMode, LockRequest, LockedRow, NO_INDEX, TxnId};

impl State {
    /// The timestamps of a transaction that has released its locks early, while its outcome is in flight.
    pub(super) fn early_release(&self, txn: TxnId) -> Option<OutcomeTimestamps> {
        let leader = self.leader.as_ref()?;
        leader.released_early.get(&txn).copied().filter(|timestamps| leader.in_flight.contains_key(&timestamps.outcome))
    }

    /// The outcome timestamp that a validation must wait for: the latest among conflicting early-released commits.
    fn blocking_outcome(&self, validation: &ValidationRequest<'_>) -> Option<Timestamp> {
        let txn =
            validation.txn.filter(|_| self.leader.as_ref().is_some_and(|leader| !leader.released_early.is_empty()))?;
        let read = validation.reads.iter().flat_map(|span| self.intents.writers_in(span));
        let read =
            read.filter_map(|key_intent| self.early_release(key_intent.txn)).map(|timestamps| timestamps.outcome).max();
        if read > Some(validation.snapshot) {
            // The transaction has read a value that is being overwritten, so it is refused without waiting.
            return None;
        }
        let written = validation.writes.iter().filter_map(|write| {
            self.intents.writer_of(&write.key, txn).or_else(|| self.intents.reader_of(&write.key, Some(txn)))
        });
        written
            .filter_map(|key_intent| self.early_release(key_intent.txn))
            .map(|timestamps| timestamps.outcome)
            .max()
            .max(read)
    }
}

impl ReplicaSet {
    /// Releases the locks on the keys that `txn` has written. Must be called under the same mutex as the proposal of
    /// the commit's outcome. Keys that were locked but not written stay locked, because nothing would advance their
    /// next holder's snapshot past this commit.
    pub(super) fn release_locks_early(&self, state: &mut State, txn: TxnId, timestamps: OutcomeTimestamps) {
        if state.prepared.get(&txn).is_some_and(|prepared| prepared.may_release_early)
            && state.early_release(txn).is_none()
            && let Some(leader) = &mut state.leader
        {
            leader.released_early.insert(txn, timestamps);
            leader.locks.release_keys(self.now(), txn, state.intents.written_by(txn));
        }
    }

    /// Reads a row from the intent of an early-released commit, for a request that has locked that one key. `None` if
    /// anything else blocks the request.
    ///
    /// The request must have begun to wait (at `since`) before that commit was prepared. A later request may be the
    /// next transaction of the client that committed. If it read the intent, it would fail when a leader change loses
    /// the proposed outcome, and a client must not fail without contention.
    pub(super) fn read_early_released(
        &self,
        txn: TxnId,
        request: &LockRequest,
        since: Duration,
    ) -> Result<Option<(SafeSnapshot, LockedRow)>, Failure> {
        let ([key], true) = (&request.keys[..], request.mode.is_exclusive() || request.mode == LockMode::Shared) else {
            return Ok(None);
        };
        let (safe, by, timestamps) = {
            let mut state = self.lock_leader_state()?;
            let writer =
                state.intents.writer_of(key, txn).map(|key_intent| key_intent.txn).filter(|by| !state.is_orphan(*by));
            let writer = writer.filter(|by| state.prepared.get(by).is_some_and(|prepared| since < prepared.since));
            let Some((by, timestamps)) = writer.and_then(|by| Some((by, state.early_release(by)?))) else {
                return Ok(None);
            };
            let snapshot = timestamps.outcome.max(request.at.unwrap_or_default());
            // `adopt_snapshot` must have promised, within the horizon, that later proposals get timestamps above the
            // snapshot. If the outcome is logged again, even by another leader, it then lies above the snapshot.
            if !self.have_no_pending_writes(&state, &[])
                || self.adopt_snapshot(&mut state, snapshot)? != Err(Wait::ProposalsDone(snapshot))
            {
                return Ok(None);
            }
            (SafeSnapshot { snapshot, index: NO_INDEX, term: leader(&mut state).term }, by, timestamps)
        };
        if self.options.faults.stale_early_release {
            return self.store.newest(key).map(|row| Some((safe, row))).map_err(|error| self.fatal(error));
        }
        // The record is gone if the outcome was applied meanwhile.
        let record = self.store.prepared(by).map_err(|error| self.fatal(error))?;
        let write = record.and_then(|record| record.writes.into_iter().find(|write| write.key == key));
        // Return only existing rows. An absent row may stay out of the read set, so validation would not notice if this
        // commit became an abort.
        Ok(write.filter(|write| write.value.is_some()).map(|write| {
            let value = write.value.map(|value| Bytes::copy_from_slice(&value));
            (
                safe,
                LockedRow { value, changed_at: timestamps.outcome, committed_at: timestamps.commit, writer: Some(by) },
            )
        }))
    }

    /// Waits for early-released commits whose intents would fail the validation. This waits only for the log, so it
    /// cannot deadlock.
    pub(super) async fn wait_for_early_releases(&self, validation: &ValidationRequest<'_>) -> Result<(), Failure> {
        let mut since = None;
        loop {
            let Some(outcome) = self.state.lock().blocking_outcome(validation) else { return Ok(()) };
            let until = *since.get_or_insert_with(|| self.now()) + LOG_TIMEOUT;
            if self.now() >= until
                || self.wait_as_txn(validation.txn, Wait::ProposalsDone(outcome), until).await? == WaitResult::TimedOut
            {
                return Ok(());
            }
        }
    }

    /// Called before a transaction in doubt is refused. If its prepare request is waiting only for earlier proposals,
    /// this function treats the prepare as already proposed, and waits for it to finish.
    pub(super) async fn wait_for_queued_prepare(&self, txn: TxnId) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        {
            let mut state = self.state.lock();
            let is_queued = state
                .waiters
                .iter()
                .any(|waiter| waiter.by == Some(txn) && matches!(waiter.wait, Wait::ProposalsDone(_)));
            let Some(duplicates) =
                state.leader.as_mut().filter(|_| is_queued).and_then(|leader| leader.executing.get_mut(&txn))
            else {
                return;
            };
            duplicates.push(sender);
        }
        // The caller reads the result from the log.
        drop(receiver.await);
    }
}
