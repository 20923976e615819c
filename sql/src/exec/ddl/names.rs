//! Resolves, generates and changes the names of relations and constraints. Generated names are PostgreSQL's.

mod stored_expressions;

use super::Editor;
use crate::bind::names::no_table;
use crate::catalog::{Constraint, ExpressionKind, Role, SchemaName, Table, undefined_schema};
use crate::context::SessionInfo as _;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{Change, RelationKind};
use crate::parse::privileges::OwnerTarget;
use crate::parse::{MAX_NAME_BYTES, TableName, stored};
use crate::virtual_tables::{Resolved, VirtualTable, resolve};

/// The OID of the `found` relation. Fails with 42809 if it is of another kind.
pub(super) fn of_kind(kind: RelationKind, name: &TableName, found: (RelationKind, u32)) -> Result<u32, Error> {
    let article = if kind == RelationKind::Index { "an" } else { "a" };
    let message = format!("\"{}\" is not {article} {}", name.name, kind.word());
    if found.0 == kind { Ok(found.1) } else { Err(Error::new(SqlState::WRONG_OBJECT_TYPE, message)) }
}

pub(super) fn require_unused_constraint_name(table: &Table, name: &str) -> Result<(), Error> {
    let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    if table.constraint(name).is_some() { Err(Error::new(SqlState::DUPLICATE_OBJECT, message)) } else { Ok(()) }
}

/// Rewrites the whole-row references in a table's expressions. Call it before adding a column with the same name as the
/// table, because that name will then refer to the column.
pub(super) fn expand_whole_row_references(table: &mut Table) {
    let name = table.name.clone();
    for (_, text) in table.expressions_mut().filter(|(kind, _)| *kind != ExpressionKind::TriggerCondition) {
        *text = stored::with_row_of(text, Some(&name), &name, true);
    }
}

impl Editor<'_> {
    /// The kind and OID of a stored relation. Errors: 42P01; 3F000 and 42501 for the schema.
    pub(super) fn find(&self, name: &TableName) -> Result<(RelationKind, u32), Error> {
        let (name, path) = (name.in_database(self.context.database()), self.context.search_path()?);
        let (catalog, schema) = (&self.context.catalog, name.schema.as_deref());
        if let Some(missing) = schema.filter(|schema| catalog.schema_oid(schema).is_none()) {
            return Err(undefined_schema(missing));
        }
        path.require_usage(catalog, schema)?;
        match resolve(catalog, &path, schema, &name.name) {
            Some(Resolved::Stored(kind, oid)) => Ok((catalog.table_by_id(oid).map_or(kind, |table| table.kind()), oid)),
            _ => Err(no_table(&name)),
        }
    }

    /// Fails with 42501 for a name that [`Editor::find`] would report as missing although queries can read it.
    pub(super) fn refuse_system_table(&self, name: &TableName) -> Result<(), Error> {
        let found = resolve(&self.context.catalog, &self.context.search_path()?, name.schema.as_deref(), &name.name);
        let Some(Resolved::System(_)) = found else { return Ok(()) };
        let message = format!("permission denied: \"{}\" is a system catalog", name.name);
        Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message))
    }

    pub(super) fn find_table(&self, name: &TableName) -> Result<u32, Error> {
        of_kind(RelationKind::Table, name, self.find(name)?)
    }

    /// As [`Editor::find_table`], but views and materialized views are accepted too.
    pub(super) fn find_table_or_view(&self, name: &TableName) -> Result<u32, Error> {
        match self.find(name)? {
            (RelationKind::View | RelationKind::MaterializedView, id) => Ok(id),
            found => of_kind(RelationKind::Table, name, found),
        }
    }

    /// As [`Editor::find_table`], but materialized views are accepted too.
    pub(super) fn find_stored_table(&self, name: &TableName) -> Result<u32, Error> {
        match self.find(name)? {
            (RelationKind::MaterializedView, id) => Ok(id),
            found => of_kind(RelationKind::Table, name, found),
        }
    }

    /// Fails with 42809 if the relation that ALTER names is of another kind.
    pub(super) fn require_kind(&self, kind: RelationKind, change: &Change) -> Result<(), Error> {
        let (Change::AlterTable { name, .. }
        | Change::Rename { name, .. }
        | Change::SetSchema { name, .. }
        | Change::Owner(OwnerTarget::Relation { name, .. }, _)) = change
        else {
            return Ok(());
        };
        self.find(name).map_or(Ok(()), |found| of_kind(kind, name, found).map(drop))
    }

    /// Whether no relation in the schema has this name. A used name fails with 42P07, except with IF NOT EXISTS.
    pub(super) fn is_name_available(
        &mut self,
        schema: &SchemaName,
        name: &str,
        if_not_exists: bool,
    ) -> Result<bool, Error> {
        if self.context.catalog.relation(schema.id, name).is_none() {
            return Ok(true);
        }
        let message = format!("relation \"{name}\" already exists");
        if !if_not_exists {
            return Err(Error::new(SqlState::DUPLICATE_TABLE, message));
        }
        self.notice("42P07", format!("{message}, skipping"));
        Ok(false)
    }

    /// The schema for a new table or sequence; `None` if IF NOT EXISTS skips it.
    pub(super) fn schema_for_new(
        &mut self,
        name: &TableName,
        if_not_exists: bool,
    ) -> Result<Option<SchemaName>, Error> {
        let schema = self.creation_schema(name.schema.as_deref()).map_err(|error| error.located(name.position))?;
        if VirtualTable::find(None, &name.name).is_some() {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable table name \"{}\"", name.name))
                .with_detail("A system catalog has this name.")
                .located(name.position));
        }
        Ok(self.is_name_available(&schema, &name.name, if_not_exists)?.then_some(schema))
    }

    /// The name `table_columns_label`, truncated to fit, with the lowest number that makes it unique.
    pub(super) fn choose_name(&self, table: &Table, columns: &[String], label: &str) -> String {
        let (catalog, schema) = (&self.context.catalog, table.schema.id);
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
            if catalog.relation(schema, &name).is_none() && catalog.constraints_named(schema, &name).is_empty() {
                return name;
            }
            number += 1;
        }
    }

    pub(super) fn rename(&mut self, name: &TableName, if_exists: bool, to: &str) -> Result<(), Error> {
        let Some((kind, id)) = self.if_exists(if_exists, self.find(name))? else { return Ok(()) };
        if kind == RelationKind::Index {
            return self.rename_index(id, to);
        }
        let before = self.catalog();
        before.relation_schema(id).map(|schema| self.is_name_available(schema, to, false)).transpose()?;
        if kind != RelationKind::Sequence {
            self.require_unused_type_name(&self.table(id).schema, to)?;
            self.edit(id, |table| table.name = to.to_owned())?;
        } else {
            self.edit_sequence(id, |sequence| sequence.name = to.to_owned());
        }
        self.follow_changes(&before, [id])
    }

    pub(super) fn rename_index(&mut self, oid: u32, to: &str) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some((table, index)) = catalog.index(oid) else { return Ok(()) };
        self.is_name_available(&table.schema, to, false)?;
        if index.is_constraint() {
            require_unused_constraint_name(table, to)?;
        }
        self.edit(table.id, |table| {
            let of_key = table.primary_key.iter_mut().filter(|_| index.role == Role::Primary).map(|key| &mut key.name);
            let own = table.indexes.iter_mut().filter(|index| index.id == oid).map(|index| &mut index.name);
            of_key.chain(own).for_each(|name| *name = to.to_owned());
        })?;
        self.follow_changes(&catalog, [table.id])
    }

    pub(super) fn rename_constraint(&mut self, id: u32, from: &str, to: &str) -> Result<(), Error> {
        let mut table = self.table(id);
        if let Some(column) = self.not_null_column(&table, from) {
            self.require_level(quorate_levels::Feature::NotNullNames.level(), "renaming a NOT NULL constraint")?;
            if self.not_null_column(&table, to).is_some() {
                let message = format!("constraint \"{to}\" for relation \"{}\" already exists", table.name);
                return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
            }
            require_unused_constraint_name(&table, to)?;
            table.not_null_names.insert(column as u32, to.to_owned());
            return self.save(table);
        }
        if let Constraint::Key(index) = table.find_constraint(from)? {
            return self.rename_index(index.id, to);
        }
        if let Constraint::Trigger(_) = table.find_constraint(from)? {
            return Err(Error::unsupported(
                "RENAME CONSTRAINT for a constraint trigger",
                "Use ALTER TRIGGER ... RENAME.",
            ));
        }
        require_unused_constraint_name(&table, to)?;
        let names = table
            .checks
            .iter_mut()
            .map(|check| &mut check.name)
            .chain(table.foreign_keys.iter_mut().map(|key| &mut key.name));
        names.filter(|name| *name == from).for_each(|name| *name = to.to_owned());
        self.save(table)
    }
}
