//! Typed tables: CREATE TABLE … OF, ALTER TABLE … OF, and ALTER TYPE … CASCADE.
//!
//! A typed table has its own columns, which equal the attributes of its type in name, type, collation and order. They
//! change only through ALTER TYPE.

use std::sync::Arc;

use quorate_levels::Feature;

use super::Editor;
use crate::catalog::{Address, Column, Part, Table, TypeDefinition, TypeKind};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{AlterOperation, AttributeChange, ColumnChange, TypeChange, TypeName};
use crate::parse::privileges::{ObjectKind, Privileges};

fn wrong_kind(message: impl Into<String>) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message.into())
}

/// Fails with 42809 if an action would make a typed table differ from its type.
pub(super) fn check_typed_table(table: &Table, operation: &AlterOperation) -> Result<(), Error> {
    let action = match operation {
        _ if table.of_type().is_none() => return Ok(()),
        AlterOperation::AddColumn { .. } => "add column to",
        AlterOperation::DropColumn { .. } => "drop column from",
        AlterOperation::AlterColumn(_, ColumnChange::Rename(_)) => "rename column of",
        AlterOperation::AlterType(_) => "alter column type of",
        AlterOperation::Inherit(_) => "change inheritance of",
        _ => return Ok(()),
    };
    Err(wrong_kind(format!("cannot {action} typed table"))
        .with_hint("Use ALTER TYPE ... CASCADE, or first run ALTER TABLE ... NOT OF."))
}

fn table_operation(change: &AttributeChange) -> AlterOperation {
    match change.clone() {
        AttributeChange::Add(column) => {
            AlterOperation::AddColumn { column, constraints: Vec::new(), if_not_exists: false }
        }
        AttributeChange::Drop { name, if_exists } => AlterOperation::DropColumn { name, if_exists, cascade: true },
        AttributeChange::SetType(it) => {
            AlterOperation::AlterType(TypeChange { column: it.name, ty: it.ty, collation: it.collation, using: None })
        }
        AttributeChange::Rename { from, to } => AlterOperation::AlterColumn(from, ColumnChange::Rename(to)),
    }
}

impl Editor<'_> {
    /// The type that OF names.
    pub(super) fn type_for_table(&self, name: &TypeName) -> Result<Arc<TypeDefinition>, Error> {
        self.require_level(Feature::TypedTables.level(), "a typed table")?;
        let found = self.find_type(name)?;
        if found.kind != TypeKind::Composite {
            return Err(wrong_kind(format!("type {} is not a composite type", found.shape.name)));
        }
        self.rights.require(&found.shape.acl, Privileges::USAGE, ObjectKind::Type, &found.shape.name).map(|()| found)
    }

    /// OF, or NOT OF.
    pub(super) fn set_type_of_table(&mut self, id: u32, name: Option<&TypeName>) -> Result<(), Error> {
        let table = self.table(id);
        let Some(name) = name else {
            table.of_type().ok_or_else(|| wrong_kind(format!("\"{}\" is not a typed table", table.name)))?;
            return self.edit(id, |table| table.set_uses(Part::Whole, []));
        };
        let shape = &self.type_for_table(name)?.shape;
        // ALTER TYPE could not reach the temporary tables of other sessions.
        if table.is_temporary() {
            return Err(Error::unsupported("a temporary typed table", "Use LIKE with the name of the type."));
        }
        if table.parent.is_some() || !table.inheritance.parents.is_empty() {
            return Err(wrong_kind("typed tables cannot inherit"));
        }
        let is_same = |a: &Column, b: &Column| (&a.ty, a.domain, &a.collation) == (&b.ty, b.domain, &b.collation);
        for position in 0..table.columns.len().max(shape.columns.len()) {
            let message = match (table.columns.get(position), shape.columns.get(position)) {
                (Some(own), None) => format!("table has extra column \"{}\"", own.name),
                (None, Some(wanted)) => format!("table is missing column \"{}\"", wanted.name),
                (Some(own), Some(wanted)) if own.name != wanted.name => {
                    format!("table has column \"{}\" where type requires \"{}\"", own.name, wanted.name)
                }
                (Some(own), Some(wanted)) if !is_same(own, wanted) => {
                    format!("table \"{}\" has different type for column \"{}\"", table.name, own.name)
                }
                _ => continue,
            };
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        self.edit(id, |table| table.set_uses(Part::Whole, [Address::whole(shape.id)]))
    }

    /// The ids of the tables of a type.
    pub(super) fn typed_tables(&self, ty: u32) -> Vec<u32> {
        let shapes = self.context.catalog.dependent_objects(ty).filter_map(|object| object.shape());
        shapes.filter(|table| table.of_type() == Some(ty)).map(|table| table.id).collect()
    }

    /// Repeats the changes of a type's attributes in its tables.
    pub(super) async fn alter_typed_tables(
        &mut self,
        shape: &Table,
        changes: &[AttributeChange],
        cascade: bool,
    ) -> Result<(), Error> {
        let mut operations = Vec::from_iter(changes.iter().map(table_operation));
        // The same order as for the attributes, so that new columns get the same positions.
        operations.sort_by_key(|it| {
            (!matches!(it, AlterOperation::DropColumn { .. }), matches!(it, AlterOperation::AddColumn { .. }))
        });
        for table in Vec::from_iter(self.typed_tables(shape.id).into_iter().map(|id| self.table(id))) {
            if !cascade {
                let message = format!("cannot alter type \"{}\" because it is the type of a typed table", shape.name);
                return Err(Error::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .with_hint("Use ALTER ... CASCADE to alter the typed tables too."));
            }
            self.rights.require_owner(&table.acl, "table", &table.name)?;
            self.single_statement = false;
            for operation in &operations {
                self.alter_table_by_id(table.id, std::slice::from_ref(operation), false).await?;
            }
        }
        Ok(())
    }
}
