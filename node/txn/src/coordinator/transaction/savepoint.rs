//! Savepoints: what was written since one of them is taken back, from the buffers.
//!
//! At SERIALIZABLE, locks stay held and reads stay to be validated: the client has seen answers that rest on them.
//! Below, a transaction can roll back both too. Staged writes cannot be rolled back, so writes that a savepoint
//! rolls back are staged last, when they alone are above `transaction_memory`; then the savepoint is *crossed*, and
//! going back to it is refused.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Transaction, TxnPart};
use crate::coordinator::error::TxnError;
use crate::protocol::{LockRelease, Operation, SetId, Span};

impl Transaction {
    /// From now on, going back to a savepoint also forgets the reads without a lock that were made since, except those
    /// of system keys. For transactions whose client reads in views.
    pub fn scope_reads_to_savepoints(&mut self) {
        self.logs_reads = true;
        self.sync_read_set_savepoints();
    }

    /// To be called whenever the newest savepoint changes.
    fn sync_read_set_savepoints(&mut self) {
        let savepoint = self.active_savepoint().filter(|_| self.logs_reads);
        self.parts.iter_mut().for_each(|part| part.read_set.set_savepoint(savepoint));
    }

    /// Makes a savepoint. Costs nothing until something is written. Numbers rise within a transaction, and are used once.
    pub fn savepoint(&mut self, number: u64) {
        debug_assert!(self.savepoints.last().is_none_or(|last| *last < number), "numbers rise");
        self.savepoints.push(number);
        self.sync_read_set_savepoints();
    }

    /// Forgets a savepoint and those after it; what was written since is then taken back together with what was written before.
    pub fn release(&mut self, savepoint: u64) {
        self.savepoints.truncate(self.savepoints.partition_point(|known| *known < savepoint));
        let into = self.active_savepoint();
        for part in &mut self.parts {
            part.writes.release(savepoint, into);
        }
        self.sync_read_set_savepoints();
    }

    /// Takes back what was written since a savepoint, which stays; those after it are forgotten.
    ///
    /// # Errors
    /// [`TxnError::Limit`] if some of it has been staged: nothing has happened then, and nothing but going back further in time or the end
    /// of the transaction makes sense. [`TxnError::Retry`] if the transaction can only be rolled back.
    pub fn roll_back_to(&mut self, savepoint: u64) -> Result<(), TxnError> {
        self.check_usable()?;
        if self.irreversible_savepoint.is_some_and(|irreversible| savepoint <= irreversible) {
            return Err(TxnError::Limit(format!(
                "cannot roll back to the savepoint: the changes made since exceed transaction_memory ({} bytes)",
                self.shared.config.transaction_memory
            )));
        }
        self.savepoints.truncate(self.savepoints.partition_point(|known| *known <= savepoint));
        self.roll_back_marks(savepoint);
        self.sync_read_set_savepoints();
        for part in &mut self.parts {
            part.writes.roll_back_to(savepoint);
            part.read_set.forget_reads();
        }
        Ok(())
    }

    /// Directly after [`Transaction::roll_back_to`]: releases the locks that were first taken since that savepoint, and
    /// forgets their rows. Needs feature level 4, and does nothing without [`Transaction::scope_reads_to_savepoints`].
    pub async fn unlock_since_savepoint(&mut self) -> Result<(), TxnError> {
        self.send_releases(|part| part.read_set.forget_locks()).await
    }

    /// Stops validating system keys, which no savepoint does by itself. No remaining write may rely on them.
    pub fn forget_system_keys(&mut self, keys: &BTreeSet<Bytes>) {
        self.parts.iter_mut().for_each(|part| part.read_set.forget_system_keys(keys));
    }

    /// Releases the locks on system keys in all sets, and those of [`Transaction::lock_range`]. Keys that were read
    /// under them are still validated. Needs feature level 4.
    pub async fn unlock_system_keys(&mut self, keys: &[Bytes], ranges: &[(SetId, Span)]) -> Result<(), TxnError> {
        self.send_releases(|part| {
            let ranges = ranges.iter().filter(|(set, _)| *set == part.link.set).map(|(_, range)| range.clone());
            LockRelease { keys: keys.to_vec(), ranges: ranges.collect(), ..LockRelease::default() }
        })
        .await
    }

    async fn send_releases(&mut self, mut of_part: impl FnMut(&mut TxnPart) -> LockRelease) -> Result<(), TxnError> {
        let Some(txn) = self.txn() else { return Ok(()) };
        self.releases += 1;
        let mut releases = Vec::new();
        for (at, part) in self.parts.iter_mut().enumerate() {
            let release = of_part(part);
            if release != LockRelease::default() && part.lock_registration.is_some() {
                part.held_rows = Default::default();
                releases.push((at, Box::new(LockRelease { number: self.releases, ..release })));
            }
        }
        let call = |(at, release): (usize, _)| (&*self.parts[at].link, Operation::ReleaseLocks(txn, release));
        let calls = Vec::from_iter(releases.into_iter().map(call));
        let round_trips = u64::from(!calls.is_empty());
        let released = self.shared.request_all(Some(txn), &calls, false).await;
        // The fate of a release is unknown, so no later lock could be relied on.
        self.doomed |= released.is_err();
        self.round_trips += round_trips;
        self.parts.iter_mut().for_each(|part| part.read_set.record_response());
        released.map(drop)
    }

    /// The newest savepoint that there is a way back to.
    pub(super) fn active_savepoint(&self) -> Option<u64> {
        self.savepoints
            .last()
            .copied()
            .filter(|newest| self.irreversible_savepoint.is_none_or(|irreversible| irreversible < *newest))
    }

    /// Gives up the ways back to all savepoints that there are.
    pub(super) fn make_savepoints_irreversible(&mut self) {
        self.irreversible_savepoint = self.savepoints.last().copied().or(self.irreversible_savepoint);
        for part in &mut self.parts {
            part.writes.forget_savepoints();
        }
        self.sync_read_set_savepoints();
    }
}
