//! A writer waits for the outcomes of its *predecessors*: transactions in its way that were prepared before it began to commit, or are decided (rule 13).
//!
//! Their clients are answered before the sets hear the outcome, so a client would else lose against its own last transaction. All prepares of a transaction carry
//! one reading of the clock and are stamped above it, so these waits make no circle. Validation follows however they end: nothing that is promised rests on them.

use std::time::Duration;

use super::ReplicaSet;
use super::locks::OUTCOME_PATIENCE;
use super::state::{Prepared, Wait};
use super::validate::{Claim, Purpose};
use crate::clock::Timestamp;
use crate::protocol::{Failure, TxnId};

impl ReplicaSet {
    /// Waits until no predecessor claims a key of the writes, for [`OUTCOME_PATIENCE`] at most. `sent` is the clock of their message.
    pub(super) async fn wait_for_predecessors(
        &self,
        txn: TxnId,
        sent: Timestamp,
        claim: &Claim<'_>,
    ) -> Result<(), Failure> {
        self.wait_for_decided(claim).await?;
        let since = self.now();
        while let Some(other) = self.predecessor(txn, (sent, since), claim)? {
            // One that is undecided may wait for this one elsewhere, as for a straggler, and then this one should give up first.
            let is_decided = self.state.lock().prepared.get(&other).is_none_or(|other| other.is_decided);
            let until = since
                + if is_decided { OUTCOME_PATIENCE } else { OUTCOME_PATIENCE.min(self.options.doubt_patience) / 2 };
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
        (sent, arrived): (Timestamp, Duration),
        claim: &Claim<'_>,
    ) -> Result<Option<TxnId>, Failure> {
        let Claim { reads, writes, purpose, .. } = *claim;
        let precedes =
            |other: &Prepared| other.is_decided || (other.at <= sent && arrived < other.since + OUTCOME_PATIENCE);
        let stagers: Vec<TxnId> = {
            let state = self.state.lock();
            let (prepared, intents) = (&state.prepared, &state.intents);
            if prepared.is_empty() {
                return Ok(None);
            }
            let reader = |key| if purpose == Purpose::Staging { None } else { intents.reader_of(key, Some(txn)) };
            if let Some(other) =
                writes.iter().find_map(|write| intents.writer_of(&write.key, txn).or_else(|| reader(&write.key)))
            {
                let is_outdated = reads.iter().any(|span| intents.writer_in(span, Some(txn)).is_some());
                return Ok((!is_outdated && prepared.get(&other.txn).is_some_and(precedes)).then_some(other.txn));
            }
            prepared.iter().filter(|(_, other)| other.staged.is_some() && precedes(other)).map(|(id, _)| *id).collect()
        };
        if stagers.is_empty() {
            return Ok(None);
        }
        let keys: Vec<&[u8]> = writes.iter().map(|write| &write.key[..]).collect();
        let staged = self.store.staged_among(&keys).map_err(|error| self.fatal(error))?;
        Ok(staged.into_iter().map(|(_, by, _)| by).find(|by| stagers.contains(by)))
    }
}
