//! What a session does about replica sets that are down or lost: it says which ones a query has left out, and mends what a loss has torn.

use futures::future::BoxFuture;

use super::Session;
use crate::error::Error;
use crate::exec::OrphanReport;
use crate::exec::maintenance::{orphans, repair};
use crate::parse::ddl::RelationKind;
use crate::response::Notice;
use crate::storage::{Transaction, TransactionOptions, current_catalog};

/// What the client of a query has to know that has gone on without some replica sets.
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
    /// Makes indexes agree with their tables, and sequences with their columns, after the slots that are `lost` have lost rows or changes. Gives what
    /// could not be mended, for the operator.
    ///
    /// # Errors
    /// Those of transactions; then it is to be done again.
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
            Ok(notes)
        })
    }

    /// The child rows without parents, which are deleted on request.
    ///
    /// # Errors
    /// Those of transactions; what was deleted until then stays so.
    pub fn orphans(&mut self, delete: bool) -> BoxFuture<'_, Result<Vec<OrphanReport>, Error>> {
        Box::pin(async move {
            let catalog = current_catalog(&mut *self.database.begin(&TransactionOptions::default())?).await?;
            orphans::find(delete, &self.session_context().for_statement(&catalog, self.now())).await
        })
    }
}
