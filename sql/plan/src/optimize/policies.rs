//! Scans of tables with row-level security.
//!
//! The rewrite rules never look inside a scan, so all of a statement's conditions end up above its policies. Here the
//! policies become the first conjuncts of the scan's filter, where they also select an index. A filter stops at the
//! first conjunct that is not true, so no later one sees a hidden row.

use super::Optimizer;
use super::build::PhysicalPlan;
use super::rel::Id;
use super::search::Requirements;
use crate::error::Error;
use crate::logical::conditions::{conjunction, conjuncts, same};
use crate::logical::expression::Expr;
use crate::physical::access::Access;

impl Optimizer<'_, '_> {
    /// Plans a scan whose `policies` have subqueries or calls, and filters its rows by `conditions`.
    pub(super) fn plan_policy_subplans(
        &mut self,
        access: &Access,
        columns: &[Id],
        policies: &[Expr],
        conditions: &[Expr],
        required: &Requirements<'_>,
    ) -> Result<Option<PhysicalPlan>, Error> {
        let (mut checked, subplans) = self.split_by_cost(policies);
        let (harmless, last): (Vec<Expr>, Vec<Expr>) =
            conditions.iter().cloned().partition(|it| self.is_safe_before_policies(it));
        checked.extend(harmless);
        // The other conditions may choose the access path too, which evaluates nothing for a row.
        // They could not be taken out of the filters of several partitions again.
        let guides =
            last.iter().filter(|it| !access.table.is_partitioned() && !self.has_subplan(it) && !it.is_volatile());
        let all: Vec<Expr> = checked.iter().chain(guides).cloned().collect();
        let inner = required.with_columns(self.uses(subplans.iter().chain(&last)));
        let Some(mut scan) = self.plan_table(access, columns, &all, &inner)? else { return Ok(None) };
        let checked: Vec<Expr> = checked.iter().map(|condition| self.bind(condition, &scan.layout)).collect();
        let mut filter = conjuncts(scan.plan.filter.take());
        filter.retain(|condition| checked.iter().any(|known| same(known, condition)));
        scan.plan.filter = conjunction(filter);
        let visible = self.add_conditions(scan, &subplans, required)?;
        self.add_conditions(visible, &last, required).map(Some)
    }

    /// Whether a condition can be evaluated for hidden rows. Even a part without columns must be unable to fail,
    /// because its error would reveal that some row has passed the conditions before it.
    fn is_safe_before_policies(&self, condition: &Expr) -> bool {
        let mut may_fail = false;
        condition.walk(&mut |part| {
            may_fail |= !part.uses_columns() && !matches!(part, Expr::Constant(_) | Expr::Parameter(_));
        });
        !may_fail && condition.is_leakproof() && !self.has_subquery(condition)
    }
}
