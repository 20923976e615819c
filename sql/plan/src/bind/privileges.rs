//! The privileges that a plan requires. They are recorded during binding and checked at each execution, because roles
//! change independently of the catalog.
//!
//! A relation that is a stored table records every column to which its level assigns an ordinal, so no clause can miss
//! one.

mod require;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::catalog::{Acl, Address, Catalog, Part, Rights, Routine, Table, permission_denied, system_table_acl};
use crate::error::Error;
use crate::parse::privileges::{ObjectKind, Privileges};

/// Positions of the columns of one relation that a statement names, and whether it names a system column.
#[derive(Clone, Debug, Default)]
pub struct ReferencedColumns(Arc<Mutex<BTreeSet<usize>>>, Arc<AtomicBool>);

impl ReferencedColumns {
    pub(crate) fn record(&self, columns: impl IntoIterator<Item = usize>) {
        self.0.lock().extend(columns);
    }

    /// No column privilege covers a system column.
    pub(crate) fn record_system_column(&self) {
        self.1.store(true, Ordering::Relaxed);
    }

    pub(crate) fn positions(&self) -> Vec<usize> {
        self.0.lock().iter().copied().collect()
    }
}

/// The role whose privileges and policies apply to a relation.
#[derive(Clone, Debug, Default)]
pub enum CheckedAs {
    /// The current user, for a relation that the statement names.
    #[default]
    Caller,
    /// The current user, for a relation that a `security_invoker` view names.
    Invoker,
    /// The owner of the view that names the relation; `None` for the superusers.
    Owner(Option<String>),
}

impl CheckedAs {
    /// Its rights; `None` if they are the `current` ones.
    ///
    /// # Errors
    /// 42704 if the owner no longer exists.
    pub fn rights(&self, current: &Rights) -> Result<Option<Rights>, Error> {
        let CheckedAs::Owner(owner) = self else { return Ok(None) };
        current.for_role(owner.as_deref().unwrap_or(Rights::SUPERUSERS)).map(Some)
    }
}

/// On what a privilege is needed.
#[derive(Clone, Debug)]
pub(crate) enum PrivilegeScope {
    Table,
    /// On each of these; on any if there are none.
    Columns(ReferencedColumns),
    /// On each of these.
    OnlyColumns(ReferencedColumns),
}

/// A privilege that a plan requires.
#[derive(Clone, Debug)]
pub struct RequiredPrivilege(PrivilegeTarget, CheckedAs);

#[derive(Clone, Debug)]
enum PrivilegeTarget {
    /// Any of some privileges on a table or view. With `base_positions`, which has an entry for each column of the
    /// view, `on` counts the columns of the base table.
    Table { table: Arc<Table>, privileges: Privileges, on: PrivilegeScope, base_positions: Option<Vec<Option<usize>>> },
    /// SELECT on the system table of this name.
    SystemTable(String),
    /// EXECUTE on a function that is inlined.
    Routine(Arc<Routine>),
}

impl RequiredPrivilege {
    /// The columns that it is needed on.
    pub(crate) fn columns(&self) -> Vec<Address> {
        let PrivilegeTarget::Table {
            table,
            on: PrivilegeScope::Columns(named) | PrivilegeScope::OnlyColumns(named),
            ..
        } = &self.0
        else {
            return Vec::new();
        };
        named
            .0
            .lock()
            .iter()
            .filter_map(|position| table.columns.get(*position))
            .map(|column| Address { object: table.id, part: Part::Column(column.id) })
            .collect()
    }

    /// The table or view that it is needed on, and the role that needs it.
    pub(crate) fn table_and_role(&self) -> Option<(&Table, &CheckedAs)> {
        let PrivilegeTarget::Table { table, .. } = &self.0 else { return None };
        Some((table, &self.1))
    }

    /// Whether it is needed because a statement names columns of the table that it writes.
    pub(crate) fn names_target_columns(&self) -> bool {
        matches!(&self.0, PrivilegeTarget::Table { on: PrivilegeScope::OnlyColumns(named), .. } if !named.0.lock().is_empty())
    }

    /// Checks against the privileges in the current catalog, `present`, even if the table is read from a historical
    /// snapshot. A dropped table is accessible to its former owner, if that role owns the database now.
    pub fn check(&self, rights: &Rights, present: &Catalog) -> Result<(), Error> {
        let of_owner = self.1.rights(rights)?;
        let rights = of_owner.as_ref().unwrap_or(rights);
        let (table, privileges, on, base_positions) = match &self.0 {
            PrivilegeTarget::Table { table, privileges, on, base_positions } => (table, privileges, on, base_positions),
            PrivilegeTarget::SystemTable(name) => {
                return rights.require(&system_table_acl(name), Privileges::SELECT, ObjectKind::Table, name);
            }
            PrivilegeTarget::Routine(routine) => {
                let acl = &present.routine(routine.id).unwrap_or(routine).acl;
                return rights.require(acl, Privileges::EXECUTE, routine.object_kind(), &routine.name);
            }
        };
        if table.is_internal() && !rights.is_superuser {
            return Err(Rights::permission_error(ObjectKind::Table, &table.name));
        }
        let schema = present.relation_schema(table.id).unwrap_or(&table.schema);
        if let Some(schema) = present.schema_by_id(schema.id).filter(|_| matches!(self.1, CheckedAs::Caller)) {
            rights.require(&schema.acl, Privileges::USAGE, ObjectKind::Schema, &schema.name)?;
        }
        let of_dropped;
        let acl = match present.table_by_id(table.id) {
            Some(table) => &table.acl,
            None => {
                of_dropped = Acl::owned_by(table.acl.owner.clone().filter(|_| rights.owns(&present.acl().database)));
                &of_dropped
            }
        };
        let on_each = |named: &ReferencedColumns| {
            let own = |position: &usize| match base_positions {
                Some(positions) => positions.iter().position(|base| *base == Some(*position)),
                None => Some(*position),
            };
            named
                .0
                .lock()
                .iter()
                .filter_map(own)
                .all(|at| rights.has(acl, *privileges, |id| id == table.columns[at].id))
        };
        let on_table = || rights.has(acl, *privileges, |_| false);
        let is_allowed = match on {
            PrivilegeScope::Columns(named) | PrivilegeScope::OnlyColumns(named) if named.1.load(Ordering::Relaxed) => {
                on_table()
            }
            PrivilegeScope::Table => on_table(),
            PrivilegeScope::Columns(named) => on_each(named) && rights.has(acl, *privileges, |_| true),
            PrivilegeScope::OnlyColumns(named) => on_each(named),
        };
        if is_allowed {
            return Ok(());
        }
        Err(permission_denied(format!("permission denied for {} {}", table.kind().word(), table.name)))
    }
}
