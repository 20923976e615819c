//! Sends sorted index entries, or the rows of a restore, to their sets (rule 29, bulk backfill).
//!
//! Each batch is a single-set transaction. Resending it is harmless, so the outcome of a lost one does not matter.

use std::sync::Arc;

use bytes::Bytes;
use quorate_budget::Charge;
use tokio::task::JoinSet;

use super::Transaction;
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::link::SetLink;
use crate::coordinator::shared::{Backoff, CoordinatorState, unexpected};
use crate::coordinator::totals;
use crate::protocol::{Backfill, Operation, Reply, SetId, Write};

/// The limits of one batch. Applying it delays the set's other commits by a few milliseconds.
const BATCH_WRITES: usize = 4096;
const BATCH_BYTES: usize = 512 << 10;
/// The most attempts for one batch. A batch requires its `guard` key to have an expected value, and is retried because
/// some sets may not have applied that value yet.
const ATTEMPTS_MAX: usize = 6;

impl Transaction {
    /// Commits the ascending writes of each set, all sets in parallel. Returns the writes that were skipped because
    /// another transaction has written or is about to write their keys, or because they are too large for a batch.
    /// `guard` is a key and its expected value, and the call fails if the stored value differs. Needs feature level 3.
    pub async fn backfill(
        &self,
        guard: (Bytes, Bytes),
        by_set: impl IntoIterator<Item = (SetId, Vec<Write>)>,
    ) -> Result<Vec<Write>, TxnError> {
        let snapshot = self.snapshot.ok_or_else(|| TxnError::Fatal("a backfill needs a snapshot".into()))?;
        let (mut tasks, mut skipped) = (JoinSet::new(), Vec::new());
        for (set, mut writes) in by_set {
            skipped.extend(writes.extract_if(.., |write| size(write) > BATCH_BYTES));
            for writes in batches(writes) {
                let (shared, link, guard) = (Arc::clone(&self.shared), self.shared.link(set), guard.clone());
                tasks
                    .spawn(Charge::current().drive(async move { send(&shared, &link, snapshot, guard, writes).await }));
            }
        }
        while let Some(sent) = tasks.join_next().await {
            skipped.extend(sent.map_err(|ended| TxnError::Fatal(format!("a backfill has ended: {ended}")))??);
        }
        Ok(skipped)
    }
}

fn size(write: &Write) -> usize {
    write.key.len() + write.value.as_ref().map_or(0, Bytes::len)
}

/// Splits writes into batches of about equal length.
fn batches(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let length = writes.len().div_ceil(writes.len().div_ceil(BATCH_WRITES).max(1));
    let (mut batches, mut bytes) = (Vec::<Vec<Write>>::new(), 0);
    for write in writes {
        bytes += size(&write);
        match batches.last_mut().filter(|batch| batch.len() < length && bytes <= BATCH_BYTES) {
            Some(batch) => batch.push(write),
            None => {
                bytes = size(&write);
                batches.push(vec![write]);
            }
        }
    }
    batches
}

async fn send(
    shared: &CoordinatorState,
    link: &SetLink,
    snapshot: Timestamp,
    guard: (Bytes, Bytes),
    writes: Vec<Write>,
) -> Result<Vec<Write>, TxnError> {
    let (mut backoff, writes) = (Backoff::new(), Arc::new(writes));
    for _ in 0..ATTEMPTS_MAX {
        let id = shared.ids.begin();
        let request = Backfill { txn: id.txn(), snapshot, guard: guard.clone(), writes: Arc::clone(&writes) };
        match shared.request_with_retry(link, Some(id.txn()), Operation::Backfill(Box::new(request))).await {
            Ok(Reply::Backfilled { skipped }) => {
                totals::BULK_LOADED.add(writes.len().saturating_sub(skipped.len()));
                let skipped: Option<_> =
                    skipped.into_iter().map(|position| writes.get(position as usize).cloned()).collect();
                return skipped.ok_or_else(|| TxnError::Fatal("a backfill left out an unknown write".into()));
            }
            // The first response was lost, and with it the list of skipped writes. The next attempt finds that the
            // committed entries already have their values, and does not report them as skipped.
            Ok(Reply::Committed(_)) => {}
            Ok(other) => return Err(unexpected("Backfilled", &other)),
            Err(TxnError::Retry { cause, .. }) if cause != RetryCause::SnapshotTooOld => backoff.pause().await,
            Err(error) => return Err(error),
        }
    }
    Err(TxnError::conflict())
}
