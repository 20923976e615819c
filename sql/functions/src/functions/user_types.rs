//! The names of types that a database defines, and the check of a domain's constraints.

use std::sync::Arc;

use super::catalog::oid;
use super::{Body, FunctionSig, Validator, Volatility};
use crate::catalog::{CatalogType, Extension, undefined_type};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::parse_type_name;
use crate::parse::qualified::without_database;
use crate::parse::type_references;
use crate::types::Type;
use crate::value::Value;

/// The OID of the type that a string names, as `regtype` reads it.
pub(super) fn type_oid(context: &dyn EvalContext, written: &str) -> Result<u32, Error> {
    let written = without_database(written, context.database())?;
    if let Some(pseudo) = crate::parse::ddl::PseudoType::named(written.strip_prefix("pg_catalog.").unwrap_or(written)) {
        return Ok(pseudo.oid());
    }
    let error = match parse_type_name(written) {
        Ok(ty) if Extension::of_type(&ty).is_none() => return Ok(ty.oid()),
        Ok(_) => undefined_type(None, written),
        Err(error) if is_undefined(&error) => error,
        Err(error) => return Err(error),
    };
    // The text has the syntax of a type name, or `parse_type_name` has stopped at its schema.
    let reference = type_references::of_text(written);
    let (Some(catalog), Some(reference)) = (context.catalog(), reference) else { return Err(error) };
    let path = context.search_path()?;
    match catalog.resolve_type(&reference, |schema, name| catalog.find_type(&path, schema, name, &mut Vec::new())) {
        Ok(Some(found)) => Ok(found.oid()),
        Err(other) if other.code != error.code => Err(other),
        _ => Err(error),
    }
}

/// Whether an error says that a type or its schema does not exist.
pub(super) fn is_undefined(error: &Error) -> bool {
    [SqlState::UNDEFINED_OBJECT, SqlState::INVALID_SCHEMA_NAME].contains(&error.code)
}

fn catalog_type(context: &dyn EvalContext, oid: u32) -> Option<CatalogType<'_>> {
    context.catalog()?.type_by_oid(oid)
}

/// The name of a type that is not built in, as the session would write it.
pub fn user_type_name(context: &dyn EvalContext, oid: u32) -> Option<String> {
    if let Some(pseudo) = crate::parse::ddl::PseudoType::from_oid(oid) {
        return Some(pseudo.name().to_owned());
    }
    let found = catalog_type(context, oid)?;
    Some(context.catalog()?.visible_type_name(&context.search_path().ok()?, found))
}

/// `pg_type_is_visible(oid)`: NULL if there is no such type.
pub(super) fn is_visible(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let oid = oid(&arguments[0]);
    Ok(match context.catalog().zip(catalog_type(context, oid)) {
        Some((catalog, found)) => catalog.type_is_visible(&context.search_path()?, found).into(),
        None => Type::from_oid(oid).map(|_| true).into(),
    })
}

/// Returns its argument, or fails if that violates a constraint. It is never pushed down.
pub fn domain_check(ty: Type, volatility: Volatility, constraints: Arc<dyn Validator>) -> FunctionSig {
    let function = FunctionSig::new("domain_check", vec![ty.clone()], ty, Body::Check(constraints));
    FunctionSig { strict: false, volatility, ..function }
}

/// `pg_typeof` for a value of a domain. Takes the value and the domain's OID, and returns the OID.
pub fn domain_type_of(base: Type) -> FunctionSig {
    let body = Body::Code(|_, arguments| Ok(arguments[1].clone()));
    let function = FunctionSig::new("domain_type_of", vec![base, Type::Oid], Type::Regtype, body);
    FunctionSig { strict: false, volatility: Volatility::Stable, ..function }
}

/// The error for a value that violates the named check of a domain, or else its NOT NULL.
pub fn domain_violation(context: &dyn EvalContext, oid: u32, check: Option<&str>) -> Error {
    let name = user_type_name(context, oid).unwrap_or_else(|| oid.to_string());
    let mut error = match check {
        Some(check) => {
            let message = format!("value for domain {name} violates check constraint \"{check}\"");
            Error::new(SqlState::CHECK_VIOLATION, message).with_constraint(check)
        }
        None => Error::new(SqlState::NOT_NULL_VIOLATION, format!("domain {name} does not allow null values")),
    };
    if let Some(domain) = catalog_type(context, oid) {
        (error.schema, error.data_type) = (Some(domain.schema_name().to_owned()), Some(domain.internal_name()));
    }
    error
}
