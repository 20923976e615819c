//! Records the privileges that a statement requires while it is bound.

use std::sync::Arc;

use super::{CheckedAs, PrivilegeScope, PrivilegeTarget, ReferencedColumns, RequiredPrivilege};
use crate::bind::binder::Binder;
use crate::bind::level::Relation;
use crate::catalog::{Routine, Table};
use crate::parse::privileges::Privileges;

impl Binder<'_> {
    /// Requires a privilege on a table, and on the views through which it is written.
    pub(crate) fn require_privilege(&mut self, table: &Arc<Table>, privileges: Privileges, on: PrivilegeScope) {
        let Some(view) = self.written_view(table) else {
            return self.require_privilege_as(self.mode.checked_as.clone(), table, privileges, on, None);
        };
        for layer in &view.layers {
            self.require_privilege_as(
                layer.role.clone(),
                &layer.table,
                privileges,
                on.clone(),
                Some(layer.positions.clone()),
            );
        }
    }

    pub(crate) fn require_privilege_as(
        &mut self,
        role: CheckedAs,
        table: &Arc<Table>,
        privileges: Privileges,
        on: PrivilegeScope,
        base_positions: Option<Vec<Option<usize>>>,
    ) {
        self.dependencies.required_privileges.push(RequiredPrivilege(
            PrivilegeTarget::Table { table: table.clone(), privileges, on, base_positions },
            role,
        ));
    }

    pub(crate) fn require_system_table_select(&mut self, name: &str) {
        self.dependencies
            .required_privileges
            .push(RequiredPrivilege(PrivilegeTarget::SystemTable(name.to_owned()), self.mode.checked_as.clone()));
    }

    /// Even in a view, it is the current user who calls a function.
    pub(crate) fn require_execute(&mut self, routine: &Arc<Routine>) {
        let target = PrivilegeTarget::Routine(routine.clone());
        self.dependencies.required_privileges.push(RequiredPrivilege(target, CheckedAs::Invoker));
    }

    pub(crate) fn require_column_privilege(&mut self, table: &Arc<Table>, privileges: Privileges, columns: &[usize]) {
        let named = ReferencedColumns::default();
        named.record(columns.iter().copied());
        self.require_privilege(table, privileges, PrivilegeScope::Columns(named));
    }

    /// Whether anything that is bound so far reads a table.
    pub(crate) fn reads_table(&self, table: &Table) -> bool {
        self.dependencies.required_privileges.iter().any(|privilege| {
            matches!(&privilege.0, PrivilegeTarget::Table { table: read, privileges, .. }
                if read.id == table.id && *privileges == Privileges::SELECT)
        })
    }

    /// The relation of a table that is read. `on` determines whether SELECT is needed even if no column is named.
    pub(crate) fn relation_for_read(
        &mut self,
        table: &Arc<Table>,
        alias: Option<String>,
        on: fn(ReferencedColumns) -> PrivilegeScope,
    ) -> Relation {
        if let Some(view) = self.written_view(table) {
            return self.overlay_relation(&view, Relation::of_table(&view.layers[0].table, alias), on);
        }
        let named = ReferencedColumns::default();
        self.require_privilege(table, Privileges::SELECT, on(named.clone()));
        Relation { referenced: Some(named), ..Relation::of_table(table, alias) }
    }
}
