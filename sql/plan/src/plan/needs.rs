//! The privileges that a plan needs. They are noted while it is bound, and checked each time that it runs: roles change without the catalog.
//!
//! A relation that is a stored table notes every column to which its level gives a place, so no clause can forget to.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use super::binder::Binder;
use super::level::Relation;
use crate::board::locked;
use crate::catalog::{Acl, Address, Catalog, Part, Rights, Table, system_table_acl};
use crate::error::Error;
use crate::parse::privileges::{ObjectKind, Privileges};

/// Positions of the columns of one relation that a statement names.
#[derive(Clone, Debug, Default)]
pub struct Named(Arc<Mutex<BTreeSet<usize>>>);

impl Named {
    pub(super) fn note(&self, columns: impl IntoIterator<Item = usize>) {
        locked(&self.0).extend(columns);
    }
}

/// On what a privilege is needed.
#[derive(Clone, Debug)]
pub(super) enum On {
    Table,
    /// On each of these; on any if there are none.
    Columns(Named),
    /// On each of these.
    OnlyColumns(Named),
}

/// A privilege that a plan requires.
#[derive(Clone, Debug)]
pub struct Need(RequiredPrivilege);

#[derive(Clone, Debug)]
enum RequiredPrivilege {
    /// Any of some privileges on a stored table.
    Table { table: Arc<Table>, privileges: Privileges, on: On },
    /// SELECT on the system table of this name.
    SystemTable(String),
}

impl Need {
    /// The columns that it is needed on.
    pub(super) fn columns(&self) -> Vec<Address> {
        let RequiredPrivilege::Table { table, on: On::Columns(named) | On::OnlyColumns(named), .. } = &self.0 else {
            return Vec::new();
        };
        locked(&named.0)
            .iter()
            .filter_map(|position| table.columns.get(*position))
            .map(|column| Address { object: table.id, part: Part::Column(column.id) })
            .collect()
    }

    /// By the privileges that there are in `present`, also where the table is read as it was. One that has been dropped is for its owner of then, if that owns the database now.
    pub fn check(&self, rights: &Rights, present: &Catalog) -> Result<(), Error> {
        let (table, privileges, on) = match &self.0 {
            RequiredPrivilege::Table { table, privileges, on } => (table, privileges, on),
            RequiredPrivilege::SystemTable(name) => {
                return rights.require(&system_table_acl(name), Privileges::SELECT, ObjectKind::Table, name);
            }
        };
        let schema = present.relation_schema(table.id).unwrap_or(&table.schema);
        if let Some(schema) = present.schema_by_id(schema.id) {
            rights.require(&schema.acl, Privileges::USAGE, ObjectKind::Schema, &schema.name)?;
        }
        let of_dropped;
        let acl = match present.table_by_id(table.id) {
            Some(table) => &table.acl,
            None => {
                of_dropped = Acl {
                    owner: table.acl.owner.clone().filter(|_| rights.owns(&present.acl().database)),
                    grants: Vec::new(),
                };
                &of_dropped
            }
        };
        let on_each = |named: &Named| {
            locked(&named.0).iter().all(|position| rights.has(acl, *privileges, |id| id == table.columns[*position].id))
        };
        let is_allowed = match on {
            On::Table => rights.has(acl, *privileges, |_| false),
            On::Columns(named) => on_each(named) && rights.has(acl, *privileges, |_| true),
            On::OnlyColumns(named) => on_each(named),
        };
        if is_allowed { Ok(()) } else { Err(Rights::refusal(ObjectKind::Table, &table.name)) }
    }
}

impl Binder<'_> {
    pub(super) fn need(&mut self, table: &Arc<Table>, privileges: Privileges, on: On) {
        self.needs.push(Need(RequiredPrivilege::Table { table: table.clone(), privileges, on }));
    }

    pub(super) fn need_system_table(&mut self, name: &str) {
        self.needs.push(Need(RequiredPrivilege::SystemTable(name.to_owned())));
    }

    pub(super) fn need_columns(&mut self, table: &Arc<Table>, privileges: Privileges, columns: &[usize]) {
        let named = Named::default();
        named.note(columns.iter().copied());
        self.need(table, privileges, On::Columns(named));
    }

    /// Whether anything that is bound so far reads a table.
    pub(super) fn reads(&self, table: &Table) -> bool {
        self.needs.iter().any(|need| {
            matches!(&need.0, RequiredPrivilege::Table { table: read, privileges, .. }
                if read.id == table.id && *privileges == Privileges::SELECT)
        })
    }

    /// The relation of a table that is read: `on` says whether SELECT is needed even if no column is named.
    pub(super) fn reading(&mut self, table: &Arc<Table>, alias: Option<String>, on: fn(Named) -> On) -> Relation {
        let named = Named::default();
        self.need(table, Privileges::SELECT, on(named.clone()));
        Relation { named: Some(named), ..Relation::of_table(table, alias) }
    }
}
