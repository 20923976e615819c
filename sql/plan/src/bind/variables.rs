//! The variables and named relations of a routine, as the statements inside it see them.
//!
//! Each variable, or field of a record variable, that a statement names becomes a parameter of its plan. The plan
//! records their types, and is valid only as long as those stay the same.

use std::sync::Arc;

use sqlparser::ast;

use super::binder::{Binder, TypedExpr};
use super::expressions::collation::Collation;
use super::expressions::domains::Declaration;
use super::level::Relation;
pub use super::mode::{NamedRelation, Variables};
use super::outputs::{UsedRelation, UsedVariable};
use super::routine_result::ResultType;
use super::typed_expr::{DEFAULT, is_collatable};
use crate::catalog::Address;
use crate::error::{Error, SqlState};
use crate::logical::expression::{Expr, RelationRows};
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::query::{BoundQuery, BoundSource};
use crate::logical::statement::BoundStatement;
use crate::parse::plpgsql::VariableConflict;
use crate::parse::syntax::DeepCopy;
use crate::parse::{Insert, TableName, fold};
use crate::types::Type;
use crate::value::Row;

/// The routine's side of planning one of its statements.
#[derive(Clone, Copy)]
pub struct RoutineScope<'a> {
    pub variables: &'a dyn Variables,
    /// The type to which each row is converted.
    pub result: Option<&'a ResultType>,
}

/// The additional parts of the plan of a statement inside a routine.
#[derive(Debug)]
pub struct NestedPlan {
    variables: Vec<UsedVariable>,
    relations: Vec<UsedRelation>,
    /// Converts a row to [`RoutineScope::result`].
    pub result: Option<Expr>,
    /// The objects that the statement uses.
    pub uses: Vec<Address>,
    /// Whether the statement is only a select list, which needs neither a transaction nor an executor.
    pub is_simple: bool,
}

impl NestedPlan {
    /// Whether the variables and relations still have the types that it was bound with.
    pub fn is_valid_for(&self, variables: &dyn Variables) -> bool {
        self.variables.iter().all(|used| variables.ty(used.slot) == used.ty)
            && self
                .relations
                .iter()
                .all(|used| variables.relation(&used.name).is_some_and(|it| it.columns == used.columns))
    }

    /// The values of the plan's parameters.
    pub fn parameters(&self, variables: &dyn Variables) -> Row {
        let value = |used: &UsedVariable| match used.field {
            Some(ordinal) => variables.field(used.slot, ordinal),
            None => variables.value(used.slot),
        };
        self.variables.iter().map(value).collect()
    }

    /// The rows of its named relations, each with the InitPlan whose result they are.
    pub fn relations(&self, variables: &dyn Variables) -> Vec<(usize, Arc<dyn RelationRows>)> {
        self.relations.iter().filter_map(|used| Some((used.init_plan, variables.relation(&used.name)?.rows))).collect()
    }
}

fn unassigned(record: &str) -> Error {
    Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("record \"{record}\" is not assigned yet"))
        .with_detail("The tuple structure of a not-yet-assigned record is indeterminate.")
}

fn identifiers(name: &ast::ObjectName) -> Vec<ast::Ident> {
    name.0.iter().filter_map(|part| part.as_ident().cloned()).collect()
}

fn is_select_list(plan: &BoundQuery) -> bool {
    matches!(plan.source, BoundSource::OneRow)
        && plan.is_streaming()
        && plan.hidden.is_empty()
        && [&plan.filter, &plan.limit, &plan.offset].iter().all(|clause| clause.is_none())
        && !plan.output.iter().any(Expr::must_await)
}

impl<'a> Binder<'a> {
    pub(crate) fn visible_variables(&self) -> Option<&'a dyn Variables> {
        self.mode.variables.filter(|_| !self.mode.binds_stored_text)
    }

    /// Whether the search path must not affect the names of types and functions.
    pub(crate) fn has_qualified_names(&self) -> bool {
        self.mode.binds_stored_text || self.visible_variables().is_some_and(Variables::has_qualified_names)
    }

    /// Reports to the enclosing routine the schema in which an unqualified name was found.
    pub(crate) fn found_on_path(&self, position: Option<u32>, schema: &str) {
        if let Some(variables) = self.visible_variables() {
            variables.found_on_path(position, schema);
        }
    }

    pub(crate) fn nested_plan(&mut self, body: &BoundStatement, scope: RoutineScope<'_>) -> Result<NestedPlan, Error> {
        let columns = body.columns();
        let result = scope.result.map(|result| self.routine_result(result, columns.as_deref())).transpose()?;
        let is_simple = matches!(body, BoundStatement::Select(plan) if is_select_list(plan))
            && self.init_plans.is_empty()
            && self.dependencies.tables.is_empty()
            && self.sequences.is_empty()
            && self.dependencies.routines.is_empty()
            && !self.dependencies.shows_catalog
            && !result.as_ref().is_some_and(Expr::must_await);
        let (variables, relations) = (
            std::mem::take(&mut self.dependencies.used_variables),
            std::mem::take(&mut self.dependencies.used_relations),
        );
        Ok(NestedPlan { variables, relations, result, uses: self.uses(), is_simple })
    }

    pub(crate) fn column_or_variable(
        &mut self,
        variables: &dyn Variables,
        parts: &[ast::Ident],
    ) -> Result<TypedExpr, Error> {
        let names: Vec<String> = parts.iter().map(fold).collect();
        let Some((slot, length)) = variables.resolve(&names) else { return self.relation_column(parts) };
        let (ty, conflict, position) = (variables.ty(slot), variables.conflict(), self.position_of(&parts[0]));
        let field = match &names[length..] {
            [] => Ok(None),
            [field] if ty.is_record() => self.field_ordinal(&names[length - 1], &ty, field).map(Some),
            _ => return self.relation_column(parts),
        };
        if conflict != VariableConflict::UseVariable || field.is_err() {
            match self.relation_column(parts) {
                Ok(_) if conflict == VariableConflict::Error && field.is_ok() => {
                    let message = format!("column reference \"{}\" is ambiguous", names.join("."));
                    return Err(Error::new(SqlState::AMBIGUOUS_COLUMN, message)
                        .with_detail("It could refer to either a PL/pgSQL variable or a table column.")
                        .located(position));
                }
                Err(error) if [SqlState::UNDEFINED_COLUMN, SqlState::UNDEFINED_TABLE].contains(&error.code) => {}
                column => return column,
            }
        }
        Ok(self.variable(UsedVariable { slot, ty, field: field? }))
    }

    fn field_ordinal(&mut self, record: &str, ty: &Type, name: &str) -> Result<usize, Error> {
        ty.fields().ok_or_else(|| unassigned(record))?;
        self.record_fields_of(ty)?;
        let found = self.nameable_fields(ty).into_iter().find(|(field, _)| field == name);
        found.map(|(_, ordinal)| ordinal).ok_or_else(|| {
            Error::new(SqlState::UNDEFINED_COLUMN, format!("record \"{record}\" has no field \"{name}\""))
        })
    }

    /// `$number`.
    pub(crate) fn numbered_variable(&mut self, variables: &dyn Variables, number: usize) -> Result<TypedExpr, Error> {
        let Some((slot, _)) = variables.resolve(&[format!("${number}")]) else {
            return Err(Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${number}")));
        };
        Ok(self.variable(UsedVariable { slot, ty: variables.ty(slot), field: None }))
    }

    fn variable(&mut self, used: UsedVariable) -> TypedExpr {
        let ty = used.field.zip(used.ty.fields()).map_or(&used.ty, |(ordinal, fields)| &fields[ordinal].ty).clone();
        let domain =
            self.mode.variables.filter(|_| used.field.is_none()).and_then(|variables| variables.domain(used.slot));
        let collation = match (used.field, self.mode.variables.filter(|_| is_collatable(&ty))) {
            (Some(ordinal), _) => self.attribute_collation(&used.ty, ordinal),
            (None, Some(variables)) => match variables.declared_collation(used.slot) {
                Some(name) => Some(self.written_collation(name)).filter(|name| &**name != DEFAULT),
                None => variables.call_collation().cloned(),
            },
            (None, None) => None,
        };
        let known = self.dependencies.used_variables.iter().position(|known| *known == used);
        let number = known.unwrap_or(self.dependencies.used_variables.len());
        if known.is_none() {
            self.dependencies.used_variables.push(used);
            self.parameters.push(Some(ty.clone()));
        }
        let declaration = domain.map_or(Declaration::Unknown, Declaration::Domain);
        TypedExpr {
            declaration,
            collation: Collation::of_column(collation.as_ref()),
            ..TypedExpr::new(Expr::Parameter(number), ty)
        }
    }

    fn find_record(&self, name: &ast::ObjectName) -> Option<UsedVariable> {
        let variables = self.visible_variables()?;
        let names: Vec<String> = identifiers(name).iter().map(fold).collect();
        let (slot, _) = variables.resolve(&names).filter(|(_, length)| *length == names.len())?;
        Some(UsedVariable { slot, ty: variables.ty(slot), field: None }).filter(|used| used.ty.is_record())
    }

    /// `name.*` as one value, if the name is that of a record variable.
    pub(crate) fn record_variable(&mut self, name: &ast::ObjectName) -> Option<TypedExpr> {
        self.find_record(name).map(|used| self.variable(used))
    }

    /// The expressions that `name.*` expands to, if the name is that of a record variable and not of a relation.
    pub(crate) fn variable_fields(&self, name: &ast::ObjectName) -> Result<Option<Vec<ast::Expr>>, Error> {
        let Some(record) = self.find_record(name).filter(|_| self.relation_of_wildcard(name).is_err()) else {
            return Ok(None);
        };
        record.ty.fields().ok_or_else(|| unassigned(&name.to_string()))?;
        let fields = self.nameable_fields(&record.ty);
        let mut expanded = Vec::with_capacity(fields.len());
        for (ordinal, (field, _)) in fields.iter().enumerate() {
            if fields[..ordinal].iter().any(|(earlier, _)| earlier == field) {
                let feature = format!("{name}.* for a record with two fields named \"{field}\"");
                return Err(Error::unsupported(feature, "Give the fields different names."));
            }
            let mut parts = identifiers(name);
            parts.push(ast::Ident::with_quote('"', field));
            expanded.push(ast::Expr::CompoundIdentifier(parts));
        }
        Ok(Some(expanded))
    }

    /// The INSERT with each `record.*` in its VALUES replaced by the fields; `None` if it has none.
    pub(crate) fn with_expanded_records(&self, insert: &Insert) -> Result<Option<Insert>, Error> {
        let is_wildcard = |item: &ast::Expr| matches!(item, ast::Expr::QualifiedWildcard(..));
        let source = insert.syntax.source.as_ref().filter(|_| self.mode.variables.is_some());
        let Some(ast::SetExpr::Values(values)) = source.map(|query| &*query.body) else { return Ok(None) };
        if !values.rows.iter().any(|row| row.content.iter().any(is_wildcard)) {
            return Ok(None);
        }
        let (mut insert, mut values) = (insert.deep_copy(), values.deep_copy());
        for row in &mut values.rows {
            for item in std::mem::take(&mut row.content) {
                let fields =
                    if let ast::Expr::QualifiedWildcard(name, _) = &item { self.variable_fields(name)? } else { None };
                row.content.extend(fields.unwrap_or_else(|| vec![item]));
            }
        }
        if let Some(query) = &mut insert.syntax.source {
            *query.body = ast::SetExpr::Values(values);
        }
        Ok(Some(insert))
    }

    /// The source and the columns of the routine's in-memory relation with this name.
    pub(crate) fn named_relation(
        &mut self,
        name: &TableName,
        alias: Option<String>,
    ) -> Option<(BoundSource, Relation)> {
        let columns = self.visible_variables().filter(|_| name.schema.is_none())?.relation(&name.name)?.columns;
        let slot = self.init_plans.len();
        self.init_plans.push(BoundInitPlan::Unused);
        self.dependencies.used_relations.push(UsedRelation {
            name: name.name.clone(),
            columns: columns.clone(),
            init_plan: slot,
        });
        let relation = Relation::of_columns(alias.unwrap_or_else(|| name.name.clone()), columns.iter());
        Some((BoundQuery::of_init_plan(slot, columns).into_source(), relation))
    }
}
