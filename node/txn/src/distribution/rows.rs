//! Copies and deletes rows in small transactions, between two changes of the distribution map: duplicated rows, the
//! rows of moving slots that a bulk backfill has left out, and the rows that have moved.
//!
//! The scans that find the rows run outside the copying transaction, so concurrent writes cannot fail its validation.
//! No row is missed, because once the map names a target, every write also goes to the target. Each row is read again
//! under a lock before it is copied, so writers wait instead of failing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use quorate_platform::{Pause, RetryPolicy, retry};

use super::mover::{Mover, StoredCatalog};
use super::scan::{KeyRange, PAGE_ROWS, RowScanner};
use super::steps::{Limit, StepResult, Work};
use super::{Extent, Phase, Schema, SlotOf};
use crate::coordinator::{Options, RetryCause, Transaction, TxnError};
use crate::protocol::SetId;

/// The first and the longest pause after a conflict.
const BACKOFF: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// A purge waits for one fsync per transaction, which is slow while its deletions are being compacted. Unless the move
/// is throttled, a transaction therefore takes the moved rows of several pages. Their set commits nothing else while it
/// applies them, so these limits apply. The bytes are those of the rows, since applying copies them to the history.
const PURGE_KEYS_MAX: usize = 4096;
const PURGE_BYTES: usize = 1 << 20;
const PURGE_PAGES_MAX: usize = 16;

/// Transaction options that make the mover the victim of every deadlock.
pub(super) fn background_options() -> Options {
    Options { inherited_age: Some(crate::protocol::BACKGROUND_AGE), ..Options::default() }
}

/// Whether the failed work can be retried unchanged. All of a mover's work is idempotent, but none may use an outdated
/// map.
pub(super) fn may_retry(schema: &dyn Schema, error: &TxnError) -> bool {
    match error {
        TxnError::Retry { key, .. } => *key != Some(schema.map_key()),
        other => matches!(other, TxnError::Unknown { .. }),
    }
}

/// Retries `work` after conflicts, with exponential backoff.
pub(super) async fn with_retries<T, F>(schema: &dyn Schema, work: impl Fn() -> F) -> Result<T, TxnError>
where
    F: Future<Output = Result<T, TxnError>>,
{
    let policy = RetryPolicy { pause: Pause::Doubling(BACKOFF, BACKOFF_MAX), ..RetryPolicy::UNLIMITED };
    retry(policy, |error| may_retry(schema, error), work).await
}

/// A scanned row, and the set to copy it to.
pub(super) struct RowToCopy {
    pub(super) key: Bytes,
    pub(super) scanned_value: Option<Bytes>,
    pub(super) to: SetId,
}

impl RowToCopy {
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.scanned_value.as_ref().map_or(0, Bytes::len)
    }
}

fn set_extent_pairs<'e>(sets: &[SetId], extents: &'e [Extent]) -> Vec<(SetId, &'e Extent)> {
    sets.iter().flat_map(|set| extents.iter().map(|extent| (*set, extent))).collect()
}

pub(super) fn total_bytes(rows_to_copy: &[RowToCopy]) -> u64 {
    rows_to_copy.iter().map(RowToCopy::bytes).sum::<usize>() as u64
}

impl Mover<'_> {
    /// Copies the rows that every set must have (*duplicated* rows) to the sets that may lack some (*filling* sets).
    /// Also deletes the duplicated rows there that the source set does not have.
    pub(super) async fn fill(&self, stored: &StoredCatalog) -> Result<(), TxnError> {
        let (from, mut extents) = (stored.source, self.schema.extents(&stored.catalog)?);
        extents.retain(|extent| extent.slot_of.is_none());
        let filling = stored.map.members.iter().filter(|(_, member)| member.filling);
        let filling: Vec<SetId> = filling.map(|(set, _)| *set).collect();
        for (to, extent) in set_extent_pairs(&filling, &extents) {
            self.observer.enter_phase(Phase::Copying);
            for scanned_set in [to, from] {
                let mut scanner = RowScanner::new(self, scanned_set, &extent.range());
                while let Some(page) = scanner.next().await? {
                    let keys: Vec<Bytes> = page.rows.into_iter().map(|(key, _)| key).collect();
                    let rows = self.read_keys(from, &keys).await?;
                    let rows_to_copy = keys
                        .into_iter()
                        .zip(rows)
                        .map(|(key, scanned_value)| RowToCopy { key, scanned_value, to })
                        .collect();
                    let rows_to_copy = self.filter_outdated(rows_to_copy).await?;
                    self.copy_rows(stored, from, &rows_to_copy).await?;
                    self.observer.throttle(0, total_bytes(&rows_to_copy)).await;
                }
            }
        }
        Ok(())
    }

    /// Deletes the rows of slots that a set does not own. No transaction writes them, because the map has no targets.
    pub(super) async fn purge(&self, stored: &StoredCatalog, set: SetId) -> Result<(), TxnError> {
        self.observer.enter_phase(Phase::Purging);
        for extent in &self.schema.extents(&stored.catalog)? {
            let (Some(slot_of), false) = (&extent.slot_of, self.faults.skip_purge) else { continue };
            let first = self.purge_range(stored, slot_of, set, &extent.range(), Limit::SMALL_EXTENT).await?;
            let mut rest = first.rest;
            while let Some(range) = rest {
                rest = self.run_near(set, stored, slot_of, Work::Purge(set), range).await?.rest;
            }
        }
        Ok(())
    }

    pub(super) async fn purge_range(
        &self,
        stored: &StoredCatalog,
        slot_of: &SlotOf,
        set: SetId,
        range: &KeyRange,
        limit: Limit,
    ) -> Result<StepResult, TxnError> {
        let (mut scanner, mut result) = (RowScanner::new(self, set, range), StepResult::default());
        let is_moved = |key: &Bytes, value: &Bytes| Ok(stored.map.owner(slot_of(key, value)?) != set);
        let mut collected = self.collect_moved(&mut scanner, &is_moved, limit, &mut result).await?;
        while let Some(keys) = collected {
            let delete = async {
                if !keys.is_empty() {
                    with_retries(self.schema, || self.delete(stored, set, &keys)).await?;
                }
                self.observer.throttle(keys.len() as u64, 0).await;
                Ok(())
            };
            ((), collected) = try_join(delete, self.collect_moved(&mut scanner, &is_moved, limit, &mut result)).await?;
        }
        Ok(result.ended_at(scanner.position(), range))
    }

    /// The keys that one transaction is to delete, which may be none. `None` at the end of the scan or at the limit.
    async fn collect_moved(
        &self,
        scanner: &mut RowScanner<'_>,
        is_moved: &(impl Fn(&Bytes, &Bytes) -> Result<bool, TxnError> + Sync),
        limit: Limit,
        result: &mut StepResult,
    ) -> Result<Option<Vec<Bytes>>, TxnError> {
        let pages_max = if self.observer.is_throttling() { 1 } else { PURGE_PAGES_MAX };
        let (mut keys, mut bytes, mut pages) = (Vec::new(), 0, 0);
        while pages < pages_max
            && keys.len() + PAGE_ROWS as usize <= PURGE_KEYS_MAX
            && bytes < PURGE_BYTES
            && !limit.is_reached(result)
            && let Some(page) = scanner.next().await?
        {
            (result.scanned, pages) = (result.scanned + page.rows.len() as u64, pages + 1);
            for (key, value) in page.rows {
                if is_moved(&key, &value)? {
                    bytes += key.len() + value.len();
                    keys.push(key);
                }
            }
        }
        result.rows += keys.len() as u64;
        Ok((pages > 0).then_some(keys))
    }

    async fn delete(&self, stored: &StoredCatalog, set: SetId, keys: &[Bytes]) -> Result<(), TxnError> {
        let mut txn = self.coordinator.begin(background_options());
        for key in keys {
            txn.put(set, key.clone(), None, false).await?;
        }
        self.commit(txn, stored, if stored.map.members.contains_key(&set) { set } else { stored.source }).await
    }

    /// Reads some keys of a set, in a transaction of its own.
    async fn read_keys(&self, set: SetId, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, TxnError> {
        let rows = with_retries(self.schema, || async {
            let mut reader = self.coordinator.begin(Options::default());
            let rows = reader.get(set, keys).await?;
            reader.commit().await.map(|_| rows)
        });
        rows.await
    }

    /// Keeps the rows whose target does not have the scanned value. A row that is equal in both sets stays so, since
    /// writers write both.
    pub(super) async fn filter_outdated(&self, rows_to_copy: Vec<RowToCopy>) -> Result<Vec<RowToCopy>, TxnError> {
        let mut by_set: BTreeMap<SetId, Vec<RowToCopy>> = BTreeMap::new();
        rows_to_copy.into_iter().for_each(|row_to_copy| by_set.entry(row_to_copy.to).or_default().push(row_to_copy));
        let mut outdated = Vec::new();
        for (set, rows_to_copy) in by_set {
            let keys: Vec<Bytes> = rows_to_copy.iter().map(|row_to_copy| row_to_copy.key.clone()).collect();
            let pairs = rows_to_copy.into_iter().zip(self.read_keys(set, &keys).await?);
            outdated.extend(
                pairs
                    .filter(|(row_to_copy, found)| row_to_copy.scanned_value != *found)
                    .map(|(row_to_copy, _)| row_to_copy),
            );
        }
        Ok(outdated)
    }

    /// Copies the current values of the rows in one transaction, or in smaller ones after conflicts with writers.
    pub(super) async fn copy_rows(
        &self,
        stored: &StoredCatalog,
        from: SetId,
        mut rows_to_copy: &[RowToCopy],
    ) -> Result<(), TxnError> {
        let mut batch_size = rows_to_copy.len();
        while !rows_to_copy.is_empty() {
            let (batch, rest) = rows_to_copy.split_at(batch_size.min(rows_to_copy.len()));
            match self.copy_batch(stored, from, batch).await {
                Ok(()) => (rows_to_copy, batch_size) = (rest, batch_size * 2),
                Err(error) if may_retry(self.schema, &error) => {
                    batch_size = batch.len().div_ceil(4);
                    tokio::time::sleep(BACKOFF).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn copy_batch(
        &self,
        stored: &StoredCatalog,
        from: SetId,
        rows_to_copy: &[RowToCopy],
    ) -> Result<(), TxnError> {
        let mut txn = self.coordinator.begin(background_options());
        let keys: Vec<Bytes> = rows_to_copy.iter().map(|row_to_copy| row_to_copy.key.clone()).collect();
        let rows = match self.faults.copy_without_rereading {
            true => rows_to_copy.iter().map(|row_to_copy| row_to_copy.scanned_value.clone()).collect(),
            false => {
                // Lock a single key first, because only a transaction that already holds a lock gives up its waits for
                // older transactions. The mover then yields to writers instead of blocking them.
                txn.lock_get(from, &keys[..1]).await?;
                txn.lock_get(from, &keys).await?
            }
        };
        for (row_to_copy, row) in rows_to_copy.iter().zip(rows) {
            txn.put(row_to_copy.to, row_to_copy.key.clone(), row, false).await?;
        }
        self.commit(txn, stored, from).await
    }

    /// Commits only if `set` still has the map that was used to choose the rows.
    async fn commit(&self, mut txn: Transaction, stored: &StoredCatalog, set: SetId) -> Result<(), TxnError> {
        let key = self.schema.map_key();
        if !self.faults.skip_map_check
            && txn.get(set, std::slice::from_ref(&key)).await?[0].as_ref() != stored.catalog.get(&key)
        {
            return Err(TxnError::Retry { cause: RetryCause::Conflict, key: Some(key), with: None });
        }
        txn.commit().await.map(drop)
    }
}
