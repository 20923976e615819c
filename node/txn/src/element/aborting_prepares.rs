//! Lets two kinds of transactions wait for a conflicting prepare instead of failing validation: one that has locked a
//! [system key](crate::protocol::is_system_key), and a large one (with staged writes) that is preparing. A large
//! transaction would otherwise lose all its work to any short transaction that has just read one of its rows.
//!
//! A transaction of either kind makes competing transactions fail, but perhaps in only one set. The competitors still
//! prepare in their other sets, and cause conflicts there until their abort arrives. To avoid losing against
//! transactions that never commit, a transaction of either kind waits for their outcomes and is validated again.
//! Correctness does not depend on this wait. The waiting transaction is refused after [`OUTCOME_TIMEOUT`], or earlier
//! if its other participant sets start to resolve it as an in-doubt transaction.

use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_TIMEOUT;
use super::state::{State, Wait, WaitResult};
use super::validate::ValidationRequest;
use crate::protocol::{Failure, Refusal, Term, TxnId};

impl ReplicaSet {
    /// [`ReplicaSet::validate_then`], but first waits for the conflicting prepares that `outranks` lets the transaction
    /// wait for.
    pub(super) async fn validate_awaiting_prepares<T>(
        &self,
        term: Option<Term>,
        validation: &ValidationRequest<'_>,
        mut then: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut since, mut last_awaited) = (None, None);
        loop {
            let refusal = match self.validate_awaiting_backfills(term, validation, &mut then).await {
                Err(Failure::Refused(refusal)) => refusal,
                result => return result,
            };
            let (Refusal::Conflict { with: Some(other), .. }, Some(txn)) = (refusal.clone(), validation.txn) else {
                return Err(Failure::Refused(refusal));
            };
            if last_awaited == Some(other) || !self.outranks(txn, other)? {
                return Err(Failure::Refused(refusal));
            }
            let until = *since.get_or_insert_with(|| self.now()) + OUTCOME_TIMEOUT;
            // Boxed, so that the future of an ordinary commit stays small.
            if self.now() >= until || Box::pin(self.await_outcome(txn, other, until)).await? == WaitResult::TimedOut {
                return Err(Failure::Refused(refusal));
            }
            last_awaited = Some(other);
        }
    }

    /// Whether `txn` may wait for `other`. Holders of a system key rank highest, then large transactions, then all
    /// others. `txn` must rank strictly higher than `other`, or the two could wait for each other.
    fn outranks(&self, txn: TxnId, other: TxnId) -> Result<bool, Failure> {
        let state = self.lock_leader_state()?;
        let leader = state.leader.as_ref().expect("checked by lock_leader_state");
        Ok(match (leader.locks.holds_system_key(txn), leader.locks.holds_system_key(other)) {
            (false, false) => leader.validating_staged.contains(&txn) && !state.staged.contains_key(&other),
            (holds, other_holds) => holds && !other_holds,
        })
    }

    /// Waits until `other` is neither in flight nor prepared.
    pub(super) async fn await_outcome(&self, txn: TxnId, other: TxnId, until: Duration) -> Result<WaitResult, Failure> {
        let proposed = self.lock_leader()?.in_flight_intents.timestamp_of(other);
        if let Some(at) = proposed
            && self.wait(Wait::ProposalsDone(at), until).await? == WaitResult::TimedOut
        {
            return Ok(WaitResult::TimedOut);
        }
        self.wait_as_txn(Some(txn), Wait::Ended(other), until).await
    }
}
