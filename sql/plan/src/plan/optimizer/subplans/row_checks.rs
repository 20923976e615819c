//! Plans the correlated subqueries and the calls in the conditions that new rows must meet.

use super::Outer;
use crate::catalog::Table;
use crate::error::Error;
use crate::plan::optimizer::Optimizer;
use crate::plan::optimizer::logical::Id;
use crate::plan::optimizer::lower::Scopes;
use crate::plan::views::RowCheck;

impl Optimizer<'_, '_> {
    pub(in crate::plan::optimizer) fn row_checks(
        &mut self,
        checks: &mut [RowCheck],
        table: &Table,
    ) -> Result<(), Error> {
        for check in checks.iter_mut().filter(|it| it.condition.has_subquery() || it.condition.must_await()) {
            let layout: Vec<Id> = table.columns.iter().map(|it| self.new_column(&it.name, &it.ty)).collect();
            let lowered = self.lower_expression(&check.condition, &layout, &mut Scopes::default())?;
            self.binder.views.checks_read_target |=
                check.condition.has_subquery() && self.binder.repeated_tables.contains(&table.id);
            let mut outer = Outer { layout: &layout, loops: Some(1.0), cost_per_row: 0.0, held: 0.0 };
            check.computed = Some(self.computed(&lowered, &mut outer)?);
        }
        Ok(())
    }
}
