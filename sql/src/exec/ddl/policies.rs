//! CREATE, ALTER and DROP POLICY, and enabling row-level security. A table keeps its policies sorted by name.

use super::Editor;
use crate::catalog::{Address, Part, Policy, Table};
use crate::error::{Error, SqlState};
use crate::parse::TableName;
use crate::parse::ddl::{PolicyAction, PolicyClauses, PolicyCommand};
use crate::parse::roles::RoleName;
use crate::response::Notice;

fn check_policy_name(table: &Table, name: &str) -> Result<(), Error> {
    let message = format!("policy \"{name}\" for table \"{}\" already exists", table.name);
    if table.find_policy(name).is_ok() { Err(Error::new(SqlState::DUPLICATE_OBJECT, message)) } else { Ok(()) }
}

impl Editor<'_> {
    pub(super) async fn policy_statement(
        &mut self,
        table: &TableName,
        name: &str,
        action: &PolicyAction,
    ) -> Result<(), Error> {
        let if_exists = matches!(action, PolicyAction::Drop { if_exists: true });
        let Some(id) = self.if_exists(if_exists, self.find_table(table))? else { return Ok(()) };
        let mut table = self.table(id);
        let policy = match action {
            PolicyAction::Create { is_permissive, command, clauses } => {
                self.require_descriptors("CREATE POLICY")?;
                check_policy_name(&table, name)?;
                let new = Policy {
                    id: self.transaction.catalog().new_storage_id().await?,
                    name: name.to_owned(),
                    is_permissive: *is_permissive,
                    command: *command,
                    roles: Vec::new(),
                    using: None,
                    check: None,
                };
                Some(self.apply_clauses(&mut table, new, clauses)?)
            }
            PolicyAction::Alter(clauses) => {
                let old = table.find_policy(name)?.clone();
                Some(self.apply_clauses(&mut table, old, clauses)?)
            }
            PolicyAction::Rename(to) => {
                check_policy_name(&table, to)?;
                Some(Policy { name: to.clone(), ..table.find_policy(name)?.clone() })
            }
            PolicyAction::Drop { .. } if if_exists && table.find_policy(name).is_err() => {
                self.notice(
                    "00000",
                    format!("policy \"{name}\" for relation \"{}\" does not exist, skipping", table.name),
                );
                return Ok(());
            }
            PolicyAction::Drop { .. } => table.find_policy(name).map(|_| None)?,
        };
        table.policies.retain(|old| old.name != name);
        table.policies.extend(policy);
        table.policies.sort_by(|a, b| a.name.cmp(&b.name));
        self.save(table)
    }

    /// Applies the clauses of CREATE or ALTER POLICY to `policy`, and records its dependencies in `table`.
    fn apply_clauses(
        &mut self,
        table: &mut Table,
        mut policy: Policy,
        clauses: &PolicyClauses,
    ) -> Result<Policy, Error> {
        match policy.command {
            PolicyCommand::Select | PolicyCommand::Delete if clauses.check.is_some() => {
                return Err(Error::syntax("WITH CHECK cannot be applied to SELECT or DELETE"));
            }
            PolicyCommand::Insert if clauses.using.is_some() => {
                return Err(Error::syntax("only WITH CHECK expression allowed for INSERT"));
            }
            _ => {}
        }
        match &clauses.roles {
            Some(roles) if roles.iter().any(|role| matches!(role, RoleName::Public)) => {
                if roles.len() > 1 {
                    self.notices.push(Notice {
                        severity: "WARNING",
                        code: "22023",
                        message: "ignoring specified roles other than PUBLIC".into(),
                        hint: Some("All roles are members of the PUBLIC role.".into()),
                    });
                }
                policy.roles.clear();
            }
            Some(roles) => {
                policy.roles = roles.iter().map(|role| self.rights.existing_role(role)).collect::<Result<_, _>>()?
            }
            None => {}
        }
        let mut uses: Vec<Address> = Vec::new();
        for (stored, written) in [(&mut policy.using, &clauses.using), (&mut policy.check, &clauses.check)] {
            if let Some(text) = written {
                *stored = Some(self.context.binder().policy_to_store(table, text)?);
            }
            if let Some(condition) = stored {
                uses.extend(self.context.binder().policy_uses(table, condition)?);
            }
        }
        table.set_uses(Part::Policy(policy.id), uses);
        Ok(policy)
    }

    pub(super) fn set_row_security(
        &mut self,
        id: u32,
        flag: fn(&mut Table) -> &mut bool,
        value: bool,
    ) -> Result<(), Error> {
        let mut table = self.table(id);
        if std::mem::replace(flag(&mut table), value) == value {
            return Ok(());
        }
        self.require_descriptors("row-level security")?;
        self.save(table)
    }

    /// DROP OWNED: removes the roles from all policies, and drops the policies that name no other role.
    pub(super) fn remove_from_policies(&mut self, roles: &[String]) -> Result<(), Error> {
        for old in self.catalog().tables().filter(|table| !table.policies.is_empty()) {
            let mut table = Table::clone(old);
            table.policies.retain_mut(|policy| {
                let is_public = policy.roles.is_empty();
                policy.roles.retain(|role| !roles.contains(role));
                is_public || !policy.roles.is_empty()
            });
            if table != **old && self.rights.owns(&old.acl) {
                self.save(table)?;
            }
        }
        Ok(())
    }
}
