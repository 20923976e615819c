//! Triggers of a statement that writes through a partitioned table, whose leaves share one queue.

use super::{TriggerQueue, Triggers, event_of};
use crate::error::Error;
use crate::exec::Run;
use crate::storage::Transaction;
use crate::value::Value;

impl Triggers {
    /// Queues the AFTER ROW triggers of a leaf.
    pub(in crate::exec) async fn after_partition_row(
        &self,
        queue: &mut TriggerQueue,
        rows: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let event = event_of(rows[0].is_some(), rows[1].is_some());
        let fired = self.after(event, rows, run, transaction).await?;
        if fired.is_empty() {
            return Ok(());
        }
        queue.open(&self.target.table, event);
        queue.push_row(self.target.table.id, event, rows, &fired, run)
    }

    /// Adds a changed row to the transition tables of the partitioned table.
    pub(in crate::exec) fn capture(
        &self,
        queue: &mut TriggerQueue,
        rows: [Option<&[Value]>; 2],
        run: &Run,
    ) -> Result<(), Error> {
        queue.push_row(self.target.table.id, event_of(rows[0].is_some(), rows[1].is_some()), rows, &[], run)
    }
}
