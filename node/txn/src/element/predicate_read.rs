//! Validates predicate reads at the leader (rule 25), one page at a time. Also sets *fences*: key ranges in which the
//! leader briefly refuses other transactions' commits. A fence lets a transaction with predicate reads commit even if
//! others write the range constantly.
//!
//! Commits and prepares do not handle predicates. The gateway first advances the transaction's snapshot past the
//! changes that do not match the predicate, and then has the ranges validated as plain spans. A fence makes a change
//! between these steps unlikely. Correctness does not depend on fences.

use std::time::Duration;

use super::ReplicaSet;
use super::read::{KeyConflict, check_timestamp, leader};
use super::read_index::QuorumCheck;
use super::state::WaitResult;
use super::validate::conflict;
use crate::clock::Timestamp;
use crate::protocol::{Failure, Refusal, Reply, Span, TxnId, ValidatePredicate, WaitPolicy};
use crate::store::predicates::{CHANGED_MAX, ChangedKeys};

/// How long a fence lasts at most. This must cover the three rounds of messages that its transaction needs to commit.
const FENCE_MAX: Duration = Duration::from_millis(500);

impl ReplicaSet {
    /// See [`crate::protocol::Operation::ValidatePredicate`].
    pub(super) async fn validate_predicate(
        &self,
        request: &ValidatePredicate,
        quorum_check: QuorumCheck,
    ) -> Result<Reply, Failure> {
        check_timestamp(request.snapshot)?;
        let (safe, since) = (self.safe_snapshot(request.advance_to).await?, self.now());
        let span = request.predicate_read.span();
        while let Some(intent) = self.intent_in(&span, safe.snapshot, request.wait_policy.txn) {
            self.wait_for_conflict(&intent, since, &request.wait_policy).await?;
        }
        let remembered = self.lock_leader_state()?.recent_commits.keys_since(&span, request.snapshot);
        let changed = match remembered {
            Some(mut keys) => {
                keys.sort_unstable();
                keys.dedup();
                let resume = keys.get(CHANGED_MAX).cloned();
                keys.truncate(CHANGED_MAX);
                ChangedKeys { keys, resume }
            }
            None => {
                self.store.changed_keys(&request.predicate_read, request.snapshot).map_err(|error| self.fatal(error))?
            }
        };
        self.check_changed_rows(request, &changed)?;
        // Check after the read, because compaction may have dropped versions during it.
        if request.snapshot < self.state.lock().gc_threshold && !self.options.faults.ignore_gc_threshold {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        self.check_quorum_if_required(quorum_check, safe.term).await?;
        let index = self.state.lock().index_for_snapshot(request.advance_to.unwrap_or(request.snapshot));
        Ok(Reply::PredicateValid { index, has_changes: !changed.keys.is_empty(), resume: changed.resume })
    }

    /// Another transaction that is prepared at or below the snapshot, and may write in the span.
    fn intent_in(&self, span: &Span, snapshot: Timestamp, own: Option<TxnId>) -> Option<KeyConflict> {
        if self.options.faults.skip_predicate_intents {
            return None;
        }
        let state = self.state.lock();
        let intent =
            state.intents.writers_in(span).find(|key_intent| key_intent.at <= snapshot && Some(key_intent.txn) != own);
        let staged = || state.staged_intents(span, snapshot, own).pop().map(|txn| (span.start.clone(), txn));
        intent
            .map(|key_intent| (key_intent.key, key_intent.txn))
            .or_else(staged)
            .map(|(key, txn)| KeyConflict { key, txn })
    }

    /// Fails if a changed row matches the predicate, or has matched it. If the predicate's pushdown plan cannot run,
    /// every row counts as matching.
    fn check_changed_rows(&self, request: &ValidatePredicate, changed: &ChangedKeys) -> Result<(), Failure> {
        if changed.keys.is_empty() {
            return Ok(());
        }
        let mut runner = self.options.pushdown.begin(&request.predicate_read.predicate).ok();
        let mut matches_predicate = |value: &[u8]| runner.as_mut().is_none_or(|runner| runner.matches(value));
        let since = if self.options.faults.skip_predicate_history { Timestamp(u64::MAX) } else { request.snapshot };
        for key in &changed.keys {
            if let Some(writer) = self
                .store
                .writer_if_any_version_matches(key, since, &mut matches_predicate)
                .map_err(|error| self.fatal(error))?
            {
                return Err(Failure::Refused(conflict(key.clone(), writer)));
            }
        }
        Ok(())
    }

    /// See [`crate::protocol::Operation::Fence`].
    pub(super) async fn fence(&self, wait_policy: &WaitPolicy, spans: Vec<Span>) -> Result<Reply, Failure> {
        let (txn, until) = (super::locking::owner(wait_policy)?, self.now() + FENCE_MAX);
        {
            let mut state = self.lock_leader_state()?;
            super::locking::check_may_lock(&mut state, txn, self.now())?;
            leader(&mut state).fences.insert(txn, spans.clone(), wait_policy.age, until);
        }
        loop {
            let writer = {
                let mut state = self.lock_leader_state()?;
                let intent = spans.iter().find_map(|span| state.intents.writer_in(span, Some(txn)));
                let in_flight = &leader(&mut state).in_flight_intents;
                intent.or_else(|| spans.iter().find_map(|span| in_flight.writer_in(span, Some(txn))))
            };
            match writer {
                Some(writer)
                    if self.now() < until && self.await_outcome(txn, writer.txn, until).await? == WaitResult::Ready => {
                }
                _ => return self.snapshot(None, QuorumCheck::Skip).await,
            }
        }
    }
}
