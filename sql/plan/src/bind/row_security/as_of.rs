//! Policies under AS OF SYSTEM TIME. The current policies apply to old rows, or the statement is refused.

use crate::bind::binder::Binder;
use crate::catalog::Table;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::parse::ddl::PolicyCommand;

pub(crate) fn policy_refusal(table: &Table, detail: &str, hint: &str) -> Error {
    let feature = format!("applying the present row-level security policies of table \"{}\" to this epoch", table.name);
    Error::unsupported(feature, hint).with_detail(detail)
}

impl Binder<'_> {
    /// The current SELECT policies of a table, over the whole rows that it had `then`.
    pub(crate) fn as_of_policy_filter(&mut self, then: &Table) -> Result<Vec<Expr>, Error> {
        let hint = "Read a later epoch, or use a role with BYPASSRLS.";
        let Some(now) = self.catalog.table_by_id(then.id) else {
            return match self.relation_policies(then)? {
                Some(_) => Err(policy_refusal(then, "The table has been dropped.", hint)),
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
            Some(name) => {
                Err(policy_refusal(now, &format!("Column \"{name}\" has been added or changed since."), hint))
            }
            None => Ok(filter),
        }
    }
}
