//! Protects prepared transactions whose locks were lost with an earlier leader (rule 33, explicit locks).
//!
//! Such a transaction still had its locks when it was prepared (the prepare checks the lock session), so it may commit.
//! Its writes to other sets may still be in transit, and a transaction that took one of the lost locks would not see
//! them. The prepare record does not say which reads were locked, or in which mode. So until the outcome is known,
//! every key that the prepared transaction has read blocks lock requests of every mode.

use super::ReplicaSet;
use super::read::KeyConflict;
use super::state::State;
use crate::protocol::{Failure, Span, TxnId, WaitPolicy};

impl State {
    /// A prepared transaction other than `txn` that may have lost a lock on a key of the span.
    pub(super) fn lost_lock_holder(&self, txn: TxnId, span: &Span) -> Option<TxnId> {
        let lost_locks = &self.leader.as_ref().filter(|leader| !leader.lost_locks.is_empty())?.lost_locks;
        self.intents.readers_in(span).find(|reader| *reader != txn && lost_locks.contains(reader))
    }
}

impl ReplicaSet {
    /// Waits until no prepared transaction with lost locks may hold a key of the spans. No further transactions of that
    /// kind can appear in this term.
    pub(super) async fn wait_for_lost_locks(
        &self,
        txn: TxnId,
        spans: &[Span],
        wait_policy: &WaitPolicy,
    ) -> Result<(), Failure> {
        self.wait_for_conflicts(wait_policy, || {
            let state = self.lock_leader_state()?;
            let held =
                |span: &Span| state.lost_lock_holder(txn, span).map(|txn| KeyConflict { key: span.start.clone(), txn });
            Ok(spans.iter().find_map(held))
        })
        .await
    }
}
