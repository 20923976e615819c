//! Row-level security policies, which are parts of their table.

use super::{Catalog, Policy, PolicyCondition, Rights, Table};
use crate::error::{Error, SqlState};

impl Policy {
    /// Whether it names the role, a role whose privileges that one inherits, or PUBLIC.
    pub fn applies_to(&self, rights: &Rights) -> bool {
        self.roles.is_empty() || self.roles.iter().any(|role| rights.inherited.contains(role))
    }

    /// Its USING and WITH CHECK conditions.
    pub fn conditions(&self) -> impl Iterator<Item = &PolicyCondition> {
        self.using.iter().chain(&self.check)
    }
}

impl Table {
    /// Whether row-level security limits what a role can do with its rows.
    pub fn enforces_policies(&self, rights: &Rights) -> bool {
        self.row_security && !rights.bypasses_row_security() && (self.forces_row_security || !rights.owns(&self.acl))
    }

    /// A policy by its name.
    ///
    /// # Errors
    /// 42704.
    pub fn find_policy(&self, name: &str) -> Result<&Policy, Error> {
        self.policies.iter().find(|policy| policy.name == name).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("policy \"{name}\" for table \"{}\" does not exist", self.name),
            )
        })
    }
}

impl Catalog {
    /// A policy by its OID.
    pub fn policy(&self, oid: u32) -> Option<(&Table, &Policy)> {
        let table = self.table_by_id(*self.parts.get(&oid)?)?;
        Some((table, table.policies.iter().find(|policy| policy.id == oid)?))
    }

    /// Takes the values out of a violated constraint's error, if they are of a table whose policies apply to the role.
    pub fn hide_protected_values(&self, error: &mut Error, rights: &Rights) {
        let Some(table) = error.schema.as_ref().zip(error.table.as_ref()).and_then(|it| self.table(it.0, it.1)) else {
            return;
        };
        let key = table.foreign_keys.iter().find(|key| error.constraint.as_ref() == Some(&key.name));
        let (shown, detail) = match key.and_then(|key| self.table_by_id(key.parent)) {
            None => (table, None),
            Some(_) if !error.detail.as_ref().is_some_and(|detail| detail.starts_with("Key (")) => return,
            Some(parent) if error.message.starts_with("insert or update") => {
                (table, Some(format!("Key is not present in table \"{}\".", parent.name)))
            }
            Some(parent) => (parent, Some(format!("Key is still referenced from table \"{}\".", table.name))),
        };
        if shown.enforces_policies(rights) {
            error.detail = detail;
        }
    }

    /// Whether an owner, a privilege or a policy names this role, which therefore cannot be dropped.
    pub fn names_role(&self, role: &str) -> bool {
        self.acls().any(|acl| acl.names(role))
            || self.tables().flat_map(|table| &table.policies).any(|policy| policy.roles.iter().any(|own| own == role))
    }
}
