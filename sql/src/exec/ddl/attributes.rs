//! ADD, DROP, ALTER and RENAME ATTRIBUTE, and the size limits of composite types.
//!
//! Stored values and stored expressions are not converted, so a type can change only if none of them uses it.

use std::collections::BTreeSet;

use super::Editor;
use super::user_types::with_dependents;
use crate::catalog::{Address, Object, Part, Table, TypeDefinition, TypeKind};
use crate::error::{Error, SqlState};
use crate::parse::ddl::{AttributeChange, ColumnDefinition, RoutineBody};
use crate::planner::sql_routine;
use crate::types::Type;

/// The deepest nesting of composite types.
const MAX_DEPTH: usize = 16;
/// The limit on the attributes of a composite type, including nested ones. The limit is needed because every use of the
/// type stores a copy of its definition.
const MAX_ATTRIBUTES: usize = 10_000;

/// The nesting depth of a type and the number of its attributes, including nested ones.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    depth: usize,
    attributes: usize,
}

/// Measures a type. `changed` gives the OID and the new size of a type that is being altered, which `ty` may contain.
pub(super) fn size(ty: &Type, changed: Option<(u32, Size)>) -> Size {
    let ty = ty.element().unwrap_or(ty);
    if let Some((_, new)) = changed.filter(|(oid, _)| *oid == ty.oid()) {
        return new;
    }
    let fields = ty.fields().unwrap_or_default().iter().map(|field| size(&field.ty, changed));
    fields.fold(Size::default(), |total, field| Size {
        depth: total.depth.max(field.depth + 1),
        attributes: total.attributes + field.attributes + 1,
    })
}

/// Fails with 54000 if a composite type is too large.
pub(super) fn check_size(size: Size) -> Result<(), Error> {
    if size.depth <= MAX_DEPTH && size.attributes <= MAX_ATTRIBUTES {
        return Ok(());
    }
    let message =
        format!("composite types can nest at most {MAX_DEPTH} deep, with at most {MAX_ATTRIBUTES} attributes in all");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
}

impl Editor<'_> {
    pub(super) fn alter_attributes(&mut self, old: &TypeDefinition, changes: &[AttributeChange]) -> Result<(), Error> {
        let (before, id, name) = (self.catalog(), old.shape.id, &old.shape.name);
        if old.kind != TypeKind::Composite {
            return Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is not a composite type")));
        }
        let affected = self.require_no_stored_use(&old.shape)?;
        // With a version above 0, errors are worded for an existing relation, not for one that is being created.
        let mut shape = Table { version: old.shape.version.max(1), ..old.shape.clone() };
        // As in PostgreSQL, drops come first and additions last.
        let mut ordered = Vec::from_iter(changes);
        ordered.sort_by_key(|it| (!matches!(it, AttributeChange::Drop { .. }), matches!(it, AttributeChange::Add(_))));
        ordered.into_iter().try_for_each(|change| self.change_attribute(&mut shape, change))?;
        let changed = Some((id, size(&shape.row_type(), None)));
        let mut types = affected.iter().filter_map(|id| before.type_definition(*id));
        types.try_for_each(|definition| check_size(size(&definition.value_type(), changed)))?;
        self.save(shape)?;
        self.follow_changes(&before, [id])?;
        self.invalidate_dependents(id)?;

        // An SQL-standard body names attributes in its text, and must keep its meaning.
        let (after, renames) = (self.catalog(), matches!(changes, [AttributeChange::Rename { .. }]));
        for routine in affected.iter().filter_map(|id| after.routine(*id)) {
            // If the body calls a function in FROM that returns this type, a new attribute would hide a parameter of
            // the same name.
            let is_parameter = |name: &String| routine.parameters.iter().any(|it| it.name.as_ref() == Some(name));
            let statements = match &routine.body {
                RoutineBody::Text(text) | RoutineBody::Return(text) => std::slice::from_ref(text),
                RoutineBody::Atomic(statements) => statements,
            };
            let mut words =
                statements.iter().flat_map(|text| text.split(|it: char| !it.is_alphanumeric() && it != '_'));
            let has_from = words.any(|word| word.eq_ignore_ascii_case("from") || word.eq_ignore_ascii_case("using"));
            let hides = has_from
                && changes.iter().any(|it| matches!(it, AttributeChange::Add(added) if is_parameter(&added.name)));
            if !matches!(routine.body, RoutineBody::Text(_))
                && (renames || hides || sql_routine::uses(routine, &after, &self.context).is_err())
            {
                return Err(self.type_in_use(name, Address::whole(routine.id)));
            }
        }
        Ok(())
    }

    fn type_in_use(&self, name: &str, user: Address) -> Error {
        let message = format!("cannot alter type \"{name}\" because {} uses it", self.describe(user));
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Create a new type and change the dependent object to use it, or drop that object first.")
    }

    /// The ids of a type and of the types and routines that use it, directly or not. Fails with 0A000 if a relation, or
    /// a domain's check or default, uses the type.
    fn require_no_stored_use(&self, shape: &Table) -> Result<BTreeSet<u32>, Error> {
        let catalog = &self.context.catalog;
        let (mut found, mut unvisited) = (BTreeSet::from([shape.id]), vec![shape.id]);
        while let Some(id) = unvisited.pop() {
            for user in catalog.dependents(id).into_iter().map(|edge| edge.dependent) {
                let stored = match catalog.object(user.object) {
                    // A typed table holds no values of its type.
                    Some(Object::Table(table)) if user.part == Part::Whole && table.of_type() == Some(id) => continue,
                    Some(Object::Table(_)) => Some(user),
                    Some(Object::Type(definition)) => {
                        let Table { checks, columns, .. } = &definition.shape;
                        let has_expressions = !checks.is_empty() || columns.iter().any(|it| it.default.is_some());
                        has_expressions.then_some(Address { part: Part::Whole, ..user })
                    }
                    _ => None,
                };
                if let Some(user) = stored {
                    return Err(self.type_in_use(&shape.name, user));
                }
                unvisited.extend(found.insert(user.object).then_some(user.object));
            }
        }
        Ok(found)
    }

    fn change_attribute(&mut self, shape: &mut Table, change: &AttributeChange) -> Result<(), Error> {
        match change {
            AttributeChange::Add(definition) => {
                self.refuse_recursion(shape, definition)?;
                self.append_column(shape, definition)?;
            }
            AttributeChange::Drop { name, if_exists } => {
                if let Some(position) = self.if_exists(*if_exists, shape.find_column(name))? {
                    shape.drop_column(position);
                }
            }
            AttributeChange::SetType(definition) => {
                let position = shape.find_column(&definition.name)?;
                self.refuse_recursion(shape, definition)?;
                let mut resolved = Table::new(shape.id, &shape.name);
                self.append_column(&mut resolved, definition)?;
                let (column, new) = (&mut shape.columns[position], resolved.columns.remove(0));
                shape.layout[column.id] = new.ty.clone();
                (column.ty, column.domain, column.collation) = (new.ty, new.domain, new.collation);
            }
            AttributeChange::Rename { from, to } => {
                let position = shape.find_column(from)?;
                if shape.column(to).is_some() {
                    let message = format!("column \"{to}\" of relation \"{}\" already exists", shape.name);
                    return Err(Error::new(SqlState::DUPLICATE_COLUMN, message));
                }
                shape.columns[position].name.clone_from(to);
            }
        }
        Ok(())
    }

    /// Fails with 42P16 if the attribute's type contains the composite type.
    fn refuse_recursion(&self, shape: &Table, attribute: &ColumnDefinition) -> Result<(), Error> {
        let (ty, _) = self.column_type(&attribute.ty)?;
        if let Type::User(member) = ty.element().unwrap_or(&ty)
            && with_dependents(&self.context.catalog, [shape.id]).contains(&member.oid)
        {
            let message = format!("composite type {} cannot be made a member of itself", shape.name);
            return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }
        Ok(())
    }
}
