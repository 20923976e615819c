//! Sends sorted index entries, or the rows of a restore or slot move, to their sets (rule 29, bulk backfill).
//!
//! Each batch is a single-set transaction. Resending it is harmless, so the outcome of a lost one does not matter.
//! A set's writes are first offered as one sorted file (rule 34, ingested files), and else sent in small batches.

use std::sync::Arc;

use bytes::Bytes;
use quorate_budget::Charge;
use tokio::task::JoinSet;

use super::Transaction;
use super::batching::{size, split_for_files};
use crate::clock::Timestamp;
use crate::coordinator::error::{RetryCause, TxnError};
use crate::coordinator::link::SetLink;
use crate::coordinator::shared::{Backoff, CoordinatorState, unexpected};
use crate::coordinator::totals;
use crate::protocol::{BACKFILL_WRITES_MAX, Backfill, FILE_BYTES_MIN, Operation, Reply, SetId, Write};

/// The limit of a small batch.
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
        self.backfill_from(self.source_snapshot.map_or(snapshot, |source| source.min(snapshot)), guard, by_set).await
    }

    /// Declares that [`Self::backfill`] will get writes that another transaction has derived at `snapshot`. The oldest
    /// such snapshot stays open, so that the deletions since are not garbage collected.
    pub fn add_source_snapshot(&mut self, snapshot: Timestamp) {
        if self.source_snapshot.is_none_or(|oldest| snapshot < oldest) {
            self.shared.open_snapshots.open(snapshot);
            if let Some(later) = self.source_snapshot.replace(snapshot) {
                self.shared.open_snapshots.close(later);
            }
        }
    }

    /// Like [`Self::backfill`], for writes that other transactions have read at `snapshot` or later.
    pub(crate) async fn backfill_from(
        &self,
        snapshot: Timestamp,
        guard: (Bytes, Bytes),
        by_set: impl IntoIterator<Item = (SetId, Vec<Write>)>,
    ) -> Result<Vec<Write>, TxnError> {
        let (mut tasks, mut skipped) = (JoinSet::new(), Vec::new());
        for (set, mut writes) in by_set {
            skipped.extend(writes.extract_if(.., |write| size(write) > BATCH_BYTES));
            let target =
                Target { shared: self.shared.clone(), link: self.shared.link(set), snapshot, guard: guard.clone() };
            if self.options.sends_files && writes.iter().map(size).sum::<usize>() >= FILE_BYTES_MIN {
                tasks.spawn(Charge::current().drive(target.send_files(writes)));
                continue;
            }
            for writes in batches(writes) {
                let target = target.clone();
                tasks.spawn(Charge::current().drive(async move { target.send(&Arc::new(writes), ATTEMPTS_MAX).await }));
            }
        }
        while let Some(sent) = tasks.join_next().await {
            skipped.extend(sent.map_err(|ended| TxnError::Fatal(format!("a backfill has ended: {ended}")))??);
        }
        Ok(skipped)
    }
}

/// Splits writes into batches of about equal length.
fn batches(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let length = writes.len().div_ceil(writes.len().div_ceil(BACKFILL_WRITES_MAX).max(1));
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

/// The set that batches go to, and the conditions for writing them.
#[derive(Clone)]
struct Target {
    shared: Arc<CoordinatorState>,
    link: Arc<SetLink>,
    snapshot: Timestamp,
    guard: (Bytes, Bytes),
}

impl Target {
    async fn send_files(self, writes: Vec<Write>) -> Result<Vec<Write>, TxnError> {
        let mut skipped = Vec::new();
        for writes in split_for_files(writes).into_iter().map(Arc::new) {
            match self.send(&writes, 1).await {
                Err(TxnError::Retry { cause, .. }) if cause != RetryCause::SnapshotTooOld => {
                    for writes in batches(Arc::unwrap_or_clone(writes)) {
                        skipped.extend(self.send(&Arc::new(writes), ATTEMPTS_MAX).await?);
                    }
                }
                sent => skipped.extend(sent?),
            }
        }
        Ok(skipped)
    }

    /// Returns the writes that were skipped.
    async fn send(&self, writes: &Arc<Vec<Write>>, attempts: usize) -> Result<Vec<Write>, TxnError> {
        let (Target { shared, link, snapshot, guard }, mut backoff) = (self, Backoff::new());
        for _ in 0..attempts {
            let id = shared.ids.begin();
            let request = Backfill { txn: id.txn(), snapshot: *snapshot, guard: guard.clone(), writes: writes.clone() };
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
}
