//! Commits a transaction: with one message to a single set, or with one parallel round of prepares.
//!
//! Once the first message is sent, the outcome must be determined. If the session gives up or goes away before that, an
//! [`InDoubtGuard`] passes the transaction to the coordinator's background task.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::{BoxFuture, try_join};
use futures::stream::FuturesUnordered;
use tokio::time::Instant;

use super::Transaction;
use crate::clock::Timestamp;
use crate::coordinator::background::{InDoubt, query_outcome};
use crate::coordinator::error::TxnError;
use crate::coordinator::ids::TxnIdGuard;
use crate::coordinator::link::{Notification, SetLink};
use crate::coordinator::shared::{CoordinatorState, DeliveryResult};
use crate::coordinator::totals::{ONE_PHASE_COMMITS, TWO_PHASE_COMMITS};
use crate::coordinator::{InjectedFaults, RetryCause};
use crate::failpoint;
use crate::protocol::{COMMIT_BYTES_MAX, Operation, Outcome, SetId, Write};

/// If any set has more than `UNSTAGED_MAX` bytes of buffered writes, the commit first stages the writes of every set
/// that has more than `STAGE_ABOVE_BYTES` bytes.
const UNSTAGED_MAX: usize = COMMIT_BYTES_MAX / 2;
const STAGE_ABOVE_BYTES: usize = 128 << 10;

/// Passes a transaction to the background task for resolution, unless it is disarmed before it is dropped.
struct InDoubtGuard<'a> {
    shared: &'a CoordinatorState,
    txn: &'a Arc<TxnIdGuard>,
    participants: Option<Vec<SetId>>,
}

impl InDoubtGuard<'_> {
    fn disarm(mut self) {
        self.participants = None;
    }
}

impl Drop for InDoubtGuard<'_> {
    fn drop(&mut self) {
        if let Some(participants) = self.participants.take() {
            // If the coordinator has stopped, the participants resolve the transaction among themselves.
            let _ = self.shared.in_doubt.send(InDoubt { txn: Arc::clone(self.txn), participants });
        }
    }
}

/// One participant's response to the prepare.
#[derive(Debug)]
enum Vote {
    Pending,
    Prepared(Timestamp),
    Unknown,
    /// Refused or never delivered, so no copy of the request will ever prepare.
    No,
}

fn faults_of(shared: &CoordinatorState) -> &InjectedFaults {
    &shared.config.faults
}

impl Transaction {
    /// Commits, and returns the commit timestamp if the transaction has written anything. [`TxnError::Unknown`] means
    /// that no reachable set knows the outcome. Any other error means that it has not committed and never will.
    pub async fn commit(mut self) -> Result<Option<Timestamp>, TxnError> {
        let mut result = self.try_commit().await;
        if result.is_err() && self.abort_deliveries.is_some() && self.has_written() {
            result = Box::pin(self.commit_again(result)).await;
        }
        if matches!(result, Err(TxnError::Retry { cause: RetryCause::LeaderChanged, .. })) && self.has_explicit_locks()
        {
            // A leader reports a lost lock session like any other abort.
            result = Err(TxnError::retry(RetryCause::LockLost));
        }
        if faults_of(&self.shared).retry_without_reading
            && matches!(result, Err(TxnError::Retry { .. }))
            && self.snapshot.is_some()
            && self.has_written()
        {
            return self.retry_without_reading().await;
        }
        if result.is_err() && self.parts.iter().any(|part| part.staged > 0) {
            // Wait for the rollback. Inserts do not wait for staged writes, so the client's next transaction could
            // conflict with them.
            Box::pin(self.roll_back_and_wait()).await;
        }
        result
    }

    pub(super) async fn try_commit(&mut self) -> Result<Option<Timestamp>, TxnError> {
        self.check_usable()?;
        if !self.has_written() {
            if self.has_explicit_locks() {
                // Validate again, because the locked rows may have moved to another set since the last validation.
                self.validated = false;
                Box::pin(try_join(self.confirm_explicit_locks(), self.validate())).await?;
            } else {
                self.validate().await?;
            }
            self.release_all_locks().await;
            return Ok(None);
        }
        // No savepoint is needed any more, so all writes can be staged (sent to the leaders ahead of the commit). In
        // the commit message itself, large writes would block other commits while they are validated and installed.
        (self.marks, self.read_mark) = (Vec::new(), None);
        self.make_savepoints_irreversible();
        if self.parts.iter().any(|part| part.staged > 0 || part.writes.stageable_bytes() > UNSTAGED_MAX) {
            Box::pin(self.stage(STAGE_ABOVE_BYTES)).await?;
            Box::pin(self.await_staging()).await?;
        }
        if self.parts.iter().any(|part| !part.read_set.predicate_reads().is_empty()) {
            Box::pin(self.finalize_predicate_reads()).await?;
        }
        let id = Arc::clone(self.id_guard());
        // Unlock the sets where a lock was requested but nothing was read or written.
        self.unlock(|part| !part.is_participant());
        // From here on, the leaders release locks and staged writes when they apply the outcome. The gateway sends an
        // unlock request only if the commit has definitely failed.
        self.committing = true;
        let (result, counter) = match self.parts.iter().filter(|part| part.is_participant()).count() {
            1 if self.parts.iter().all(|part| part.staged == 0) => {
                (Box::pin(self.commit_one_phase(&id)).await, &ONE_PHASE_COMMITS)
            }
            _ => {
                quorate_budget::Charge::current().add_two_phase_commit();
                (Box::pin(self.commit_two_phase(&id)).await, &TWO_PHASE_COMMITS)
            }
        };
        self.committing = matches!(&result, Ok(_) | Err(TxnError::Unknown { .. } | TxnError::Fatal(_)));
        if faults_of(&self.shared).unknown_as_failed && matches!(result, Err(TxnError::Unknown { .. })) {
            return Err(TxnError::conflict());
        }
        let commit_ts = result?;
        counter.increment();
        self.shared.last_acknowledged.fetch_max(commit_ts.0, std::sync::atomic::Ordering::Relaxed);
        Ok(Some(commit_ts))
    }

    fn retry_without_reading(self) -> BoxFuture<'static, Result<Option<Timestamp>, TxnError>> {
        Box::pin(async move {
            let mut again = Transaction::new(Arc::clone(&self.shared), self.options.clone());
            for part in &self.parts {
                for Write { key, value, insert } in part.writes.to_vec() {
                    again.put(part.link.set, key, value, insert).await?;
                }
            }
            drop(self);
            again.commit().await
        })
    }

    async fn commit_one_phase(&mut self, id: &Arc<TxnIdGuard>) -> Result<Timestamp, TxnError> {
        let shared = Arc::clone(&self.shared);
        let txn = id.txn();
        let snapshot = self.snapshot.unwrap_or(Timestamp::ZERO);
        let part = self.parts.iter_mut().find(|part| part.is_participant()).expect("something was written");
        let (reads, writes) = (part.read_set.finalize(), part.writes.to_vec());
        let required_locks = part.read_set.required_locks();
        let in_doubt_guard = InDoubtGuard { shared: &shared, txn: id, participants: Some(vec![part.link.set]) };
        let commit = |term| {
            required_locks.attach(Operation::Commit {
                term,
                txn,
                snapshot,
                reads: reads.clone(),
                writes: writes.clone(),
            })
        };
        let outcome = match shared.deliver_once(&part.link, shared.clock.now(), commit).await? {
            DeliveryResult::Accepted(commit_ts) => Outcome::Committed(commit_ts),
            DeliveryResult::Refused(refusal) => {
                in_doubt_guard.disarm();
                return Err(TxnError::refused(refusal, Some(txn)));
            }
            DeliveryResult::NotExecuted => {
                in_doubt_guard.disarm();
                return Err(TxnError::Unavailable { set: part.link.set });
            }
            DeliveryResult::Unknown => {
                let until = Instant::now() + shared.config.replica_set_timeout;
                let links = [Arc::clone(&part.link)];
                match Box::pin(query_outcome(&shared, txn, &links, vec![None], Some(until))).await? {
                    Some(outcome) => outcome,
                    None => return Err(TxnError::Unknown { txn }),
                }
            }
            DeliveryResult::Staged => return Err(TxnError::Fatal("a commit was answered 'done'".into())),
        };
        in_doubt_guard.disarm();
        match outcome {
            Outcome::Committed(commit_ts) => Ok(commit_ts),
            Outcome::Aborted => Err(TxnError::retry(RetryCause::LeaderChanged)),
        }
    }

    async fn commit_two_phase(&mut self, id: &Arc<TxnIdGuard>) -> Result<Timestamp, TxnError> {
        let shared = Arc::clone(&self.shared);
        let txn = id.txn();
        let snapshot = self.snapshot.unwrap_or(Timestamp::ZERO);
        let links: Vec<Arc<SetLink>> =
            self.parts.iter().filter(|part| part.is_participant()).map(|part| Arc::clone(&part.link)).collect();
        let participants: Vec<SetId> = links.iter().map(|link| link.set).collect();
        let in_doubt_guard = InDoubtGuard { shared: &shared, txn: id, participants: Some(participants.clone()) };

        failpoint::hit("gateway.before_prepare");
        let mut votes: Vec<Vote> = links.iter().map(|_| Vote::Pending).collect();
        let mut failed: Option<TxnError> = None;
        let mut sets_with_duplicates: Vec<SetId> = Vec::new();
        {
            // All prepares carry the same clock reading, or two transactions could each wait for the other (rule 13,
            // bounded waiting).
            let clock = shared.clock.now();
            let prepare = |position: usize, part: &mut super::TxnPart| {
                let (reads, writes): (_, Vec<Write>) = (part.read_set.finalize(), part.writes.to_vec());
                let (link, staged, required_locks) =
                    (Arc::clone(&part.link), part.staged, part.read_set.required_locks());
                let (shared, participants) = (&shared, &participants);
                async move {
                    let prepare = |term| {
                        required_locks.attach(Operation::Prepare {
                            term,
                            txn,
                            snapshot,
                            reads: reads.clone(),
                            writes: writes.clone(),
                            staged,
                            participants: participants.clone(),
                        })
                    };
                    (position, shared.deliver_once(&link, clock, prepare).await)
                }
            };
            let involved = self.parts.iter_mut().filter(|part| part.is_participant()).enumerate();
            let mut responses: FuturesUnordered<_> = involved.map(|(position, part)| prepare(position, part)).collect();
            while let Some((position, response)) = responses.next().await {
                let (vote, error) = match response? {
                    DeliveryResult::Accepted(ts) => (Vote::Prepared(ts), None),
                    DeliveryResult::Unknown => (Vote::Unknown, None),
                    DeliveryResult::NotExecuted => (Vote::No, Some(TxnError::Unavailable { set: links[position].set })),
                    DeliveryResult::Refused(refusal) => (Vote::No, Some(TxnError::refused(refusal, Some(txn)))),
                    DeliveryResult::Staged => return Err(TxnError::Fatal("a prepare was answered 'done'".into())),
                };
                votes[position] = vote;
                failpoint::hit("gateway.after_first_prepare");
                // Prefer any other error to a duplicate key error, which may be reported only if all reads were valid.
                let is_duplicate = |e: &TxnError| matches!(e, TxnError::Duplicate { .. });
                sets_with_duplicates.extend(error.as_ref().is_some_and(is_duplicate).then_some(links[position].set));
                failed = match (failed.take(), error) {
                    (Some(first), Some(next)) if is_duplicate(&first) => Some(next),
                    (first, next) => first.or(next),
                };
                if failed.as_ref().is_some_and(|e| !is_duplicate(e)) && !faults_of(&shared).early_ack {
                    break;
                }
            }
        }
        failpoint::hit("gateway.after_prepares");
        if faults_of(&shared).early_ack && votes.iter().any(|vote| matches!(vote, Vote::Prepared(_))) {
            failed = None;
            votes.iter_mut().filter(|vote| !matches!(vote, Vote::Prepared(_))).for_each(|vote| *vote = Vote::No);
        }
        if let Some(TxnError::Duplicate { .. }) = &failed
            && votes.iter().any(|vote| matches!(vote, Vote::Unknown))
        {
            failed = Some(TxnError::retry(RetryCause::LeaderChanged));
        }
        let outcome = match &failed {
            Some(_) => Outcome::Aborted,
            None => {
                let highest = votes
                    .iter()
                    .filter_map(|v| if let Vote::Prepared(prepare_ts) = v { Some(*prepare_ts) } else { None })
                    .max();
                let prepared = votes.iter().map(|v| match v {
                    Vote::Prepared(prepare_ts) => Some(*prepare_ts),
                    Vote::No => highest,
                    Vote::Pending | Vote::Unknown => None,
                });
                let until = Instant::now() + shared.config.replica_set_timeout;
                match query_outcome(&shared, txn, &links, prepared.collect(), Some(until)).await? {
                    Some(outcome) => outcome,
                    None => return Err(TxnError::Unknown { txn }),
                }
            }
        };
        in_doubt_guard.disarm();
        failpoint::hit("gateway.before_outcomes");
        let watermark_guard = if faults_of(&shared).early_watermark { id.detached() } else { Arc::clone(id) };
        for (part, vote) in self.parts.iter_mut().filter(|part| part.is_participant()).zip(&votes) {
            if let (Vote::Prepared(prepare_ts), Some(TxnError::Duplicate { .. })) = (vote, &failed) {
                // The client observes a duplicate key error like any result. Its next snapshot must therefore be high
                // enough to see this transaction's intents, and wait until they are gone.
                shared.last_acknowledged.fetch_max(prepare_ts.0, std::sync::atomic::Ordering::Relaxed);
            }
            if !matches!(vote, Vote::No) {
                match self.abort_deliveries.as_mut().filter(|_| outcome == Outcome::Aborted) {
                    Some(sent) => sent.push(part.link.notify_watched(Notification::Outcome(outcome), &watermark_guard)),
                    None => part.link.notify(Notification::Outcome(outcome), &watermark_guard),
                }
                part.lock_registration = None;
            }
        }
        // Only the last duplicate is reported. The sets that found earlier duplicates have not prepared, so nothing
        // protects their reads. Those reads may have been validated before the reported key existed, so validate them
        // again (rule 11, validation before results).
        if let (Some(TxnError::Duplicate { .. }), [others @ .., _]) = (&failed, &sets_with_duplicates[..]) {
            // The outcome is known, so a session that goes away during the validation must release its locks.
            self.committing = false;
            Box::pin(self.validate_in(others)).await?;
        }
        match (outcome, failed) {
            (Outcome::Committed(commit_ts), _) => Ok(commit_ts),
            (Outcome::Aborted, Some(error)) => Err(error),
            (Outcome::Aborted, None) => Err(TxnError::retry(RetryCause::LeaderChanged)),
        }
    }
}
