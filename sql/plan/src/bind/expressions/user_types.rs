//! Resolution of the names of types and functions, which may depend on the catalog.

use sqlparser::ast;

use super::domains::Declaration;
use super::parent_rows::is_row_of_descendant;
use crate::bind::binder::{Binder, TypedExpr};
use crate::cast::CastContext;
use crate::catalog::{Catalog, CatalogType, Object, Table, undefined_schema};
use crate::error::{Error, SqlState};
use crate::functions::{BinaryFn, BinaryOp, Procedure, overloads, resolve_binary, trigram};
use crate::parse::fold;
use crate::parse::qualified::check_parts;
use crate::parse::type_references::{Name, name_of, type_or_reference, type_start, with_names};
use crate::types::{Extended, Type};

/// The composite type of a table's rows.
pub(crate) fn row_type(table: &Table) -> Type {
    table.row_type()
}

impl<'a> Binder<'a> {
    /// The type that a statement names. For a domain this is its base type.
    pub(crate) fn type_named(&mut self, written: &ast::DataType) -> Result<Type, Error> {
        self.type_and_domain(written).map(|(ty, _)| ty)
    }

    /// As [`Binder::type_named`], with the id of the domain if it names one.
    pub fn type_and_domain(&mut self, written: &ast::DataType) -> Result<(Type, Option<u32>), Error> {
        let named = self.or_built_in_cstring(type_or_reference(written)?);
        self.require_open_level_to_store(named.feature_level(), format_args!("the type {named}"))?;
        let found = self.catalog_type(&named)?;
        if let (Some(found), Some((None, _))) = (found, name_of(&named))
            && !matches!(found.object, Object::Extension(_))
            && let Some(schema) = found.object.schema()
        {
            self.found_on_path(type_start(written).and_then(|start| self.mode.positions.at(start)), &schema.name);
        }
        let domain = found.and_then(CatalogType::domain).map(|domain| domain.shape.id);
        Ok((found.map_or(named, CatalogType::value_type), domain))
    }

    /// Replaces a reference to `cstring` by the built-in type, unless it means a user's type.
    pub fn or_built_in_cstring(&mut self, ty: Type) -> Type {
        let is_built_in = matches!(name_of(&ty), Some((None | Some("pg_catalog"), "cstring")))
            && self.catalog_type(&ty).is_err_and(|error| error.code == SqlState::UNDEFINED_OBJECT);
        if !is_built_in {
            return ty;
        }
        if ty.element().is_some() { Extended::Cstring.ty().array() } else { Extended::Cstring.ty() }
    }

    /// The type that a reference means, or the current version of a user-defined type.
    ///
    /// # Errors
    /// 42704; 3F000 and 42501 for the schema.
    pub fn current_type(&mut self, ty: &Type) -> Result<Type, Error> {
        Ok(self.catalog_type(ty)?.map_or_else(|| ty.clone(), CatalogType::value_type))
    }

    /// Finds a type that is not built in; the plan relies on the result.
    ///
    /// # Errors
    /// As [`Binder::current_type`]; 0A000 for an array of a domain.
    pub fn catalog_type(&mut self, ty: &Type) -> Result<Option<CatalogType<'a>>, Error> {
        let (catalog, mut rows): (&'a Catalog, _) = (self.catalog, Vec::new());
        let found = catalog.resolve_type(ty, |schema, name| self.find_type(schema, name, &mut rows))?;
        let Some(found) = found else { return Ok(None) };
        if found.is_array && found.domain().is_some() {
            return Err(Error::unsupported("an array of a domain", "Use a domain over an array type."));
        }
        if self.binds_new_expression() && matches!(found.object, Object::Table(_)) {
            return Err(Error::unsupported("a table's row type in a stored expression", "Use a composite type."));
        }
        rows.extend(catalog.domain_chain(found.object.id()).skip(1).map(|base| base.shape.id));
        self.depend_on_rows(rows.into_iter().chain([found.object.id()]));
        Ok(Some(found))
    }

    /// Resolves the types that the client gave for the parameters.
    ///
    /// # Errors
    /// As [`Binder::catalog_type`].
    pub fn resolve_parameter_types(&mut self) -> Result<(), Error> {
        for at in 0..self.parameters.len() {
            let Some(declared) = self.parameters[at].take() else { continue };
            let declared = self.or_built_in_cstring(declared);
            let found = self.catalog_type(&declared)?;
            let ty = found.map_or(declared, CatalogType::value_type);
            if let Some(domain) = found.and_then(CatalogType::domain) {
                self.check_parameter(at, &ty, domain.shape.id)?;
            }
            self.parameters[at] = Some(ty);
        }
        Ok(())
    }

    /// `operand::updatable`
    pub(crate) fn cast_to(&mut self, operand: TypedExpr, written: &ast::DataType) -> Result<TypedExpr, Error> {
        let (target, domain) = self.type_and_domain(written)?;
        // A cast of a constant leaves no trace in the bound expression, but an older binary could not read its text.
        self.require_level_to_store(target.feature_level(), format_args!("the type {target}"))?;
        let value = match is_row_of_descendant(self.catalog, &operand.ty, &target) {
            true => self.as_row_of_ancestor(&operand, &target)?.expr,
            false => self.coerce(operand, &target, CastContext::Explicit)?,
        };
        let value = match domain {
            Some(id) => self.checked_by_domain(value, &target, id)?,
            None => value,
        };
        Ok(TypedExpr { declaration: Declaration::of(domain), ..TypedExpr::new(value, target) })
    }

    /// The name of a type as the session would write it, with its modifier.
    pub(crate) fn visible_type_name(&self, ty: &Type) -> String {
        match (self.catalog.type_by_oid(ty.oid()), self.context.search_path()) {
            (Some(found), Ok(path)) => self.catalog.visible_type_name(&path, found.with_modifier(ty.modifier())),
            _ => ty.to_string(),
        }
    }

    /// The session's name for the domain that `written` names, if it names one.
    pub(crate) fn visible_domain_name(&mut self, written: &ast::DataType) -> Option<String> {
        let found = self.catalog_type(&type_or_reference(written).ok()?).ok()??;
        found.domain().and(Some(self.catalog.visible_type_name(&self.context.search_path().ok()?, found)))
    }

    /// The registry's name for a function that a statement names, perhaps with its schema.
    pub(crate) fn function_name(&mut self, written: &ast::ObjectName) -> Result<String, Error> {
        let parts: Option<Vec<String>> = written.0.iter().map(|part| part.as_ident().map(fold)).collect();
        check_parts(parts.as_deref().unwrap_or_default(), 2)?;
        let name = match parts.as_deref() {
            Some([name]) => name,
            Some([schema, name]) if schema == "pg_catalog" => name,
            Some([schema, name]) if schema == "information_schema" && name.starts_with("_pg_") => name,
            Some([schema, name]) if self.is_in_extension_schema(schema, name) => {
                self.tracked_search_path()?.require_usage(self.catalog, Some(schema))?;
                name
            }
            Some([schema, _]) if self.catalog.schema_oid(schema).is_none() => return Err(undefined_schema(schema)),
            _ => return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {written} does not exist"))),
        };
        self.depend_on_rows(self.catalog.extension_of_function(name).map(|extension| extension.id));
        Ok(name.clone())
    }

    /// Whether an extension that is installed in this schema has a function of this name.
    fn is_in_extension_schema(&self, schema: &str, name: &str) -> bool {
        // pgcrypto has its own copy of this built-in function.
        let copy = (name == "gen_random_uuid").then_some("pgcrypto");
        let providers = overloads(name).iter().filter_map(Procedure::extension).chain(copy);
        providers.filter_map(|name| self.catalog.extension(name)).any(|found| found.schema_name() == schema)
    }

    /// Whether a built-in exists in this database.
    pub(crate) fn is_installed(&self, procedure: &Procedure) -> bool {
        procedure.extension().is_none_or(|name| self.catalog.extension(name).is_some())
    }

    /// Resolves an operator, unless it belongs to `pg_trgm` and that is not installed.
    pub(crate) fn installed_operator(&mut self, op: BinaryOp, left: &Type, right: &Type) -> Result<BinaryFn, Error> {
        let function = resolve_binary(op, left, right)?;
        self.require_open_level_to_store(function.feature_level, format_args!("the operator {}", op.symbol()))?;
        // Other extensions' operators need one of their types, which cannot be named without them.
        let provider = match function.feature_level {
            ..5 => trigram::provides(&function).then_some(trigram::PG_TRGM),
            _ => crate::functions::operator_extension(op, left, right),
        };
        if let Some(provider) = provider.filter(|_| !self.mode.binds_stored_text) {
            let extension = self.catalog.extension(provider).ok_or_else(|| {
                let call = format!("{} {} {}", left.plain_name(), op.symbol(), right.plain_name());
                Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {call}"))
                    .with_hint(format!("Run CREATE EXTENSION {provider} to use this operator."))
            })?;
            self.depend_on_rows(Some(extension.id));
        }
        Ok(function)
    }

    /// An expression as the session wrote it, with its types and functions named as stored text names them.
    pub(crate) fn with_stored_type_names(&self, text: &str) -> String {
        with_names(text, |Name { is_function, schema, name }| {
            if is_function {
                return self.is_in_extension_schema(schema?, name).then(|| crate::keywords::quote_ident(name));
            }
            let found =
                self.catalog.find_type(&self.context.search_path().ok()?, schema, name, &mut Vec::new()).ok()?;
            Some(if found.is_array { found.stored_name() + "[]" } else { found.stored_name() })
        })
    }
}
