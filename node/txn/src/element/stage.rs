//! The leader's handling of *staged writes*, which a large transaction sends in batches ahead of its commit.
//!
//! A staged key is exclusive to its transaction once its batch is validated. Other writers are refused as if it were
//! locked. Readers are not refused, because the staging transaction gets its timestamp only when it prepares. The
//! prepare therefore has to check only whether other transactions have read the staged keys meanwhile.
//!
//! Staging a key releases its lock. Otherwise the leader would have to release the locks of all staged keys at once
//! when the transaction ends, and would stall.

use std::sync::Arc;

use super::ReplicaSet;
use super::commit::{EndsTxn, bytes_of, check_distinct, reply_for};
use super::read::leader;
use super::validate::{ValidationPurpose, ValidationRequest};
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{Failure, Refusal, Reply, STAGED_BATCH_BYTES_MAX, Term, TxnId, WRITE_BYTES_MAX, Write};
use crate::store::record::LoggedWrite;

impl ReplicaSet {
    pub(super) async fn stage(
        &self,
        term: Term,
        txn: TxnId,
        sent_at: Timestamp,
        batch: u32,
        writes: Arc<Vec<Write>>,
    ) -> Result<Reply, Failure> {
        self.execute_once(term, txn, EndsTxn::WhenRefused, self.validate_and_stage(term, txn, sent_at, batch, writes))
            .await
    }

    async fn validate_and_stage(
        &self,
        term: Term,
        txn: TxnId,
        sent_at: Timestamp,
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
        let staged = self.lock_leader_state()?.staged.get(&txn).map_or(0, |staged| staged.batches);
        if batch < staged {
            return Ok(Reply::Done);
        }
        let validation = ValidationRequest {
            txn: Some(txn),
            snapshot: Timestamp::ZERO,
            reads: &[],
            writes: &writes,
            purpose: ValidationPurpose::Staging,
        };
        self.wait_for_predecessors(txn, sent_at, &validation).await?;
        let proposal = self.validate_awaiting_backfills(Some(term), &validation, |state| {
            if let Some(refusal) = state.refusal_if_stale(txn) {
                return Err(Failure::Refused(refusal));
            }
            if state.staged.get(&txn).map_or(0, |staged| staged.batches) != batch {
                return Err(Failure::Refused(Refusal::Aborted));
            }
            let log = self.log()?;
            let leader = leader(state);
            let at = leader.assign_timestamp(&self.clock, Timestamp::ZERO);
            let logged = writes.iter().map(|write| LoggedWrite { key: write.key.clone(), value: write.value.clone() });
            let command = Command::Stage { txn, batch, writes: logged.collect() };
            leader.in_flight_batches.insert(txn, Arc::clone(&writes));
            Ok((at, leader.propose(log, at, command, Some(txn))))
        });
        match proposal.await {
            Ok((at, proposal)) => {
                let applied = self.await_txn_proposal(term, txn, at, proposal).await?;
                if applied == ApplyResult::Done
                    && let Some(leader) = &mut self.state.lock().leader
                {
                    leader.locks.release_staged(txn, writes.iter().map(|write| (&write.key, write.value.is_none())));
                }
                crate::failpoint::hit("element.after_stage");
                reply_for(applied)
            }
            Err(Failure::Refused(refusal @ Refusal::Duplicate { .. })) => {
                self.check_quorum(term).await?;
                Err(Failure::Refused(refusal))
            }
            Err(failure) => Err(failure),
        }
    }

    /// See [`crate::protocol::Operation::Unlock`].
    pub(super) async fn unlock(&self, txn: TxnId) -> Result<Reply, Failure> {
        let refusal = {
            let mut state = self.lock_leader_state()?;
            if state.is_committing(txn) {
                // The gateway alone can no longer abort it.
                return Ok(Reply::Done);
            }
            let staged = state.staged.contains_key(&txn);
            let now = self.now();
            let leader = leader(&mut state);
            // If a batch is in flight, log a `Command::Refuse` after it. Otherwise its staged keys would block the
            // transaction's retry.
            let staging = leader.in_flight_batches.contains_key(&txn);
            if leader.executing.contains_key(&txn) && !staging {
                // A batch or a commit is being validated. The sender retries when its result is known.
                return Err(Failure::Unknown);
            }
            leader.seen.insert(txn);
            leader.locks.release(now, txn);
            leader.fences.remove(txn);
            (staged || staging).then(|| {
                let at = leader.assign_timestamp(&self.clock, Timestamp::ZERO);
                self.log().map(|log| leader.propose(log, at, Command::Refuse { txn }, None))
            })
        };
        if let Some(refusal) = refusal.transpose()? {
            match self.await_proposal(refusal).await? {
                ApplyResult::Ignored | ApplyResult::Declined => return Err(Failure::Unknown),
                ApplyResult::Done | ApplyResult::Ended(_) | ApplyResult::Prepared(_) | ApplyResult::Forgotten => {}
            }
        }
        Ok(Reply::Done)
    }
}
