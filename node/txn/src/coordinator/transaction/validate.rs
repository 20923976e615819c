//! Validates a transaction's reads at the leaders: before a result is returned, when the snapshot advances, and to
//! prepare predicate reads for the commit (rule 25, predicate reads).

use futures::future::{try_join, try_join_all};

use super::{Transaction, TxnPart};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::link::SetLink;
use crate::coordinator::shared::{CoordinatorState, unexpected};
use crate::protocol::{
    LeaderCheck, LogIndex, NO_INDEX, Operation, PredicateRead, Reply, SetId, Span, TxnId, ValidatePredicate, WaitPolicy,
};

const SPANS_PER_REQUEST: usize = 4096;

/// The most validation passes over the predicate reads before fences are set. A *fence* briefly refuses other commits
/// that write into the range of a predicate read. Each pass covers only the changes made during the previous pass.
const PASSES_MAX: usize = 4;

/// The changes that a validation has found in the ranges of predicate reads.
#[derive(Clone, Copy, Debug, Default)]
struct PredicateChanges {
    /// Some rows in the range have changed, but they do not match the predicate.
    has_changes: bool,
    /// The changes did not fit into one response.
    is_multi_page: bool,
}

/// The parameters that all requests of one validation share.
#[derive(Clone, Copy)]
pub(super) struct Validation<'a> {
    pub(super) shared: &'a CoordinatorState,
    pub(super) txn: Option<TxnId>,
    pub(super) snapshot: Timestamp,
    /// The timestamp to advance the snapshot to. If `None`, the leaders confirm their leadership instead.
    pub(super) advance_to: Option<Timestamp>,
    pub(super) leader_check: LeaderCheck,
}

impl Validation<'_> {
    fn request(self, spans: Vec<Span>) -> Operation {
        let Validation { txn, snapshot, advance_to, leader_check, .. } = self;
        let leader_check = leader_check.only_if(advance_to.is_none());
        Operation::Validate { txn, snapshot, spans, advance_to, leader_check }
    }

    /// Returns the response's log index, if it has one.
    pub(super) async fn validate_spans(self, link: &SetLink, spans: &[Span]) -> Result<Option<LogIndex>, TxnError> {
        let (Validation { shared, txn, .. }, mut covering) = (self, None);
        for spans in spans.chunks(SPANS_PER_REQUEST).map(<[Span]>::to_vec) {
            match shared.request_with_retry(link, txn, self.request(spans)).await? {
                Reply::Valid { index } => covering = Some(index).filter(|index| *index != NO_INDEX),
                other => return Err(unexpected("Valid", &other)),
            }
        }
        Ok(covering)
    }

    async fn validate_predicate(
        self,
        link: &SetLink,
        predicate_read: &PredicateRead,
        wait_policy: WaitPolicy,
    ) -> Result<(LogIndex, PredicateChanges), TxnError> {
        let Validation { shared, txn, snapshot, advance_to, .. } = self;
        let mut request = ValidatePredicate {
            wait_policy,
            snapshot,
            predicate_read: predicate_read.clone(),
            advance_to,
            quorum_check: advance_to.is_none(),
        };
        let mut changes = PredicateChanges::default();
        loop {
            match shared.request_with_retry(link, txn, Operation::ValidatePredicate(Box::new(request.clone()))).await? {
                Reply::PredicateValid { index, has_changes, resume } => {
                    changes.has_changes |= has_changes;
                    let Some(resume) = resume else { return Ok((index, changes)) };
                    (request.predicate_read.start, changes.is_multi_page) = (resume, true);
                }
                other => return Err(unexpected("PredicateValid", &other)),
            }
        }
    }

    fn spans_of(self, part: &mut TxnPart) -> Vec<Span> {
        let mut spans = part.read_set.plain_spans();
        if self.advance_to.is_none() {
            spans.extend(part.staged_reads.plain_spans());
        }
        spans
    }

    /// Validates the parts (the transaction's state in each set) that have few spans and no predicate reads. Sends one
    /// message per instance.
    async fn validate_small_parts(self, mut parts: Vec<&mut TxnPart>) -> Result<(), TxnError> {
        let Validation { shared, txn, advance_to, .. } = self;
        let spans: Vec<Vec<Span>> = parts.iter_mut().map(|part| self.spans_of(part)).collect();
        let calls: Vec<_> = parts.iter().zip(spans).map(|(part, spans)| (&*part.link, self.request(spans))).collect();
        let replies = shared.request_all(txn, &calls, true).await?;
        for (part, reply) in parts.into_iter().zip(replies) {
            let Reply::Valid { index } = reply else { return Err(unexpected("Valid", &reply)) };
            if advance_to.is_some() {
                part.index = Some(index).filter(|index| *index != NO_INDEX);
            }
        }
        Ok(())
    }

    async fn validate_part(
        self,
        part: &mut TxnPart,
        wait_policy: WaitPolicy,
    ) -> Result<Vec<PredicateChanges>, TxnError> {
        let spans = self.spans_of(part);
        let predicate_reads = part
            .read_set
            .predicate_reads()
            .iter()
            .map(|predicate_read| self.validate_predicate(&part.link, predicate_read, wait_policy));
        let (index, predicate_reads) =
            try_join(self.validate_spans(&part.link, &spans), try_join_all(predicate_reads)).await?;
        // The returned log index covers the snapshot only if the snapshot was advanced. Otherwise, log entries below
        // the snapshot may still be in flight (rule 5, foreign snapshots).
        if self.advance_to.is_some() {
            part.index = index.max(predicate_reads.iter().map(|(index, _)| *index).max());
        }
        Ok(predicate_reads.into_iter().map(|(_, changes)| changes).collect())
    }
}

impl Transaction {
    /// Validates, with a quorum check in every set, that all reads so far were current at one instant. This must
    /// precede any response that depends on them, such as an error or a read-only result. Does nothing if one leader's
    /// quorum check already covers all reads.
    pub async fn validate(&mut self) -> Result<(), TxnError> {
        let (true, false, Some(snapshot)) = (self.has_unconfirmed_reads, self.validated, self.snapshot) else {
            return Ok(());
        };
        if self.shared.config.faults.skip_validation {
            return Ok(());
        }
        Box::pin(self.validate_parts(snapshot, None)).await?;
        self.validated = true;
        Ok(())
    }

    /// Validates the reads in only these sets, with a quorum check.
    pub(super) async fn validate_in(&mut self, sets: &[SetId]) -> Result<(), TxnError> {
        let Some(snapshot) = self.snapshot.filter(|_| !self.shared.config.faults.skip_validation) else {
            return Ok(());
        };
        let wait_policy = self.wait_policy(self.shared.config.lock_timeout);
        let validation = Validation {
            shared: &self.shared,
            txn: self.txn(),
            snapshot,
            advance_to: None,
            leader_check: self.leader_check,
        };
        let parts = self.parts.iter_mut().filter(|part| sets.contains(&part.link.set));
        try_join_all(parts.map(|part| validation.validate_part(part, wait_policy))).await.map(drop)
    }

    /// Advances the snapshot, if all earlier reads are unchanged.
    pub(super) async fn advance_snapshot(&mut self, to: Timestamp) -> Result<(), TxnError> {
        self.advance_snapshot_with_changes(to).await.map(drop)
    }

    async fn advance_snapshot_with_changes(&mut self, to: Timestamp) -> Result<PredicateChanges, TxnError> {
        let (from, mut changes) = (self.snapshot_below(to)?, PredicateChanges::default());
        for part in &mut self.parts {
            part.index = None;
        }
        if !self.shared.config.faults.advance_unvalidated {
            changes = self.validate_parts(from, Some(to)).await?;
        }
        self.set_snapshot(to);
        self.has_unconfirmed_reads = true;
        self.validated = false;
        Ok(changes)
    }

    /// Validates the reads in all sets in parallel. With `advance_to`, also stores the new snapshot's log indexes.
    async fn validate_parts(
        &mut self,
        snapshot: Timestamp,
        advance_to: Option<Timestamp>,
    ) -> Result<PredicateChanges, TxnError> {
        if self.staging.is_some() {
            Box::pin(self.await_staging()).await?;
        }
        self.round_trips += u64::from(self.parts.iter().any(|part| !part.read_set.is_empty()));
        let wait_policy = self.wait_policy(self.shared.config.lock_timeout);
        let validation =
            Validation { shared: &self.shared, txn: self.txn(), snapshot, advance_to, leader_check: self.leader_check };
        let batches = self.options.batches && self.parts.len() >= self.shared.config.batch_sets_min;
        let (mut small, mut others) = (Vec::new(), Vec::new());
        for part in &mut self.parts {
            if batches && !part.read_set.is_empty() && part.read_set.is_small() && part.staged == 0 {
                small.push(part);
            } else {
                others.push(validation.validate_part(part, wait_policy));
            }
        }
        let ((), changes) = try_join(validation.validate_small_parts(small), try_join_all(others)).await?;
        let any = |test: fn(&PredicateChanges) -> bool| changes.iter().flatten().any(test);
        Ok(PredicateChanges {
            has_changes: any(|changes| changes.has_changes),
            is_multi_page: any(|changes| changes.is_multi_page),
        })
    }

    /// Advances the snapshot past the changes in the ranges of predicate reads, if no changed row matches the
    /// predicate. Must be the last step before the commit, which validates these ranges as plain spans.
    pub(super) async fn finalize_predicate_reads(&mut self) -> Result<(), TxnError> {
        // A large transaction always sets fences, because its retry would be expensive.
        let mut wants_fences = self.parts.iter().any(|part| part.staged > 0);
        for _ in 0..PASSES_MAX {
            let changes = self.advance_snapshot_with_changes(self.above_snapshot(self.shared.clock.now())).await?;
            wants_fences |= changes.has_changes;
            if !changes.is_multi_page {
                break;
            }
        }
        if !wants_fences {
            return Ok(());
        }
        let with_predicates = |part_id: &usize| !self.parts[*part_id].read_set.predicate_reads().is_empty();
        let with_predicates: Vec<usize> = (0..self.parts.len()).filter(with_predicates).collect();
        let (txn, wait_policy) = (self.id(), self.wait_policy(self.shared.config.lock_timeout));
        with_predicates.iter().for_each(|part_id| self.register_locks(*part_id));
        let fences = with_predicates.iter().map(|part_id| async {
            let TxnPart { link, read_set, .. } = &self.parts[*part_id];
            let fence = Operation::Fence {
                wait_policy,
                spans: read_set.predicate_reads().iter().map(PredicateRead::span).collect(),
            };
            match self.shared.request_with_retry(link, Some(txn), fence).await? {
                Reply::Snapshot { snapshot, .. } => Ok(snapshot),
                other => Err(unexpected("Snapshot", &other)),
            }
        });
        let fenced_at = try_join_all(fences).await?.into_iter().max().unwrap_or_default();
        self.advance_snapshot(self.above_snapshot(fenced_at)).await
    }

    /// The later of `timestamp` and the first timestamp above the snapshot.
    pub(super) fn above_snapshot(&self, timestamp: Timestamp) -> Timestamp {
        self.snapshot.map_or(timestamp, |snapshot| timestamp.max(snapshot.next()))
    }
}
