//! The triggers of TRUNCATE. They fire before and after TRUNCATE edits the catalog, so that their statements never see
//! a half-edited catalog.

use std::sync::Arc;

use super::{TriggerQueue, Triggers};
use crate::bind::names::find_table;
use crate::catalog::{Catalog, Table, Trigger};
use crate::context::SessionInfo as _;
use crate::error::Error;
use crate::exec::query::Run;
use crate::parse::ddl::{Change, TriggerEvent};
use crate::parse::privileges::Privileges;
use crate::storage::Transaction;

/// The tables with TRUNCATE triggers that a statement empties, in the order in which their triggers fire. `None` if the
/// TRUNCATE itself will fail.
fn tables_with_triggers(change: &Change, catalog: &Catalog, run: &Run) -> Option<Vec<Arc<Table>>> {
    let Change::Truncate { names, only, cascade, .. } = change else { return None };
    let (rights, mut tables) = (run.context.rights().ok()?, Vec::<Arc<Table>>::new());
    for name in names {
        let table = find_table(catalog, &run.context, name).ok()?;
        if tables.iter().all(|listed| listed.id != table.id) {
            tables.push(table.clone());
        }
    }
    let mut done = 0;
    while let Some(table) = tables.get(done).cloned() {
        if table.view.is_some() || !rights.has(&table.acl, Privileges::TRUNCATE, |_| false) {
            return None;
        }
        for reference in table.references.iter().filter(|it| *cascade || !it.is_unenforced) {
            if tables.iter().all(|listed| listed.id != reference.child) {
                tables.push(catalog.table_by_id(reference.child).filter(|_| *cascade)?.clone());
            }
        }
        done += 1;
    }
    let whole = names.iter().enumerate().filter(|(index, _)| !only.contains(index));
    let child_tables = whole
        .filter_map(|(_, name)| find_table(catalog, &run.context, name).ok())
        .flat_map(|table| catalog.child_tables_of(table));
    for partition in tables.clone().iter().flat_map(|table| catalog.descendants_of(table)).chain(child_tables) {
        if tables.iter().all(|listed| listed.id != partition.id) {
            tables.push(partition.clone());
        }
    }
    tables.retain(|table| truncate_triggers(table).next().is_some());
    Some(tables)
}

fn truncate_triggers(table: &Table) -> impl Iterator<Item = &Trigger> {
    table.triggers.iter().filter(|trigger| trigger.events.contains(&TriggerEvent::Truncate))
}

/// A TRUNCATE whose BEFORE triggers have fired.
pub(crate) struct Truncation {
    tables: Vec<Arc<Table>>,
    queue: TriggerQueue,
}

impl Truncation {
    /// Fires the BEFORE triggers, and queues the AFTER triggers.
    pub(crate) async fn begin(
        change: &Change,
        run: &Run,
        transaction: &mut dyn Transaction,
    ) -> Result<Truncation, Error> {
        let tables = tables_with_triggers(change, &run.context.catalog, run).unwrap_or_default();
        let mut queue = TriggerQueue::default();
        for table in &tables {
            let target = run.context.binder().target(table.clone())?;
            let Some(mut triggers) = Triggers::of(&target, &[TriggerEvent::Truncate], &run.context) else { continue };
            triggers.queue = queue;
            triggers.begin(run, transaction).await?;
            queue = triggers.end(run, transaction).await?;
        }
        Ok(Truncation { tables, queue })
    }

    /// Fires the AFTER triggers. Fails with 40001 if the DDL, which uses the newest catalog, found different triggers
    /// than [`Truncation::begin`] did.
    pub(crate) async fn end(self, change: &Change, run: &Run, transaction: &mut dyn Transaction) -> Result<(), Error> {
        let catalog = transaction.catalog().read().await?;
        let emptied = tables_with_triggers(change, &catalog, run).unwrap_or_default();
        let all = |tables: &[Arc<Table>]| Vec::from_iter(tables.iter().flat_map(|it| truncate_triggers(it)).cloned());
        if all(&emptied) != all(&self.tables) {
            return Err(Error::serialization_failure(
                "the triggers of a table were changed by a concurrent transaction",
            ));
        }
        self.queue.fire(run, transaction).await
    }
}
