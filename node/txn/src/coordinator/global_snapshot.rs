//! Cuts through the sets, for transactions that only read (rule 17 in `docs/internals/transactions.md`).
//!
//! One task makes them, one after the other; a cut serves all sessions that asked for one before it began, so it shows
//! everything acknowledged before they asked. The first set is frozen, where gateways take turns, then the others, then all are told the
//! highest of their timestamps, which thaws them. If any of them does not take part, or was not frozen all the time, there is no cut, and another is tried.
//!
//! A *partial* cut is read in only some sets. A transaction that is prepared in one of those can get its last timestamp
//! elsewhere, so the cut also freezes the participants of such transactions. It cannot be read in these further sets,
//! whose own prepared transactions it has not followed.
//!
//! A set that is not there must not make the others stand still again and again: it is suspect until it answers
//! something, and meanwhile no cut goes through it. Who gets none reads as other transactions do, and validates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use tokio::sync::{mpsc, oneshot};

use super::error::TxnError;
use super::link::SetLink;
use super::shared::{Backoff, CoordinatorState};
use crate::clock::Timestamp;
use crate::protocol::{LogIndex, Operation, Reply, SetId, Term};
use crate::traits::CallError;

/// How often a cut is tried.
const ATTEMPTS_MAX: usize = 10;

/// A snapshot of several sets as they were at one instant.
#[derive(Debug)]
pub(crate) struct GlobalSnapshot {
    pub(crate) at: Timestamp,
    /// For each readable set, the log index that an element must have applied before it serves reads at the cut.
    pub(crate) indexes: BTreeMap<SetId, LogIndex>,
}

/// A session wants a cut through these sets.
#[derive(Debug)]
pub(crate) struct GlobalSnapshotRequest {
    sets: Vec<SetId>,
    /// Other sets may take part in commits too.
    is_partial: bool,
    sender: oneshot::Sender<Option<Arc<GlobalSnapshot>>>,
}

/// A set that is frozen.
#[derive(Clone, Debug)]
struct FrozenSet {
    term: Term,
    freeze_id: u64,
    at: Timestamp,
    /// For a partial cut, those of its unresolved prepares.
    participants: Vec<SetId>,
}

impl CoordinatorState {
    /// A cut through these sets; `None` if there cannot be one now.
    pub(crate) async fn request_global_snapshot(
        &self,
        sets: &[SetId],
        is_partial: bool,
    ) -> Result<Option<Arc<GlobalSnapshot>>, TxnError> {
        // Another task freezes and thaws each set.
        quorate_budget::Charge::current().add_requests(2 * sets.len());
        let (reply, global_snapshot) = oneshot::channel();
        self.global_snapshot_requests
            .send(GlobalSnapshotRequest { sets: sets.to_vec(), is_partial, sender: reply })
            .map_err(|_| TxnError::Cancelled)?;
        global_snapshot.await.map_err(|_| TxnError::Cancelled)
    }

    fn is_any_suspect<'a>(self: &Arc<Self>, sets: impl IntoIterator<Item = &'a SetId>) -> bool {
        sets.into_iter().any(|set| self.link(*set).suspect.load(Ordering::Acquire))
    }

    async fn make_global_snapshot(self: &Arc<Self>, sets: &[SetId], is_partial: bool) -> Option<GlobalSnapshot> {
        let mut backoff = Backoff::new();
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                backoff.pause().await;
            }
            if self.is_any_suspect(sets) {
                return None;
            }
            let mut links: Vec<Arc<SetLink>> = sets.iter().map(|set| self.link(*set)).collect();
            let (first, others) = links.split_first()?;
            let Some(turn) = self.freeze(first, true, is_partial).await else { continue };
            let mut frozen = vec![Some(turn)];
            frozen.extend(join_all(others.iter().map(|link| self.freeze(link, false, is_partial))).await);
            let named = frozen.iter().flatten().flat_map(|frozen| frozen.participants.iter().copied());
            let further: BTreeSet<SetId> =
                named.filter(|set| !sets.contains(set) && !self.config.faults.skip_participant_freeze).collect();
            let is_hopeless = further.iter().any(|set| self.has_set_ended(*set)) || self.is_any_suspect(&further);
            if !is_hopeless && frozen.iter().all(Option::is_some) {
                links.extend(further.iter().map(|set| self.link(*set)));
                frozen.extend(join_all(links[sets.len()..].iter().map(|link| self.freeze(link, false, false))).await);
            }
            if is_hopeless || frozen.iter().any(Option::is_none) {
                let to_unfreeze = links.iter().zip(&frozen).filter_map(|(link, frozen)| Some((link, frozen.as_ref()?)));
                join_all(to_unfreeze.map(|(link, frozen)| self.end_freeze(link, frozen, None))).await;
                if is_hopeless {
                    return None;
                }
                continue;
            }
            let Some(at) = frozen.iter().flatten().map(|frozen| frozen.at).max() else { continue };
            let cuts = links.iter().zip(&frozen).map(|(link, frozen)| async move {
                Some((link.set, self.end_freeze(link, frozen.as_ref()?, Some(at)).await?))
            });
            if let Some(indexes) = join_all(cuts).await.into_iter().collect::<Option<Vec<_>>>() {
                return Some(GlobalSnapshot { at, indexes: indexes.into_iter().take(sets.len()).collect() });
            }
        }
        None
    }

    async fn freeze(&self, link: &SetLink, first: bool, is_partial: bool) -> Option<FrozenSet> {
        let naive = self.config.faults.skip_freeze;
        let freeze = match is_partial {
            _ if naive => Operation::Snapshot { at: None, quorum_check: true },
            true => Operation::FreezePartial { first },
            false => Operation::Freeze { first },
        };
        let reply = self.call(link, freeze);
        match tokio::time::timeout(self.config.freeze_timeout, reply).await {
            Ok(Ok(response)) => match response.result {
                Ok(Reply::Frozen { term, freeze_id: freeze, at }) => {
                    Some(FrozenSet { term, freeze_id: freeze, at, participants: Vec::new() })
                }
                Ok(Reply::FrozenPartial { term, freeze_id: freeze, at, participants }) => {
                    Some(FrozenSet { term, freeze_id: freeze, at, participants })
                }
                Ok(Reply::Snapshot { snapshot, .. }) if naive => {
                    Some(FrozenSet { term: 0, freeze_id: 0, at: snapshot, participants: Vec::new() })
                }
                // Refused, or about to change its leader.
                _ => None,
            },
            // Lost: it may be frozen, which ends by itself.
            Ok(Err(CallError::NotSent(_) | CallError::Lost(_))) => None,
            Ok(Err(CallError::Unavailable(_))) | Err(_) => {
                link.suspect.store(true, Ordering::Release);
                None
            }
        }
    }

    /// The second half: what must be applied to read at the cut, if the set takes part.
    async fn end_freeze(&self, link: &SetLink, frozen: &FrozenSet, at: Option<Timestamp>) -> Option<LogIndex> {
        let global_snapshot = match self.config.faults.skip_freeze {
            true => Operation::Snapshot { at, quorum_check: true },
            false => Operation::Cut { term: frozen.term, freeze_id: frozen.freeze_id, at },
        };
        match self.call(link, global_snapshot).await.ok()?.result {
            Ok(Reply::Snapshot { snapshot, index }) if Some(snapshot) == at => Some(index),
            _ => None,
        }
    }
}

/// Makes cuts; runs until it is aborted.
pub(crate) async fn serve(shared: Arc<CoordinatorState>, mut wanted: mpsc::UnboundedReceiver<GlobalSnapshotRequest>) {
    while let Some(first) = wanted.recv().await {
        let mut all = vec![first];
        while let Ok(next) = wanted.try_recv() {
            all.push(next);
        }
        // These would spoil the cut for those who need other sets.
        for refused in all.extract_if(.., |wanted| shared.is_any_suspect(&wanted.sets)) {
            drop(refused.sender.send(None));
        }
        let is_partial = all.iter().any(|wanted| wanted.is_partial);
        let mut sets: Vec<SetId> = all.iter().flat_map(|wanted| wanted.sets.iter().copied()).collect();
        sets.sort_unstable();
        sets.dedup();
        let global_snapshot = shared.make_global_snapshot(&sets, is_partial).await.map(Arc::new);
        for wanted in all {
            // Whoever has stopped waiting needs no answer.
            let _ = wanted.sender.send(global_snapshot.clone());
        }
    }
}
