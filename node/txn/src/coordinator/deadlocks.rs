//! Detects deadlocks across all replica sets (rule 13, bounded waiting).
//!
//! A transaction that has waited for a while collects the wait-for graph from all leaders, and aborts if it is the
//! youngest in a cycle. A cycle lasts until one of its members aborts, so it is found even though the leaders respond
//! at different moments. Finding a cycle that has just ended only costs a retry.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_platform::find_cycle;

use super::error::{RetryCause, TxnError};
use super::shared::CoordinatorState;
use crate::protocol::{Operation, Reply, TxnId, WaitEdge};

/// The pause between two checks doubles up to this, unless `deadlock_timeout` is longer.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// How long one check waits for a set.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

impl CoordinatorState {
    pub(crate) async fn wait_graph(&self) -> Vec<WaitEdge> {
        let links = self.links().into_iter().filter(|link| !self.has_set_ended(link.set));
        let responses = links.map(|link| async move {
            let response =
                tokio::time::timeout(RESPONSE_TIMEOUT, self.call(&link, Operation::WaitGraph)).await.ok()?.ok()?;
            if let Ok(Reply::WaitGraph(waits)) = response.result { Some(waits) } else { None }
        });
        join_all(responses).await.into_iter().flatten().flatten().collect()
    }

    /// Completes when the waiting transaction `txn` must abort: if it is the victim of a deadlock, or if
    /// `aborts_on_doubt` is set and it waits for an in-doubt transaction (one that has been prepared for unusually
    /// long).
    pub(crate) async fn detect_deadlock(&self, txn: TxnId, aborts_on_doubt: bool) -> TxnError {
        let mut pause = self.config.deadlock_timeout;
        loop {
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX).max(self.config.deadlock_timeout).max(Duration::from_millis(1));
            let waits = Box::pin(self.wait_graph()).await;
            let cycle = find_cycle_edge(&waits, txn).filter(|_| !self.config.faults.ignore_deadlocks);
            let doubt = || waits.iter().find(|wait| aborts_on_doubt && wait.txn == txn && wait.in_doubt);
            let found = cycle.map(|wait| (RetryCause::Deadlock, wait)).or_else(|| Some((RetryCause::Lock, doubt()?)));
            if let Some((cause, wait)) = found {
                return TxnError::Retry { cause, key: wait.key.clone(), with: Some(wait.holder) };
            }
        }
    }
}

/// An edge from `txn` that leads back to it through older transactions only.
fn find_cycle_edge(waits: &[WaitEdge], txn: TxnId) -> Option<&WaitEdge> {
    let mut own = waits.iter().filter(|wait| wait.txn == txn);
    let rank = own.clone().map(|wait| (wait.age, txn)).max()?;
    let mut holders: BTreeMap<TxnId, Vec<TxnId>> = BTreeMap::new();
    for wait in waits.iter().filter(|wait| (wait.age, wait.txn) < rank) {
        holders.entry(wait.txn).or_default().push(wait.holder);
    }
    let blockers = own.clone().map(|wait| wait.holder).filter(|holder| *holder != txn);
    let next = find_cycle(txn, blockers, |waiter| holders.remove(&waiter).unwrap_or_default())?;
    own.find(|wait| wait.holder == next)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The transactions that abort. Each transaction's age is its id.
    fn victims(edges: &[(u64, u64)]) -> Vec<u64> {
        let wait =
            |&(txn, holder)| WaitEdge { txn: TxnId(txn), age: txn, holder: TxnId(holder), key: None, in_doubt: false };
        let waits: Vec<WaitEdge> = edges.iter().map(wait).collect();
        (0..10).filter(|txn| find_cycle_edge(&waits, TxnId(*txn)).is_some()).collect()
    }

    #[test]
    fn only_the_youngest_in_a_cycle_is_the_victim() {
        assert_eq!(victims(&[(3, 2), (2, 1)]), [0; 0]);
        assert_eq!(victims(&[(1, 5), (5, 3), (3, 1), (9, 5)]), [5]);
        assert_eq!(victims(&[(1, 2), (2, 1), (1, 4), (4, 1)]), [2, 4]);
    }
}
