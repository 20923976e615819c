//! Having the sets say whether what was read still holds: before an answer is given out, to move the snapshot, and to bring searches up to a commit (rule 25).

use futures::future::{try_join, try_join_all};

use super::{Part, Transaction};
use crate::clock::Timestamp;
use crate::coordinator::error::TxnError;
use crate::coordinator::link::SetLink;
use crate::coordinator::shared::{Shared, unexpected};
use crate::protocol::{LogIndex, Operation, Patience, Recheck, Reply, Search, SetId, Span, TxnId, UNSETTLED};

/// So many spans go with one message.
const SPANS_AT_ONCE: usize = 4096;

/// How often searches are gone through before others are kept out of them. Each pass has only what came during the one before.
const PASSES_MAX: usize = 4;

/// What a validation has met in searches.
#[derive(Clone, Copy, Debug, Default)]
struct Met {
    /// Rows that have changed, and do not matter.
    changes: bool,
    /// More than one answer holds.
    much: bool,
}

/// What all messages of one validation ask.
#[derive(Clone, Copy)]
pub(super) struct Validation<'a> {
    pub(super) shared: &'a Shared,
    pub(super) txn: Option<TxnId>,
    pub(super) snapshot: Timestamp,
    /// Without it, leadership is proved.
    pub(super) raise_to: Option<Timestamp>,
}

impl Validation<'_> {
    /// Gives the index that the set answers with.
    pub(super) async fn of_spans(self, link: &SetLink, spans: &[Span]) -> Result<Option<LogIndex>, TxnError> {
        let (Validation { shared, txn, snapshot, raise_to }, mut covering) = (self, None);
        for spans in spans.chunks(SPANS_AT_ONCE).map(<[Span]>::to_vec) {
            let validate = Operation::Validate { txn, snapshot, spans, raise_to, proof: raise_to.is_none() };
            match shared.ask(link, txn, validate).await? {
                Reply::Valid { index } => covering = Some(index).filter(|index| *index != UNSETTLED),
                other => return Err(unexpected("Valid", &other)),
            }
        }
        Ok(covering)
    }

    async fn of_search(self, link: &SetLink, search: &Search, patience: Patience) -> Result<(LogIndex, Met), TxnError> {
        let Validation { shared, txn, snapshot, raise_to } = self;
        let mut asked = Recheck { patience, snapshot, search: search.clone(), raise_to, proof: raise_to.is_none() };
        let mut met = Met::default();
        loop {
            match shared.ask(link, txn, Operation::Recheck(Box::new(asked.clone()))).await? {
                Reply::Rechecked { index, has_changes, resume } => {
                    met.changes |= has_changes;
                    let Some(resume) = resume else { return Ok((index, met)) };
                    (asked.search.start, met.much) = (resume, true);
                }
                other => return Err(unexpected("Rechecked", &other)),
            }
        }
    }

    fn spans_of(self, part: &mut Part) -> Vec<Span> {
        let mut spans = part.spans.plain();
        if self.raise_to.is_none() {
            spans.extend(part.staged_reads.plain());
        }
        spans
    }

    /// Validates parts that have few spans and no searches, with one message per instance.
    async fn of_small_parts(self, mut parts: Vec<&mut Part>) -> Result<(), TxnError> {
        let Validation { shared, txn, snapshot, raise_to } = self;
        let spans: Vec<Vec<Span>> = parts.iter_mut().map(|part| self.spans_of(part)).collect();
        let validate = |spans| Operation::Validate { txn, snapshot, spans, raise_to, proof: raise_to.is_none() };
        let calls: Vec<_> = parts.iter().zip(spans).map(|(part, spans)| (&*part.link, validate(spans))).collect();
        let replies = shared.ask_all(txn, &calls, true).await?;
        for (part, reply) in parts.into_iter().zip(replies) {
            let Reply::Valid { index } = reply else { return Err(unexpected("Valid", &reply)) };
            if raise_to.is_some() {
                part.index = Some(index).filter(|index| *index != UNSETTLED);
            }
        }
        Ok(())
    }

    async fn of_part(self, part: &mut Part, patience: Patience) -> Result<Vec<Met>, TxnError> {
        let spans = self.spans_of(part);
        let searches = part.spans.searches().iter().map(|search| self.of_search(&part.link, search, patience));
        let (index, searches) = try_join(self.of_spans(&part.link, &spans), try_join_all(searches)).await?;
        // Other answers name what is applied, while entries below the snapshot may be in flight (rule 5).
        if self.raise_to.is_some() {
            part.index = index.max(searches.iter().map(|(index, _)| *index).max());
        }
        Ok(searches.into_iter().map(|(_, met)| met).collect())
    }
}

impl Transaction {
    /// Validates, with proof of leadership in every set, that everything read so far was current at one instant, so that an answer
    /// which depends on it (an error, the result of a transaction that wrote nothing) may be given. Does nothing if a single
    /// leader has proved it already.
    pub async fn validate(&mut self) -> Result<(), TxnError> {
        let (true, false, Some(snapshot)) = (self.unproven, self.validated, self.snapshot) else { return Ok(()) };
        if self.shared.config.breaks.validation {
            return Ok(());
        }
        Box::pin(self.validate_parts(snapshot, None)).await?;
        self.validated = true;
        Ok(())
    }

    /// Validates, with proof, what was read in these sets alone.
    pub(super) async fn validate_in(&mut self, sets: &[SetId]) -> Result<(), TxnError> {
        let Some(snapshot) = self.snapshot.filter(|_| !self.shared.config.breaks.validation) else { return Ok(()) };
        let patience = self.patience(self.shared.config.lock_timeout);
        let validation = Validation { shared: &self.shared, txn: self.txn(), snapshot, raise_to: None };
        let parts = self.parts.iter_mut().filter(|part| sets.contains(&part.link.set));
        try_join_all(parts.map(|part| validation.of_part(part, patience))).await.map(drop)
    }

    /// Moves the snapshot up if everything read so far is unchanged.
    pub(super) async fn raise(&mut self, to: Timestamp) -> Result<(), TxnError> {
        self.raise_past(to).await.map(drop)
    }

    async fn raise_past(&mut self, to: Timestamp) -> Result<Met, TxnError> {
        let (from, mut met) = (self.moved_from(to)?, Met::default());
        for part in &mut self.parts {
            part.index = None;
        }
        if !self.shared.config.breaks.raise {
            met = self.validate_parts(from, Some(to)).await?;
        }
        self.set_snapshot(to);
        self.unproven = true;
        self.validated = false;
        Ok(met)
    }

    /// Has all sets read from validate, at the same time, and keeps the indexes of a snapshot that moves.
    async fn validate_parts(&mut self, snapshot: Timestamp, raise_to: Option<Timestamp>) -> Result<Met, TxnError> {
        if self.staging.is_some() {
            Box::pin(self.await_staging()).await?;
        }
        self.round_trips += u64::from(self.parts.iter().any(|part| !part.spans.is_empty()));
        let patience = self.patience(self.shared.config.lock_timeout);
        let validation = Validation { shared: &self.shared, txn: self.txn(), snapshot, raise_to };
        let batches = self.options.batches && self.parts.len() >= self.shared.config.batch_sets_min;
        let (mut small, mut others) = (Vec::new(), Vec::new());
        for part in &mut self.parts {
            if batches && !part.spans.is_empty() && part.spans.is_small() && part.staged == 0 {
                small.push(part);
            } else {
                others.push(validation.of_part(part, patience));
            }
        }
        let ((), met) = try_join(validation.of_small_parts(small), try_join_all(others)).await?;
        let any = |test: fn(&Met) -> bool| met.iter().flatten().any(test);
        Ok(Met { changes: any(|met| met.changes), much: any(|met| met.much) })
    }

    /// To be called last before a commit, to which searches are plain spans: moves the snapshot past all that has changed in them and does not matter.
    pub(super) async fn close_searches(&mut self) -> Result<(), TxnError> {
        // A large transaction has too much to lose.
        let mut wants_fences = self.parts.iter().any(|part| part.staged > 0);
        for _ in 0..PASSES_MAX {
            let met = self.raise_past(self.above(self.shared.clock.now())).await?;
            wants_fences |= met.changes;
            if !met.much {
                break;
            }
        }
        if !wants_fences {
            return Ok(());
        }
        let searched = |at: &usize| !self.parts[*at].spans.searches().is_empty();
        let searched: Vec<usize> = (0..self.parts.len()).filter(searched).collect();
        let (txn, patience) = (self.id(), self.patience(self.shared.config.lock_timeout));
        searched.iter().for_each(|at| self.hold(*at));
        let fences = searched.iter().map(|at| async {
            let Part { link, spans, .. } = &self.parts[*at];
            let fence = Operation::Fence { patience, spans: spans.searches().iter().map(Search::span).collect() };
            match self.shared.ask(link, Some(txn), fence).await? {
                Reply::Snapshot { snapshot, .. } => Ok(snapshot),
                other => Err(unexpected("Snapshot", &other)),
            }
        });
        let quiet_from = try_join_all(fences).await?.into_iter().max().unwrap_or_default();
        self.raise(self.above(quiet_from)).await
    }

    /// The timestamp, unless the snapshot is there already.
    pub(super) fn above(&self, at: Timestamp) -> Timestamp {
        self.snapshot.map_or(at, |snapshot| at.max(snapshot.next()))
    }
}
