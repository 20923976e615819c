//! Policies under AS OF SYSTEM TIME. The present policies decide about old rows, or the statement is refused.

use crate::catalog::{Catalog, PolicyCondition, Rights, Table};
use crate::error::Error;
use crate::parse::ddl::PolicyCommand;
use crate::plan::Plan;
use crate::plan::binder::Binder;
use crate::plan::expression::Expr;

fn refusal(table: &Table, detail: &str, hint: &str) -> Error {
    let feature = format!("applying the present row-level security policies of table \"{}\" to this epoch", table.name);
    Error::unsupported(feature, hint).with_detail(detail)
}

impl Binder<'_> {
    /// The present SELECT policies of a table, over the whole rows that it had `then`.
    pub(in crate::plan) fn past_policy_filter(&mut self, then: &Table) -> Result<Vec<Expr>, Error> {
        let hint = "Read a later epoch, or use a role with BYPASSRLS.";
        let Some(now) = self.catalog.table_by_id(then.id) else {
            return match self.relation_policies(then)? {
                Some(_) => Err(refusal(then, "The table has been dropped.", hint)),
                None => Ok(Vec::new()),
            };
        };
        let (mut filter, mut changed) = (self.policy_filter(now, &[PolicyCommand::Select])?, None);
        for condition in &mut filter {
            condition.map_columns(&mut |position| {
                let column = &now.columns[position];
                then.columns.iter().position(|old| (old.id, &old.ty) == (column.id, &column.ty)).unwrap_or_else(|| {
                    changed = Some(&column.name);
                    0
                })
            });
        }
        match changed {
            Some(name) => Err(refusal(now, &format!("Column \"{name}\" has been added or changed since."), hint)),
            None => Ok(filter),
        }
    }
}

impl Plan {
    /// For a plan that reads the past: 0A000 unless the policies that it took from `catalog` are the `present` ones.
    /// `is_all_past`: the whole transaction reads the past, and so would the subqueries and routines of a policy.
    ///
    /// # Errors
    /// 0A000; 42704 if the owner of a view no longer exists.
    pub fn require_present_policies(
        &self,
        current: &Rights,
        catalog: &Catalog,
        present: &Catalog,
        is_all_past: bool,
    ) -> Result<(), Error> {
        let hint = "Put AS OF SYSTEM TIME into the query instead of BEGIN, or use a role with BYPASSRLS.";
        for (table, role) in self.needs.iter().filter_map(|need| need.table_and_role()) {
            let of_owner = role.rights(current)?;
            let rights = of_owner.as_ref().unwrap_or(current);
            let [bound, now] = [catalog, present].map(|catalog| {
                let table = catalog.table_by_id(table.id).filter(|table| table.enforces_policies(rights))?;
                let applies = |command| matches!(command, PolicyCommand::All | PolicyCommand::Select);
                Some(Vec::from_iter(table.policies.iter().filter(|it| applies(it.command) && it.applies_to(rights))))
            });
            if bound != now {
                return Err(refusal(table, "Its policies have changed since.", hint));
            }
            let may_read = |it: &PolicyCondition| it.has_subquery || !it.names.routines.is_empty();
            if is_all_past && now.iter().flatten().filter_map(|policy| policy.using.as_ref()).any(may_read) {
                return Err(refusal(table, "A policy has a subquery or calls a user-defined function.", hint));
            }
        }
        Ok(())
    }
}
