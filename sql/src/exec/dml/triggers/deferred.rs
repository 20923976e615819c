//! Events of constraint triggers that wait for the commit, or for SET CONSTRAINTS.

use std::sync::Arc;

use super::{call, firing};
use crate::catalog::{Table, Trigger};
use crate::error::Error;
use crate::exec::context::deferred::DeferredEvent;
use crate::exec::query::Run;
use crate::parse::ddl::TriggerEvent;
use crate::storage::Transaction;
use crate::value::Value;

impl DeferredEvent {
    pub(super) fn new(
        table: &Table,
        trigger: &Trigger,
        event: TriggerEvent,
        rows: [Option<&[Value]>; 2],
    ) -> DeferredEvent {
        DeferredEvent {
            table: table.id,
            trigger: trigger.id,
            timing: trigger.constraint.unwrap_or_default(),
            event,
            rows: Arc::new(rows.map(|row| row.map(<[Value]>::to_vec))),
        }
    }

    /// Calls the trigger, unless it has been dropped.
    pub(crate) async fn fire(&self, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let Some(table) = run.context.catalog.table_by_id(self.table) else { return Ok(()) };
        let Some(trigger) = table.triggers.iter().find(|trigger| trigger.id == self.trigger) else { return Ok(()) };
        let [old, new] = &*self.rows;
        call(firing(table, trigger, self.event, old.as_deref(), new.as_deref()), run, transaction).await.map(drop)
    }
}
