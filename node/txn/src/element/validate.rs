//! Validation: whether what a transaction read still holds here and what it writes is nobody else's.
//!
//! The answer rests on memory (claims of others, locks, recent commits) and, where memory does not reach, on the store. The store
//! is asked without the mutex: what it says holds up to the timestamp logged when the asking began, and recent commits tell what
//! came after.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::ReplicaSet;
use super::claims::{Claims, Owned};
use super::proof::Proof;
use super::read::{Obstacle, check_reasonable, leader};
use super::state::{State, Wait, Woken};
use crate::clock::Timestamp;
use crate::protocol::{Failure, Patience, Refusal, Reply, Span, Term, TxnId, Write, is_system_key};
use crate::store::StoreError;

/// How often facts from the store are gathered again because memory has moved on meanwhile.
const ROUNDS_MAX: usize = 16;
/// Where others stage all the time, facts are never fresh. What may have been staged since is looked up under the mutex then: for so few writes
/// at once, for more after so many rounds.
const WRITES_LOOKED_UP: usize = 64;
const WRITES_LOOKED_UP_MAX: usize = 16_384;
const ROUNDS_PATIENT: usize = 3;

/// What is to be validated.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim<'a> {
    pub(super) txn: Option<TxnId>,
    pub(super) snapshot: Timestamp,
    pub(super) reads: &'a [Span],
    pub(super) writes: &'a [Write],
    /// What it is wanted for.
    pub(super) purpose: Purpose,
}

/// What a validation is wanted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// To know whether spans are unchanged. Proposals in flight are not there yet; they may come after.
    Reading,
    /// To stage writes. They are stamped later, so it does not matter yet who has read their keys.
    Staging,
    /// To commit or prepare.
    Committing,
}

/// What the store said.
pub(super) struct Facts {
    /// The spans read are unchanged up to this.
    read_until: Timestamp,
    /// What follows holds up to this.
    logged: Timestamp,
    staged_changes: u64,
    /// Prepared transactions whose staged writes lie outside the spans read.
    staged_prepares: BTreeSet<TxnId>,
    /// An inserted key that exists.
    duplicate: Option<Bytes>,
}

/// Whether facts still reach as far as memory does.
pub(super) enum Verdict {
    Valid,
    Invalid(Refusal),
    /// Gather facts again.
    Stale,
}

impl ReplicaSet {
    /// Asks the store what memory cannot know. `Err(Ok(refusal))` when that is enough to refuse.
    pub(super) fn gather(&self, claim: &Claim<'_>) -> Result<Facts, Result<Refusal, Failure>> {
        let (floor, mut facts, staged_open) = {
            let state = self.leading_state().map_err(Err)?;
            if !claim.reads.is_empty() && claim.snapshot < state.garbage && !self.options.breaks.garbage {
                return Err(Ok(Refusal::SnapshotTooOld));
            }
            let facts = Facts {
                read_until: claim.snapshot,
                logged: state.logged,
                staged_changes: state.staged_changes,
                staged_prepares: state.staged_prepares(claim.purpose == Purpose::Committing),
                duplicate: None,
            };
            (state.recent.floor(), facts, !state.staged.is_empty())
        };
        let failed = |error| Err(self.fatal(error));
        if claim.snapshot < floor && !claim.reads.is_empty() {
            for span in claim.reads {
                if let Some((key, by)) = self.store.changed_since(span, claim.snapshot).map_err(failed)?
                    && !self.options.breaks.read_validation
                {
                    return Err(Ok(conflict(key, by)));
                }
            }
            facts.read_until = facts.logged;
        }
        let mut own = Vec::new();
        if staged_open {
            let keys: Vec<&[u8]> = claim.writes.iter().map(|write| &write.key[..]).collect();
            own = self.store.staged_among(&keys).map_err(failed)?;
            if let Some((at, by, _)) = own.iter().find(|(_, by, _)| Some(*by) != claim.txn) {
                return Err(Ok(conflict(claim.writes[*at].key.clone(), *by)));
            }
            if facts.staged_prepares.iter().any(|txn| Some(*txn) != claim.txn) {
                let others = |txn: TxnId| Some(txn) != claim.txn && facts.staged_prepares.contains(&txn);
                for span in claim.reads {
                    if let Some((key, by)) = self.store.staged_in(span, &others).map_err(failed)? {
                        return Err(Ok(conflict(key, by)));
                    }
                    // One that is being installed leaves there key by key, and memory hears of its rows only at the end.
                    if let Some((key, by)) = self.store.changed_since(span, claim.snapshot).map_err(failed)?
                        && !self.options.breaks.read_validation
                    {
                        return Err(Ok(conflict(key, by)));
                    }
                }
            }
        }
        facts.duplicate = self.first_duplicate(claim.writes, &own).map_err(failed)?;
        Ok(facts)
    }

    /// The first inserted key under which there is a row, as the transaction sees it: at the places in `own` it has staged a write.
    fn first_duplicate(&self, writes: &[Write], own: &[(usize, TxnId, bool)]) -> Result<Option<Bytes>, StoreError> {
        let inserts = || writes.iter().enumerate().filter(|(_, write)| write.insert);
        let keys: Vec<&[u8]> = inserts().map(|(_, write)| &write.key[..]).collect();
        let staged = |at| own.binary_search_by_key(&at, |(at, ..)| *at).ok().map(|found| own[found].2);
        let duplicate =
            inserts().zip(self.store.exist(&keys)?).find(|((at, _), exists)| staged(*at).unwrap_or(*exists));
        Ok(duplicate.map(|((_, write), _)| write.key.clone()))
    }

    /// Judges under the mutex, by the facts and by memory. `look_up`: and by the store, for writes that others may have staged since.
    fn judge(&self, state: &mut State, claim: &Claim<'_>, facts: &Facts, look_up: bool) -> Verdict {
        let breaks = &self.options.breaks;
        if !claim.reads.is_empty() && claim.snapshot < state.garbage && !breaks.garbage {
            return Verdict::Invalid(Refusal::SnapshotTooOld);
        }
        if !claim.reads.is_empty() && claim.txn.is_some() && claim.snapshot < state.revoked {
            return Verdict::Invalid(Refusal::Conflict { key: None, with: None });
        }
        let floor = state.recent.floor();
        let inserts = claim.writes.iter().any(|write| write.insert);
        let unseen = (!claim.reads.is_empty() || inserts)
            && !state.staged_prepares(claim.purpose == Purpose::Committing).is_subset(&facts.staged_prepares);
        if unseen || (!claim.reads.is_empty() && facts.read_until < floor) || (inserts && facts.logged < floor) {
            return Verdict::Stale;
        }
        if state.staged_changes != facts.staged_changes && !claim.writes.is_empty() {
            if !look_up {
                return Verdict::Stale;
            }
            for write in claim.writes {
                match self.store.staged(&write.key) {
                    Ok(Some((by, _))) if Some(by) != claim.txn => {
                        return Verdict::Invalid(conflict(write.key.clone(), by));
                    }
                    Ok(_) => {}
                    // Gathering meets it again, and reports it.
                    Err(_) => return Verdict::Stale,
                }
            }
        }
        if let Some(refusal) = claimed_by_others(state, claim) {
            return Verdict::Invalid(refusal);
        }
        if !breaks.read_validation {
            for span in claim.reads {
                if let Some((key, by)) = state.recent.changed_since(span, facts.read_until) {
                    return Verdict::Invalid(conflict(key, by));
                }
            }
        }
        for write in claim.writes.iter().filter(|write| write.insert) {
            if state.recent.changed_since(&Span::key(write.key.clone()), facts.logged).is_some() {
                return Verdict::Stale;
            }
        }
        match &facts.duplicate {
            Some(key) => Verdict::Invalid(Refusal::Duplicate { key: key.clone() }),
            None => Verdict::Valid,
        }
    }

    /// Validates, and hands the state to `then` under the mutex when all is well. Only in the term given, if one is.
    pub(super) fn validate_then<T>(
        &self,
        term: Option<Term>,
        claim: &Claim<'_>,
        mut then: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        for round in 0..ROUNDS_MAX {
            let most = if round < ROUNDS_PATIENT { WRITES_LOOKED_UP } else { WRITES_LOOKED_UP_MAX };
            let look_up = claim.writes.len() <= most;
            let facts = match self.gather(claim) {
                Ok(facts) => facts,
                Err(Ok(refusal)) => return Err(Failure::Refused(refusal)),
                Err(Err(failure)) => return Err(failure),
            };
            let mut state = self.leading_state()?;
            if term.is_some_and(|term| leader(&mut state).term != term) && !self.options.breaks.validated_term {
                return Err(Failure::NotLeader { hint: None });
            }
            match self.judge(&mut state, claim, &facts, look_up) {
                Verdict::Valid => return then(&mut state),
                Verdict::Invalid(refusal) => return Err(Failure::Refused(refusal)),
                Verdict::Stale => {}
            }
        }
        Err(Failure::Refused(Refusal::Conflict { key: None, with: None }))
    }

    /// See [`crate::protocol::Operation::Validate`].
    pub(super) async fn validate(
        &self,
        txn: Option<TxnId>,
        snapshot: Timestamp,
        spans: &[Span],
        raise_to: Option<Timestamp>,
        proof: Proof,
    ) -> Result<Reply, Failure> {
        check_reasonable(snapshot)?;

        if let Some(raise_to) = raise_to {
            // First, since it may wait: the horizon must cover what is promised below.
            self.safe_within(Some(raise_to), txn.map(|_| spans)).await?;
        }
        let claim = Claim { txn, snapshot, reads: spans, writes: &[], purpose: Purpose::Reading };
        self.wait_for_decided(&claim).await?;
        let promise = |state: &mut State| {
            if let Some(raise_to) = raise_to {
                // Nothing can be assigned at or below it any more, and nothing in flight lies there: the spans stay as they are.
                let horizon = state.horizon;
                let promised = leader(state).last >= raise_to && (horizon >= raise_to || self.options.breaks.horizon);
                if !promised && !self.options.breaks.any() {
                    // Another term than the one that promised.
                    return Err(Failure::NotLeader { hint: None });
                }
            }
            Ok((leader(state).term, state.index_of(raise_to.unwrap_or(snapshot))))
        };
        let (term, index) = self.validate_past_stragglers(None, &claim, promise).await?;
        self.give(proof, term).await?;
        Ok(Reply::Valid { index })
    }

    /// Waits until no other transaction has staged writes in the spans, for those who are about to lock them: a staged key is its transaction's
    /// as if it were locked, and that one may ask for the lock as well. Whoever held it already, and waited, would wait for ever.
    pub(super) async fn wait_for_stagers(
        &self,
        txn: TxnId,
        spans: &[Span],
        patience: &Patience,
    ) -> Result<(), Failure> {
        let since = self.now();
        loop {
            match self.staged_by_others(txn, spans)? {
                None => return Ok(()),
                Some(obstacle) => self.wait_for(&obstacle, since, patience).await?,
            }
        }
    }

    /// Waits until nobody else is about to write into the spans, or to commit on the ground of a system key or a
    /// guarded key among them; for those who hold locks on them, so nobody new comes.
    pub(super) async fn wait_for_writers(
        &self,
        txn: TxnId,
        spans: &[Span],
        patience: &Patience,
    ) -> Result<(), Failure> {
        let since = self.now();
        // Staged writes were waited for before the locks were taken. One that is met here all the same came in between: its transaction may want
        // these locks, so they are not held for long against it.
        let holding = Patience { holds_locks: true, ..*patience };
        loop {
            let (intent, flight) = {
                let mut state = self.leading_state()?;
                let locks = &leader(&mut state).locks;
                let own: Vec<&Bytes> = spans
                    .iter()
                    .map(|span| &span.start)
                    .filter(|key| (is_system_key(key) && locks.holder(key) == Some(txn)) || locks.guards(txn, key))
                    .collect();
                let in_the_way = |claims: &Claims| {
                    spans
                        .iter()
                        .find_map(|span| claims.writer_in(span, Some(txn)))
                        .or_else(|| own.iter().find_map(|key| claims.reader_of(key, Some(txn))))
                };
                let (intent, flight) = (in_the_way(&state.intents), in_the_way(&leader(&mut state).flight_claims));
                // Who has handed its locks on is in no doubt: to wait for it in vain is to wait for a lock in vain.
                let decided =
                    intent.clone().and_then(|owned| Some(Owned { at: state.decided(owned.txn)?.outcome, ..owned }));
                (intent.map(|owned| Obstacle { key: owned.key, txn: owned.txn }), flight.or(decided))
            };
            if let Some(flight) = flight {
                let until = since + self.patience_with(patience, true);
                if self.wait(Wait::Settled(flight.at), until).await? == Woken::Late {
                    let refusal = Refusal::LockTimeout { key: flight.key, holder: Some(flight.txn) };
                    return Err(Failure::Refused(refusal));
                }
                continue;
            }
            if let Some(intent) = intent {
                self.wait_for(&intent, since, patience).await?;
                continue;
            }
            match self.staged_by_others(txn, spans)? {
                None => return Ok(()),
                Some(staged) => self.wait_for(&staged, since, &holding).await?,
            }
        }
    }

    pub(super) fn staged_by_others(&self, txn: TxnId, spans: &[Span]) -> Result<Option<Obstacle>, Failure> {
        let stagers: Vec<TxnId> = self.leading_state()?.staged.keys().copied().filter(|other| *other != txn).collect();
        for span in spans {
            if let Some(staged) = self.first_staged(&stagers, span)? {
                return Ok(Some(staged));
            }
        }
        Ok(None)
    }
}

/// A conflict with what others claim: prepared transactions, proposals in flight, locks.
fn claimed_by_others(state: &mut State, claim: &Claim<'_>) -> Option<Refusal> {
    let except = claim.txn;
    for span in claim.reads {
        if let Some(owned) = state.intents.writer_in(span, except) {
            return Some(conflict(owned.key, owned.txn));
        }
    }
    let leader = state.leader.as_ref().expect("only a leader validates");
    let txn = except.unwrap_or(TxnId(u64::MAX));
    if claim.purpose == Purpose::Committing {
        for span in claim.reads {
            if is_system_key(&span.start)
                && let Some(holder) = leader.locks.holder(&span.start).filter(|holder| *holder != txn)
            {
                return Some(conflict(span.start.clone(), holder));
            }
            if let Some((key, holder)) = leader.locks.guard_in(span, txn) {
                return Some(conflict(key, holder));
            }
            if let Some(owned) = leader.flight_claims.writer_in(span, except) {
                return Some(conflict(owned.key, owned.txn));
            }
        }
    }

    for write in claim.writes {
        let key = &write.key;
        for claims in [&state.intents, &leader.flight_claims] {
            let reader = || if claim.purpose == Purpose::Staging { None } else { claims.reader_of(key, Some(txn)) };
            if let Some(owned) = claims.writer_of(key, txn).or_else(reader) {
                return Some(conflict(owned.key, owned.txn));
            }
        }
        let mut batches = leader.flight_staged.iter().filter(|(other, _)| **other != txn);
        let stager = batches.find(|(_, batch)| batch.binary_search_by_key(&key, |write| &write.key).is_ok());
        let fence = || if claim.purpose == Purpose::Staging { None } else { leader.fences.forbids(key, txn) };
        let sharer = || if write.value.is_none() { leader.locks.forbids_removal(key, txn) } else { None };
        let locker = || leader.locks.forbids(key, txn).or_else(sharer);
        if let Some(by) = stager.map(|(other, _)| *other).or_else(locker).or_else(fence) {
            return Some(conflict(key.clone(), by));
        }
    }
    None
}

pub(super) fn conflict(key: Bytes, with: TxnId) -> Refusal {
    Refusal::Conflict { key: Some(key), with: Some(with) }
}
