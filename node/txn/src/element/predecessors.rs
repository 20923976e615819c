//! Lets a writer wait for the outcomes of its *predecessors*: conflicting transactions that were prepared before the
//! writer began to commit, or whose outcome is already proposed (rule 13, bounded waiting).
//!
//! A client gets its response before the sets learn the outcome. Without this wait, its next transaction could conflict
//! with its previous one. All prepare requests of a transaction carry the same clock reading, and get timestamps above
//! that reading. A writer waits for an undecided transaction only if that one was prepared at or below the writer's
//! reading, so the waits form no cycle. Validation follows in any case, so correctness does not depend on the waits.

use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_TIMEOUT;
use super::state::{PreparedTxn, Wait};
use super::validate::{ValidationPurpose, ValidationRequest};
use crate::clock::Timestamp;
use crate::protocol::{Failure, TxnId};

impl ReplicaSet {
    /// Waits until no predecessor has an intent on a written key, for at most [`OUTCOME_TIMEOUT`]. `sent_at` is the
    /// sender's clock in the request.
    pub(super) async fn wait_for_predecessors(
        &self,
        txn: TxnId,
        sent_at: Timestamp,
        validation: &ValidationRequest<'_>,
    ) -> Result<(), Failure> {
        self.wait_for_early_releases(validation).await?;
        let since = self.now();
        while let Some(other) = self.predecessor(txn, (sent_at, since), validation)? {
            // An undecided predecessor may be waiting for this transaction in another set (see `aborting_prepares`).
            // This transaction should then give up first, so it gets the shorter timeout.
            let is_decided = self.state.lock().prepared.get(&other).is_none_or(|other| other.is_outcome_proposed);
            let until = since
                + if is_decided { OUTCOME_TIMEOUT } else { OUTCOME_TIMEOUT.min(self.options.in_doubt_timeout) / 2 };
            if self.now() >= until {
                break;
            }
            self.wait_as_txn(Some(txn), Wait::Ended(other), until).await?;
        }
        Ok(())
    }

    /// A predecessor to wait for. `None` if the transaction's reads would fail validation anyway.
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
        let staged = self.store.find_staged_keys(&keys).map_err(|error| self.fatal(error))?;
        Ok(staged.into_iter().map(|(_, by, _)| by).find(|by| staged_writers.contains(by)))
    }
}
