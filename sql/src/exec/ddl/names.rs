//! Names of relations and constraints: finding them, making them up as PostgreSQL does, and changing them.

use super::Editor;
use crate::catalog::{Constraint, PUBLIC, Role, Table};
use crate::error::{Error, SqlState};
use crate::parse::ddl::RelationKind;
use crate::parse::{MAX_NAME_BYTES, TableName, stored};
use crate::plan::binder::no_table;
use crate::virtual_tables::VirtualTable;

/// The OID of a relation that was `found`, or 42809 if it is of another kind.
pub(super) fn of_kind(kind: RelationKind, name: &TableName, found: (RelationKind, u32)) -> Result<u32, Error> {
    let article = if kind == RelationKind::Index { "an" } else { "a" };
    let message = format!("\"{}\" is not {article} {}", name.name, kind.word());
    if found.0 == kind { Ok(found.1) } else { Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message)) }
}

/// 42710 if the table has a constraint of this name.
pub(super) fn admit_constraint(table: &Table, name: &str) -> Result<(), Error> {
    let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    if table.constraint(name).is_some() { Err(Error::new(SqlState::DUPLICATE_OBJECT, message)) } else { Ok(()) }
}

impl Editor<'_> {
    pub(super) fn find(&self, name: &TableName) -> Result<(RelationKind, u32), Error> {
        let found = self.context.catalog.relation(&name.name);
        found.filter(|_| name.schema.as_deref().is_none_or(|schema| schema == PUBLIC)).ok_or_else(|| no_table(name))
    }

    pub(super) fn find_table(&self, name: &TableName) -> Result<u32, Error> {
        of_kind(RelationKind::Table, name, self.find(name)?)
    }

    /// Whether no relation has this name; if one has, that is 42P07 but for IF NOT EXISTS.
    pub(super) fn is_free(&mut self, name: &str, if_not_exists: bool) -> Result<bool, Error> {
        if self.context.catalog.relation(name).is_none() {
            return Ok(true);
        }
        let message = format!("relation \"{name}\" already exists");
        if !if_not_exists {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
        }
        self.notice("42P07", format!("{message}, skipping"));
        Ok(false)
    }

    /// As [`Editor::is_free`], for what can stand in FROM.
    pub(super) fn may_create(&mut self, name: &TableName, if_not_exists: bool) -> Result<bool, Error> {
        let refusal = match name.schema.as_deref() {
            Some("pg_catalog" | "information_schema") => Error::new(
                SqlState::INSUFFICIENT_PRIVILEGE,
                "permission denied to create a table in a schema of the system",
            ),
            Some(schema) if schema != PUBLIC => {
                Error::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"))
            }
            _ if VirtualTable::find(None, &name.name).is_some() || name.name.starts_with("pg_") => {
                Error::new(SqlState::RESERVED_NAME, format!("unacceptable table name \"{}\"", name.name))
                    .with_detail("The prefix \"pg_\" is reserved for system catalogs.")
            }
            _ => return self.is_free(&name.name, if_not_exists),
        };
        Err(refusal.located(name.position))
    }

    /// `table_columns_label`, cut to fit, with the first number that makes it new.
    pub(super) fn made_up_name(&self, table: &Table, columns: &[String], label: &str) -> String {
        let catalog = &self.context.catalog;
        let mut number = 0;
        loop {
            let label = if number == 0 { label.to_owned() } else { format!("{label}{number}") };
            let (mut first, mut second) = (table.name.clone(), columns.join("_"));
            while first.len() + second.len() + usize::from(!columns.is_empty()) + 1 + label.len() > MAX_NAME_BYTES {
                if first.len() > second.len() {
                    first.pop()
                } else {
                    second.pop()
                };
            }
            let name =
                if columns.is_empty() { format!("{first}_{label}") } else { format!("{first}_{second}_{label}") };
            if catalog.relation(&name).is_none() && catalog.constraints().all(|(_, other)| other.name() != name) {
                return name;
            }
            number += 1;
        }
    }

    pub(super) fn rename(&mut self, name: &TableName, if_exists: bool, to: &str) -> Result<(), Error> {
        let Some((kind, id)) = self.if_exists(if_exists, self.find(name))? else { return Ok(()) };
        self.is_free(to, false)?;
        match kind {
            RelationKind::Table => self.edit(id, |table| table.name = to.to_owned()),
            RelationKind::Index => self.rename_index(id, to),
            RelationKind::Sequence => {
                let mut sequence = self.sequence(id);
                for table in self.catalog().tables() {
                    let mut renamed = (**table).clone();
                    for text in renamed.expressions_mut().filter(|text| stored::names_sequence(text, &sequence.name)) {
                        *text = stored::with_sequence_renamed(text, &sequence.name, to);
                    }
                    if renamed != **table {
                        self.save(renamed)?;
                    }
                }
                sequence.name = to.to_owned();
                self.save_sequence(sequence);
                Ok(())
            }
        }
    }

    pub(super) fn rename_index(&mut self, oid: u32, to: &str) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some((table, index)) = catalog.index(oid) else { return Ok(()) };
        self.is_free(to, false)?;
        if index.is_constraint() {
            admit_constraint(table, to)?;
        }
        self.edit(table.id, |table| {
            let of_key = table.primary_key.iter_mut().filter(|_| index.role == Role::Primary).map(|key| &mut key.name);
            let own = table.indexes.iter_mut().filter(|index| index.id == oid).map(|index| &mut index.name);
            of_key.chain(own).for_each(|name| *name = to.to_owned());
        })
    }

    pub(super) fn rename_constraint(&mut self, id: u32, from: &str, to: &str) -> Result<(), Error> {
        let mut table = self.table(id);
        if let Constraint::Key(index) = table.find_constraint(from)? {
            return self.rename_index(index.id, to);
        }
        admit_constraint(&table, to)?;
        let names = table
            .checks
            .iter_mut()
            .map(|check| &mut check.name)
            .chain(table.foreign_keys.iter_mut().map(|key| &mut key.name));
        names.filter(|name| *name == from).for_each(|name| *name = to.to_owned());
        self.save(table)
    }
}
