//! Assignment to variables, to their fields, elements and slices, and of rows to the targets of INTO.
//!
//! An assignment that fails leaves its variable unchanged if an exception handler could still read that variable.

use std::sync::Arc;

use super::Interpreter;
use super::compile::DeclaredType;
use super::convert::non_composite;
use super::variables::field_of;
use crate::cast::{CastContext, can_cast, cast};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::format::decode_text;
use crate::functions::resolve_function;
use crate::parse::plpgsql::{Accessor, Slot, SqlId, Target};
use crate::response::Column;
use crate::types::{Field, Type};
use crate::value::{Array, Row, SliceBounds, Value};

/// Copying a shorter array costs less than appending to it in place.
const LONG_ARRAY: usize = 32;

/// One step of an assignment's path: it selects a part of a value.
enum PathStep {
    Field(usize),
    Element(Vec<i32>),
    Slice(Vec<SliceBounds>),
    /// The path, and whether it begins with an integer.
    Jsonb(Vec<Value>, bool),
}

impl PathStep {
    /// The current value of the part of `whole` that this step selects. NULL for slice and jsonb steps, whose old value
    /// is not needed.
    fn part_of(&self, whole: &Value) -> Value {
        match (self, whole) {
            (PathStep::Field(ordinal), _) => field_of(whole, *ordinal),
            (PathStep::Element(subscripts), Value::Array(array)) => array.element(subscripts).cloned().into(),
            _ => Value::Null,
        }
    }

    /// Whether the step sets or appends one element of a one-dimensional array, which can fail only for lack of memory.
    fn cannot_fail(&self, whole: &Value) -> bool {
        let (PathStep::Element(subscripts), Value::Array(array)) = (self, whole) else { return false };
        let is_near = |subscript| usize::try_from(subscript).is_ok_and(|i| (1..=array.values().len() + 1).contains(&i));
        array.is_plain() && matches!(subscripts[..], [subscript] if is_near(subscript))
    }

    /// `whole` with its part replaced.
    fn store(self, whole: Value, ty: &Type, part: Value, context: &StatementContext) -> Result<Value, Error> {
        Ok(match self {
            PathStep::Field(ordinal) => {
                let mut values = if let Value::Record(record) = &whole { record.values().to_vec() } else { Vec::new() };
                values.resize(ty.fields().unwrap_or_default().len(), Value::Null);
                values[ordinal] = part;
                Value::bounded_record(ty.clone(), values)?
            }
            PathStep::Element(subscripts) => owned_array(whole, ty)?.with_element(&subscripts, part)?.into(),
            PathStep::Slice(_) if part.is_null() => owned_array(whole, ty)?.into(),
            PathStep::Slice(bounds) => owned_array(whole, ty)?.with_slice(&bounds, part.as_array()?.values())?.into(),
            PathStep::Jsonb(path, starts_with_index) => {
                let or = |value: Value, text| match value {
                    Value::Null => decode_text(text, ty, &context.format),
                    value => Ok(value),
                };
                let document = or(whole, if starts_with_index { "[]" } else { "{}" })?;
                let arguments = [document, Array::new(Type::Text, path).into(), or(part, "null")?];
                resolve_function("jsonb_subscript_assign", &[Type::JSONB, Type::Text.array(), Type::JSONB])?
                    .call(context, &arguments)?
            }
        })
    }
}

/// The array to modify, which is copied only if it is shared. NULL counts as an empty array.
fn owned_array(value: Value, ty: &Type) -> Result<Array, Error> {
    let Value::Array(array) = value else { return Ok(Array::new(ty.element().unwrap_or(ty).base(), Vec::new())) };
    Arc::try_unwrap(array).or_else(|shared| {
        Array::admit(shared.values().len())?;
        shared.map(shared.element_type().clone(), |value| Ok(value.clone()))
    })
}

/// Whether the elements of an array of type `own` stay as they are if it is cast to `common` and back.
fn survives_cast(own: &Type, common: &Type) -> bool {
    let (Some(own), Some(common)) = (own.element(), common.element()) else { return false };
    let is_text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_));
    own.same_base(common) || (own.is_integer() && common.is_integer()) || (is_text(own) && is_text(common))
}

fn mismatch(message: impl Into<String>) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, message)
}

fn null_subscript(container: &str) -> Error {
    Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("{container} subscript in assignment must not be null"))
}

impl Interpreter<'_, '_> {
    pub(super) fn set_found(&mut self, found: bool) {
        self.state.values[self.compiled.program.found] = Value::Bool(found);
    }

    /// Assigns a whole variable.
    pub(super) async fn assign(&mut self, slot: Slot, value: Value, ty: &Type) -> Result<(), Error> {
        let compiled = self.compiled;
        let (variable, declared) = (&compiled.program.variables[slot], &compiled.declared[slot]);
        let mut value = self.convert(value, ty, declared).await?;
        if variable.not_null && value.is_null() {
            let message = format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.name);
            return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        if declared.ty == Type::RECORD {
            // If the expression's type and the record value differ in their field names, use the type's names.
            if let Value::Record(record) = &value
                && ty.fields().is_some_and(|fields| fields.len() == record.values().len() && ty != record.ty())
            {
                value = Value::record(ty.clone(), record.values().to_vec());
            }
            self.state.shapes[slot] = if let Value::Record(record) = &value { Some(record.ty().clone()) } else { None };
        }
        self.state.values[slot] = value;
        Ok(())
    }

    /// Whether an expression only appends to the long array in a variable, with the built-in operator or function.
    pub(super) fn can_append(&self, slot: Slot, id: SqlId) -> bool {
        let catalog = &self.invocation.context().catalog;
        let is_overloaded = |name: &&str| catalog.schemas().any(|it| catalog.routines_in(it.id, name).next().is_some());
        self.compiled.program.sql[id].appends_to == Some(slot)
            && self.compiled.declared[slot].domain.is_none()
            && matches!(&self.state.values[slot], Value::Array(it) if it.is_plain() && it.values().len() >= LONG_ARRAY)
            && !["||", "array_append"].iter().any(is_overloaded)
    }

    /// Assigns an expression that [`Self::can_append`] accepts, without copying the array. With an empty array in the
    /// variable, the expression gives the new elements.
    pub(super) async fn append(&mut self, slot: Slot, id: SqlId) -> Result<(), Error> {
        let compiled = self.compiled;
        let declared = &compiled.declared[slot];
        let empty = owned_array(Value::Null, &declared.ty)?.into();
        let whole = std::mem::replace(&mut self.state.values[slot], empty);
        let evaluated = self.evaluate(id).await;
        self.state.values[slot] = whole;
        let (added, ty) = evaluated?;
        let Value::Array(elements) = &added else { return self.assign(slot, added, &ty).await };
        if !(elements.is_plain() && survives_cast(&declared.ty, &ty)) {
            let whole = self.state.values[slot].clone();
            let whole = cast(self.invocation.context(), whole, &declared.ty, &ty, CastContext::Implicit)?;
            let both = whole.as_array()?.concat(elements)?.into();
            return self.assign(slot, both, &ty).await;
        }
        let added = self.convert(added, &ty, declared).await?;
        let (length, added) = (self.state.values[slot].as_array()?.values().len(), added.as_array()?.values());
        if !added.is_empty() {
            Array::admit(length + added.len())?;
            let bounds = SliceBounds { lower: Some(length as i32 + 1), upper: Some((length + added.len()) as i32) };
            let whole = std::mem::replace(&mut self.state.values[slot], Value::Null);
            self.state.values[slot] = owned_array(whole, &declared.ty)?.with_slice(&[bounds], added)?.into();
        }
        Ok(())
    }

    pub(super) async fn assign_target(&mut self, target: &Target, value: Value, ty: &Type) -> Result<(), Error> {
        match &target.field {
            None => self.assign(target.slot, value, ty).await,
            Some(field) => Box::pin(self.assign_part(target.slot, &[Accessor::Field(field.clone())], value, ty)).await,
        }
    }

    pub(super) fn target_type(&self, target: &Target) -> Type {
        let ty = self.state.ty(self.compiled, target.slot);
        target.field.as_ref().and_then(|name| self.find_field(ty, name)).map_or_else(|| ty.clone(), |(_, it)| it.ty)
    }

    /// Assigns a row of a query. Without a row, the targets become NULL.
    pub(super) async fn assign_row(
        &mut self,
        targets: &[Target],
        row: Option<Row>,
        columns: &[Column],
    ) -> Result<(), Error> {
        let compiled = self.compiled;
        let has_row = row.is_some();
        let row = row.unwrap_or_else(|| vec![Value::Null; columns.len()]);
        let types = || Vec::from_iter(columns.iter().map(|column| &column.ty));
        match targets {
            [Target { slot, field: None }] if compiled.declared[*slot].ty == Type::RECORD => {
                let is_same = |fields: &[Field]| {
                    fields.iter().map(|it| (&it.name, &it.ty)).eq(columns.iter().map(|it| (&it.name, &it.ty)))
                };
                // Reuse the record's type if its fields are the same, so that checking the cached plans that use the
                // record stays cheap.
                let ty = match &self.state.shapes[*slot] {
                    Some(ty @ Type::Record(Some(fields))) if is_same(fields) => ty.clone(),
                    _ => Type::record(columns.iter().map(|it| Field::new(&it.name, it.ty.clone())).collect()),
                };
                self.state.values[*slot] = Value::bounded_record(ty.clone(), row)?;
                self.state.shapes[*slot] = Some(ty);
                Ok(())
            }
            [Target { slot, field: None }] if compiled.declared[*slot].ty.is_record() => {
                let ty = &compiled.declared[*slot].ty;
                let record = self.convert_row(row, &types(), ty).await?;
                self.assign(*slot, record, ty).await
            }
            _ => {
                if has_row {
                    self.check_width(columns.len(), targets.len())?;
                }
                self.assign_each(targets, row, &types()).await
            }
        }
    }

    /// Assigns a value to a single target, or its fields to several targets.
    pub(super) async fn destructure(&mut self, targets: &[Target], value: Value, ty: &Type) -> Result<(), Error> {
        match (targets, &value) {
            ([target], _) => self.assign_target(target, value, ty).await,
            (_, Value::Null) => self.assign_each(targets, Vec::new(), &[]).await,
            (_, Value::Record(record)) => {
                let types = Vec::from_iter(record.fields().iter().map(|field| &field.ty));
                self.assign_each(targets, record.values().to_vec(), &types).await
            }
            _ => Err(non_composite("row")),
        }
    }

    async fn assign_each(&mut self, targets: &[Target], values: Row, types: &[&Type]) -> Result<(), Error> {
        let mut values = values.into_iter();
        for (ordinal, target) in targets.iter().enumerate() {
            let ty = types.get(ordinal).map_or(Type::Unknown, |ty| (*ty).clone());
            self.assign_target(target, values.next().unwrap_or(Value::Null), &ty).await?;
        }
        Ok(())
    }

    /// Assigns the part of a variable that `path` leads to.
    pub(super) async fn assign_part(
        &mut self,
        slot: Slot,
        path: &[Accessor],
        value: Value,
        ty: &Type,
    ) -> Result<(), Error> {
        let compiled = self.compiled;
        let mut name = compiled.program.variables[slot].name.as_str();
        let mut part =
            DeclaredType { ty: self.state.ty(compiled, slot).clone(), domain: compiled.declared[slot].domain };
        let (mut steps, mut current) = (Vec::new(), self.state.values[slot].clone());
        let is_subscript = |accessor: &Accessor| !matches!(accessor, Accessor::Field(_));
        for accessors in path.chunk_by(|a, b| is_subscript(a) && is_subscript(b)) {
            let (step, inner) = match &accessors[0] {
                Accessor::Field(field) => self.field_step(std::mem::replace(&mut name, field), &part.ty, field)?,
                _ if part.ty == Type::JSONB => Box::pin(self.jsonb_step(accessors)).await?,
                _ => Box::pin(self.array_step(&part.ty, accessors)).await?,
            };
            let inner_value = step.part_of(&current);
            steps.push((step, std::mem::replace(&mut part, inner), std::mem::replace(&mut current, inner_value)));
        }
        let mut value = self.convert(value, ty, &part).await?;
        // Clearing the variable drops its reference to the array, so that the array can be changed without a copy.
        if let [(step, DeclaredType { domain: None, .. }, whole)] = &steps[..]
            && (self.subtransactions == 0 || step.cannot_fail(whole))
        {
            self.state.values[slot] = Value::Null;
        }
        for (step, declared, whole) in steps.into_iter().rev() {
            value = step.store(whole, &declared.ty, value, self.invocation.context())?;
            if declared.domain.is_some() {
                value = self.convert(value, &declared.ty, &declared).await?;
            }
        }
        self.state.values[slot] = value;
        Ok(())
    }

    fn field_step(&self, record: &str, ty: &Type, field: &str) -> Result<(PathStep, DeclaredType), Error> {
        match self.find_field(ty, field) {
            Some((ordinal, declared)) => Ok((PathStep::Field(ordinal), declared)),
            None if ty.fields().is_some() => {
                Err(Error::new(SqlState::UNDEFINED_COLUMN, format!("record \"{record}\" has no field \"{field}\"")))
            }
            None if ty.is_record() => {
                let message = format!("record \"{record}\" is not assigned yet");
                Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("The tuple structure of a not-yet-assigned record is indeterminate."))
            }
            None => Err(mismatch(format!(
                "cannot assign to field \"{field}\" of column \"{record}\" because its type {} is not a composite type",
                ty.plain_name()
            ))),
        }
    }

    async fn array_step(&mut self, ty: &Type, accessors: &[Accessor]) -> Result<(PathStep, DeclaredType), Error> {
        let Some(element) = ty.element() else {
            let name = ty.plain_name();
            return Err(mismatch(format!("cannot subscript type {name} because it does not support subscripting")));
        };
        Array::check_dimension_count(accessors.len())?;
        let mut bounds = Vec::with_capacity(accessors.len());
        for accessor in accessors {
            bounds.push(match accessor {
                Accessor::Index(index) => SliceBounds { lower: Some(1), upper: self.subscript(Some(*index)).await? },
                Accessor::Slice(lower, upper) => {
                    SliceBounds { lower: self.subscript(*lower).await?, upper: self.subscript(*upper).await? }
                }
                Accessor::Field(_) => break,
            });
        }
        Ok(if accessors.iter().any(|accessor| matches!(accessor, Accessor::Slice(..))) {
            (PathStep::Slice(bounds), DeclaredType::plain(ty.clone()))
        } else {
            (PathStep::Element(bounds.iter().filter_map(|it| it.upper).collect()), DeclaredType::plain(element.clone()))
        })
    }

    async fn subscript(&mut self, id: Option<SqlId>) -> Result<Option<i32>, Error> {
        let Some(id) = id else { return Ok(None) };
        self.integer(id).await?.ok_or_else(|| null_subscript("array")).map(Some)
    }

    async fn jsonb_step(&mut self, accessors: &[Accessor]) -> Result<(PathStep, DeclaredType), Error> {
        let (mut path, mut starts_with_index) = (Vec::new(), false);
        for accessor in accessors {
            let Accessor::Index(index) = accessor else {
                return Err(mismatch("jsonb subscript does not support slices"));
            };
            let (key, ty) = self.evaluate(*index).await?;
            let is_index = can_cast(&ty, &Type::Int32, CastContext::Implicit);
            if !is_index && !can_cast(&ty, &Type::Text, CastContext::Implicit) {
                return Err(mismatch(format!("subscript type {} is not supported", ty.plain_name()))
                    .with_hint("jsonb subscript must be coercible to either integer or text."));
            }
            if key.is_null() {
                return Err(null_subscript("jsonb"));
            }
            starts_with_index |= is_index && path.is_empty();
            path.push(self.convert(key, &ty, &DeclaredType::plain(Type::Text)).await?);
        }
        Ok((PathStep::Jsonb(path, starts_with_index), DeclaredType::plain(Type::JSONB)))
    }
}
