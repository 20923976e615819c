//! The SQL/JSON constructors and query functions of PostgreSQL 16 and 17, bound as calls of ordinary functions.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArgumentClause as Clause, FunctionArguments};

use crate::bind::binder::{Binder, Typed};
use crate::cast::CastContext;
use crate::error::Error;
use crate::logical::expression::Expr;
use crate::parse::syntax::DeepCopy as _;
use crate::parse::{fold, json_member};
use crate::types::Type;
use crate::value::Value;

/// The feature level from which stored definitions may use these forms.
const SQL_JSON_LEVEL: u32 = 4;

fn plain(argument: &FunctionArg) -> Option<&ast::Expr> {
    if let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = argument { Some(expr) } else { None }
}

/// The name and the arguments of a call, if it is one of these forms. With other arguments, `json_object` is the
/// function of that name.
pub(crate) fn sql_json_call(call: &ast::Function) -> Option<(String, &ast::FunctionArgumentList)> {
    let (FunctionArguments::List(list), [name]) = (&call.args, &call.name.0[..]) else { return None };
    let name =
        fold(name.as_ident().filter(|name| name.value.get(..5).is_some_and(|it| it.eq_ignore_ascii_case("json_")))?);
    let is_form = match &name[..] {
        "json_object" => list.args.first().is_none_or(|first| plain(first).and_then(json_member).is_some()),
        "json_objectagg" | "json_array" | "json_arrayagg" | "json_exists" | "json_query" | "json_value" => true,
        _ => false,
    };
    is_form.then_some((name, list))
}

/// Whether a call has syntax that no user-defined function can take.
pub(super) fn has_members(call: &ast::Function) -> bool {
    sql_json_call(call).is_some_and(|(_, list)| list.args.iter().filter_map(plain).any(|it| json_member(it).is_some()))
}

impl Binder<'_> {
    /// Binds one of these forms; `None` for any other call.
    pub(super) fn sql_json(&mut self, call: &ast::Function) -> Result<Option<Typed>, Error> {
        let Some((name, list)) = sql_json_call(call) else { return Ok(None) };
        self.require_level_to_store(SQL_JSON_LEVEL, format_args!("{}", name.to_uppercase()))?;
        let (mut returning, mut keeps_nulls) = (None, name.starts_with("json_object"));
        let mut rest = ast::FunctionArgumentList { args: Vec::new(), clauses: Vec::new(), duplicate_treatment: None };
        for clause in &list.clauses {
            match clause {
                Clause::JsonReturningClause(clause) => returning = Some(&clause.data_type),
                Clause::JsonNullClause(clause) => keeps_nulls = *clause == ast::JsonNullClause::NullOnNull,
                other => rest.clauses.push(other.clone()),
            }
        }
        let malformed = || Error::syntax(format!("invalid arguments of {}", name.to_uppercase()));
        let written: Option<Vec<&ast::Expr>> = list.args.iter().map(plain).collect();
        let mut written = written.filter(|_| list.duplicate_treatment.is_none()).ok_or_else(malformed)?;
        let builder = match (&name[..], keeps_nulls) {
            ("json_object" | "json_objectagg", false) => {
                return Err(Error::unsupported("ABSENT ON NULL for an object", "Use jsonb_strip_nulls, or FILTER."));
            }
            ("json_object", true) => "json_build_object",
            ("json_objectagg", true) => "json_object_agg",
            ("json_array", false) if !written.is_empty() => "quorate_json_array",
            ("json_array", _) => "json_build_array",
            ("json_arrayagg", true) => "json_agg",
            ("json_arrayagg", false) => "json_agg_strict",
            _ => {
                let [document, path] = written[..] else { return Err(malformed()) };
                return self.json_query(&name, [document, path], returning).map(Some);
            }
        };
        if name.starts_with("json_object") {
            let members: Option<Vec<_>> = written.into_iter().map(json_member).collect();
            written = members.ok_or_else(malformed)?.into_iter().flat_map(|(key, value)| [key, value]).collect();
        }
        rest.args = written.iter().map(|it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it.deep_copy()))).collect();
        let name = vec![ast::Ident::new("pg_catalog"), ast::Ident::new(builder)].into();
        let built = self.function(&ast::Function { name, args: FunctionArguments::List(rest), ..call.clone() })?;
        match returning {
            Some(ty) => self.cast_to(built, ty).map(Some),
            None => Ok(Some(built)),
        }
    }

    fn json_query(
        &mut self,
        name: &str,
        [document, path]: [&ast::Expr; 2],
        returning: Option<&ast::DataType>,
    ) -> Result<Typed, Error> {
        let document = self.expression(document)?;
        let document = Typed::new(self.coerce(document, &Type::JSONB, CastContext::Explicit)?, Type::JSONB);
        let mut arguments = vec![document, self.expression(path)?];
        let ty = returning.map(|ty| self.type_named(ty)).transpose()?;
        match ty {
            None => {}
            Some(ty) if name == "json_value" && !ty.is_string() => {
                arguments.push(Typed::new(Expr::Coalesce(vec![Expr::Constant(Value::Null)]), ty.base()));
            }
            Some(Type::Text | Type::JSON | Type::JSONB) if name != "json_exists" => {}
            Some(ty) => {
                let feature = format!("RETURNING {ty} in {}", name.to_uppercase());
                return Err(Error::unsupported(feature, "Cast the result instead."));
            }
        }
        let result = self.call(&format!("quorate_{name}"), arguments)?;
        returning.map_or(Ok(result.clone()), |ty| self.cast_to(result, ty))
    }
}
