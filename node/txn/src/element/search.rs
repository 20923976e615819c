//! Searches at the leader (rule 25): whether one still holds, a page at a time, and the fences that let its transaction commit in a range that others write all
//! the time.
//!
//! Commits and prepares know no conditions. The gateway moves its snapshot past the changes that do not matter, and then has its searches validated as plain spans.
//! A fence only makes it likely that nothing comes in between: nothing that is promised rests on it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ReplicaSet;
use super::proof::Proof;
use super::read::{Obstacle, check_reasonable, leader};
use super::state::Woken;
use super::validate::conflict;
use crate::clock::Timestamp;
use crate::protocol::{Failure, Patience, Recheck, Refusal, Reply, Span, TxnId};
use crate::store::conditions::{CHANGED_MAX, Changed};

/// When a fence ends by itself. Its transaction needs three rounds of messages.
const FENCE_MAX: Duration = Duration::from_millis(500);

/// The ranges in which others' commits are refused for a moment.
#[derive(Debug, Default)]
pub(crate) struct Fences(BTreeMap<TxnId, Fence>);

#[derive(Debug)]
struct Fence {
    spans: Vec<Span>,
    age: u64,
    until: Duration,
}

impl Fences {
    /// Whose fence keeps a transaction from writing a key. Of two that have fences the older passes, else neither would.
    pub(super) fn forbids(&self, key: &[u8], txn: TxnId) -> Option<TxnId> {
        let is_older =
            |other: TxnId, fence: &Fence| self.0.get(&txn).is_none_or(|own| (fence.age, other) < (own.age, txn));
        let mut fences = self.0.iter().filter(|(other, fence)| is_older(**other, fence));
        fences.find(|(_, fence)| fence.spans.iter().any(|span| span.contains(key))).map(|(other, _)| *other)
    }

    pub(super) fn remove(&mut self, txn: TxnId) {
        self.0.remove(&txn);
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, fence| now < fence.until);
    }
}

impl ReplicaSet {
    /// See [`crate::protocol::Operation::Recheck`].
    pub(super) async fn recheck(&self, asked: &Recheck, proof: Proof) -> Result<Reply, Failure> {
        check_reasonable(asked.snapshot)?;
        let (safe, since) = (self.safe_snapshot(asked.raise_to).await?, self.now());
        let span = asked.search.span();
        while let Some(intent) = self.intent_in(&span, safe.snapshot, asked.patience.txn) {
            self.wait_for(&intent, since, &asked.patience).await?;
        }
        let remembered = self.leading_state()?.recent.keys_since(&span, asked.snapshot);
        let changed = match remembered {
            Some(mut keys) => {
                keys.sort_unstable();
                keys.dedup();
                let resume = keys.get(CHANGED_MAX).cloned();
                keys.truncate(CHANGED_MAX);
                Changed { keys, resume }
            }
            None => self.store.changed_in(&asked.search, asked.snapshot).map_err(|error| self.fatal(error))?,
        };
        self.judge_changes(asked, &changed)?;
        // Only now: compaction may have dropped versions while they were read.
        if asked.snapshot < self.state.lock().garbage && !self.options.breaks.garbage {
            return Err(Failure::Refused(Refusal::SnapshotTooOld));
        }
        self.give(proof, safe.term).await?;
        let index = self.state.lock().index_of(asked.raise_to.unwrap_or(asked.snapshot));
        Ok(Reply::Rechecked { index, has_changes: !changed.keys.is_empty(), resume: changed.resume })
    }

    /// Another transaction that is prepared at or below the snapshot, and may write in the span.
    fn intent_in(&self, span: &Span, snapshot: Timestamp, own: Option<TxnId>) -> Option<Obstacle> {
        if self.options.breaks.search_intents {
            return None;
        }
        let state = self.state.lock();
        let intent = state.intents.writers_in(span).find(|owned| owned.at <= snapshot && Some(owned.txn) != own);
        let staged = || state.staged_intents(span, snapshot, own).pop().map(|txn| (span.start.clone(), txn));
        intent.map(|owned| (owned.key, owned.txn)).or_else(staged).map(|(key, txn)| Obstacle { key, txn })
    }

    /// Refuses if one of the rows meets the condition, or has met it. One that cannot be asked does.
    fn judge_changes(&self, asked: &Recheck, changed: &Changed) -> Result<(), Failure> {
        if changed.keys.is_empty() {
            return Ok(());
        }
        let mut program = self.options.programs.begin(&asked.search.condition).ok();
        let mut meets = |value: &[u8]| program.as_mut().is_none_or(|program| program.meets(value));
        let since = if self.options.breaks.search_history { Timestamp(u64::MAX) } else { asked.snapshot };
        for key in &changed.keys {
            if let Some(writer) = self.store.ever_met(key, since, &mut meets).map_err(|error| self.fatal(error))? {
                return Err(Failure::Refused(conflict(key.clone(), writer)));
            }
        }
        Ok(())
    }

    /// See [`crate::protocol::Operation::Fence`].
    pub(super) async fn fence(&self, patience: &Patience, spans: Vec<Span>) -> Result<Reply, Failure> {
        let (txn, until) = (super::locking::owner(patience)?, self.now() + FENCE_MAX);
        {
            let mut state = self.leading_state()?;
            super::locking::check_may_lock(&mut state, txn, self.now())?;
            leader(&mut state).fences.0.insert(txn, Fence { spans: spans.clone(), age: patience.age, until });
        }
        loop {
            let writer = {
                let mut state = self.leading_state()?;
                let intent = spans.iter().find_map(|span| state.intents.writer_in(span, Some(txn)));
                let flight = &leader(&mut state).flight_claims;
                intent.or_else(|| spans.iter().find_map(|span| flight.writer_in(span, Some(txn))))
            };
            match writer {
                Some(writer)
                    if self.now() < until && self.await_outcome(txn, writer.txn, until).await? == Woken::Ready => {}
                _ => return self.snapshot(None, Proof::Unwanted).await,
            }
        }
    }
}
