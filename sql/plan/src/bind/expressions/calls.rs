//! Binding of function calls, the functions that SQL writes with keywords, and subqueries.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::collation::{Collation, key_of, value_of_key};
use super::domains::Declaration;
use super::literals::coalesce_to_empty;
use super::records::row_items;
use super::sql_json::has_json_syntax;
use super::user_casts::is_exact_parameter;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::init_calls::SubqueryStart;
use crate::bind::name_scope::Clause;
use crate::cast::{CastContext, resolve_cast};
use crate::corrections::Correction;
use crate::error::{Error, SqlState};
use crate::functions::{
    Argument, BinaryOp, Call, IS_JSON, Procedure, ResolvedCall, is_aggregate, overloads, resolve_binary, resolve_call,
};
use crate::logical::corrections::regex::regex_flags;
use crate::logical::expression::{Comparison, Expr};
use crate::logical::init_plan::BoundInitPlan;
use crate::logical::query::BoundQuery;
use crate::logical::relational::{Member, Subquery, SubqueryKind};
use crate::logical::volatile::has_side_effects;
use crate::parse::{Marker, fold};
use crate::response::Column;
use crate::types::{Extended, Type};
use crate::value::Value;

/// The bound arguments of a call, in the order in which they are written.
pub(crate) struct Arguments {
    pub values: Vec<TypedExpr>,
    /// The names of the last values, if those are written `name => value`.
    pub names: Vec<String>,
    /// Whether the last value is marked VARIADIC.
    pub is_variadic: bool,
}

impl Arguments {
    pub fn is_positional(&self) -> bool {
        self.names.is_empty() && !self.is_variadic
    }
}

impl From<Vec<TypedExpr>> for Arguments {
    fn from(values: Vec<TypedExpr>) -> Arguments {
        Arguments { values, names: Vec::new(), is_variadic: false }
    }
}

/// Whether it is a call of `json_build_object`, which returned text before feature level 3.
pub(crate) fn is_built_json(value: &TypedExpr) -> bool {
    matches!(&value.expr, Expr::Function(function, _) if function.name == "json_build_object")
}

fn renamed(mut call: TypedExpr, name: &str) -> TypedExpr {
    if let Expr::Function(function, _) = &mut call.expr {
        name.clone_into(&mut function.name);
    }
    call
}

impl Binder<'_> {
    /// Keeps queries and stored expressions valid that use `json_build_object` as text, as earlier releases allowed.
    pub(crate) fn built_json_as_text(&mut self, value: TypedExpr) -> Result<TypedExpr, Error> {
        if !is_built_json(&value) {
            return Ok(value);
        }
        Ok(TypedExpr::new(self.coerce(value, &Type::Text, CastContext::Explicit)?, Type::Text))
    }

    /// The rest of [`Binder::expression`]: whatever calls something.
    pub(crate) fn call_form(&mut self, expr: &ast::Expr) -> Result<TypedExpr, Error> {
        match expr {
            ast::Expr::Function(function) => match row_items(expr) {
                Some(items) => self.row(&items),
                None => self.function(function).and_then(|call| self.with_attempted_result(call, function)),
            },
            ast::Expr::Extract { field, expr, .. } => {
                let field = TypedExpr::new(
                    Expr::Constant(Value::text(field.to_string().trim_matches(['\'', '"']).to_lowercase())),
                    Type::Text,
                );
                let operand = self.expression(expr)?;
                self.call("extract", vec![field, operand])
            }
            ast::Expr::Ceil { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                self.call_unbound("ceil", &[expr])
            }
            ast::Expr::Floor { expr, field: ast::CeilFloorKind::DateTimeField(ast::DateTimeField::NoDateTime) } => {
                self.call_unbound("floor", &[expr])
            }
            ast::Expr::Position { expr, r#in } => self.call_unbound("position", &[r#in, expr]),
            ast::Expr::Substring { expr, substring_from, substring_for, shorthand, .. } => {
                let one = ast::Expr::value(ast::Value::Number("1".to_owned(), false));
                let mut arguments: Vec<&ast::Expr> = vec![expr];
                match (substring_from, substring_for) {
                    (Some(from), Some(length)) => arguments.extend([&**from, &**length]),
                    (Some(from), None) => arguments.push(from),
                    (None, Some(length)) => arguments.extend([&one, &**length]),
                    (None, None) => {}
                }
                if *shorthand { self.substr(&arguments) } else { self.call_unbound("substring", &arguments) }
            }
            ast::Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                let name = match trim_where {
                    Some(ast::TrimWhereField::Leading) => "ltrim",
                    Some(ast::TrimWhereField::Trailing) => "rtrim",
                    Some(ast::TrimWhereField::Both) | None => "btrim",
                };
                let mut arguments: Vec<&ast::Expr> = vec![expr];
                arguments.extend(trim_what.as_deref());
                arguments.extend(trim_characters.iter().flatten());
                self.call_unbound(name, &arguments)
            }
            ast::Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut arguments: Vec<&ast::Expr> = vec![expr, overlay_what, overlay_from];
                arguments.extend(overlay_for.as_deref());
                self.call_unbound("overlay", &arguments)
            }
            ast::Expr::Subquery(query) => self.scalar_subquery(query),
            ast::Expr::Exists { subquery, negated } => self.exists(subquery, *negated),
            ast::Expr::In { expr, target: ast::InTarget::Subquery(subquery), negated, global: false } => {
                self.in_subquery(expr, subquery, *negated)
            }
            ast::Expr::Tuple(items) => self.row(items),
            ast::Expr::QualifiedWildcard(relation, _) => self.wildcard_row(relation),
            ast::Expr::CompoundFieldAccess { root, access_chain } => self.access_chain(root, access_chain),
            ast::Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                let text = self.expression(expr)?;
                let parts: Vec<&ast::Expr> = [Some(&**pattern), escape_char.as_deref()].into_iter().flatten().collect();
                let regex = self.call_unbound("similar_to_escape", &parts)?;
                self.binary(if *negated { BinaryOp::NotMatch } else { BinaryOp::Match }, text, regex)
            }
            ast::Expr::IsNormalized { expr, form, negated } => {
                let form = form.as_ref().map_or_else(|| "NFC".to_owned(), ToString::to_string);
                let form = ast::Expr::value(ast::Value::SingleQuotedString(form));
                let test = self.call_unbound("is_normalized", &[expr, &form])?;
                Ok(if *negated { TypedExpr::new(Expr::Not(Box::new(test.expr)), Type::Bool) } else { test })
            }
            ast::Expr::IsJson { expr, kind, unique_keys, negated } => {
                let has_unique_keys = *unique_keys == Some(ast::JsonKeyUniqueness::WithUniqueKeys);
                let test = self.is_json(expr, kind.as_ref(), has_unique_keys)?;
                Ok(if *negated { TypedExpr::new(Expr::Not(Box::new(test.expr)), Type::Bool) } else { test })
            }
            ast::Expr::GroupingSets(_) | ast::Expr::Cube(_) | ast::Expr::Rollup(_) => {
                Err(Error::unsupported("GROUPING SETS", "Use one GROUP BY a statement."))
            }
            other => Err(Error::unsupported(format_args!("the expression {other}"), "")),
        }
    }

    fn is_json(
        &mut self,
        operand: &ast::Expr,
        kind: Option<&ast::JsonPredicateType>,
        unique: bool,
    ) -> Result<TypedExpr, Error> {
        let operand = self.expression(operand)?;
        if !operand.ty.is_string() && !matches!(operand.ty, Type::Unknown | Type::JSON | Type::JSONB) {
            let message = format!("cannot use type {} in IS JSON predicate", operand.ty.plain_name());
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        let kind = Value::text(kind.map(|kind| kind.to_string().to_lowercase()).unwrap_or_default());
        let text = TypedExpr::new(self.coerce(operand, &Type::Text, CastContext::Explicit)?, Type::Text);
        self.call(
            IS_JSON,
            vec![
                text,
                TypedExpr::new(Expr::Constant(kind), Type::Text),
                TypedExpr::new(Expr::boolean(unique), Type::Bool),
            ],
        )
    }

    /// `substr` is `substring` without the overloads for patterns. Definitions may rely on those, because releases up
    /// to 0.3 had them.
    fn substr(&mut self, written: &[&ast::Expr]) -> Result<TypedExpr, Error> {
        let given = written.iter().map(|argument| self.expression(argument)).collect::<Result<Vec<_>, _>>()?;
        if !given.get(1).is_some_and(|start| start.ty == Type::Unknown || start.ty.is_string()) {
            return self.call("substring", given);
        }
        let is_corrected = self.is_corrected(Correction::SubstrPositions);
        match self.call("substr", given.clone()) {
            // The analysis of corrections recognizes this name with a pattern.
            Ok(_) if !is_corrected => self.call("substring", given).map(|call| renamed(call, "substr")),
            // An index on either spelling serves both.
            Ok(call) => Ok(renamed(call, "substring")),
            Err(_) if self.binds_definition() => self.call("substring", given),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn call_unbound(&mut self, name: &str, arguments: &[&ast::Expr]) -> Result<TypedExpr, Error> {
        let arguments = arguments.iter().map(|argument| self.expression(argument)).collect::<Result<_, _>>()?;
        self.call(name, arguments)
    }

    /// Calls a function with bound arguments.
    ///
    /// # Errors
    /// 42883, 42725.
    pub fn call(&mut self, name: &str, arguments: Vec<TypedExpr>) -> Result<TypedExpr, Error> {
        self.call_with(name, arguments.into())
    }

    /// Casts `regclass` and its kind to text, for functions that print any value. The values alone are only OIDs.
    fn object_names_as_text(&mut self, value: TypedExpr) -> Result<TypedExpr, Error> {
        let element = value.ty.element().unwrap_or(&value.ty);
        if !element.is_named_by_catalog() && !element.is_named_oid() {
            return Ok(value);
        }
        let ty = if value.ty.element().is_some() { Type::Text.array() } else { Type::Text };
        Ok(TypedExpr::new(self.coerce(value, &ty, CastContext::Explicit)?, ty))
    }

    /// Calls a function of the registry.
    pub(crate) fn call_with(&mut self, name: &str, mut given: Arguments) -> Result<TypedExpr, Error> {
        if matches!(name, "format" | "concat" | "concat_ws" | "quote_literal" | "quote_nullable" | "array_to_string") {
            let values = given.values.into_iter().map(|value| self.object_names_as_text(value));
            given.values = values.collect::<Result<_, _>>()?;
        }
        let types: Vec<Type> = given.values.iter().map(|argument| argument.ty.clone()).collect();
        let call = Call { types: &types, names: &given.names, is_variadic: given.is_variadic };
        let ResolvedCall { function, sources, procedure } =
            match resolve_call(name, call, &|found| self.is_installed(found)) {
                Err(_) if given.values.iter().any(is_built_json) => {
                    let values = given.values.into_iter().map(|value| self.built_json_as_text(value));
                    let values = values.collect::<Result<_, _>>()?;
                    return self.call_with(name, Arguments { values, ..given });
                }
                Err(error) => {
                    let fits = |types: &[Type], is_cast: &[bool]| {
                        let found = resolve_call(name, Call { types, ..call }, &|found| self.is_installed(found));
                        found.is_ok_and(|found| {
                            found.sources.iter().zip(&found.function.arguments).all(|(source, parameter)| {
                                !matches!(source, Argument::Given(at)
                                    if is_cast[*at] && !is_exact_parameter(parameter, &types[*at]))
                            })
                        })
                    };
                    let types = self.implicit_targets(&types, &fits).ok_or(error)?;
                    let values = self.all_implicitly_cast(given.values, &types)?;
                    return self.call_with(name, Arguments { values, ..given });
                }
                Ok(resolved) => resolved,
            };
        self.require_open_level_to_store(function.feature_level, format_args!("{name}()"))?;
        let is_stored = matches!(self.level.scope.clause, Clause::Index | Clause::Generation);
        let function = if is_stored { function.with_iso_dates() } else { function };
        // No overload is a better match for an untyped literal than text, the preferred string type.
        let is_best = |(given, wanted): (&Type, &Type)| {
            given.same_base(wanted) || matches!((given, wanted), (Type::Unknown, Type::Text))
        };
        let is_exact = types.iter().zip(&function.arguments).all(is_best);
        self.depend_on_overloads(name, is_exact && procedure.is_some())?;
        self.dependencies.shows_catalog |= procedure.is_some_and(Procedure::reads_catalog);
        let collation = Collation::of_all(&given.values);
        let first = match sources.first() {
            Some(Argument::Given(index)) => Some((types[*index].clone(), given.values[*index].declaration)),
            _ => None,
        };
        let mut values: Vec<Option<TypedExpr>> = given.values.into_iter().map(Some).collect();
        let mut arguments = Vec::with_capacity(sources.len());
        for (source, target) in sources.into_iter().zip(&function.arguments) {
            let value = match source {
                Argument::Given(index) => values[index].take().expect("each argument has one parameter"),
                Argument::Default(literal) => TypedExpr::new(Expr::Constant(Value::text(literal)), Type::Unknown),
            };
            arguments.push(self.coerce(value, target, CastContext::Implicit)?);
        }
        if let Some(procedure) = procedure.filter(|_| crate::functions::is_large_object_function(name)) {
            return self.large_object_call(procedure, function, arguments);
        }
        // A configuration that is chosen at run time must be read from the current catalog.
        self.dependencies.shows_catalog |= (name.contains("to_ts") || name == "ts_headline")
            && !matches!(arguments.first(), Some(Expr::Constant(Value::Datum(_))))
            && self.catalog.text_search_objects().next().is_some();
        if let Some(flags) = regex_flags(&function, &arguments) {
            self.set_regex_syntax(&mut arguments[1], &function.arguments[1], flags, name)?;
        }
        if function.arguments == [Type::Text]
            && let Some(mapped) = self.case_mapping(name, &arguments[0], &collation)
        {
            return Ok(mapped);
        }
        if name == "array_sort"
            && let Some(order) = self.order_of(&collation, &function.result)?
        {
            let ty = function.result.clone();
            arguments[0] = key_of(std::mem::replace(&mut arguments[0], Expr::Constant(Value::Null)), &ty, &order);
            return Ok(TypedExpr::new(value_of_key(Expr::Function(Box::new(function), arguments), &ty), ty));
        }
        if name == "width_bucket"
            && let Some(order) = self.order_of(&collation, &function.arguments[0])?
        {
            arguments = arguments.into_iter().zip(&function.arguments).map(|(it, ty)| key_of(it, ty, &order)).collect();
        }
        if matches!(name, "array_append" | "array_prepend") {
            for (argument, ty) in arguments.iter_mut().zip(&function.arguments) {
                if let Type::Array(element) = ty {
                    *argument = coalesce_to_empty(std::mem::replace(argument, Expr::Constant(Value::Null)), element);
                }
            }
        }
        let ty = function.result.clone();
        self.laziness.has_side_effect_call |= has_side_effects(&function.name);
        let call = TypedExpr::new(Expr::Function(Box::new(function), arguments), ty);
        match first {
            Some(first) => self.with_domain_of_argument(name, call, first),
            None => Ok(call),
        }
    }

    pub(super) fn function(&mut self, function: &ast::Function) -> Result<TypedExpr, Error> {
        // A database's own function keeps its name, unless the syntax is not that of a call.
        let called = match self.called_name(&function.name) {
            Ok(called) if !called.routines.is_empty() && !has_json_syntax(function) => called,
            called => match self.sql_json(function)? {
                Some(value) => return Ok(value),
                None => called?,
            },
        };
        if !called.routines.is_empty()
            && let Some(call) = self.routine_or_function(&called, function)?
        {
            return Ok(call);
        }
        let name = called.name;
        if let Some(over) = &function.over {
            return self.window(&name, function, over, None);
        }
        if function.null_treatment.is_some() || !matches!(function.parameters, FunctionArguments::None) {
            return Err(Error::syntax(format!("invalid syntax in call of function {name}")));
        }
        if let ("array", FunctionArguments::Subquery(query)) = (name.as_str(), &function.args) {
            return self.array_subquery(query);
        }
        if is_aggregate(&name) || super::aggregates::is_hypothetical(&name, function) {
            return self.aggregate(&name, function, None);
        }
        if !function.within_group.is_empty() {
            return Err(self.not_an_aggregate("WITHIN GROUP", &name, function));
        }
        if function.filter.is_some() {
            return Err(self.not_an_aggregate("FILTER", &name, function));
        }
        let arguments = match &function.args {
            FunctionArguments::None => &[][..],
            FunctionArguments::Subquery(_) => {
                return Err(Error::unsupported(
                    "a subquery as the only argument",
                    "Enclose the subquery in its own parentheses.",
                ));
            }
            FunctionArguments::List(list) => {
                if list.duplicate_treatment.is_some() {
                    return Err(self.not_an_aggregate("DISTINCT", &name, function));
                }
                if !list.clauses.is_empty() {
                    return Err(self.not_an_aggregate("ORDER BY", &name, function));
                }
                &list.args[..]
            }
        };
        let showed_catalog = self.dependencies.shows_catalog;
        let bound = self.arguments(arguments)?;
        if name == "nextval" && bound.is_positional() {
            return self.next_value(bound.values, showed_catalog);
        }
        self.named_call(&name, bound)
    }

    /// The error for a `clause` of aggregates in a call of another function. A misspelt aggregate is reported as such.
    fn not_an_aggregate(&mut self, clause: &str, name: &str, function: &ast::Function) -> Error {
        let written = if let FunctionArguments::List(list) = &function.args { &list.args[..] } else { &[] };
        match self.arguments(written).and_then(|arguments| self.named_call(name, arguments)) {
            Err(error) if error.code == SqlState::UNDEFINED_FUNCTION => error,
            _ => {
                let message = format!("{clause} specified, but {name} is not an aggregate function");
                Error::new(SqlState::WRONG_OBJECT_TYPE, message)
            }
        }
    }

    /// Binds the arguments of a call.
    pub(crate) fn arguments(&mut self, written: &[FunctionArg]) -> Result<Arguments, Error> {
        let mut arguments = Arguments::from(Vec::with_capacity(written.len()));
        for argument in written {
            if arguments.is_variadic {
                return Err(Error::syntax("VARIADIC must mark the last argument"));
            }
            let value = match argument {
                FunctionArg::Named { name, arg, .. } if Marker::Variadic.is_name(name) => {
                    arguments.is_variadic = true;
                    arg
                }
                FunctionArg::Named { name, arg, .. } => {
                    let name = fold(name);
                    if arguments.names.contains(&name) {
                        return Err(Error::syntax(format!("argument name \"{name}\" used more than once")));
                    }
                    arguments.names.push(name);
                    arg
                }
                FunctionArg::Unnamed(arg) if arguments.names.is_empty() => arg,
                _ => return Err(Error::syntax("positional argument cannot follow named argument")),
            };
            arguments.values.push(match value {
                FunctionArgExpr::Expr(expr) => self.expression(expr)?,
                FunctionArgExpr::QualifiedWildcard(relation) => self.wildcard_row(relation)?,
                _ => return Err(Error::syntax("* is only allowed as the argument of count()")),
            });
        }
        if arguments.is_variadic && !arguments.names.is_empty() {
            return Err(Error::syntax("positional argument cannot follow named argument"));
        }
        Ok(arguments)
    }

    /// Binds the arguments of an aggregate or window function, which have no names.
    pub(crate) fn positional_arguments(&mut self, written: &[FunctionArg]) -> Result<Vec<TypedExpr>, Error> {
        let arguments = self.arguments(written)?;
        if !arguments.is_positional() {
            return Err(Error::unsupported(
                "a named or VARIADIC argument of this function",
                "Use positional arguments.",
            ));
        }
        Ok(arguments.values)
    }

    /// A call by name: a function of the registry, or a form that the binder implements.
    pub(crate) fn named_call(&mut self, name: &str, arguments: Arguments) -> Result<TypedExpr, Error> {
        if is_set_returning(name) {
            return self.set_returning(name, arguments);
        }
        if !arguments.is_positional() {
            return self.call_with(name, arguments);
        }
        let arguments = arguments.values;
        match (name, arguments.len()) {
            ("coalesce", 1..) => {
                let declaration = Declaration::of_all(&arguments);
                let (operands, ty) = self.coerce_to_common_type("COALESCE", arguments)?;
                Ok(TypedExpr { declaration, ..TypedExpr::new(Expr::Coalesce(operands), ty) })
            }
            ("greatest" | "least", 1..) => {
                let greatest = name == "greatest";
                let (collation, declaration) = (Collation::of_all(&arguments), Declaration::of_all(&arguments));
                let (operands, ty) =
                    self.coerce_to_common_type(if greatest { "GREATEST" } else { "LEAST" }, arguments)?;
                crate::functions::require_comparable(&ty, "a comparison function")?;
                let extreme = match self.order_of(&collation, &ty)? {
                    Some(order) => {
                        let operands = operands.into_iter().map(|operand| key_of(operand, &ty, &order)).collect();
                        value_of_key(Expr::MinMax { operands, greatest }, &ty)
                    }
                    None => Expr::MinMax { operands, greatest },
                };
                Ok(TypedExpr { declaration, ..TypedExpr::new(extreme, ty) })
            }
            ("pg_typeof", 1)
                if matches!(arguments[0], TypedExpr { expr: Expr::Constant(_), ty: Type::Unknown, .. }) =>
            {
                Ok(TypedExpr::new(Expr::Constant(Value::Oid(Type::Unknown.oid())), Type::Regtype))
            }
            ("nullif", 2) => self.null_if(arguments),
            ("merge_action", 0) => self.merge_action(),
            ("current_timestamp", 0) => self.call("now", Vec::new()),
            ("localtimestamp", 0) => self.now_as(&Type::Timestamp(None)),
            ("current_date", 0) => self.now_as(&Type::Date),
            ("localtime", 0) => self.now_as(&Type::Time(None)),
            ("current_role" | "user", 0) => self.call("current_user", Vec::new()),
            ("current_catalog", 0) => self.call("current_database", Vec::new()),
            ("current_time", 0) => self.now_as(&Extended::TimeTz.ty()),
            ("current_timestamp" | "localtimestamp" | "current_time" | "localtime", 1) => {
                let Expr::Constant(Value::Int32(digits)) = arguments[0].expr else {
                    return Err(Error::syntax(format!("the precision of {name} must be an integer constant")));
                };
                let ty = self.named_call(name, Vec::new().into())?.ty;
                self.now_as(&Type::from_name(&ty.internal_name(), &[digits.into()])?)
            }
            ("txid_current" | "pg_current_xact_id", 0) => {
                Ok(TypedExpr::new(self.add_init_plan(BoundInitPlan::TxidCurrent), Type::Int64))
            }
            ("txid_status", 1) => {
                let id = arguments.into_iter().next().expect("counted above");
                let id = self.coerce(id, &Type::Int64, CastContext::Implicit)?;
                if id.uses_columns() {
                    return Err(Error::unsupported(
                        "txid_status() with a column as its argument",
                        "Pass the transaction ID as a constant or parameter.",
                    ));
                }
                Ok(TypedExpr::new(self.add_init_plan(BoundInitPlan::TxidStatus(id)), Type::Text))
            }
            (
                "row_number" | "rank" | "dense_rank" | "percent_rank" | "cume_dist" | "ntile" | "lag" | "lead"
                | "first_value" | "last_value" | "nth_value",
                _,
            ) => {
                Err(Error::new(SqlState::WRONG_OBJECT_TYPE, format!("window function {name} requires an OVER clause")))
            }
            ("grouping", 1..) => self.grouping_call(arguments.into_iter().map(|key| key.expr).collect()),
            _ if name.starts_with("pg_advisory_") => {
                self.effects.may_wait = true;
                self.call(name, arguments)
            }
            ("pg_cancel_backend" | "pg_terminate_backend", _) => {
                self.effects.signals = true;
                self.call(name, arguments)
            }
            _ => self.call(name, arguments),
        }
    }

    fn now_as(&mut self, target: &Type) -> Result<TypedExpr, Error> {
        let now = self.call("now", Vec::new())?;
        Ok(TypedExpr::new(self.coerce(now, target, CastContext::Explicit)?, target.clone()))
    }

    fn null_if(&mut self, arguments: Vec<TypedExpr>) -> Result<TypedExpr, Error> {
        let mut arguments = arguments.into_iter();
        let (Some(operand), Some(value)) = (arguments.next(), arguments.next()) else {
            return Err(Error::internal("NULLIF was counted wrong"));
        };
        let op = resolve_binary(BinaryOp::Equal, &operand.ty, &value.ty)?;
        let value = self.coerce(value, &op.right, CastContext::Implicit)?;
        // The result is the operand as it was converted for the comparison.
        let operand = if operand.ty.same_base(&op.left) {
            operand
        } else {
            TypedExpr::new(self.coerce(operand, &op.left, CastContext::Implicit)?, op.left.clone())
        };
        let cast = resolve_cast(&operand.ty, &op.left, CastContext::Implicit)?;
        let comparison = Comparison { op, cast: (!cast.is_identity()).then_some(cast), value };
        Ok(TypedExpr::new(Expr::NullIf(Box::new((operand.expr, comparison))), operand.ty))
    }

    /// Adds an InitPlan, and returns a reference to its result.
    fn add_init_plan(&mut self, init_plan: BoundInitPlan) -> Expr {
        self.init_plans.push(init_plan);
        Expr::InitPlan(self.init_plans.len() - 1)
    }

    /// Binds a subquery at a level of its own, from which names of the current level can be seen.
    pub(super) fn subquery(&mut self, query: &ast::Query) -> Result<BoundQuery, Error> {
        self.recurse(|binder| binder.nested(|binder| binder.query(query)))
    }

    fn one_column(&mut self, query: &ast::Query) -> Result<(BoundQuery, Type), Error> {
        let plan = self.subquery(query)?;
        match &plan.columns[..] {
            [column] => {
                let ty = column.ty.clone();
                self.operand_collation = Collation::of_column(column.collation.as_ref());
                Ok((plan, ty))
            }
            _ => Err(Error::syntax("subquery must return only one column")),
        }
    }

    fn scalar_subquery(&mut self, query: &ast::Query) -> Result<TypedExpr, Error> {
        let start = self.subquery_start();
        let (plan, _) = self.one_column(query)?;
        Ok(self.only_value(plan, start))
    }

    /// The value of a subquery with one column, whose binding began at `start`.
    pub(super) fn only_value(&mut self, plan: BoundQuery, start: SubqueryStart) -> TypedExpr {
        let ty = plan.columns[0].ty.clone();
        let declaration = plan.columns[0].domain.map_or(Declaration::Unknown, Declaration::Domain);
        let expr = match plan.correlated() {
            Ok(mut plan) => {
                let guards = plan.take_outer_conditions();
                let subquery = if plan.has_outer_references() {
                    Expr::Subquery(Box::new(Subquery { kind: SubqueryKind::Scalar, plan, ty: ty.clone() }))
                } else {
                    let columns = [Column::plain("?column?", ty.clone())].into();
                    self.subquery_result(BoundInitPlan::Scalar(Box::new(BoundQuery::of_node(plan, columns))), start)
                };
                if guards.is_empty() {
                    subquery
                } else {
                    let otherwise = Box::new(Expr::Constant(Value::Null));
                    Expr::Case { branches: vec![(Expr::And(guards), subquery)], otherwise }
                }
            }
            Err(plan) => self.subquery_result(BoundInitPlan::Scalar(plan), start),
        };
        TypedExpr { declaration, ..TypedExpr::new(expr, ty) }
    }

    /// A subquery whose column becomes an array, and the type of its elements.
    pub(crate) fn list_subquery(&mut self, query: &ast::Query) -> Result<(Expr, Type), Error> {
        let start = self.subquery_start();
        let (plan, element) = self.one_column(query)?;
        let expr = match plan.correlated() {
            Ok(plan) => {
                let ty = Type::Array(Box::new(element.clone()));
                Expr::Subquery(Box::new(Subquery { kind: SubqueryKind::Array(element.clone()), plan, ty }))
            }
            Err(plan) => self.subquery_result(BoundInitPlan::list(plan, element.clone()), start),
        };
        Ok((expr, element))
    }

    fn exists(&mut self, query: &ast::Query, negated: bool) -> Result<TypedExpr, Error> {
        let start = self.subquery_start();
        let plan = self.subquery(query)?;
        let exists = match plan.correlated() {
            Ok(plan) => Expr::Subquery(Box::new(Subquery { kind: SubqueryKind::Exists, plan, ty: Type::Bool })),
            Err(plan) => self.subquery_result(BoundInitPlan::Exists(Box::new(plan.for_existence())), start),
        };
        Ok(TypedExpr::new(if negated { Expr::Not(Box::new(exists)) } else { exists }, Type::Bool))
    }

    /// Turns a condition `operand = ANY (query)` into an IN subquery, which the optimizer can plan as a semi join.
    pub(crate) fn any_to_semi_join(&mut self, condition: &mut Expr) {
        let Expr::Quantified(any) = condition else { return };
        if any.op.op != BinaryOp::Equal || any.all || any.negated || any.operand.is_volatile() {
            return;
        }
        let array = match &any.array {
            // A cast to a type with a modifier, which the statement has written, may change the values.
            Expr::Cast(cast) if cast.0.to.element() == Some(&any.op.right) => &cast.1,
            array => array,
        };
        let (plan, element, init_plan_id) = match array {
            Expr::InitPlan(init_plan_id) => match &self.init_plans[*init_plan_id] {
                BoundInitPlan::List(plan, result) if !plan.is_volatile() => {
                    (plan.clone().into_node(), &result.element, Some(*init_plan_id))
                }
                _ => return,
            },
            Expr::Subquery(subquery) => match &subquery.kind {
                SubqueryKind::Array(element) => (subquery.plan.clone(), element, None),
                _ => return,
            },
            _ => return,
        };
        let Ok(cast) = resolve_cast(element, &any.op.right, CastContext::Implicit) else { return };
        let cast = (!cast.is_identity()).then_some(cast);
        let member = Member { operand: any.operand.clone(), equal: any.op.clone(), cast };
        *condition = Expr::Subquery(Box::new(Subquery { kind: SubqueryKind::In(vec![member]), plan, ty: Type::Bool }));
        if let Some(init_plan_id) = init_plan_id {
            self.init_plans[init_plan_id] = BoundInitPlan::Unused;
        }
    }

    /// `operand IN (query)`. An uncorrelated query with one column is computed once, as a list, unless it becomes a
    /// semi join.
    pub(super) fn in_subquery(
        &mut self,
        operand: &ast::Expr,
        query: &ast::Query,
        negated: bool,
    ) -> Result<TypedExpr, Error> {
        let operands = match row_items(operand) {
            Some(items) => self.row_values(&items)?,
            None => vec![self.expression(operand)?],
        };
        let start = self.subquery_start();
        let plan = self.subquery(query)?;
        if plan.columns.len() != operands.len() {
            let how = if plan.columns.len() < operands.len() { "few" } else { "many" };
            return Err(Error::syntax(format!("subquery has too {how} columns")));
        }
        let types: Vec<Type> = plan.columns.iter().map(|column| column.ty.clone()).collect();
        let plan = match (plan.correlated(), &operands[..], &types[..]) {
            (Ok(plan), ..) => plan,
            (Err(plan), [operand], [element]) => {
                let init_plan_id = self.subquery_result(BoundInitPlan::list(plan, element.clone()), start);
                let list = TypedExpr::new(init_plan_id, Type::Array(Box::new(element.clone())));
                return self.compare_with_subquery(BinaryOp::Equal, operand.clone(), list, false, negated);
            }
            (Err(plan), ..) => plan.into_node(),
        };
        let mut members = Vec::with_capacity(operands.len());
        for (operand, element) in operands.into_iter().zip(&types) {
            let equal = resolve_binary(BinaryOp::Equal, &operand.ty, element)?;
            let operand = self.coerce(operand, &equal.left, CastContext::Implicit)?;
            let cast = resolve_cast(element, &equal.right, CastContext::Implicit)?;
            members.push(Member { operand, equal, cast: (!cast.is_identity()).then_some(cast) });
        }
        let kind = SubqueryKind::In(members);
        let found = Expr::Subquery(Box::new(Subquery { kind, plan, ty: Type::Bool }));
        Ok(TypedExpr::new(if negated { Expr::Not(Box::new(found)) } else { found }, Type::Bool))
    }
}

/// Whether a function returns a set.
pub(crate) fn is_set_returning(name: &str) -> bool {
    matches!(name, "generate_series" | "unnest") || overloads(name).iter().any(|procedure| procedure.returns_set)
}
