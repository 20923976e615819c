//! The SQL/JSON constructors of PostgreSQL 16 and 17, bound as calls of ordinary functions.

pub(crate) mod queries;

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments};

use super::domains::Declaration;
use crate::bind::binder::{Binder, TypedExpr};
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::json_array_of_rows;
use crate::logical::expression::Expr;
use crate::logical::feature_level;
use crate::parse::sql_json::{JsonClauses, JsonForm, JsonInput, has_json_clauses, json_form};
use crate::parse::syntax::DeepCopy as _;
use crate::types::Type;
use crate::value::Value;

/// Whether a call has syntax that no user-defined function can take.
pub(super) fn has_json_syntax(call: &ast::Function) -> bool {
    json_form(call).is_some() && !matches!(&call.args, FunctionArguments::List(list) if !has_json_clauses(&list.args))
}

fn utf8() -> TypedExpr {
    TypedExpr::new(Expr::Constant(Value::text("UTF8")), Type::Unknown)
}

/// An argument of a constructor.
fn argument(input: &JsonInput<'_>) -> ast::Expr {
    let value = input.value.deep_copy();
    match input.is_formatted {
        true => ast::Expr::Cast {
            kind: ast::CastKind::Cast,
            expr: Box::new(value),
            data_type: ast::DataType::JSON,
            format: None,
        },
        false => value,
    }
}

impl Binder<'_> {
    /// Binds an SQL/JSON function; `None` for any other call.
    pub(super) fn sql_json(&mut self, call: &ast::Function) -> Result<Option<TypedExpr>, Error> {
        let Some(form) = json_form(call) else { return Ok(None) };
        self.require_level_to_store(feature_level::SQL_JSON, form.name())?;
        let is_aggregate = matches!(form, JsonForm::ObjectAggregate | JsonForm::ArrayAggregate);
        if !is_aggregate && (call.filter.is_some() || call.over.is_some()) {
            return Err(Error::syntax(format!("{} is not an aggregate function", form.name())));
        }
        let list = match &call.args {
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(query) => {
                let (rows, element) = self.list_subquery(query)?;
                let function = json_array_of_rows(element);
                let ty = function.result.clone();
                return Ok(Some(TypedExpr::new(Expr::Function(Box::new(function), vec![rows]), ty)));
            }
            FunctionArguments::None => return Ok(None),
        };
        let clauses = JsonClauses::of_call(form, list)?;
        let built = match form {
            JsonForm::Exists | JsonForm::Query | JsonForm::Value => return self.json_query(form, &clauses).map(Some),
            JsonForm::Scalar => {
                let value = self.expression(clauses.values[0].value)?;
                let value = self.resolve_unknown(value)?;
                self.call("to_json", vec![value])?
            }
            JsonForm::Serialize => {
                let json = self.json_input(clauses.values[0], &Type::JSON)?;
                let text = self.coerce(TypedExpr::new(json, Type::JSON), &Type::Text, CastContext::Explicit)?;
                TypedExpr::new(text, Type::Text)
            }
            _ => self.json_constructor(form, call, list, &clauses)?,
        };
        let Some(written) = clauses.ty else { return Ok(Some(built)) };
        self.json_result(form, built, written).map(Some)
    }

    /// A document as `json` or `jsonb`.
    pub(crate) fn json_input(&mut self, input: JsonInput<'_>, ty: &Type) -> Result<Expr, Error> {
        let mut value = self.expression(input.value)?;
        if value.ty == Type::Bytea {
            value = self.call("convert_from", vec![value, utf8()])?;
        }
        if input.is_formatted && !value.ty.is_string() && !matches!(value.ty, Type::Unknown | Type::JSON | Type::JSONB)
        {
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, "cannot use non-string types with FORMAT JSON"));
        }
        self.coerce(value, ty, CastContext::Explicit)
    }

    fn json_constructor(
        &mut self,
        form: JsonForm,
        call: &ast::Function,
        list: &ast::FunctionArgumentList,
        clauses: &JsonClauses<'_>,
    ) -> Result<TypedExpr, Error> {
        let keeps_nulls = clauses.keeps_nulls.unwrap_or(matches!(form, JsonForm::Object | JsonForm::ObjectAggregate));
        let mut arguments = Vec::from_iter(clauses.values.iter().map(argument));
        let builder = match (form, keeps_nulls, clauses.has_unique_keys) {
            (JsonForm::Object, ..) => {
                let options = [!keeps_nulls, clauses.has_unique_keys];
                arguments.splice(0..0, options.map(|option| ast::Expr::value(ast::Value::Boolean(option))));
                "quorate_json_object"
            }
            (JsonForm::ObjectAggregate, true, false) => "json_object_agg",
            (JsonForm::ObjectAggregate, false, false) => "json_object_agg_strict",
            (JsonForm::ObjectAggregate, true, true) => "json_object_agg_unique",
            (JsonForm::ObjectAggregate, false, true) => "json_object_agg_unique_strict",
            (JsonForm::ArrayAggregate, true, _) => "json_agg",
            (JsonForm::ArrayAggregate, false, _) => "json_agg_strict",
            (_, false, _) if !arguments.is_empty() => "quorate_json_array",
            _ => "json_build_array",
        };
        let order = list.clauses.iter().filter(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_)));
        let args = FunctionArguments::List(ast::FunctionArgumentList {
            args: arguments.into_iter().map(|value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value))).collect(),
            clauses: order.cloned().collect(),
            duplicate_treatment: None,
        });
        let name = vec![ast::Ident::new("pg_catalog"), ast::Ident::new(builder)].into();
        let built = self.function(&ast::Function { name, args, ..call.clone() })?;
        // Without RETURNING, a `jsonb` argument makes the result `jsonb`.
        let Expr::Function(function, _) = &built.expr else { return Ok(built) };
        let has_jsonb = |ty: &Type| *ty == Type::JSONB;
        let is_binary = match (form, function.arguments.last().and_then(Type::element)) {
            (JsonForm::ArrayAggregate, Some(element)) => has_jsonb(element),
            (JsonForm::ObjectAggregate, Some(row)) => {
                row.fields().unwrap_or_default().iter().any(|it| has_jsonb(&it.ty))
            }
            _ => function.arguments.iter().any(has_jsonb),
        };
        if !is_binary || clauses.ty.is_some() {
            return Ok(built);
        }
        Ok(TypedExpr::new(self.coerce(built, &Type::JSONB, CastContext::Explicit)?, Type::JSONB))
    }

    /// Applies the RETURNING clause of a constructor. A string that is too long is an error, and is not truncated.
    fn json_result(&mut self, form: JsonForm, built: TypedExpr, written: &ast::DataType) -> Result<TypedExpr, Error> {
        let (ty, domain) = self.type_and_domain(written)?;
        let value = match ty {
            Type::Bytea => {
                let text = TypedExpr::new(self.coerce(built, &Type::Text, CastContext::Explicit)?, Type::Text);
                self.call("convert_to", vec![text, utf8()])?.expr
            }
            _ if form == JsonForm::Serialize && !ty.is_string() => {
                let message = format!("cannot use type {} in RETURNING clause of JSON_SERIALIZE()", ty.plain_name());
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            _ => self.coerce(built, &ty, CastContext::Assignment)?,
        };
        let value = match domain {
            Some(id) => self.checked_by_domain(value, &ty, id)?,
            None => value,
        };
        Ok(TypedExpr { declaration: Declaration::of(domain), ..TypedExpr::new(value, ty) })
    }
}
