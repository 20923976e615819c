//! Locks rows that a scan has just returned, without reading them again (rule 30, locks on scanned rows).
//!
//! The keys join the read set like any locked keys, so a lost lock is found by validation.

use bytes::Bytes;

use super::{ReadView, Transaction};
use crate::coordinator::error::TxnError;
use crate::coordinator::shared::unexpected;
use crate::protocol::{LockMode, LockScanned, Operation, Reply, SetId};

impl Transaction {
    /// Locks ascending keys in an exclusive mode, without waiting. Their rows were read from `set`, in `view` if there
    /// is one.
    ///
    /// Returns whether all are locked and unchanged. If not, some leading keys may be locked, and the caller must pass
    /// all keys to [`Transaction::lock`].
    pub async fn lock_scanned(
        &mut self,
        view: Option<&ReadView>,
        set: SetId,
        keys: &[Bytes],
        mode: LockMode,
    ) -> Result<bool, TxnError> {
        self.check_writable()?;
        let read_at = view.map_or(self.snapshot, ReadView::snapshot);
        let (Some(snapshot), Some(read_at)) = (self.snapshot, read_at) else { return Ok(false) };
        if !self.options.detects_deadlocks || !self.options.batches {
            return Ok(false);
        }
        let (part_id, txn, age) = (self.part(set), self.id(), self.age());
        // Register before sending, since a request whose response is lost may take locks too.
        self.register_locks(part_id);
        self.round_trips += 1;
        let since = if self.shared.config.faults.ignore_view_snapshot { snapshot } else { snapshot.min(read_at) };
        let request = Box::new(LockScanned { txn, age, keys: keys.to_vec(), since, snapshot });
        let request = match mode.excludes_key_shares() {
            true => Operation::LockScannedForRemoval(request),
            false => Operation::LockScanned(request),
        };
        match self.shared.request_with_retry(&self.parts[part_id].link, Some(txn), request).await {
            Ok(Reply::Unchanged(true)) => {}
            Ok(Reply::Unchanged(false)) => return Ok(false),
            Ok(other) => return Err(unexpected("Unchanged", &other)),
            Err(error) => {
                // If the leader has refused an earlier batch of staged writes, it has also ended the transaction.
                // Report that refusal, which is the real cause of this error.
                Box::pin(self.await_staging()).await?;
                return Err(error);
            }
        }
        (self.validated, self.has_unconfirmed_reads, self.parts[part_id].was_read) = (false, true, true);
        if !self.shared.config.faults.skip_locked_validation {
            self.has_locked_rows |= !keys.is_empty();
            keys.iter().for_each(|key| self.parts[part_id].read_set.add_locked_key(key.clone()));
        }
        Ok(true)
    }
}
