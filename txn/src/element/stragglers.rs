//! Validation for whoever has locked a system key, and so holds others back ([`is_system_key`]).
//!
//! Those others read that key in one of their sets only. They are refused there, but prepare in the rest, and are in the holder's way until their
//! abort has come: *stragglers*. The holder would lose against transactions that never commit, so it alone waits for outcomes before it is refused,
//! for [`OUTCOME_PATIENCE`] in all. Then it is validated anew: nothing that is promised rests on the waiting.

use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_PATIENCE;
use super::read::leader;
use super::state::{State, Wait, Woken};
use super::validate::Claim;
use crate::protocol::{Failure, Refusal, Term, TxnId, is_system_key};

impl ReplicaSet {
    /// [`ReplicaSet::validate_then`], after stragglers have ended.
    pub(super) async fn validate_past_stragglers<T>(
        &self,
        term: Option<Term>,
        claim: &Claim<'_>,
        mut then: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (mut since, mut ended) = (None, None);
        loop {
            let (refusal, holder, other) = match (self.validate_then(term, claim, &mut then), claim.txn) {
                // Over a system key it meets its like, and the two would wait for each other.
                (Err(Failure::Refused(Refusal::Conflict { key: Some(key), with: Some(other) })), Some(txn))
                    if !is_system_key(&key) && ended != Some(other) =>
                {
                    (Refusal::Conflict { key: Some(key), with: Some(other) }, txn, other)
                }
                (result, _) => return result,
            };
            if !leader(&mut *self.leading_state()?).locks.holds_system_key(holder) {
                return Err(Failure::Refused(refusal));
            }
            let until = *since.get_or_insert_with(|| self.now()) + OUTCOME_PATIENCE;
            // Boxed, since every commit would carry the room for it.
            if self.now() >= until || Box::pin(self.await_outcome(holder, other, until)).await? == Woken::Late {
                return Err(Failure::Refused(refusal));
            }
            ended = Some(other);
        }
    }

    /// Waits until `other` is neither in flight nor prepared.
    async fn await_outcome(&self, txn: TxnId, other: TxnId, until: Duration) -> Result<Woken, Failure> {
        let proposed = leader(&mut *self.leading_state()?).flight_claims.since(other);
        if let Some(at) = proposed
            && self.wait(Wait::Settled(at), until).await? == Woken::Late
        {
            return Ok(Woken::Late);
        }
        self.wait_as(Some(txn), Wait::Ended(other), until).await
    }
}
