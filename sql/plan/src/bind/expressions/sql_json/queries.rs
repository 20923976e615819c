//! Binds `JSON_EXISTS`, `JSON_QUERY` and `JSON_VALUE`, which also compute the columns of `JSON_TABLE`.

use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::expressions::domains::Declaration;
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::{JsonQueryOption, Volatility, json_query_function};
use crate::logical::conditions::null;
use crate::logical::expression::Expr;
use crate::parse::sql_json::{JsonBehavior, JsonClauses, JsonForm, JsonWrapper};
use crate::types::{Category, Extended, Type};
use crate::value::Value;

/// The bound inputs of a query function.
pub(crate) struct JsonOperands {
    pub document: Expr,
    pub path: Expr,
    pub variables: Expr,
}

pub(crate) fn literal(text: &str) -> TypedExpr {
    TypedExpr::new(Expr::Constant(Value::text(text)), Type::Unknown)
}

pub(crate) fn is_error(behavior: Option<JsonBehavior<'_>>) -> bool {
    matches!(behavior, Some(JsonBehavior::Words("ERROR")))
}

/// Strings that are too long are errors. All other conversions are those of a cast.
fn context_for(ty: &Type) -> CastContext {
    if ty.is_string() { CastContext::Assignment } else { CastContext::Explicit }
}

fn options(form: JsonForm, clauses: &JsonClauses<'_>) -> Result<Expr, Error> {
    let wraps = clauses.wrapper.is_some_and(|wrapper| wrapper != JsonWrapper::Without);
    let omits_quotes = clauses.omits_quotes == Some(true);
    if wraps && omits_quotes {
        return Err(Error::syntax("SQL/JSON QUOTES behavior must not be specified when WITH WRAPPER is used"));
    }
    let all = [
        (JsonQueryOption::Exists, form == JsonForm::Exists),
        (JsonQueryOption::Scalar, form == JsonForm::Value),
        (JsonQueryOption::WrapSeveral, wraps),
        (JsonQueryOption::WrapOne, clauses.wrapper == Some(JsonWrapper::Unconditional)),
        (JsonQueryOption::OmitQuotes, omits_quotes),
        (JsonQueryOption::FailIfEmpty, is_error(clauses.on_empty)),
        (JsonQueryOption::FailOnError, is_error(clauses.on_error)),
    ];
    Ok(Expr::Constant(Value::Int32(all.into_iter().filter(|(_, is_set)| *is_set).map(|(it, _)| it as i32).sum())))
}

impl Binder<'_> {
    pub(super) fn json_query(&mut self, form: JsonForm, clauses: &JsonClauses<'_>) -> Result<TypedExpr, Error> {
        let document = self.json_input(clauses.values[0], &Type::JSONB)?;
        let path = self.expression(clauses.values[1].value)?;
        let path = self.coerce(path, &Extended::JsonPath.ty(), CastContext::Explicit)?;
        let variables = self.json_variables(clauses)?;
        let declared = match (clauses.ty, form) {
            (Some(written), _) => self.type_and_domain(written)?,
            (None, JsonForm::Exists) => (Type::Bool, None),
            (None, JsonForm::Value) => (Type::Text, None),
            (None, _) => (Type::JSONB, None),
        };
        self.json_item(form, JsonOperands { document, path, variables }, clauses, declared)
    }

    /// The values after PASSING as one `jsonb` object.
    pub(crate) fn json_variables(&mut self, clauses: &JsonClauses<'_>) -> Result<Expr, Error> {
        if clauses.variables.is_empty() {
            return self.coerce(literal("{}"), &Type::JSONB, CastContext::Implicit);
        }
        let (mut members, mut is_immutable) = (Vec::new(), true);
        // Of two variables with one name the first counts, and of two members the last.
        for (input, name) in clauses.variables.iter().rev() {
            let value = match input.is_formatted {
                true => TypedExpr::new(self.json_input(*input, &Type::JSONB)?, Type::JSONB),
                false => self.expression(input.value).and_then(|value| self.resolve_unknown(value))?,
            };
            if value.ty.category() == Category::DateTime {
                return Err(Error::unsupported("a date or time after PASSING", "Cast it to text."));
            }
            is_immutable &= value.ty.is_string()
                || value.ty.is_integer()
                || matches!(value.ty, Type::Bool | Type::Numeric(_) | Type::JSON | Type::JSONB);
            members.extend([literal(name), value]);
        }
        let mut object = self.call("jsonb_build_object", members)?.expr;
        if let (Expr::Function(function, _), true) = (&mut object, is_immutable) {
            function.volatility = Volatility::Immutable;
        }
        Ok(object)
    }

    /// The call that gives a value of the type `ty`, which is declared with `domain`.
    pub(crate) fn json_item(
        &mut self,
        form: JsonForm,
        JsonOperands { document, path, variables }: JsonOperands,
        clauses: &JsonClauses<'_>,
        (ty, domain): (Type, Option<u32>),
    ) -> Result<TypedExpr, Error> {
        if ty == Type::RECORD || ty == Type::Unknown {
            return Err(Error::unsupported("returning a pseudo-type from an SQL/JSON function", ""));
        }
        // The constraints of a domain are checked outside the function, where ON ERROR cannot catch a violation.
        if domain.is_some() && !is_error(clauses.on_error) {
            let feature = format!("a domain as the result of {} without ERROR ON ERROR", form.name());
            return Err(Error::unsupported(feature, "Add ERROR ON ERROR, or use the base type."));
        }
        let own = if form == JsonForm::Exists { Type::Bool } else { ty.clone() };
        let on_empty = self.json_behavior(form, clauses.on_empty, &own, "ON EMPTY")?;
        let default = (form == JsonForm::Exists).then_some(JsonBehavior::Words("FALSE"));
        let on_error = self.json_behavior(form, clauses.on_error.or(default), &own, "ON ERROR")?;
        let arguments = vec![document, path, variables, options(form, clauses)?, on_empty, on_error];
        let mut value = TypedExpr::new(Expr::Function(Box::new(json_query_function(&own)), arguments), own);
        if value.ty != ty && ty != Type::Int32 {
            value = TypedExpr::new(self.coerce(value, &Type::Text, CastContext::Explicit)?, Type::Text);
        }
        let value = self.coerce(value, &ty, context_for(&ty))?;
        let mut value = self.with_checked_fields(value, &ty)?;
        if let Some(id) = domain {
            value = self.checked_by_domain(value, &ty, id)?;
        }
        Ok(TypedExpr { declaration: Declaration::of(domain), ..TypedExpr::new(value, ty) })
    }

    /// The value that a behavior stands for. ERROR has none, and gives NULL.
    fn json_behavior(
        &mut self,
        form: JsonForm,
        behavior: Option<JsonBehavior<'_>>,
        ty: &Type,
        occasion: &str,
    ) -> Result<Expr, Error> {
        use JsonBehavior::Words;
        let value = match (behavior, form) {
            (None | Some(Words("ERROR")), _)
            | (Some(Words("UNKNOWN")), JsonForm::Exists)
            | (Some(Words("NULL")), JsonForm::Query | JsonForm::Value) => return Ok(null()),
            (Some(Words(truth @ ("TRUE" | "FALSE"))), JsonForm::Exists) => return Ok(Expr::boolean(truth == "TRUE")),
            (Some(Words("EMPTY" | "EMPTY ARRAY")), JsonForm::Query) => {
                literal(if ty.element().is_some() { "{}" } else { "[]" })
            }
            (Some(Words("EMPTY OBJECT")), JsonForm::Query) => match ty.fields() {
                Some(fields) => literal(&format!("({})", ",".repeat(fields.len().saturating_sub(1)))),
                None => literal("{}"),
            },
            (Some(JsonBehavior::Default(written)), JsonForm::Query | JsonForm::Value) => self.json_default(written)?,
            _ => return Err(Error::syntax(format!("invalid {occasion} behavior"))),
        };
        self.coerce(value, ty, context_for(ty))
    }

    fn json_default(&mut self, written: &sqlparser::ast::Expr) -> Result<TypedExpr, Error> {
        let init_plan_count = self.init_plans.len();
        let value = self.in_scope(Clause::Default, |binder| binder.expression(written))?;
        let expr = &value.expr;
        if expr.uses_columns()
            || expr.has_outer_references()
            || expr.is_relational()
            || self.init_plans.len() > init_plan_count
        {
            let message = "DEFAULT expression must not contain column references or subqueries";
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        // As an argument it is evaluated for every row, whether or not it is needed.
        if expr.is_volatile() {
            return Err(Error::unsupported("a volatile DEFAULT in an SQL/JSON function", "Use COALESCE."));
        }
        Ok(value)
    }
}
