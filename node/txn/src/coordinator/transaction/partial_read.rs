//! Reads that omit the rows of in-doubt transactions, for callers that accept a partial result.
//!
//! A prepared transaction stays in doubt while one of its replica sets is down, and keeps its write intents until that
//! set returns or is evicted. These reads do not resolve the transaction. A read that hits one of its intents is
//! retried without that key, so the keys are found one at a time. An omitted key is neither returned nor validated.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{ReadView, ScanRange, SetReads, SetResults, Transaction};
use crate::coordinator::error::{RetryCause, TxnError};
use crate::protocol::{TxnId, is_system_key, next_key};

/// How long a read waits for a write intent. This is longer than it takes to resolve a transaction whose participants
/// all respond.
const INTENT_WAIT_MS: u32 = 1000;

/// The in-doubt transactions whose rows a reader omits, and their keys found so far.
#[derive(Debug, Default)]
pub struct Omissions {
    transactions: BTreeSet<TxnId>,
    keys: BTreeSet<Bytes>,
}

/// The result of [`Transaction::read_batch_omitting`].
#[derive(Debug)]
pub enum PartialRead {
    /// One result for each set, without the omitted rows.
    Done(Vec<SetResults>),
    /// The read timed out on a write intent of the given transaction. Nothing was read.
    BlockedBy(TxnId),
}

impl Omissions {
    /// From now on, rows that this transaction has written count as absent.
    pub fn omit(&mut self, transaction: TxnId) {
        self.transactions.insert(transaction);
    }

    /// Whether no transaction's rows are being omitted.
    pub fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    /// Ends a range before its first omitted key. Also returns where the scan resumes after that key.
    fn clip(&self, range: &ScanRange) -> (ScanRange, Option<Bytes>) {
        if range.start >= range.end {
            return (range.clone(), None);
        }
        let mut within = self.keys.range::<Bytes, _>(&range.start..&range.end);
        match if range.reverse { within.next_back() } else { within.next() } {
            None => (range.clone(), None),
            Some(key) if range.reverse => (ScanRange { start: next_key(key), ..range.clone() }, Some(key.clone())),
            Some(key) => (ScanRange { end: key.clone(), ..range.clone() }, Some(next_key(key))),
        }
    }

    fn remove_from(&self, reads: &SetReads) -> SetReads {
        SetReads {
            set: reads.set,
            keys: reads.keys.iter().filter(|key| !self.keys.contains(*key)).cloned().collect(),
            ranges: reads.ranges.iter().map(|range| self.clip(range).0).collect(),
        }
    }

    /// Undoes [`Self::remove_from`] in the results: adds `None` for omitted keys, and a resume key for clipped ranges.
    fn fill_omitted(&self, reads: &SetReads, results: &mut SetResults) {
        let mut values = std::mem::take(&mut results.values).into_iter();
        let value = |key| if self.keys.contains(key) { None } else { values.next().flatten() };
        results.values = reads.keys.iter().map(value).collect();
        for (page, range) in results.pages.iter_mut().zip(&reads.ranges) {
            page.resume = page.resume.take().or_else(|| self.clip(range).1);
        }
    }
}

impl Transaction {
    /// [`Transaction::read_batch`] without the rows of the omitted transactions. System rows are never omitted.
    pub async fn read_batch_omitting(
        &mut self,
        mut view: Option<&mut ReadView>,
        batch: &[SetReads],
        omissions: &mut Omissions,
    ) -> Result<PartialRead, TxnError> {
        let mut wait_ms = if omissions.is_empty() { INTENT_WAIT_MS } else { 0 };
        loop {
            let rest: Vec<SetReads> = batch.iter().map(|reads| omissions.remove_from(reads)).collect();
            match self.read_batch_with_timeout(view.as_deref_mut(), &rest, Some(wait_ms)).await {
                Ok(mut results) => {
                    batch.iter().zip(&mut results).for_each(|(reads, results)| omissions.fill_omitted(reads, results));
                    return Ok(PartialRead::Done(results));
                }
                Err(TxnError::Retry { cause: RetryCause::Lock, key: Some(key), with: Some(holder) }) => {
                    if is_system_key(&key) {
                        return self.read_batch(view, batch).await.map(PartialRead::Done);
                    } else if omissions.transactions.contains(&holder) {
                        omissions.keys.insert(key);
                        wait_ms = 0;
                    } else if wait_ms == 0 {
                        wait_ms = INTENT_WAIT_MS;
                    } else {
                        return Ok(PartialRead::BlockedBy(holder));
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }
}
