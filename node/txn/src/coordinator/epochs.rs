//! The gateway's part of epochs (rule 20 in `docs/internals/transactions.md`): making them, finding them, holding them
//! and comparing them.
//!
//! An epoch is a cut that every set has *marked* in its log: so a majority of each has synced all that lies below it, and keeps it readable. Then it is
//! *complete*, which the sets are told. Any gateway may make one at any time, and may die half way: a mark that is never completed is only a gap.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;

use super::shared::unexpected;
use super::{Coordinator, Transaction, TxnError};
use crate::clock::Timestamp;
use crate::protocol::{
    ChangePage, Epoch, EpochOperation, EpochReply, EpochSelector, EpochStatus, Hold, Operation, Reply, SetId,
};

/// Numbers that are tried for one cut.
const NUMBERS_MAX: usize = 3;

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

    /// Asks all sets at once. Whether all have accepted, and how they stand.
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

    /// What these sets know of epochs, in their order; perhaps outdated.
    pub async fn epoch_statuses(&self, sets: &[SetId]) -> Result<Vec<EpochStatus>, TxnError> {
        Ok(self.epoch_request_all(sets, &EpochOperation::Status).await?.1)
    }

    /// Makes an epoch of the cut that `reader` has taken, in `sets`: all that were read then. `marked` is the highest number that is
    /// known to be taken. `None` if an epoch with a later cut has come first.
    pub async fn make_epoch(
        &self,
        reader: &Transaction,
        sets: &[SetId],
        mut marked: u64,
    ) -> Result<Option<Epoch>, TxnError> {
        let at = reader.global_snapshot_at().ok_or_else(|| TxnError::Fatal("an epoch is made of a cut".into()))?;
        let time_ms = self.shared.clock.time().physical_ms();
        for _ in 0..NUMBERS_MAX {
            let epoch = Epoch { number: marked + 1, at, time_ms, sets: sets.to_vec() };
            let marking = if self.shared.config.faults.mark_first_set_only { &sets[..1] } else { sets };
            let (accepted, statuses) = self.epoch_request_all(marking, &EpochOperation::Mark(epoch.clone())).await?;
            if accepted {
                self.epoch_request_all(sets, &EpochOperation::Complete(epoch.clone())).await?;
                return Ok(Some(epoch));
            }
            if statuses.iter().any(|status| status.pinned.last().is_some_and(|last| *last >= at)) {
                break;
            }
            marked = statuses.iter().map(|status| status.last_marked).fold(marked + 1, u64::max);
        }
        Ok(None)
    }

    /// Complete epochs that a set can be read at, the newest first. It knows all that were given out while it was one of their sets.
    pub async fn find_epochs(&self, set: SetId, selector: EpochSelector) -> Result<Vec<Epoch>, TxnError> {
        match self.epoch_request(set, EpochOperation::Find(selector)).await? {
            EpochReply::Found(epochs) => Ok(epochs),
            other => Err(unexpected("Found", &Reply::Epochs(Box::new(other)))),
        }
    }

    /// Keeps epochs readable in `sets` for at least `time`, in the place of those held under this name so far. `followed`: their changes will be asked for
    /// all the time. `false` if some set has let go of one already.
    pub async fn hold_epochs(
        &self,
        sets: &[SetId],
        name: u64,
        epochs: Vec<Timestamp>,
        (time, followed): (Duration, bool),
    ) -> Result<bool, TxnError> {
        let until = epochs.iter().copied().fold(self.shared.clock.now(), Timestamp::max).plus(time);
        Ok(self
            .epoch_request_all(sets, &EpochOperation::Hold(name, Hold { epochs, until, tracks_changes: followed }))
            .await?
            .0)
    }

    /// A piece of what differs in a set between the epochs `since` and `at`, from the beginning of a range; without `since` all its rows.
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

    /// What this gateway commits from now on gets timestamps above this one.
    pub fn advance_clock(&self, at: Timestamp) {
        self.shared.clock.merge(at);
    }
}
