//! A writer waits for the outcomes of its *predecessors*: transactions in its way that were prepared before it began to commit, or are decided (rule 13).
//!
//! Their clients are answered before the sets hear the outcome, so a client would else lose against its own last transaction. All prepares of a transaction carry
//! one reading of the clock and are stamped above it, so these waits make no circle. Validation follows however they end: nothing that is promised rests on them.

use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_TIMEOUT;
use super::state::{PreparedTxn, Wait};
use super::validate::{ValidationPurpose, ValidationRequest};
use crate::clock::Timestamp;
use crate::protocol::{Failure, TxnId};

impl ReplicaSet {
    /// Waits until no predecessor claims a key of the writes, for [`OUTCOME_TIMEOUT`] at most. `sent_at` is the clock of their message.
    pub(super) async fn wait_for_predecessors(
        &self,
        txn: TxnId,
        sent_at: Timestamp,
        validation: &ValidationRequest<'_>,
    ) -> Result<(), Failure> {
        self.wait_for_early_releases(validation).await?;
        let since = self.now();
        while let Some(other) = self.predecessor(txn, (sent_at, since), validation)? {
            // One that is undecided may wait for this one elsewhere, as for a straggler, and then this one should give up first.
            let is_decided = self.state.lock().prepared.get(&other).is_none_or(|other| other.is_outcome_proposed);
            let until = since
                + if is_decided { OUTCOME_TIMEOUT } else { OUTCOME_TIMEOUT.min(self.options.in_doubt_timeout) / 2 };
            if self.now() >= until {
                break;
            }
            self.wait_as(Some(txn), Wait::Ended(other), until).await?;
        }
        Ok(())
    }

    /// One that is worth waiting for.
    fn predecessor(
        &self,
        txn: TxnId,
        (sent_at, arrived): (Timestamp, Duration),
        validation: &ValidationRequest<'_>,
    ) -> Result<Option<TxnId>, Failure> {
        let ValidationRequest { reads, writes, purpose, .. } = *validation;
        let precedes = |other: &PreparedTxn| {
            other.is_outcome_proposed || (other.at <= sent_at && arrived < other.since + OUTCOME_TIMEOUT)
        };
        let staged_writers: Vec<TxnId> = {
            let state = self.state.lock();
            let (prepared, intents) = (&state.prepared, &state.intents);
            if prepared.is_empty() {
                return Ok(None);
            }
            let reader =
                |key| if purpose == ValidationPurpose::Staging { None } else { intents.reader_of(key, Some(txn)) };
            if let Some(other) =
                writes.iter().find_map(|write| intents.writer_of(&write.key, txn).or_else(|| reader(&write.key)))
            {
                let is_outdated = reads.iter().any(|span| intents.writer_in(span, Some(txn)).is_some());
                return Ok((!is_outdated && prepared.get(&other.txn).is_some_and(precedes)).then_some(other.txn));
            }
            prepared.iter().filter(|(_, other)| other.staged.is_some() && precedes(other)).map(|(id, _)| *id).collect()
        };
        if staged_writers.is_empty() {
            return Ok(None);
        }
        let keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
        let staged = self.store.staged_among(&keys).map_err(|error| self.fatal(error))?;
        Ok(staged.into_iter().map(|(_, by, _)| by).find(|by| staged_writers.contains(by)))
    }
}
