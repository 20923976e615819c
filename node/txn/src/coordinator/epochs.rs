//! The gateway's side of epochs (rule 20): creating, finding, holding and comparing them.
//!
//! An epoch is a global snapshot that every set has *marked* in its log. A majority of each set has then synced
//! everything below it, and keeps it readable. The gateway then records the epoch as *complete* in the sets. Any
//! gateway may create an epoch at any time. If the gateway dies halfway, that only leaves a gap in the epoch numbers.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;

use super::shared::unexpected;
use super::{Coordinator, Transaction, TxnError};
use crate::clock::Timestamp;
use crate::protocol::{
    ChangePage, Epoch, EpochOperation, EpochReply, EpochSelector, EpochStatus, Hold, Operation, Reply, SetId,
};

/// The most attempts to mark one snapshot as an epoch. Each attempt uses a higher epoch number.
const ATTEMPTS_MAX: usize = 3;

impl Coordinator {
    async fn epoch_request(&self, set: SetId, operation: EpochOperation) -> Result<EpochReply, TxnError> {
        match self
            .shared
            .request_with_retry(&self.shared.link(set), None, Operation::Epochs(Box::new(operation)))
            .await
            .map_err(TxnError::at_epoch)?
        {
            Reply::Epochs(reply) => Ok(*reply),
            other => Err(unexpected("Epochs", &other)),
        }
    }

    /// Sends the operation to all sets in parallel. Returns whether all have accepted it, and their statuses.
    async fn epoch_request_all(
        &self,
        sets: &[SetId],
        operation: &EpochOperation,
    ) -> Result<(bool, Vec<EpochStatus>), TxnError> {
        let responses =
            try_join_all(sets.iter().map(async |set| match self.epoch_request(*set, operation.clone()).await? {
                EpochReply::EpochStatus { accepted, status } => Ok((accepted, status)),
                other => Err(unexpected("EpochStatus", &Reply::Epochs(Box::new(other)))),
            }));
        let (accepted, statuses): (Vec<bool>, _) = responses.await?.into_iter().unzip();
        Ok((!accepted.contains(&false), statuses))
    }

    /// The epoch status of each set, in order. It may be stale.
    pub async fn epoch_statuses(&self, sets: &[SetId]) -> Result<Vec<EpochStatus>, TxnError> {
        Ok(self.epoch_request_all(sets, &EpochOperation::Status).await?.1)
    }

    /// Makes an epoch of the global snapshot that `reader` has taken of `sets`. `last_number` is the highest epoch
    /// number known to be in use. Returns `None` if an epoch with a later snapshot was marked first.
    pub async fn make_epoch(
        &self,
        reader: &Transaction,
        sets: &[SetId],
        mut last_number: u64,
    ) -> Result<Option<Epoch>, TxnError> {
        let snapshot = reader.global_snapshot_at().zip(reader.global_snapshot_time_ms());
        let (at, time_ms) = snapshot.ok_or_else(|| TxnError::Fatal("an epoch needs a global snapshot".into()))?;
        for _ in 0..ATTEMPTS_MAX {
            let epoch = Epoch { number: last_number + 1, at, time_ms, sets: sets.to_vec() };
            let sets_to_mark = if self.shared.config.faults.mark_first_set_only { &sets[..1] } else { sets };
            let (accepted, statuses) =
                self.epoch_request_all(sets_to_mark, &EpochOperation::Mark(epoch.clone())).await?;
            if accepted {
                self.epoch_request_all(sets, &EpochOperation::Complete(epoch.clone())).await?;
                return Ok(Some(epoch));
            }
            if statuses.iter().any(|status| status.pinned.last().is_some_and(|last| *last >= at)) {
                break;
            }
            last_number = statuses.iter().map(|status| status.last_marked).fold(last_number + 1, u64::max);
        }
        Ok(None)
    }

    /// The complete epochs that a set can be read at, the newest first. A set has every epoch that was created since it
    /// joined the database.
    pub async fn find_epochs(&self, set: SetId, selector: EpochSelector) -> Result<Vec<Epoch>, TxnError> {
        match self.epoch_request(set, EpochOperation::Find(selector)).await? {
            EpochReply::Found(epochs) => Ok(epochs),
            other => Err(unexpected("Found", &Reply::Epochs(Box::new(other)))),
        }
    }

    /// Keeps epochs readable in `sets` for at least `time`, replacing the earlier hold with this id. `tracks_changes`
    /// is as in [`Hold`]. Returns `false` if one of the epochs is no longer readable in some set.
    pub async fn hold_epochs(
        &self,
        sets: &[SetId],
        hold_id: u64,
        epochs: Vec<Timestamp>,
        (time, tracks_changes): (Duration, bool),
    ) -> Result<bool, TxnError> {
        let until = epochs.iter().copied().fold(self.shared.clock.now(), Timestamp::max).plus(time);
        Ok(self
            .epoch_request_all(sets, &EpochOperation::Hold(hold_id, Hold { epochs, until, tracks_changes }))
            .await?
            .0)
    }

    /// Returns the first page of the rows in a range that differ between the epochs `since` and `at`. Without `since`,
    /// all rows count as changed.
    pub async fn changes(
        &self,
        set: SetId,
        since: Option<Timestamp>,
        at: Timestamp,
        (start, end): (Bytes, Bytes),
    ) -> Result<ChangePage, TxnError> {
        match self.epoch_request(set, EpochOperation::Changes { since, at, start, end }).await? {
            EpochReply::Changes(page) => Ok(page),
            other => Err(unexpected("Changes", &Reply::Epochs(Box::new(other)))),
        }
    }

    /// Ensures that this gateway's later commits get timestamps above `at`.
    pub fn advance_clock(&self, at: Timestamp) {
        self.shared.clock.merge(at);
    }
}
