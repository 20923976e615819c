//! Reads in several replica sets at once, and the counters of all reads.
//!
//! Catalog rows that are still to be compared go with the request to one of the sets (rule 14, catalog validation).
//! No result is returned before they have been compared, since it may have been read by an outdated map or schema.

use bytes::Bytes;
use quorate_sql::error::Error;
use quorate_sql::storage::ReadCounters;
use quorate_txn::coordinator::{PartialRead, SetReads, SetResults, TxnError};
use quorate_txn::protocol::SetId;

use crate::store::catalog::table_key;
use crate::transaction::SessionTransaction;

impl SessionTransaction {
    /// Reads a batch in the transaction or in its view, with one result for each set in the same order.
    pub(in crate::transaction) async fn read_batch(
        &mut self,
        mut batch: Vec<SetReads>,
        in_view: bool,
    ) -> Result<Vec<SetResults>, Error> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let first = self.first_set(&batch);
        batch.swap(0, first.unwrap_or(0));
        let set = batch[0].set;
        self.read_from.get_or_insert(set);
        let tables = if in_view { self.uncompared_tables(set) } else { Vec::new() };
        let catalog_keys: Vec<Bytes> = match first {
            _ if in_view => tables.iter().copied().map(table_key).collect(),
            Some(_) if !self.checks.pending.is_empty() => self.pending_keys(),
            _ => Vec::new(),
        };
        let compared = catalog_keys.len();
        batch[0].keys.splice(..0, catalog_keys);
        let results = if self.statement.partial.allowed {
            Box::pin(self.read_partially(&batch, in_view)).await
        } else {
            let view = self.weak.as_mut().filter(|_| in_view).map(|weak| &mut weak.read_view.view);
            self.txn.read_batch(view, &batch).await
        };
        let mut results = match results {
            Err(TxnError::Unavailable { set: down }) if compared > 0 && down != set => {
                // The set may have left the database. A changed map makes the statement retry.
                Box::pin(self.compare_catalog(set, in_view)).await?;
                return Err(self.fail()(TxnError::Unavailable { set: down }));
            }
            results => results.map_err(self.fail())?,
        };
        let rows: Vec<Option<Bytes>> = results[0].values.drain(..compared).collect();
        if in_view {
            self.compare_in_view(set, &tables, &rows).await?;
        } else if compared > 0 {
            self.compare(set, &rows).await?;
        }
        results.swap(0, first.unwrap_or(0));
        Ok(results)
    }

    /// Leaves out the rows of transactions that stay in doubt while a replica set is down.
    async fn read_partially(&mut self, batch: &[SetReads], in_view: bool) -> Result<Vec<SetResults>, TxnError> {
        loop {
            let view = self.weak.as_mut().filter(|_| in_view).map(|weak| &mut weak.read_view.view);
            let read = self.txn.read_batch_omitting(view, batch, &mut self.statement.partial.omissions).await?;
            let blocker = match read {
                PartialRead::Done(results) => {
                    if !self.statement.partial.omissions.is_empty() {
                        let down = self.statement.partial.responded.iter().filter(|(_, responded)| !**responded);
                        self.statement.partial.omitted_sets.extend(down.map(|(set, _)| *set));
                    }
                    return Ok(results);
                }
                PartialRead::BlockedBy(blocker) => blocker,
            };
            self.probe(&self.readable_sets()).await;
            if self.statement.partial.responded.values().all(|responded| *responded) {
                let view = self.weak.as_mut().filter(|_| in_view).map(|weak| &mut weak.read_view.view);
                return self.txn.read_batch(view, batch).await;
            }
            self.statement.partial.omissions.omit(blocker);
        }
    }

    /// The position of the set that issues the snapshot if there is none, and reads the catalog rows. A set that this
    /// instance leads does so without a message. `None` if the write buffer answers the whole batch.
    fn first_set(&self, batch: &[SetReads]) -> Option<usize> {
        let needs_storage = |reads: &SetReads| {
            !reads.ranges.is_empty() || reads.keys.iter().any(|key| !self.txn.has_buffered_write(reads.set, key))
        };
        let mut candidates = (0..batch.len()).filter(|at| needs_storage(&batch[*at]));
        let led = candidates.clone().find(|at| batch.len() > 1 && self.database.router.leads(batch[*at].set));
        led.or_else(|| candidates.next())
    }

    pub(in crate::transaction) async fn compare_catalog(&mut self, set: SetId, in_view: bool) -> Result<(), Error> {
        if in_view {
            return self.get_in_view(set, &[]).await.map(drop);
        }
        let rows = self.txn.get(set, &self.pending_keys()).await.map_err(self.fail())?;
        self.compare(set, &rows).await
    }

    /// See [`quorate_sql::storage::Transaction::take_read_counters`].
    pub(in crate::transaction) fn read_counters(&mut self) -> ReadCounters {
        let of_view = self.weak.as_mut().map(|weak| weak.read_view.view.take_read_counters());
        let mut sum = ReadCounters::default();
        for counters in of_view.into_iter().chain([self.txn.take_read_counters()]) {
            sum.rows += counters.rows;
            sum.round_trips += counters.round_trips;
            sum.replica_sets.extend(counters.sets.into_iter().filter_map(|set| self.database.router.number_of(set)));
        }
        sum
    }
}
