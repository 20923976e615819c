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
use super::ingest::BuiltFile;
use super::read::leader;
use super::state::{State, Wait, WaitResult};
use super::validate::{StoredVersions, ValidationPurpose, ValidationRequest};
use crate::apply::BACKLOG_MAX;
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command};
use crate::protocol::{FILE_BYTES_MAX, Failure, Refusal, Reply, Term, TxnId, WRITE_BYTES_MAX, Write};
use crate::store::record::LoggedWrite;

/// While the backlog has this many transactions, each batch waits for it to shrink. A full backlog would instead stop
/// all commits of the set until one transaction is installed.
const BACKLOG_LAGS_FROM: usize = BACKLOG_MAX / 2;

/// How often the keys of a file are looked up in the store. The commit of another large transaction in between makes
/// the leader forget its recent commits, and so needs another lookup.
const FILE_CHECKS_MAX: usize = 4;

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
        let limit = if writes.len() == 1 { WRITE_BYTES_MAX } else { FILE_BYTES_MAX };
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
        // An earlier batch that is still in flight could have staged one of the keys.
        let mut file = if batch == staged { self.build_file(txn, &writes, None)? } else { None };
        if file.is_none() {
            self.wait_for_backlog().await?;
        }
        let validation = ValidationRequest {
            txn: Some(txn),
            snapshot: Timestamp::ZERO,
            reads: &[],
            writes: &writes,
            purpose: ValidationPurpose::Staging,
            stored: StoredVersions::Unknown,
        };
        self.wait_for_predecessors(txn, sent_at, &validation).await?;
        let propose = |state: &mut State, file: Option<&BuiltFile>| {
            if let Some(refusal) = state.refusal_if_stale(txn) {
                return Err(Failure::Refused(refusal));
            }
            if state.staged.get(&txn).map_or(0, |staged| staged.batches) != batch {
                return Err(Failure::Refused(Refusal::Aborted));
            }
            let command = match file {
                Some(built) if !built.is_still_unused(state) => return Ok(None),
                Some(built) => built.command(txn, Some(batch)),
                None => {
                    let logged = |write: &Write| LoggedWrite { key: write.key.clone(), value: write.value.clone() };
                    Command::Stage { txn, batch, writes: writes.iter().map(logged).collect() }
                }
            };
            let log = self.log()?;
            let leader = leader(state);
            let at = leader.assign_timestamp(&self.clock, Timestamp::ZERO);
            leader.in_flight_batches.insert(txn, Arc::clone(&writes));
            Ok(Some((at, leader.propose(log, at, command, Some(txn)))))
        };
        let mut checks = 1;
        let proposal = loop {
            let stored = if file.is_some() { StoredVersions::Absent } else { StoredVersions::Unknown };
            let validation = ValidationRequest { stored, ..validation };
            let proposed =
                self.validate_awaiting_backfills(Some(term), &validation, |state| propose(state, file.as_ref()));
            if let Some(proposal) = proposed.await.transpose() {
                break proposal;
            }
            checks += 1;
            file = if checks <= FILE_CHECKS_MAX { self.build_file(txn, &writes, file)? } else { None };
        };
        match proposal {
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

    /// Slows a large transaction down while the installation of earlier ones lags.
    async fn wait_for_backlog(&self) -> Result<(), Failure> {
        let until = self.now() + self.options.backlog_wait_max;
        loop {
            let next = self.applied() + 1;
            if self.store.backlog().is_none_or(|backlog| backlog.len() < BACKLOG_LAGS_FROM)
                || self.now() >= until
                || self.wait(Wait::Applied(next), until).await? == WaitResult::TimedOut
            {
                return Ok(());
            }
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
