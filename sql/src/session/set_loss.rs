//! Replica sets that are down or lost: the notice for a partial result, and the repair of inconsistencies after a loss.

use futures::future::BoxFuture;

use super::Session;
use crate::error::Error;
use crate::exec::OrphanReport;
use crate::exec::maintenance::{orphans, repair};
use crate::parse::ddl::RelationKind;
use crate::response::Notice;
use crate::storage::{Transaction, TransactionOptions, current_catalog};

/// The notice for a query that has skipped replica sets, if it has skipped any.
pub(super) fn partial_notice(transaction: &mut dyn Transaction) -> Option<Notice> {
    let sets: Vec<String> = transaction
        .statement()
        .take_skipped_sets()
        .iter()
        .map(|set| if *set == 0 { "(evicted)".to_owned() } else { set.to_string() })
        .collect();
    let (plural, verb) = if sets.len() == 1 { ("", "is") } else { ("s", "are") };
    (!sets.is_empty()).then(|| Notice {
        severity: "NOTICE",
        code: "01000",
        message: format!("the result is partial: replica set{plural} {} {verb} down", sets.join(", ")).into(),
        hint: None,
    })
}

impl Session {
    /// Makes indexes agree with their tables, and sequences with their columns, after the `lost` slots have lost rows
    /// or changes. Returns notes for the operator on what could not be repaired.
    ///
    /// # Errors
    /// The errors of the transactions that it runs. The repair must then be run again.
    pub fn repair_after_loss<'a>(
        &'a mut self,
        lost: &'a (dyn Fn(u16) -> bool + Sync),
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let context = self.internal_context();
            let mut notes = [repair::indexes(&context).await?, repair::sequences(lost, &context).await?].concat();
            let catalog = current_catalog(&mut *self.database.begin(&TransactionOptions::default())?).await?;
            let views = catalog.tables().filter(|table| table.kind() == RelationKind::MaterializedView);
            notes.extend(views.map(|view| {
                format!("materialized view {} may lack rows: run REFRESH MATERIALIZED VIEW", view.display_name())
            }));
            let slots = self.state.coordination.feed().slots_of_other_histories().await?;
            notes.extend((!slots.is_empty()).then(|| {
                format!(
                    "These replication slots are lost. Drop them, create new ones, and have their consumers copy the \
                     tables again: {}",
                    slots.join(", ")
                )
            }));
            Ok(notes)
        })
    }

    /// Finds the rows whose foreign keys have no parent row, and deletes them if `delete` is set.
    ///
    /// # Errors
    /// The errors of the transactions that it runs. Rows that were already deleted stay deleted.
    pub fn orphans(&mut self, delete: bool) -> BoxFuture<'_, Result<Vec<OrphanReport>, Error>> {
        Box::pin(async move {
            let catalog = current_catalog(&mut *self.database.begin(&TransactionOptions::default())?).await?;
            orphans::find(delete, &self.session_context().for_statement(&catalog, self.now())).await
        })
    }
}
