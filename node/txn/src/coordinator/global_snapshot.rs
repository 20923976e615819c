//! Takes global read snapshots for read-only transactions (rule 17).
//!
//! One task takes them, one at a time. A snapshot serves all sessions that requested one before it began, so it
//! includes everything acknowledged before their requests. The task *freezes* the replica sets, which briefly pauses
//! their writers. It freezes the first set before the others, so that competing gateways take turns there. Each frozen
//! set returns a timestamp. The task sends the highest to all of them as the snapshot, which unfreezes them. If a set
//! refuses, or its freeze has ended early, the task tries again.
//!
//! A *partial* snapshot is read in only some sets. A transaction that is prepared in one of them commits at its highest
//! prepare timestamp, which may come from a set outside the snapshot. The task therefore freezes all participants of
//! such transactions too. The snapshot cannot be read in these extra sets, because they may hold other prepared
//! transactions whose participants were not frozen.
//!
//! An unreachable set must not make the others freeze again and again. It is *suspect* until it responds to any
//! request, and no snapshot includes it meanwhile. A transaction that gets no global snapshot validates its reads
//! instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use tokio::sync::{mpsc, oneshot};

use super::error::TxnError;
use super::link::SetLink;
use super::shared::{Backoff, CoordinatorState};
use crate::clock::Timestamp;
use crate::protocol::{LeaderCheck, LogIndex, Operation, Reply, SetId, Term};
use crate::traits::CallError;

const ATTEMPTS_MAX: usize = 10;

/// A snapshot of several sets as they were at one instant.
#[derive(Debug)]
pub(crate) struct GlobalSnapshot {
    pub(crate) at: Timestamp,
    /// The wall clock while all sets were frozen, in milliseconds since 1970.
    pub(crate) time_ms: u64,
    /// For each readable set, the log index that an element must have applied to serve reads at the snapshot.
    pub(crate) indexes: BTreeMap<SetId, LogIndex>,
}

#[derive(Debug)]
pub(crate) struct GlobalSnapshotRequest {
    sets: Vec<SetId>,
    /// Whether `sets` omits some replica sets that transactions may commit in.
    is_partial: bool,
    sender: oneshot::Sender<Option<Arc<GlobalSnapshot>>>,
}

#[derive(Clone, Debug)]
struct FrozenSet {
    term: Term,
    freeze_id: u64,
    at: Timestamp,
    /// For a partial snapshot, the participants of the set's unresolved prepares.
    participants: Vec<SetId>,
}

impl CoordinatorState {
    /// A global snapshot of these sets, or `None` if that is impossible now.
    pub(crate) async fn request_global_snapshot(
        &self,
        sets: &[SetId],
        is_partial: bool,
    ) -> Result<Option<Arc<GlobalSnapshot>>, TxnError> {
        // Charge each set's freeze and unfreeze requests to the session here, because another task sends them.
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
            let Some(first_frozen) = self.freeze(first, true, is_partial).await else { continue };
            let mut frozen = vec![Some(first_frozen)];
            frozen.extend(join_all(others.iter().map(|link| self.freeze(link, false, is_partial))).await);
            let named = frozen.iter().flatten().flat_map(|frozen| frozen.participants.iter().copied());
            let extra_sets: BTreeSet<SetId> =
                named.filter(|set| !sets.contains(set) && !self.config.faults.skip_participant_freeze).collect();
            let is_unreachable =
                extra_sets.iter().any(|set| self.has_set_ended(*set)) || self.is_any_suspect(&extra_sets);
            if !is_unreachable && frozen.iter().all(Option::is_some) {
                links.extend(extra_sets.iter().map(|set| self.link(*set)));
                frozen.extend(join_all(links[sets.len()..].iter().map(|link| self.freeze(link, false, false))).await);
            }
            if is_unreachable || frozen.iter().any(Option::is_none) {
                let to_unfreeze = links.iter().zip(&frozen).filter_map(|(link, frozen)| Some((link, frozen.as_ref()?)));
                join_all(to_unfreeze.map(|(link, frozen)| self.end_freeze(link, frozen, None))).await;
                if is_unreachable {
                    return None;
                }
                continue;
            }
            let Some(at) = frozen.iter().flatten().map(|frozen| frozen.at).max() else { continue };
            let time_ms = self.clock.time().physical_ms();
            let unfreezes = links.iter().zip(&frozen).map(|(link, frozen)| async move {
                Some((link.set, self.end_freeze(link, frozen.as_ref()?, Some(at)).await?))
            });
            if let Some(indexes) = join_all(unfreezes).await.into_iter().collect::<Option<Vec<_>>>() {
                return Some(GlobalSnapshot { at, time_ms, indexes: indexes.into_iter().take(sets.len()).collect() });
            }
        }
        None
    }

    async fn freeze(&self, link: &SetLink, first: bool, is_partial: bool) -> Option<FrozenSet> {
        let skips_freeze = self.config.faults.skip_freeze;
        let freeze = match is_partial {
            _ if skips_freeze => Operation::Snapshot { at: None, leader_check: LeaderCheck::Quorum },
            true => Operation::FreezePartial { first },
            false => Operation::Freeze { first },
        };
        let reply = self.call(link, freeze);
        match tokio::time::timeout(self.config.freeze_timeout, reply).await {
            Ok(Ok(response)) => match response.result {
                Ok(Reply::Frozen { term, freeze_id, at }) => {
                    Some(FrozenSet { term, freeze_id, at, participants: Vec::new() })
                }
                Ok(Reply::FrozenPartial { term, freeze_id, at, participants }) => {
                    Some(FrozenSet { term, freeze_id, at, participants })
                }
                Ok(Reply::Snapshot { snapshot, .. }) if skips_freeze => {
                    Some(FrozenSet { term: 0, freeze_id: 0, at: snapshot, participants: Vec::new() })
                }
                // Refused, or the leader is changing.
                _ => None,
            },
            // The set may have been frozen, but the freeze expires by itself.
            Ok(Err(CallError::NotSent(_) | CallError::Lost(_))) => None,
            Ok(Err(CallError::Unavailable(_))) | Err(_) => {
                link.suspect.store(true, Ordering::Release);
                None
            }
        }
    }

    /// Unfreezes a set. Returns the log index that covers the snapshot `at`, if the set has accepted it.
    async fn end_freeze(&self, link: &SetLink, frozen: &FrozenSet, at: Option<Timestamp>) -> Option<LogIndex> {
        let operation = match self.config.faults.skip_freeze {
            true => Operation::Snapshot { at, leader_check: LeaderCheck::Quorum },
            false => Operation::Unfreeze { term: frozen.term, freeze_id: frozen.freeze_id, at },
        };
        match self.call(link, operation).await.ok()?.result {
            Ok(Reply::Snapshot { snapshot, index }) if Some(snapshot) == at => Some(index),
            _ => None,
        }
    }
}

/// The task that takes global snapshots. Runs until it is aborted.
pub(crate) async fn serve(shared: Arc<CoordinatorState>, mut queue: mpsc::UnboundedReceiver<GlobalSnapshotRequest>) {
    while let Some(first) = queue.recv().await {
        let mut batch = vec![first];
        while let Ok(next) = queue.try_recv() {
            batch.push(next);
        }
        // Fail the requests that include a suspect set now. Otherwise the shared snapshot would also fail for the
        // sessions that need only other sets.
        for refused in batch.extract_if(.., |request| shared.is_any_suspect(&request.sets)) {
            drop(refused.sender.send(None));
        }
        let is_partial = batch.iter().any(|request| request.is_partial);
        let mut sets: Vec<SetId> = batch.iter().flat_map(|request| request.sets.iter().copied()).collect();
        sets.sort_unstable();
        sets.dedup();
        let global_snapshot = shared.make_global_snapshot(&sets, is_partial).await.map(Arc::new);
        for request in batch {
            // The session may have stopped waiting.
            let _ = request.sender.send(global_snapshot.clone());
        }
    }
}
