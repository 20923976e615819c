//! Checks that a plan which reads a historical snapshot applies the current row-level security policies.

use super::Plan;
use crate::bind::row_security::as_of::policy_refusal;
use crate::catalog::{Catalog, PolicyCondition, Rights};
use crate::error::Error;
use crate::parse::ddl::PolicyCommand;

impl Plan {
    /// For a plan that reads a historical snapshot: 0A000 unless the policies that it took from `catalog` are the
    /// current ones, in `present`. `is_all_past`: the whole transaction reads such a snapshot, and so would the
    /// subqueries and routines of a policy.
    ///
    /// # Errors
    /// 0A000; 42704 if the owner of a view no longer exists.
    pub fn require_current_policies(
        &self,
        current: &Rights,
        catalog: &Catalog,
        present: &Catalog,
        is_all_past: bool,
    ) -> Result<(), Error> {
        let hint = "Put AS OF SYSTEM TIME into the query instead of BEGIN, or use a role with BYPASSRLS.";
        for (table, role) in self.required_privileges.iter().filter_map(|it| it.table_and_role()) {
            let of_owner = role.rights(current)?;
            let rights = of_owner.as_ref().unwrap_or(current);
            let [bound, now] = [catalog, present].map(|catalog| {
                let table = catalog.table_by_id(table.id).filter(|table| table.enforces_policies(rights))?;
                let applies = |command| matches!(command, PolicyCommand::All | PolicyCommand::Select);
                Some(Vec::from_iter(table.policies.iter().filter(|it| applies(it.command) && it.applies_to(rights))))
            });
            if bound != now {
                return Err(policy_refusal(table, "Its policies have changed since.", hint));
            }
            let may_read = |it: &PolicyCondition| it.has_subquery || !it.names.routines.is_empty();
            if is_all_past && now.iter().flatten().filter_map(|policy| policy.using.as_ref()).any(may_read) {
                return Err(policy_refusal(table, "A policy has a subquery or calls a user-defined function.", hint));
            }
        }
        Ok(())
    }
}
