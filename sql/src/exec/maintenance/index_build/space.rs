//! The disk check of an online build. It runs at the build's session, and at each instance that reads a part of a
//! divided build, before any entry is written.

use super::{RowScan, shadow_records};
use crate::catalog::Table;
use crate::error::Error;
use crate::exec::build_progress::Build;
use crate::exec::context::StatementContext;
use crate::exec::maintenance::disk_space::require_space;
use crate::exec::query::source::FoundRow;
use crate::logical::expression::Scope;
use crate::storage::Placement;

impl Build {
    /// Whether the build has just begun, for a statement or for the placement advisor.
    pub(super) fn needs_space_check(&self, table: &Table) -> bool {
        let is_automatic = table.shadow_table.as_ref().is_some_and(|it| it.is_automatic());
        (self.process_id > 0 || is_automatic) && self.rows_done == 0 && self.from.is_none()
    }

    /// Fails with 53100 if this instance clearly lacks the disk space for a build that has just begun.
    pub(crate) async fn check_space(&self, context: &StatementContext) -> Result<(), Error> {
        let row_scan = self.begin_row_scan(&*context.database).await?;
        let Some(mut row_scan) = row_scan.filter(|it| self.needs_space_check(&it.table)) else { return Ok(()) };
        let (table, catalog) = (row_scan.table.clone(), row_scan.transaction.catalog().read().await?);
        let context = context.for_table(&table, &catalog)?.into_owned();
        row_scan.require_space(self.index, Placement::of_all(&table), &context).await
    }
}

impl RowScan {
    /// [`require_space`] for the index with this id, or else for the shadow table.
    pub(super) async fn require_space(
        &mut self,
        index: u32,
        sampled: Placement,
        context: &StatementContext,
    ) -> Result<(), Error> {
        let RowScan { table, transaction } = self;
        if let Some(index) = table.index(index) {
            let bound = context.binder().bound_index(table, index)?;
            let entries = |found: FoundRow| bound.entries(table, &Scope::of(context), &found.key, &found.row);
            return require_space((table, sampled), table, &entries, &mut **transaction).await;
        }
        let target = context.binder().target(table.clone())?;
        let Some(shadow) = &target.shadow_target else { return Ok(()) };
        let records = |found| shadow_records(&target, &found, context);
        require_space((table, sampled), &shadow.target.table, &records, &mut **transaction).await
    }
}
