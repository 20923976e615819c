//! Staged writes of large transactions at the leader.
//!
//! A staged key is exclusive to its transaction from the moment its batch is validated: other writers are refused as if it
//! were locked, readers are not, since the transaction will be stamped when it prepares. So a prepare needs to look
//! only at what others have read meanwhile, and the key's lock can go: else the end of the transaction would hold everybody up while it drops them all.

use std::sync::Arc;

use super::ReplicaSet;
use super::commit::{Ends, answer, bytes_of, check_distinct};
use super::read::leader;
use super::validate::{Claim, Purpose};
use crate::clock::Timestamp;
use crate::command::{Applied, Command};
use crate::protocol::{Failure, Refusal, Reply, STAGED_BATCH_BYTES_MAX, Term, TxnId, WRITE_BYTES_MAX, Write};
use crate::store::record::LoggedWrite;

impl ReplicaSet {
    pub(super) async fn stage(
        &self,
        term: Term,
        txn: TxnId,
        sent: Timestamp,
        batch: u32,
        writes: Arc<Vec<Write>>,
    ) -> Result<Reply, Failure> {
        self.once(term, txn, Ends::WhenRefused, self.validate_and_stage(term, txn, sent, batch, writes)).await
    }

    async fn validate_and_stage(
        &self,
        term: Term,
        txn: TxnId,
        sent: Timestamp,
        batch: u32,
        mut writes: Arc<Vec<Write>>,
    ) -> Result<Reply, Failure> {
        let bytes = bytes_of(&writes);
        let limit = if writes.len() == 1 { WRITE_BYTES_MAX } else { STAGED_BATCH_BYTES_MAX };
        if bytes > limit || writes.is_empty() {
            let refusal = format!("a staged batch of {bytes} bytes; it has at least one write and at most {limit}");
            return Err(Failure::Refused(Refusal::Limit(refusal)));
        }
        if !writes.is_sorted_by(|a, b| a.key < b.key) {
            Arc::make_mut(&mut writes).sort_unstable_by(|a, b| a.key.cmp(&b.key));
            check_distinct(&writes)?;
        }
        let staged = self.leading_state()?.staged.get(&txn).map_or(0, |staged| staged.batches);
        if batch < staged {
            return Ok(Reply::Done);
        }
        let claim =
            Claim { txn: Some(txn), snapshot: Timestamp::ZERO, reads: &[], writes: &writes, purpose: Purpose::Staging };
        self.wait_for_predecessors(txn, sent, &claim).await?;
        let proposal = self.validate_past_backfills(Some(term), &claim, |state| {
            if let Some(refusal) = state.is_late(txn) {
                return Err(Failure::Refused(refusal));
            }
            if state.staged.get(&txn).map_or(0, |staged| staged.batches) != batch {
                return Err(Failure::Refused(Refusal::Aborted));
            }
            let log = self.log()?;
            let leader = leader(state);
            let at = leader.assign(&self.clock, Timestamp::ZERO);
            let logged = writes.iter().map(|write| LoggedWrite { key: write.key.clone(), value: write.value.clone() });
            let command = Command::Stage { txn, batch, writes: logged.collect() };
            leader.flight_staged.insert(txn, Arc::clone(&writes));
            Ok((at, leader.propose(log, at, command, Some(txn))))
        });
        match proposal.await {
            Ok((at, proposal)) => {
                let applied = self.applied_claim(term, txn, at, proposal).await?;
                if applied == Applied::Done
                    && let Some(leader) = &mut self.state.lock().leader
                {
                    leader.locks.release_staged(txn, writes.iter().map(|write| (&write.key, write.value.is_none())));
                }
                crate::failpoint::hit("element.after_stage");
                answer(applied)
            }
            Err(Failure::Refused(refusal @ Refusal::Duplicate { .. })) => {
                self.prove(term).await?;
                Err(Failure::Refused(refusal))
            }
            Err(failure) => Err(failure),
        }
    }

    /// See [`crate::protocol::Operation::Unlock`].
    pub(super) async fn unlock(&self, txn: TxnId) -> Result<Reply, Failure> {
        let refusal = {
            let mut state = self.leading_state()?;
            if state.prepared.contains_key(&txn) {
                // It is no longer the gateway's alone to end it.
                return Ok(Reply::Done);
            }
            let staged = state.staged.contains_key(&txn);
            let now = self.now();
            let leader = leader(&mut state);
            // A batch on its way is refused behind itself in the log; left there, it would stand in the way of the transaction's repetition.
            let staging = leader.flight_staged.contains_key(&txn);
            if leader.flight_claims.claims(txn) {
                return Ok(Reply::Done);
            }
            if leader.taken.contains_key(&txn) && !staging {
                // A batch or a commit that is being validated: what becomes of it is known soon.
                return Err(Failure::Unknown);
            }
            leader.seen.insert(txn);
            leader.locks.release(now, txn);
            leader.fences.remove(txn);
            (staged || staging).then(|| {
                let at = leader.assign(&self.clock, Timestamp::ZERO);
                self.log().map(|log| leader.propose(log, at, Command::Refuse { txn }, None))
            })
        };
        if let Some(refusal) = refusal.transpose()? {
            match self.applied_reply(refusal).await? {
                Applied::Ignored | Applied::Declined => return Err(Failure::Unknown),
                Applied::Done | Applied::Ended(_) | Applied::Prepared(_) | Applied::Forgotten => {}
            }
        }
        Ok(Reply::Done)
    }
}
