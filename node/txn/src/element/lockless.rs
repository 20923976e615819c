//! Prepared transactions whose locks were lost with an earlier leader (rule 33, explicit locks).
//!
//! The prepare has checked the transaction's tenure, so it may commit, while its writes in other sets are still on
//! their way. A next holder of its lock would not see them. The prepare record does not say which of its reads were
//! locked, or in which mode. Until the outcome, all of them therefore count as locked against every mode.

use super::ReplicaSet;
use super::read::Obstacle;
use super::state::State;
use crate::protocol::{Failure, Patience, Span, TxnId};

impl State {
    /// Such a transaction, other than `txn`, that may have locked a key of the span.
    pub(super) fn lockless_holder(&self, txn: TxnId, span: &Span) -> Option<TxnId> {
        let lockless = &self.leader.as_ref().filter(|leader| !leader.lockless.is_empty())?.lockless;
        self.intents.readers_in(span).find(|reader| *reader != txn && lockless.contains(reader))
    }
}

impl ReplicaSet {
    /// Waits until no such transaction may hold a key of the spans. No further ones can appear in this term.
    pub(super) async fn wait_for_lockless(
        &self,
        txn: TxnId,
        spans: &[Span],
        patience: &Patience,
    ) -> Result<(), Failure> {
        let since = self.now();
        loop {
            let obstacle = {
                let state = self.leading_state()?;
                let held =
                    |span: &Span| state.lockless_holder(txn, span).map(|txn| Obstacle { key: span.start.clone(), txn });
                spans.iter().find_map(held)
            };
            match obstacle {
                Some(obstacle) => Box::pin(self.wait_for(&obstacle, since, patience)).await?,
                None => return Ok(()),
            }
        }
    }
}
