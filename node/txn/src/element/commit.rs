//! Commit and prepare at the leader. A request is deduplicated first. It is then validated, given its timestamp and
//! proposed under one mutex. The response is sent when the command is applied.

use std::collections::BTreeSet;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::read::{check_timestamp, leader};
use super::state::State;
use super::validate::{StoredVersions, ValidationPurpose, ValidationRequest, conflict};
use super::{Leader, ReplicaSet};
use crate::clock::Timestamp;
use crate::command::{ApplyResult, Command, Maintenance};
use crate::failpoint;
use crate::protocol::{
    COMMIT_BYTES_MAX, Failure, LockMode, Operation, Outcome, Refusal, Reply, RequiredLocks, SetId, Span, Term, TxnId,
    Write,
};
use crate::store::record::{LoggedWrite, PrepareRecord};
use crate::traits::{Proposal, ProposalError};

/// This set's part of a transaction.
struct CommitRequest {
    term: Term,
    txn: TxnId,
    /// The sender's clock in the request.
    sent_at: Timestamp,
    snapshot: Timestamp,
    reads: Vec<Span>,
    writes: Vec<Write>,
    locks: RequiredLocks,
    /// `None` for a one-phase commit.
    prepare: Option<PrepareParams>,
}

struct PrepareParams {
    staged: u32,
    participants: Vec<SetId>,
}

enum Dedup {
    /// The request is new, and now marked as in progress.
    New,
    /// Another copy of the request is in progress. The channel delivers its result.
    InProgress(oneshot::Receiver<Result<Reply, Failure>>),
    /// The request must not be executed. It gets the transaction's recorded result, or `fallback` if there is none.
    Finished { fallback: Failure },
}

impl ReplicaSet {
    /// Serves an [`Operation::Commit`] or [`Operation::Prepare`].
    pub(super) async fn commit(
        &self,
        operation: Operation,
        locks: RequiredLocks,
        sent_at: Timestamp,
    ) -> Result<Reply, Failure> {
        let request = match operation {
            Operation::Commit { term, txn, snapshot, reads, writes } => {
                CommitRequest { term, txn, sent_at, snapshot, reads, writes, locks, prepare: None }
            }
            Operation::Prepare { term, txn, snapshot, reads, writes, staged, participants } => {
                let prepare = Some(PrepareParams { staged, participants });
                CommitRequest { term, txn, sent_at, snapshot, reads, writes, locks, prepare }
            }
            _ => return Err(Failure::Refused(Refusal::Limit("only a commit or prepare claims locks".to_owned()))),
        };
        let (term, txn) = (request.term, request.txn);
        self.execute_once(term, txn, EndsTxn::Always, self.validate_and_commit(request)).await
    }

    /// Executes a request at most once in its term. Duplicates get the same response (rule 8, at-most-once commit).
    pub(super) async fn execute_once(
        &self,
        term: Term,
        txn: TxnId,
        ends: EndsTxn,
        work: impl Future<Output = Result<Reply, Failure>>,
    ) -> Result<Reply, Failure> {
        match self.deduplicate(term, txn)? {
            Dedup::New => {}
            Dedup::InProgress(receiver) => return receiver.await.unwrap_or(Err(Failure::Unknown)),
            Dedup::Finished { fallback } => {
                return self.recorded_result(txn)?.map_or(Err(fallback), reply_for);
            }
        }
        let guard = ExecutionGuard { set: self, term, txn, ends, done: false };
        let result = work.await;
        guard.finish(&result);
        result
    }

    fn deduplicate(&self, term: Term, txn: TxnId) -> Result<Dedup, Failure> {
        let mut state = self.lock_leader_state()?;
        let stale = state.refusal_if_stale(txn);
        let is_prepared = state.prepared.contains_key(&txn);
        let leader = leader(&mut state);
        // Check the term first. Even if this leader has refused an earlier copy of the request, a newer leader may
        // execute it.
        if leader.term < term && !self.options.faults.skip_term_fencing {
            return Ok(Dedup::Finished { fallback: Failure::NotLeader { hint: None } });
        }
        if let Some(duplicates) = leader.executing.get_mut(&txn) {
            let (sender, receiver) = oneshot::channel();
            duplicates.push(sender);
            return Ok(Dedup::InProgress(receiver));
        }
        if let Some(refusal) = stale {
            return Ok(Dedup::Finished { fallback: Failure::Refused(refusal) });
        }
        let lost_or_refused = || leader.refused.get(&txn).map_or(Failure::Unknown, |r| Failure::Refused(r.clone()));
        let reexecutes = self.options.faults.execute_duplicates || self.options.faults.replace_first_prepare;
        if (is_prepared || leader.seen.contains(txn)) && !reexecutes {
            return Ok(Dedup::Finished { fallback: lost_or_refused() });
        }
        if leader.term != term && !self.options.faults.skip_term_fencing {
            // All proposals of earlier terms are applied or permanently lost, so a request without a record was not
            // executed.
            return Ok(Dedup::Finished { fallback: Failure::Refused(Refusal::WrongTerm) });
        }
        leader.executing.insert(txn, Vec::new());
        Ok(Dedup::New)
    }

    /// The transaction's replicated state, if it is prepared, has ended, or is below its gateway's watermark (the id
    /// below which all the gateway's transactions are finished).
    pub(super) fn recorded_result(&self, txn: TxnId) -> Result<Option<ApplyResult>, Failure> {
        {
            let state = self.state.lock();
            if state.is_forgotten(txn) {
                return Ok(Some(ApplyResult::Forgotten));
            }
            if let Some(prepared) = state.prepared.get(&txn) {
                return Ok(Some(ApplyResult::Prepared(prepared.at)));
            }
        }
        // Read the store second, because a transaction's outcome is stored before the transaction leaves `prepared`.
        let outcome = self.store.outcome(txn).map_err(|error| self.fatal(error))?;
        Ok(outcome.map(ApplyResult::Ended))
    }

    async fn validate_and_commit(&self, request: CommitRequest) -> Result<Reply, Failure> {
        let CommitRequest { term, txn, sent_at, snapshot, reads, writes, locks, prepare } = request;
        check_commit_request(snapshot, &reads, &writes)?;
        if prepare.is_some() {
            failpoint::hit("element.before_prepare");
        }
        let validation = ValidationRequest {
            txn: Some(txn),
            snapshot,
            reads: &reads,
            writes: &writes,
            purpose: ValidationPurpose::Committing,
            stored: StoredVersions::Unknown,
        };
        // Wait before reading the recorded result, because the transaction may be aborted meanwhile.
        self.wait_for_predecessors(txn, sent_at, &validation).await?;
        if !self.options.faults.replace_first_prepare
            && let Some(applied) = self.recorded_result(txn)?
        {
            // The request was executed in an earlier term, and validation would conflict with its own writes.
            return reply_for(applied);
        }
        if prepare.as_ref().is_some_and(|prepare| prepare.staged > 0)
            && let Some(leader) = self.state.lock().leader.as_mut().filter(|leader| leader.term == term)
        {
            leader.validating_staged.insert(txn);
        }
        let replaced = if prepare.is_none() { self.read_replaced_versions(&writes)? } else { None };
        let validation = ValidationRequest {
            stored: replaced.as_ref().map_or(StoredVersions::Unknown, StoredVersions::Read),
            ..validation
        };
        let propose = |state: &mut State| {
            if let Some(refusal) = state.refusal_if_stale(txn) {
                return Err(Failure::Refused(refusal));
            }
            if leader(state).freezes.is_frozen(self.now()) && !self.options.faults.ignore_freeze {
                return Ok(None);
            }
            let staged = prepare.as_ref().map_or(0, |prepare| prepare.staged);
            self.check_staged(state, txn, staged)?;
            let lower_bound = if reads.is_empty() { Timestamp::ZERO } else { snapshot };
            let log = self.log()?;
            let replaced = replaced.as_ref().and_then(|read| self.versions_to_log(state, read, &writes));
            let leader = leader(state);
            self.check_required_locks(leader, txn, &locks)?;
            leader.last_used = self.now();
            let at = leader.assign_timestamp(&self.clock, lower_bound);
            let logged = writes.iter().map(|write| LoggedWrite { key: write.key.clone(), value: write.value.clone() });
            let logged: Vec<LoggedWrite> = logged.collect();
            let keys: Vec<Bytes> = writes.iter().map(|write| Bytes::copy_from_slice(&write.key)).collect();
            let reads = if prepare.is_some() && self.options.faults.skip_read_locks { &[] } else { &reads[..] };
            let command = match &prepare {
                None => Command::Commit { txn, writes: logged, replaced },
                Some(PrepareParams { staged, participants }) => {
                    let record = PrepareRecord {
                        at,
                        participants: participants.clone(),
                        reads: reads
                            .iter()
                            .cloned()
                            .chain(locks.key_shares.iter().cloned().map(Span::key_share))
                            .collect(),
                        writes: logged,
                        staged: *staged,
                    };
                    Command::Prepare { txn, record }
                }
            };
            leader.in_flight_intents.add(txn, at, keys, reads);
            if staged > 0 {
                leader.in_flight_staged_prepares.insert(txn, at);
            }
            Ok(Some((at, leader.propose(log, at, command, Some(txn)))))
        };
        // While a set is frozen for a global read snapshot, it assigns no timestamps. After the freeze, the request is
        // validated again.
        let proposal = loop {
            match self.validate_awaiting_prepares(Some(term), &validation, propose).await {
                Ok(None) => self.wait_until_unfrozen().await?,
                Ok(Some(proposal)) => break Ok(proposal),
                Err(failure) => break Err(failure),
            }
        };
        match proposal {
            Ok((at, proposal)) => {
                let applied = self.await_txn_proposal(term, txn, at, proposal).await?;
                if prepare.is_some() {
                    failpoint::hit("element.after_prepare");
                }
                reply_for(applied)
            }
            Err(Failure::Refused(refusal @ Refusal::Duplicate { .. })) => {
                // This response depends on data, so a deposed leader must not send it.
                self.check_quorum(term).await?;
                Err(Failure::Refused(refusal))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Refuses a commit if its transaction has lost a lock that it relies on. Otherwise grants the key-share locks that
    /// the commit requests, which last until the transaction's outcome.
    fn check_required_locks(
        &self,
        leader: &mut Leader,
        txn: TxnId,
        required_locks: &RequiredLocks,
    ) -> Result<(), Failure> {
        let (term, locks) = (leader.term, &mut leader.locks);
        if required_locks.lock_session.is_some()
            && required_locks.lock_session != locks.lock_session(txn, term)
            && !self.options.faults.ignore_lock_session
        {
            return Err(Failure::Refused(Refusal::Aborted));
        }
        for key in &required_locks.key_shares {
            if let Some(holder) = locks.first_blocker(txn, key, LockMode::KeyShare) {
                return Err(Failure::Refused(conflict(key.clone(), holder)));
            }
            locks.grant_key_share(txn, key);
        }
        Ok(())
    }

    /// Checks that all the transaction's staged batches have arrived, and that no other transaction has a read intent
    /// or a shared lock on a staged key. Other writers were excluded when the keys were staged.
    fn check_staged(&self, state: &mut State, txn: TxnId, batches: u32) -> Result<(), Failure> {
        let staged = state.staged.get(&txn);
        if staged.map_or(0, |staged| staged.batches) != batches {
            return Err(Failure::Refused(Refusal::Aborted));
        }
        let Some(staged) = staged else { return Ok(()) };
        let leader = state.leader.as_ref().expect("only a leader validates");
        let mut readers = state.intents.reads_within(&staged.first, &staged.last, txn);
        readers.extend(leader.in_flight_intents.reads_within(&staged.first, &staged.last, txn));
        let staged_span = Span::range(staged.first.clone(), crate::protocol::next_key(&staged.last));
        readers.extend(leader.locks.overlapping_span_locks(&staged_span, txn));
        for (span, reader) in readers {
            let found =
                self.store.find_staged_in_span(&span, &|owner| owner == txn).map_err(|error| self.fatal(error))?;
            if let Some((key, _)) = found {
                return Err(Failure::Refused(conflict(key, reader)));
            }
        }
        Ok(())
    }

    /// Waits for a proposal to be applied.
    pub(super) async fn await_proposal(&self, proposal: Proposal) -> Result<ApplyResult, Failure> {
        match proposal.await.map(ApplyResult::decode) {
            Ok(Ok(ApplyResult::Ignored)) => Err(Failure::Refused(Refusal::WrongTerm)),
            Ok(Ok(applied)) => Ok(applied),
            Ok(Err(_)) => Err(Failure::Unknown),
            Err(ProposalError::Lost) => {
                self.propose_noop();
                Err(Failure::Unknown)
            }
            Err(ProposalError::Rejected) => Err(Failure::NotLeader { hint: None }),
        }
    }

    /// [`ReplicaSet::await_proposal`] for a transaction's proposal with the timestamp `at`. If the log rejects the
    /// proposal, the transaction's in-flight intents are removed, so that the request can be retried.
    pub(super) async fn await_txn_proposal(
        &self,
        term: Term,
        txn: TxnId,
        at: Timestamp,
        proposal: Proposal,
    ) -> Result<ApplyResult, Failure> {
        let applied = self.await_proposal(proposal).await;
        if let Err(Failure::NotLeader { .. }) = applied {
            let mut state = self.state.lock();
            if let Some(leader) = state.leader.as_mut().filter(|leader| leader.term == term) {
                leader.withdraw(txn, at);
                state.wake();
            }
        }
        applied
    }

    /// Proposes an empty command to clear a lost proposal from `in_flight`, since this element may still lead. Once a
    /// later command is applied, the lost one never will be.
    fn propose_noop(&self) {
        let Ok(log) = self.log() else { return };
        if let Ok(mut leader) = self.lock_leader() {
            drop(leader.propose_now(log, &self.clock, Command::Maintenance(Maintenance::default())));
        }
    }
}

/// Marks a request as in progress. Also cleans up if the request's future is dropped.
struct ExecutionGuard<'a> {
    set: &'a ReplicaSet,
    term: Term,
    txn: TxnId,
    ends: EndsTxn,
    done: bool,
}

/// Whether a request is the last of its transaction in a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndsTxn {
    /// A commit or prepare.
    Always,
    /// A staged batch: more may come, unless it is refused.
    WhenRefused,
}

impl ExecutionGuard<'_> {
    fn finish(mut self, result: &Result<Reply, Failure>) {
        self.done = true;
        self.end(result);
    }

    fn end(&self, result: &Result<Reply, Failure>) {
        let now = self.set.now();
        let mut state = self.set.state.lock();
        let Some(leader) = state.leader.as_mut().filter(|leader| leader.term == self.term) else { return };
        leader.validating_staged.remove(&self.txn);
        leader.fences.remove(self.txn);
        for other in leader.executing.remove(&self.txn).unwrap_or_default() {
            // The sender of the duplicate may have gone.
            let _ = other.send(result.clone());
        }
        match result {
            Ok(_) | Err(Failure::Unknown) => {
                if self.ends == EndsTxn::Always {
                    leader.seen.insert(self.txn);
                }
            }
            Err(Failure::Refused(refusal)) => {
                leader.seen.insert(self.txn);
                leader.remember_refusal(self.txn, refusal.clone());
                leader.locks.release(now, self.txn);
                let staged = state.staged.contains_key(&self.txn) && !state.prepared.contains_key(&self.txn);
                if staged && let (Some(leader), Ok(log)) = (state.leader.as_mut(), self.set.log()) {
                    self.set.propose_refusal(leader, log, self.txn);
                }
            }
            Err(_) => {}
        }
    }
}

impl Drop for ExecutionGuard<'_> {
    fn drop(&mut self) {
        if !self.done {
            self.end(&Err(Failure::Unknown));
        }
    }
}

impl ReplicaSet {
    /// Proposes that a transaction be refused, without waiting.
    pub(super) fn propose_refusal(
        &self,
        leader: &mut Leader,
        log: &std::sync::Arc<dyn crate::traits::ReplicaLog>,
        txn: TxnId,
    ) {
        drop(leader.propose_now(log, &self.clock, Command::Refuse { txn }));
    }
}

/// The response to a commit, prepare or staged batch.
pub(super) fn reply_for(applied: ApplyResult) -> Result<Reply, Failure> {
    match applied {
        ApplyResult::Done => Ok(Reply::Done),
        ApplyResult::Ended(Outcome::Committed(at)) => Ok(Reply::Committed(at)),
        ApplyResult::Ended(Outcome::Aborted) => Err(Failure::Refused(Refusal::Aborted)),
        ApplyResult::Prepared(at) => Ok(Reply::Prepared(at)),
        ApplyResult::Forgotten => Err(Failure::Refused(Refusal::Forgotten)),
        ApplyResult::Ignored | ApplyResult::Declined => Err(Failure::Refused(Refusal::WrongTerm)),
    }
}

fn check_commit_request(snapshot: Timestamp, reads: &[Span], writes: &[Write]) -> Result<(), Failure> {
    check_timestamp(snapshot)?;
    let spans = reads.iter().map(|span| span.start.len() + span.end.as_ref().map_or(0, Bytes::len));
    let bytes = spans.sum::<usize>() + bytes_of(writes);
    if bytes > COMMIT_BYTES_MAX {
        let refusal =
            Refusal::Limit(format!("{bytes} bytes of keys and values in one message, at most {COMMIT_BYTES_MAX}"));
        return Err(Failure::Refused(refusal));
    }
    check_distinct(writes)
}

pub(super) fn bytes_of(writes: &[Write]) -> usize {
    writes.iter().map(|write| write.key.len() + write.value.as_ref().map_or(0, Bytes::len)).sum()
}

pub(super) fn check_distinct(writes: &[Write]) -> Result<(), Failure> {
    let distinct = writes.is_sorted_by(|a, b| a.key < b.key) || {
        let mut keys = BTreeSet::new();
        writes.iter().all(|write| keys.insert(&write.key))
    };
    if distinct {
        Ok(())
    } else {
        Err(Failure::Refused(Refusal::Limit("a key is written twice in one message".to_owned())))
    }
}
