//! Resolution of the names of types and functions, which may depend on the catalog.

use std::sync::Arc;

use sqlparser::ast;

use super::binder::{Binder, Typed};
use crate::cast::CastContext;
use crate::catalog::{Table, oids};
use crate::error::{Error, SqlState};
use crate::functions::Procedure;
use crate::parse::qualified::check_parts;
use crate::parse::{data_type, fold};
use crate::types::{Field, Type, UserKind, UserType};

/// The composite type of a table's rows.
pub(super) fn row_type(table: &Table) -> Type {
    let fields = table.columns.iter().map(|column| Field::new(&column.name, column.ty.clone())).collect();
    Type::User(Arc::new(UserType {
        oid: oids::row_type(table.id),
        array_oid: oids::row_array_type(table.id),
        schema: table.schema.name.to_string(),
        name: table.name.clone(),
        kind: UserKind::Composite(fields),
    }))
}

impl Binder<'_> {
    /// The type that a statement names.
    pub(super) fn type_named(&mut self, written: &ast::DataType) -> Result<Type, Error> {
        data_type(written)
    }

    /// `operand::written`
    pub(super) fn cast_to(&mut self, operand: Typed, written: &ast::DataType) -> Result<Typed, Error> {
        let target = self.type_named(written)?;
        Ok(Typed::new(self.coerce(operand, &target, CastContext::Explicit)?, target))
    }

    /// The registry's name for a function that a statement names, perhaps with its schema.
    pub(super) fn function_name(&mut self, written: &ast::ObjectName) -> Result<String, Error> {
        let parts: Option<Vec<String>> = written.0.iter().map(|part| part.as_ident().map(fold)).collect();
        check_parts(parts.as_deref().unwrap_or_default(), 2)?;
        match parts.as_deref() {
            Some([name]) => Ok(name.clone()),
            Some([schema, name]) if schema == "pg_catalog" => Ok(name.clone()),
            Some([schema, name]) if schema == "information_schema" && name.starts_with("_pg_") => Ok(name.clone()),
            _ => Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {written} does not exist"))),
        }
    }

    /// Whether a built-in exists in this database.
    pub(super) fn is_installed(&self, procedure: &Procedure) -> bool {
        procedure.extension().is_none()
    }
}
