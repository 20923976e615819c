//! Turns the protocol's call of a function by its OID into a query.

use std::sync::Arc;

use super::{Prepared, Session};
use crate::catalog::definition::qualified_name;
use crate::catalog::{RoutineParameter, SignatureType};
use crate::error::{Error, SqlState};
use crate::functions::{Declared, procedure_by_oid};
use crate::parse::ddl::{ParameterMode, RoutineKind};
use crate::types::Type;

impl Session {
    /// Prepares a query that returns the result of the function with this OID, and has the function's parameters.
    ///
    /// # Errors
    /// 42883 if there is no such function, 0A000 if it returns a set or its parameters have no fixed types.
    pub async fn prepare_function_call(&mut self, oid: u32) -> Result<Arc<Prepared>, Error> {
        let (name, is_scalar, types): (String, bool, Vec<Option<Type>>) = match procedure_by_oid(oid) {
            Some(found) => {
                let types = found.parameters.iter().map(|parameter| match &parameter.ty {
                    Declared::Exact(ty) => Some(ty.clone()),
                    Declared::Pseudo(_) => None,
                });
                let is_scalar = found.is_function() && !found.returns_set && !found.is_variadic;
                let schema = if found.extension().is_some() { None } else { Some("pg_catalog") };
                let name = schema.map_or(found.name.to_owned(), |schema| qualified_name(schema, found.name));
                (name, is_scalar, types.collect())
            }
            None => {
                let catalog = self.current_catalog().await?;
                let found = catalog.routine(oid).ok_or_else(|| {
                    Error::new(SqlState::UNDEFINED_FUNCTION, format!("function with OID {oid} does not exist"))
                })?;
                let type_of = |parameter: &RoutineParameter| match &parameter.ty {
                    SignatureType::BuiltIn(ty) if parameter.mode != ParameterMode::Variadic => Some(ty.clone()),
                    _ => None,
                };
                let is_scalar = found.kind == RoutineKind::Function && !found.returns_set;
                (qualified_name(&found.schema.name, &found.name), is_scalar, found.inputs().map(type_of).collect())
            }
        };
        if !is_scalar || types.contains(&None) {
            return Err(Error::unsupported(format_args!("calling {name} by its OID"), "Call it with SELECT."));
        }
        let parameters = Vec::from_iter((1..=types.len()).map(|number| format!("${number}"))).join(", ");
        self.prepare(&format!("SELECT {name}({parameters})"), &types).await
    }
}
