//! Checks and foreign keys, and all constraints of a table as one list. Columns are named by their ids.

use std::borrow::Cow;

use super::{Catalog, Index, Role, Table, oids};
use super::{Check, ForeignKey, PartitionKey};
use crate::error::{Error, SqlState};
use crate::parse::ddl::Indexed;
use crate::parse::ddl::Timing;
use crate::value::Value;

/// A foreign key with its tables and its index resolved.
#[derive(Clone, Copy)]
pub struct Link<'c> {
    pub child: &'c Table,
    pub key: &'c ForeignKey,
    pub parent: &'c Table,
    pub index: &'c Index,
}

impl Link<'_> {
    /// OID and name of the referenced index, as users know it.
    pub fn visible_index(&self) -> (u32, &str) {
        match &self.parent.primary_key {
            Some(key) if self.index.role == Role::Anchor => (oids::index(self.parent.id), &key.name),
            _ => (self.index.id, &self.index.name),
        }
    }
}

#[derive(Clone)]
pub enum Constraint<'t> {
    Key(Cow<'t, Index>),
    Check(&'t Check),
    Foreign(&'t ForeignKey),
    Trigger(&'t super::Trigger),
    /// As PostgreSQL 18 shows it. [`Table::constraints`] leaves these out.
    NotNull {
        id: u32,
        column: usize,
        name: String,
    },
}

impl Constraint<'_> {
    /// Unique in the database.
    pub fn id(&self) -> u32 {
        match self {
            Constraint::Key(index) => oids::table_of_index(index.id).unwrap_or(index.id),
            Constraint::Check(check) => check.id,
            Constraint::Foreign(key) => key.id,
            Constraint::Trigger(trigger) => trigger.id,
            Constraint::NotNull { id, .. } => *id,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Constraint::Key(index) => &index.name,
            Constraint::Check(check) => &check.name,
            Constraint::Foreign(key) => &key.name,
            Constraint::Trigger(trigger) => &trigger.name,
            Constraint::NotNull { name, .. } => name,
        }
    }

    /// The kind of constraint, as SQL names it.
    pub fn kind(&self) -> &'static str {
        match self {
            Constraint::Key(index) if index.declared_role() == Role::Primary => "PRIMARY KEY",
            Constraint::Key(index) if index.declared_role() == Role::Exclusion => "EXCLUDE",
            Constraint::Key(_) => "UNIQUE",
            Constraint::Check(_) => "CHECK",
            Constraint::Foreign(_) => "FOREIGN KEY",
            Constraint::Trigger(_) => "TRIGGER",
            Constraint::NotNull { .. } => "NOT NULL",
        }
    }

    pub fn timing(&self) -> Timing {
        match self {
            Constraint::Key(index) => index.timing,
            Constraint::Check(_) | Constraint::NotNull { .. } => Timing::NotDeferrable,
            Constraint::Foreign(key) => key.timing,
            Constraint::Trigger(trigger) => trigger.constraint.unwrap_or_default(),
        }
    }

    pub fn is_valid(&self) -> bool {
        match self {
            Constraint::Key(index) => !index.building,
            Constraint::Check(check) => check.valid,
            Constraint::Foreign(key) => key.valid,
            Constraint::Trigger(_) | Constraint::NotNull { .. } => true,
        }
    }

    pub fn is_enforced(&self) -> bool {
        match self {
            Constraint::Check(check) => !check.is_unenforced,
            Constraint::Foreign(key) => !key.is_unenforced,
            Constraint::Key(_) | Constraint::Trigger(_) | Constraint::NotNull { .. } => true,
        }
    }

    /// Ids of the columns of its own table that it is about.
    pub fn columns(&self, table: &Table) -> Vec<usize> {
        match self {
            Constraint::Key(index) => index.written_order().iter().filter_map(|at| index.keys[*at].column()).collect(),
            Constraint::Check(check) => table
                .columns_in(&check.expression)
                .iter()
                .filter_map(|name| Some(table.columns[table.column(name)?].id))
                .collect(),
            Constraint::Foreign(key) => key.columns.clone(),
            Constraint::Trigger(_) => Vec::new(),
            Constraint::NotNull { column, .. } => vec![*column],
        }
    }
}

/// `table_column_not_null`, with the longer name shortened as in PostgreSQL.
fn default_not_null_name(table: &str, column: &str) -> String {
    const AVAILABLE: usize = 63 - "__not_null".len();
    let (mut table, mut column) = (table.to_owned(), column.to_owned());
    while table.len() + column.len() > AVAILABLE {
        if table.len() > column.len() {
            table.pop()
        } else {
            column.pop()
        };
    }
    format!("{table}_{column}_not_null")
}

impl Table {
    /// Its id and those of its parents and children: the tables that writing it may use.
    pub fn with_related(&self) -> Vec<u32> {
        let related = self
            .foreign_keys
            .iter()
            .map(|key| key.parent)
            .chain(self.references.iter().map(|reference| reference.child));
        related.chain([self.id]).collect()
    }

    /// The stored unique index on exactly the columns with these ids, if a foreign key can rely on one.
    pub fn index_to_reference(&self, columns: &[usize]) -> Option<&Index> {
        let fits = |index: &&Index| {
            index.unique
                && index.timing == Timing::NotDeferrable
                && index.predicate.is_none()
                && !index.building
                && index.keys.len() == columns.len()
                && columns.iter().all(|id| index.key_position(*id).is_some())
        };
        self.indexes.iter().find(fits)
    }

    pub fn constraints(&self) -> impl Iterator<Item = Constraint<'_>> {
        let keys = self.visible_indexes().filter(|index| index.is_constraint()).map(Constraint::Key);
        let triggers = self.triggers.iter().filter(|trigger| trigger.constraint.is_some()).map(Constraint::Trigger);
        keys.chain(self.checks.iter().map(Constraint::Check))
            .chain(self.foreign_keys.iter().map(Constraint::Foreign))
            .chain(triggers)
    }

    /// A constraint for each NOT NULL column.
    pub fn not_null_constraints(&self) -> impl Iterator<Item = Constraint<'_>> {
        self.columns.iter().filter(|column| column.not_null && self.view.is_none()).map(|column| {
            let given = self.not_null_names.get(&(column.id as u32)).cloned();
            let name = given.unwrap_or_else(|| default_not_null_name(&self.name, &column.name));
            Constraint::NotNull { id: oids::default(self.id, column.id as u32 + 1), column: column.id, name }
        })
    }

    pub fn constraint(&self, name: &str) -> Option<Constraint<'_>> {
        self.constraints().find(|constraint| constraint.name() == name)
    }

    /// As [`Table::constraint`], or 42704.
    pub fn find_constraint(&self, name: &str) -> Result<Constraint<'_>, Error> {
        self.constraint(name).ok_or_else(|| {
            Error::new(
                SqlState::UNDEFINED_OBJECT,
                format!("constraint \"{name}\" of relation \"{}\" does not exist", self.name),
            )
        })
    }
}

impl Catalog {
    pub fn constraints(&self) -> impl Iterator<Item = (&Table, Constraint<'_>)> {
        self.tables().flat_map(|table| table.constraints().map(move |constraint| (&**table, constraint)))
    }

    /// A foreign key by the ids of its table and its own.
    ///
    /// # Errors
    /// XX001 if it, or what it names, is not there.
    pub fn link(&self, child: u32, foreign_key: u32) -> Result<Link<'_>, Error> {
        let find = || {
            let child = self.table_by_id(child)?;
            let key = child.foreign_keys.iter().find(|key| key.id == foreign_key)?;
            let parent = self.table_by_id(key.parent)?;
            Some(Link { child, key, parent, index: parent.index(key.index)? })
        };
        find().ok_or_else(|| {
            Error::corrupted(format!("the catalog entry of foreign key {foreign_key} of table {child} is incomplete"))
        })
    }

    /// For a foreign key that references a partitioned table: the leaf in which a parent with `values` belongs.
    pub fn referenced_leaf<'c>(&'c self, link: Link<'c>, values: &[Value]) -> Result<Option<&'c Table>, Error> {
        let mut table = link.parent;
        while let Some(partitioning) = &table.partitioning {
            // A unique key contains all columns of the partition keys.
            let part = |key: &PartitionKey| {
                let Indexed::Column(id) = key.source else { return None };
                let name = &table.column_by_id(id).name;
                let at = link.key.referenced.iter().position(|id| link.parent.column_by_id(*id).name == *name)?;
                Some(values[at].clone())
            };
            let key: Option<Vec<Value>> = partitioning.keys.iter().map(part).collect();
            let key = key.ok_or_else(|| Error::corrupted("a referenced key lacks a column of the partition key"))?;
            match partitioning.find(&key)?.and_then(|at| self.table_by_id(partitioning.partitions[at].table)) {
                Some(partition) => table = partition,
                None => return Ok(None),
            }
        }
        Ok(Some(table))
    }

    /// The foreign keys that refer to a table.
    pub fn links_to(&self, parent: &Table) -> Result<Vec<Link<'_>>, Error> {
        parent.references.iter().map(|reference| self.link(reference.child, reference.foreign_key)).collect()
    }
}
