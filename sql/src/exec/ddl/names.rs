//! Names of relations and constraints: finding them, making them up as PostgreSQL does, and changing them.

use super::Editor;
use super::user_types::with_dependents;
use crate::bind::names::no_table;
use crate::catalog::{Catalog, Constraint, Description, Object, Role, SchemaName, Table, no_schema};
use crate::context::EvalContext as _;
use crate::error::{Error, SqlState};
use crate::parse::ddl::{Change, RelationKind};
use crate::parse::privileges::Owned;
use crate::parse::type_references::{Name, with_names};
use crate::parse::{MAX_NAME_BYTES, TableName, stored};
use crate::virtual_tables::{Resolved, VirtualTable, resolve};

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

/// Visits the expressions that name a table's columns as queries do. The conditions of triggers use OLD and NEW.
fn for_each_over_row(table: &mut Table, visit: impl FnMut(&mut String)) {
    let triggers = std::mem::take(&mut table.triggers);
    table.expressions_mut().for_each(visit);
    table.triggers = triggers;
}

/// Removes the table's name before columns, where an earlier release has stored it.
pub(super) fn unqualify_columns(table: &mut Table, row: Option<&str>) {
    for_each_over_row(table, |text| *text = stored::unqualified(text, row));
}

/// Whether an expression uses the whole row by the table's name alone.
fn uses_row_name(table: &Table) -> bool {
    let Some(row) = table.row_name() else { return false };
    let mut found = false;
    for_each_over_row(&mut table.clone(), |text| found |= table.columns_in(text).iter().any(|name| name == row));
    found
}

fn hidden_row() -> Error {
    Error::unsupported(
        "a column with the name of its table, in a table whose expressions use the whole row,",
        "Choose another name, or drop those constraints and indexes first.",
    )
}

/// 0A000 if a column of this name would take the place of the whole row in an expression.
pub(super) fn refuse_hidden_row(table: &Table, column: &str) -> Result<(), Error> {
    if table.name == column && uses_row_name(table) { Err(hidden_row()) } else { Ok(()) }
}

/// Rewrites the expressions of a table that has another name or schema than it had in `was`.
fn follow_own_name(table: &mut Table, was: &Table) -> Result<(), Error> {
    if table.row_name().is_none() && uses_row_name(was) {
        return Err(hidden_row());
    }
    let (row, name) = (was.row_name(), table.name.clone());
    for_each_over_row(table, |text| {
        let renamed = stored::with_columns(text, row, &mut |found| (row == Some(found)).then(|| name.clone()));
        *text = stored::with_wildcards_of(&renamed, &name);
    });
    Ok(())
}

impl Editor<'_> {
    /// The kind and OID of a stored relation. Errors: 42P01; 3F000 and 42501 for the schema.
    pub(super) fn find(&self, name: &TableName) -> Result<(RelationKind, u32), Error> {
        let (name, path) = (name.in_database(self.context.database()), self.context.search_path()?);
        let (catalog, schema) = (&self.context.catalog, name.schema.as_deref());
        if let Some(missing) = schema.filter(|schema| catalog.schema_oid(schema).is_none()) {
            return Err(no_schema(missing));
        }
        path.require_usage(catalog, schema)?;
        match resolve(catalog, &path, schema, &name.name) {
            Some(Resolved::Stored(kind, oid)) => Ok((catalog.table_by_id(oid).map_or(kind, |table| table.kind()), oid)),
            _ => Err(no_table(&name)),
        }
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

    /// 42809 if the relation that ALTER names is of another kind.
    pub(super) fn require_kind(&self, kind: RelationKind, change: &Change) -> Result<(), Error> {
        let (Change::AlterTable { name, .. }
        | Change::Rename { name, .. }
        | Change::SetSchema { name, .. }
        | Change::Owner(Owned::Relation { name, .. }, _)) = change
        else {
            return Ok(());
        };
        self.find(name).map_or(Ok(()), |found| of_kind(kind, name, found).map(drop))
    }

    /// 0A000 if a stored expression selects this column from the result of a function that returns the table's rows.
    /// Such text does not tell which type a field belongs to, so it cannot follow a new name.
    pub(super) fn refuse_stale_field(&self, id: u32, column: &str) -> Result<(), Error> {
        let catalog = &self.context.catalog;
        let functions = catalog
            .dependent_objects(id)
            .filter_map(|object| catalog.routine(object.id()))
            .filter(|it| it.result.definition(catalog).is_some_and(|result| result.object.id() == id));
        for caller in functions.flat_map(|function| catalog.dependent_objects(function.id)) {
            let selects = |text: &str| stored::selects_from_call(text, column);
            let is_stale = match caller {
                Object::Routine(routine) => {
                    routine.parameters.iter().filter_map(|it| it.default.as_deref()).any(selects)
                }
                other => other.shape().cloned().is_some_and(|mut shape| shape.expressions_mut().any(|it| selects(it))),
            };
            if is_stale {
                return Err(Error::unsupported(
                    format_args!("renaming a column that \"{}\" selects from the result of a function", caller.name()),
                    "Drop the expression that selects it, and create it again afterwards.",
                ));
            }
        }
        Ok(())
    }

    /// Whether no relation in the schema has this name; if one has, that is 42P07 but for IF NOT EXISTS.
    pub(super) fn is_free(&mut self, schema: &SchemaName, name: &str, if_not_exists: bool) -> Result<bool, Error> {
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
    pub(super) fn may_create(&mut self, name: &TableName, if_not_exists: bool) -> Result<Option<SchemaName>, Error> {
        let schema = self.creation_schema(name.schema.as_deref()).map_err(|error| error.located(name.position))?;
        if VirtualTable::find(None, &name.name).is_some() || name.name.starts_with("pg_") {
            return Err(Error::new(SqlState::RESERVED_NAME, format!("unacceptable table name \"{}\"", name.name))
                .with_detail("The prefix \"pg_\" is reserved for system catalogs.")
                .located(name.position));
        }
        Ok(self.is_free(&schema, &name.name, if_not_exists)?.then_some(schema))
    }

    /// `table_columns_label`, cut to fit, with the first number that makes it new.
    pub(super) fn made_up_name(&self, table: &Table, columns: &[String], label: &str) -> String {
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
        before.relation_schema(id).map(|schema| self.is_free(schema, to, false)).transpose()?;
        if kind != RelationKind::Sequence {
            self.admit_type_name(&self.table(id).schema, to)?;
            self.edit(id, |table| table.name = to.to_owned())?;
        } else {
            self.edit_sequence(id, |sequence| sequence.name = to.to_owned());
        }
        self.follow_new_names(&before, [id])
    }

    /// Updates the stored expressions and column types that refer to objects which changed since `before`.
    pub(super) fn follow_new_names(
        &mut self,
        before: &Catalog,
        renamed: impl IntoIterator<Item = u32>,
    ) -> Result<(), Error> {
        let renamed = Vec::from_iter(renamed);
        self.follow_routine_names(before, &renamed)?;
        let after = self.catalog();
        let new_name = |Name { is_function, schema, name }: Name<'_>| {
            let old = before.stored_type(schema, name).filter(|_| !is_function)?;
            Some(after.type_by_oid(old.oid())?.stored_name()).filter(|new| *new != old.stored_name())
        };
        let follow = |text: &mut String| {
            *text = stored::with_relations(text, |literal| after.stored_name(before.stored_relation(literal)?));
            *text = with_names(text, new_name);
        };
        let affected = with_dependents(before, renamed);
        for old in affected.iter().filter_map(|id| after.routine(*id)) {
            let mut routine = Box::new((**old).clone());
            routine.parameters.iter_mut().filter_map(|parameter| parameter.default.as_mut()).for_each(follow);
            if *routine != **old {
                self.store(Description::Routine(routine));
            }
        }
        for old in affected.into_iter().filter_map(|id| after.object(id)?.shape()) {
            let mut table = Table::clone(old);
            table.expressions_mut().for_each(follow);
            if let Some(was) =
                before.table_by_id(table.id).filter(|it| (&it.name, &it.schema) != (&old.name, &old.schema))
            {
                follow_own_name(&mut table, was)?;
            }
            table.refresh_types(&after);
            if table != *old {
                self.save(table)?;
            }
        }
        Ok(())
    }

    pub(super) fn rename_index(&mut self, oid: u32, to: &str) -> Result<(), Error> {
        let catalog = self.catalog();
        let Some((table, index)) = catalog.index(oid) else { return Ok(()) };
        self.is_free(&table.schema, to, false)?;
        if index.is_constraint() {
            admit_constraint(table, to)?;
        }
        self.edit(table.id, |table| {
            let of_key = table.primary_key.iter_mut().filter(|_| index.role == Role::Primary).map(|key| &mut key.name);
            let own = table.indexes.iter_mut().filter(|index| index.id == oid).map(|index| &mut index.name);
            of_key.chain(own).for_each(|name| *name = to.to_owned());
        })?;
        self.follow_new_names(&catalog, [table.id])
    }

    pub(super) fn rename_constraint(&mut self, id: u32, from: &str, to: &str) -> Result<(), Error> {
        let mut table = self.table(id);
        if let Constraint::Key(index) = table.find_constraint(from)? {
            return self.rename_index(index.id, to);
        }
        if let Constraint::Trigger(_) = table.find_constraint(from)? {
            return Err(Error::unsupported(
                "RENAME CONSTRAINT for a constraint trigger",
                "Use ALTER TRIGGER ... RENAME.",
            ));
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
