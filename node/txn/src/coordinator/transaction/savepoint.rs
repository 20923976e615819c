//! Savepoints, which roll back buffered writes.
//!
//! At SERIALIZABLE, locks stay held and reads are still validated, because the client has seen results that depend on
//! them. At weaker levels, a rollback can also release the locks and forget the reads.
//!
//! A large transaction *stages* writes: it sends them to the leader before the commit. A savepoint cannot undo staged
//! writes, so the writes after a savepoint are staged only when they alone exceed `transaction_memory`. That makes the
//! savepoint *irreversible*, and a rollback to it is refused. Savepoints are given up earlier if memory is short,
//! because the statement would otherwise fail. Those that serve only to retry a statement go first.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Transaction, TxnPart};
use crate::coordinator::error::TxnError;
use crate::protocol::{LockRelease, Operation, SetId, Span};

impl Transaction {
    /// From now on, a rollback to a savepoint also forgets the reads made without a lock since that savepoint, except
    /// reads of system keys. Only for transactions below SERIALIZABLE, whose queries use read views.
    pub fn scope_reads_to_savepoints(&mut self) {
        self.logs_reads = true;
        self.sync_read_set_savepoints();
    }

    /// To be called whenever the newest savepoint changes.
    fn sync_read_set_savepoints(&mut self) {
        let savepoint = self.active_savepoint().filter(|_| self.logs_reads);
        self.parts.iter_mut().for_each(|part| part.read_set.set_savepoint(savepoint));
    }

    /// Creates a savepoint, which costs nothing until something is written. Numbers must increase within a transaction.
    pub fn savepoint(&mut self, number: u64) {
        debug_assert!(self.savepoints.last().is_none_or(|last| *last < number), "numbers rise");
        self.retry_savepoints = self.retry_savepoints.min(self.savepoints.len());
        self.savepoints.push(number);
        self.sync_read_set_savepoints();
    }

    /// Declares that the savepoint that was just created serves only to retry a statement.
    pub fn note_retry_savepoint(&mut self) {
        self.retry_savepoints += usize::from(self.retry_savepoints + 1 == self.savepoints.len());
    }

    pub(super) fn has_only_retry_savepoints(&self) -> bool {
        self.savepoints.len() <= self.retry_savepoints
    }

    /// Releases a savepoint and all later ones. Their writes then belong to the previous savepoint.
    pub fn release(&mut self, savepoint: u64) {
        self.savepoints.truncate(self.savepoints.partition_point(|known| *known < savepoint));
        let into = self.active_savepoint();
        for part in &mut self.parts {
            part.writes.release(savepoint, into);
        }
        self.sync_read_set_savepoints();
    }

    /// Rolls back the writes since a savepoint. That savepoint stays, and later savepoints are forgotten.
    ///
    /// # Errors
    /// [`TxnError::Limit`] if some of these writes were staged. Nothing has changed then, and the caller should end the
    /// transaction. [`TxnError::Retry`] if the transaction can only be rolled back.
    pub fn roll_back_to(&mut self, savepoint: u64) -> Result<(), TxnError> {
        self.check_usable()?;
        if self.irreversible_savepoint.is_some_and(|irreversible| savepoint <= irreversible) {
            return Err(TxnError::Limit(format!(
                "cannot roll back to the savepoint: the changes made since exceed transaction_memory ({} bytes) or the \
                 free memory",
                self.shared.config.transaction_memory
            )));
        }
        self.savepoints.truncate(self.savepoints.partition_point(|known| *known <= savepoint));
        self.roll_back_marks(savepoint);
        self.checks_ahead = Default::default();
        self.sync_read_set_savepoints();
        for part in &mut self.parts {
            part.writes.roll_back_to(savepoint);
            part.read_set.forget_reads();
        }
        Ok(())
    }

    /// Call this directly after [`Transaction::roll_back_to`]. Releases the locks that were first taken since that
    /// savepoint, and removes their rows from the read set. Needs feature level 4, and does nothing without
    /// [`Transaction::scope_reads_to_savepoints`].
    pub async fn unlock_since_savepoint(&mut self) -> Result<(), TxnError> {
        self.send_releases(|part| part.read_set.forget_locks()).await
    }

    /// Removes these system keys from the read set, which a rollback to a savepoint does not do. No remaining write may
    /// depend on their values.
    pub fn forget_system_keys(&mut self, keys: &BTreeSet<Bytes>) {
        self.parts.iter_mut().for_each(|part| part.read_set.forget_system_keys(keys));
    }

    /// Releases the locks on these system keys in all sets, and on these ranges, which [`Transaction::lock_range`]
    /// locked. Keys that were read under these locks are still validated. Needs feature level 4.
    pub async fn unlock_system_keys(&mut self, keys: &[Bytes], ranges: &[(SetId, Span)]) -> Result<(), TxnError> {
        self.send_releases(|part| {
            let ranges = ranges.iter().filter(|(set, _)| *set == part.link.set).map(|(_, range)| range.clone());
            LockRelease { keys: keys.to_vec(), ranges: ranges.collect(), ..LockRelease::default() }
        })
        .await
    }

    pub(super) async fn send_releases(
        &mut self,
        mut of_part: impl FnMut(&mut TxnPart) -> LockRelease,
    ) -> Result<(), TxnError> {
        let Some(txn) = self.txn() else { return Ok(()) };
        self.last_release += 1;
        let mut releases = Vec::new();
        for (part_id, part) in self.parts.iter_mut().enumerate() {
            let release = of_part(part);
            if release != LockRelease::default() && part.lock_registration.is_some() {
                part.held_rows = Default::default();
                releases.push((part_id, Box::new(LockRelease { number: self.last_release, ..release })));
            }
        }
        let call = |(part_id, release): (usize, _)| (&*self.parts[part_id].link, Operation::ReleaseLocks(txn, release));
        let calls = Vec::from_iter(releases.into_iter().map(call));
        let round_trips = u64::from(!calls.is_empty());
        let released = self.shared.request_all(Some(txn), &calls, false).await;
        // If a release may or may not have been executed, no later lock can be relied on.
        self.must_roll_back |= released.is_err();
        self.round_trips += round_trips;
        self.parts.iter_mut().for_each(|part| part.read_set.record_response());
        released.map(drop)
    }

    /// The newest savepoint that can be rolled back to.
    pub(super) fn active_savepoint(&self) -> Option<u64> {
        self.savepoints
            .last()
            .copied()
            .filter(|newest| self.irreversible_savepoint.is_none_or(|irreversible| irreversible < *newest))
    }

    /// Makes all current savepoints irreversible, so that their writes can be staged.
    pub(super) fn make_savepoints_irreversible(&mut self) {
        self.irreversible_savepoint = self.savepoints.last().copied().or(self.irreversible_savepoint);
        for part in &mut self.parts {
            part.writes.forget_savepoints();
        }
        self.sync_read_set_savepoints();
    }
}
