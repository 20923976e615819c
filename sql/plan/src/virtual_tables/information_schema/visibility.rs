//! Which objects `information_schema` shows: those that the current role owns or has a privilege on.

use crate::catalog::{Acl, Table};
use crate::parse::privileges::{ObjectKind, Privileges};
use crate::virtual_tables::TableContext;

impl TableContext<'_> {
    fn owns_or_has(&self, acl: &Acl, privileges: Privileges, counts: impl Fn(usize) -> bool) -> bool {
        self.rights.owns(acl) || self.rights.has(acl, privileges, counts)
    }

    /// For a table, a privilege on one column is enough.
    pub(in crate::virtual_tables) fn shows(&self, acl: &Acl, kind: ObjectKind) -> bool {
        match kind {
            ObjectKind::Schema => self.rights.owns(acl) || self.rights.has_on_schema(acl, kind.privileges()),
            ObjectKind::Table | ObjectKind::Sequence => self.owns_or_has(acl, kind.privileges(), |_| true),
            _ => self.owns_or_has(acl, kind.privileges(), |_| false),
        }
    }

    pub(in crate::virtual_tables) fn shows_column(&self, table: &Table, id: usize) -> bool {
        self.owns_or_has(&table.acl, ObjectKind::Column.privileges(), |granted| granted == id)
    }

    /// Constraints and triggers concern only those who may do more than read.
    pub(in crate::virtual_tables) fn shows_constraints(&self, table: &Table) -> bool {
        self.owns_or_has(&table.acl, ObjectKind::Table.privileges().without(Privileges::SELECT), |_| true)
    }

    /// Whether the current role has the privileges of this one.
    pub(in crate::virtual_tables) fn is_enabled(&self, role: &str) -> bool {
        self.rights.is_superuser || self.rights.inherited.contains(role)
    }
}
