//! Lets the triggers of several tables share one queue, for a change that involves all those tables at once.
//!
//! Row triggers are those of the table that stores the row. Statement triggers and transition tables are those of the
//! table that the statement names, or that a foreign key was declared on. The two tables may differ or be the same. So
//! queueing a row's triggers and capturing the row for a transition table are separate steps, and each happens once.

use super::{TriggerQueue, Triggers, event_of};
use crate::error::Error;
use crate::exec::query::Run;
use crate::storage::Transaction;
use crate::value::Value;

impl Triggers {
    /// As [`Triggers::begin`], but with the shared `queue`.
    pub(crate) async fn begin_in(
        &mut self,
        queue: &mut TriggerQueue,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.queue = std::mem::take(queue);
        self.begin(run, transaction).await?;
        *queue = std::mem::take(&mut self.queue);
        Ok(())
    }

    /// Records in `queue` that row triggers may fire, so that referential actions recheck the child rows they found.
    pub(crate) fn register_in(&self, queue: &mut TriggerQueue) {
        for event in &self.events {
            queue.change_set(&self.target.table, *event);
        }
    }

    /// Queues the AFTER ROW triggers of a changed row.
    pub(crate) async fn queue_row_triggers(
        &self,
        queue: &mut TriggerQueue,
        rows: [Option<&[Value]>; 2],
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        let event = event_of(rows[0].is_some(), rows[1].is_some());
        let fired = self.after(event, rows, run, transaction).await?;
        queue.push_row(&self.target.table, event, rows, &fired, run)
    }

    pub(crate) fn capture(
        &self,
        queue: &mut TriggerQueue,
        rows: [Option<&[Value]>; 2],
        run: &Run,
    ) -> Result<(), Error> {
        queue.capture(&self.target.table, event_of(rows[0].is_some(), rows[1].is_some()), rows, run)
    }

    pub(crate) fn has_row_transitions(&self) -> bool {
        self.enabled().any(|(_, it)| it.for_each_row && (it.old_table.is_some() || it.new_table.is_some()))
    }

    /// As [`Triggers::end`], but with the shared `queue`.
    pub(crate) async fn end_in(
        &mut self,
        queue: &mut TriggerQueue,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<(), Error> {
        self.queue = std::mem::take(queue);
        *queue = self.end(run, transaction).await?;
        Ok(())
    }
}
