//! Row-level security policies, which are parts of their table.

use super::{Catalog, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::PolicyCommand;

/// A policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Its OID.
    pub id: u32,
    pub name: String,
    pub is_permissive: bool,
    pub command: PolicyCommand,
    /// The roles that it applies to; empty for PUBLIC.
    pub roles: Vec<String>,
    pub using: Option<String>,
    pub check: Option<String>,
}

impl Table {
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

    /// Whether an owner, a privilege or a policy names this role, which therefore cannot be dropped.
    pub fn names_role(&self, role: &str) -> bool {
        self.acls().any(|acl| acl.names(role))
            || self.tables().flat_map(|table| &table.policies).any(|policy| policy.roles.iter().any(|own| own == role))
    }
}
