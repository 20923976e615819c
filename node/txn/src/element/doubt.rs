//! Records and reports outcomes, and resolves transactions in doubt. This module recovers the transactions that a
//! gateway's crash, a leader change or a lost message has left without an outcome.
//!
//! A participant that has waited too long for an outcome asks all the others:
//!
//! | Response | Outcome |
//! |---|---|
//! | One has committed | Commit |
//! | All have prepared | Commit at the highest prepare timestamp |
//! | One has not prepared | Abort. That set first replicates a refusal, so that it rejects a late prepare |
//! | One has forgotten the outcome | Abort, unless the outcome has arrived here meanwhile |
//!
//! The last case is safe because a commit is forgotten only after all participants have applied it.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;

use super::leader::OutcomeTimestamps;
use super::read::{check_timestamp, leader};
use super::state::PreparedTxn;
use super::{FatalError, ReplicaSet};
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{Failure, Operation, Outcome, Refusal, Reply, Request, Sender, SetId, TxnId, TxnStatus};
use crate::store::record::OutcomeKind;

/// How long another participant may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

impl ReplicaSet {
    /// See [`Operation::Resolve`].
    pub(super) async fn resolve(&self, txn: TxnId, outcome: Outcome) -> Result<Reply, Failure> {
        let lower_bound = match outcome {
            Outcome::Committed(at) => at,
            Outcome::Aborted => Timestamp::ZERO,
        };
        check_timestamp(lower_bound)?;
        if let Some(ApplyResult::Ended(known)) = self.recorded_result(txn)? {
            if known != outcome {
                if let Ok(Some((_, OutcomeKind::Orphan))) = self.store.outcome_with_kind(txn) {
                    return Err(Failure::Refused(Refusal::Aborted));
                }
                self.violations.fetch_add(1, Ordering::AcqRel);
                tracing::error!(set = self.set, ?txn, ?known, told = ?outcome, "a transaction was told two outcomes");
            }
            return Ok(Reply::Resolved(known));
        }
        if self.state.lock().is_orphan(txn) && !self.options.faults.ignore_orphans {
            // A participant of this transaction was lost. The sender keeps retrying until the surviving participants
            // have resolved the transaction. As long as it retries, they do not forget the transaction.
            return Err(Failure::Unknown);
        }
        crate::failpoint::hit("element.before_outcome");
        let proposal = {
            let mut state = self.lock_leader_state()?;
            state.prepared.entry(txn).and_modify(|prepared| prepared.is_outcome_proposed = true);
            let leader = leader(&mut state);
            // The log entry that records the outcome gets a timestamp above the commit timestamp (rule 3, uncertainty
            // interval), and so do all later entries (rule 2, commit ordering).
            let lower_bound = if self.options.faults.skip_outcome_clock { Timestamp::ZERO } else { lower_bound };
            let at = leader.assign_timestamp(&self.clock, lower_bound);
            let proposal = leader.propose(self.log()?, at, Command::Resolve { txn, outcome }, None);
            if let Outcome::Committed(commit) = outcome {
                self.release_locks_early(&mut state, txn, OutcomeTimestamps { commit, outcome: at });
            }
            proposal
        };
        match self.await_proposal(proposal).await? {
            ApplyResult::Ended(known) => {
                crate::failpoint::hit("element.after_outcome");
                Ok(Reply::Resolved(known))
            }
            ApplyResult::Forgotten => Err(Failure::Refused(Refusal::Forgotten)),
            ApplyResult::Done | ApplyResult::Prepared(_) | ApplyResult::Ignored | ApplyResult::Declined => {
                Err(Failure::Unknown)
            }
        }
    }

    /// See [`Operation::Inquire`].
    pub(super) async fn inquire(&self, txn: TxnId, refuse: bool) -> Result<Reply, Failure> {
        if refuse {
            self.wait_for_queued_prepare(txn).await;
        }
        // The status comes only from the applied log and is never revoked, so even a deposed leader may report it.
        let is_fenced = self.state.lock().is_gateway_dead(txn.gateway());
        let mut recorded = self.recorded_result(txn)?;
        if recorded.is_none() && refuse {
            if self.options.faults.unlogged_refusal {
                return Ok(Reply::Status(TxnStatus::Ended(Outcome::Aborted)));
            }
            // A deposed leader could never commit the refusal. A failed quorum check redirects the sender to the new
            // leader.
            let term = self.lock_leader()?.term;
            self.check_quorum(term).await?;
            let proposal = {
                let mut leader = self.lock_leader()?;
                leader.propose_now(self.log()?, &self.clock, Command::Refuse { txn })
            };
            recorded = Some(self.await_proposal(proposal).await?);
        }
        let status = match recorded {
            None if is_fenced => TxnStatus::Ended(Outcome::Aborted),
            None => TxnStatus::Absent,
            Some(ApplyResult::Ended(outcome)) => TxnStatus::Ended(outcome),
            Some(ApplyResult::Prepared(at)) => TxnStatus::Prepared(at),
            Some(ApplyResult::Forgotten) => TxnStatus::Forgotten,
            Some(ApplyResult::Done | ApplyResult::Ignored | ApplyResult::Declined) => return Err(Failure::Unknown),
        };
        Ok(Reply::Status(status))
    }

    /// Determines the outcome of a prepared transaction and applies it here. A failed attempt is retried later.
    pub(super) async fn resolve_in_doubt(self: Arc<Self>, txn: TxnId, at: Timestamp, participants: Vec<SetId>) {
        if self.state.lock().is_orphan(txn) {
            self.resolve_orphan(txn, at, &participants).await;
        } else {
            self.resolve_with_participants(txn, at, participants).await;
        }
        let retry_at = self.now() + self.options.in_doubt_timeout;
        let mut state = self.state.lock();
        let unresolved = state.prepared.contains_key(&txn);
        if let Some(leader) = &mut state.leader {
            leader.resolving.remove(&txn);
            if unresolved {
                leader.resolving.insert(txn, retry_at);
            }
        }
    }

    /// Whether the transaction's other prepares have had enough time to arrive. With a short `in_doubt_timeout`,
    /// refusals would otherwise keep overtaking the prepares for a slow participant, and nothing would commit.
    fn may_abort(&self, txn: TxnId) -> bool {
        let (state, now) = (self.state.lock(), self.now());
        let is_overdue = |prepared: &PreparedTxn| now >= prepared.since + self.options.gateway_silence_max;
        state.is_gateway_dead(txn.gateway()) || state.prepared.get(&txn).is_none_or(is_overdue)
    }

    async fn resolve_with_participants(&self, txn: TxnId, at: Timestamp, participants: Vec<SetId>) {
        let others: Vec<SetId> = participants.into_iter().filter(|set| *set != self.set).collect();
        let refuse = self.may_abort(txn);
        let responses =
            join_all(others.iter().map(|set| self.query_status(*set, Operation::Inquire { txn, refuse }))).await;
        let missing: Vec<SetId> =
            others.iter().zip(&responses).filter(|(_, response)| response.is_none()).map(|(set, _)| *set).collect();
        let mut decision = decide(at, &responses);
        // A set forgets an outcome only after all participants have it. If the transaction committed, this set has
        // therefore recorded the commit by now, and that record overrides the decision to abort.
        let forgotten = responses.iter().any(|response| matches!(response, Some(TxnStatus::Forgotten)));
        if forgotten
            && !responses.iter().any(|response| matches!(response, Some(TxnStatus::Ended(_))))
            && let Ok(Some(ApplyResult::Ended(known))) = self.recorded_result(txn)
        {
            decision = Some(known);
        }
        {
            let mut state = self.state.lock();
            if let Some(leader) = &mut state.leader {
                leader.unreachable.remove(&txn);
                if decision.is_none() && refuse {
                    leader.unreachable.insert(txn, missing);
                }
            }
        }
        if let Some(outcome) = decision
            && let Ok(Reply::Resolved(outcome)) = self.resolve(txn, outcome).await
        {
            tracing::debug!(set = self.set, ?txn, ?outcome, "resolved a transaction in doubt");
            let prepared = others.iter().zip(&responses).filter(|(_, a)| matches!(a, Some(TxnStatus::Prepared(_))));
            join_all(prepared.map(|(set, _)| self.send_outcome(*set, txn, outcome))).await;
        }
    }

    pub(super) async fn query_status(&self, set: SetId, operation: Operation) -> Option<TxnStatus> {
        let call = self.router.get()?.call(set, self.request(operation));
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.ok()?.ok()?;
        self.clock.merge(response.clock);
        match response.result {
            Ok(Reply::Status(status)) => Some(status),
            _ => None,
        }
    }

    async fn send_outcome(&self, set: SetId, txn: TxnId, outcome: Outcome) {
        if let Some(router) = self.router.get() {
            // If this fails, that participant resolves the transaction itself.
            let delivery = router.call(set, self.request(Operation::Resolve { txn, outcome }));
            let _ = tokio::time::timeout(RESPONSE_TIMEOUT, delivery).await;
        }
    }

    fn request(&self, operation: Operation) -> Request {
        Request::new(Sender::Set(self.set), self.clock.last(), operation)
    }

    /// Starts the resolution of a prepared transaction.
    pub(super) fn start_resolution(self: &Arc<Self>, txn: TxnId) {
        let mut state = self.state.lock();
        let Some(prepared) = state.prepared.get(&txn) else { return };
        let (at, participants) = (prepared.at, prepared.participants.clone());
        if let Some(leader) = &mut state.leader {
            leader.resolving.insert(txn, Duration::MAX);
            let resolution = AssertUnwindSafe(self.clone().resolve_in_doubt(txn, at, participants)).catch_unwind();
            let on_fatal = self.options.on_fatal.clone();
            tokio::spawn(async move {
                if resolution.await.is_err() {
                    on_fatal(&FatalError::Panicked("the resolution of a transaction in doubt"));
                }
            });
        }
    }
}

/// The outcome that follows from the other participants' responses, if they suffice. `own` is this set's prepare
/// timestamp.
pub(super) fn decide(own: Timestamp, responses: &[Option<TxnStatus>]) -> Option<Outcome> {
    let mut highest = own;
    let mut all_prepared = true;
    let mut aborted = false;
    for response in responses {
        match response {
            Some(TxnStatus::Ended(outcome @ Outcome::Committed(_))) => return Some(*outcome),
            Some(TxnStatus::Ended(Outcome::Aborted)) => aborted = true,
            Some(TxnStatus::Prepared(at)) => highest = highest.max(*at),
            // The gateway has finished the transaction, so a commit would already be applied here. The prepare here is
            // therefore a late duplicate from an aborted transaction.
            Some(TxnStatus::Forgotten) => aborted = true,
            // The prepare may still arrive.
            Some(TxnStatus::Absent) | None => all_prepared = false,
        }
    }
    if aborted { Some(Outcome::Aborted) } else { all_prepared.then_some(Outcome::Committed(highest)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decision_follows_the_in_doubt_table() {
        let prepared = |at| Some(TxnStatus::Prepared(Timestamp(at)));
        let aborted = Some(TxnStatus::Ended(Outcome::Aborted));
        let committed = Some(TxnStatus::Ended(Outcome::Committed(Timestamp(9))));
        let own = Timestamp(5);
        assert_eq!(decide(own, &[]), Some(Outcome::Committed(own)));
        assert_eq!(decide(own, &[prepared(3), prepared(7)]), Some(Outcome::Committed(Timestamp(7))));
        assert_eq!(decide(own, &[prepared(3), aborted]), Some(Outcome::Aborted));
        assert_eq!(decide(own, &[None, committed]), Some(Outcome::Committed(Timestamp(9))));
        assert_eq!(decide(own, &[None, aborted]), Some(Outcome::Aborted));
        assert_eq!(decide(own, &[prepared(3), None]), None);
        assert_eq!(decide(own, &[prepared(3), Some(TxnStatus::Forgotten)]), Some(Outcome::Aborted));
    }
}
