//! Converts a value to the type of a variable: by an assignment cast, or else through its text.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::Interpreter;
use super::compile::DeclaredType;
use super::variables::NumberedVariables;
use crate::bind::routine_result::ResultType;
use crate::bind::variables::RoutineScope;
use crate::cast::{CastContext, can_cast, cast};
use crate::error::{Error, SqlState};
use crate::exec::context::StatementContext;
use crate::exec::routines::NestedStatement;
use crate::format::to_text;
use crate::parse::parse_in;
use crate::types::Type;
use crate::value::{Row, Value};

/// The most conversion plans that one routine caches. Dynamic SQL can produce any number of types.
const CONVERSIONS_MAX: usize = 64;

/// The text representation of a non-NULL value.
pub(super) fn text_of(value: &Value, ty: &Type, context: &StatementContext) -> Result<String, Error> {
    value.admit_text()?;
    let element = ty.element().unwrap_or(ty);
    if !matches!(element, Type::Regclass | Type::Regtype) && !element.is_named_oid() {
        return Ok(to_text(&crate::cast::with_object_names(context, value, ty), &context.format));
    }
    let names = if ty.element().is_some() { Type::Text.array() } else { Type::Text };
    Ok(to_text(&cast(context, value.clone(), ty, &names, CastContext::Explicit)?, &context.format))
}

fn convert_scalar(value: Value, from: &Type, to: &Type, context: &StatementContext) -> Result<Value, Error> {
    if can_cast(from, to, CastContext::Assignment) {
        return cast(context, value, from, to, CastContext::Assignment);
    }
    let (text, base) = (Value::text(text_of(&value, from, context)?), to.base());
    let read = cast(context, text, &Type::Text, &base, CastContext::Explicit)?;
    cast(context, read, &base, to, CastContext::Assignment)
}

pub(super) fn non_composite(target: &str) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("cannot assign non-composite value to a {target} variable"))
}

impl Interpreter<'_, '_> {
    pub(super) async fn convert(&mut self, value: Value, from: &Type, to: &DeclaredType) -> Result<Value, Error> {
        if to.domain.is_none() {
            if *from == to.ty && !to.ty.is_record() || value.is_null() {
                return Ok(value);
            }
            if !self.needs_plan(from, &to.ty) {
                return convert_scalar(value, from, &to.ty, self.invocation.context());
            }
        }
        self.convert_record_or_domain(value, from, to).await
    }

    /// Whether the conversion may call a routine: for the domain of a field, or for a user-defined cast.
    fn needs_plan(&self, from: &Type, to: &Type) -> bool {
        let catalog = &self.invocation.context().catalog;
        to.element().unwrap_or(to).is_record() || (catalog.has_casts() && catalog.cast(from.oid(), to.oid()).is_some())
    }

    fn convert_record_or_domain<'s>(
        &'s mut self,
        value: Value,
        from: &'s Type,
        to: &'s DeclaredType,
    ) -> BoxFuture<'s, Result<Value, Error>> {
        Box::pin(async move {
            let value = match &value {
                Value::Null => value,
                Value::Record(record) if *record.ty() == to.ty || to.ty == Type::RECORD => value,
                Value::Record(record) if to.ty.is_record() => {
                    let types = Vec::from_iter(record.fields().iter().map(|field| &field.ty));
                    self.convert_row(record.values().to_vec(), &types, &to.ty).await?
                }
                _ if to.ty == Type::RECORD => return Err(non_composite("record")),
                _ if self.needs_plan(from, &to.ty) => {
                    return self.convert_by_plan(value, from, to).await;
                }
                _ => convert_scalar(value, from, &to.ty, self.invocation.context())?,
            };
            if to.domain.is_some() { self.convert_by_plan(value, &to.ty, to).await } else { Ok(value) }
        })
    }

    /// Makes a record of type `to` by position. Missing values are NULL, and extra ones are ignored.
    pub(super) async fn convert_row(&mut self, values: Row, types: &[&Type], to: &Type) -> Result<Value, Error> {
        let fields = self.field_types(to);
        self.check_width(types.len(), fields.len())?;
        let (mut values, mut converted) = (values.into_iter(), Vec::with_capacity(fields.len()));
        for (ordinal, field) in fields.iter().enumerate() {
            let from = types.get(ordinal).copied().unwrap_or(&field.ty);
            converted.push(self.convert(values.next().unwrap_or(Value::Null), from, field).await?);
        }
        Ok(Value::record(to.clone(), converted))
    }

    fn field_types(&self, row: &Type) -> Vec<DeclaredType> {
        let fields = self.invocation.context().catalog.field_domains(row);
        fields.map(|(ty, domain)| DeclaredType { ty: ty.clone(), domain }).collect()
    }

    /// The ordinal and type of a field of a row type.
    pub(super) fn find_field(&self, row: &Type, name: &str) -> Option<(usize, DeclaredType)> {
        let ordinal = row.fields()?.iter().position(|field| field.name == name)?;
        let (ty, domain) = self.invocation.context().catalog.field_domains(row).nth(ordinal)?;
        Some((ordinal, DeclaredType { ty: ty.clone(), domain }))
    }

    /// Converts by a planned expression, which also checks the constraints of domains.
    async fn convert_by_plan(&mut self, value: Value, from: &Type, to: &DeclaredType) -> Result<Value, Error> {
        let statement = self.conversion(from, to)?;
        let (values, result) = ([(value, from.clone())], ResultType::assigned(to.ty.clone(), to.domain));
        let variables = NumberedVariables { values: &values, relations: &[] };
        let scope = RoutineScope { variables: &variables, result: Some(&result) };
        Ok(self.invocation.evaluate(&statement, scope).await?.0)
    }

    fn conversion(&self, from: &Type, to: &DeclaredType) -> Result<Arc<NestedStatement>, Error> {
        let mut cached = self.compiled.conversions.lock();
        if let Some((.., statement)) = cached.iter().find(|(source, target, _)| source == from && target == to) {
            return Ok(statement.clone());
        }
        let statement = Arc::new(NestedStatement::new(parse_in("SELECT $1", None)?.swap_remove(0)));
        cached.truncate(CONVERSIONS_MAX - 1);
        cached.push((from.clone(), to.clone(), statement.clone()));
        Ok(statement)
    }
}
