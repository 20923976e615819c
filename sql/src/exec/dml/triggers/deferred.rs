//! Events of constraint triggers that wait for the commit, or for SET CONSTRAINTS.

use super::{call, firing};
use crate::error::Error;
use crate::exec::context::deferred::DeferredEvent;
use crate::exec::query::Run;
use crate::storage::Transaction;

impl DeferredEvent {
    /// Calls the trigger, unless it has been dropped.
    pub(crate) async fn fire(&self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let Some(table) = run.context.catalog.table_by_id(self.table) else { return Ok(()) };
        let Some(trigger) = table.triggers.iter().find(|trigger| trigger.id == self.trigger) else { return Ok(()) };
        let [old, new] = self.rows();
        call(firing(table, trigger, self.event, old, new), run, transaction).await.map(drop)
    }
}
