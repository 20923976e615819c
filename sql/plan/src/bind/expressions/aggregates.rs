//! Binding of aggregate calls.
//!
//! An aggregate that is computed from all of its input at once becomes two steps: an aggregate that collects the input,
//! and a scalar function over the collected list.

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::collation::Collation;
use super::records::construct;
use super::routine_lookup::FunctionName;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::level::OUTER_AGGREGATES;
use crate::bind::name_scope::Clause;
use crate::cast::CastContext;
use crate::error::{Error, SqlState};
use crate::functions::{
    FunctionSig, ResolvedAggregate, hypothetical_function, require_comparable, resolve_aggregate,
    resolve_aggregate_call, value_of_collation_key,
};
use crate::logical::expression::Expr;
use crate::logical::fold::Fold;
use crate::logical::relational::AggregateCall;
use crate::logical::routine_call::Callee;
use crate::parse::{SortOrder, sort_order};
use crate::types::{Field, Type};

/// The steps that turn an aggregate's result into the call's.
pub(crate) struct Finalizer {
    /// A scalar function, with the direct arguments.
    function: Option<(FunctionSig, Vec<Expr>)>,
    /// A user-defined aggregate, with the type of its result.
    fold: Option<(Fold, Type)>,
}

impl Finalizer {
    /// The same steps for a window function.
    pub(crate) fn over_frames(mut self) -> Finalizer {
        self.fold.iter_mut().for_each(|(fold, _)| fold.is_over_frames = true);
        self
    }

    pub(crate) fn apply(self, mut value: TypedExpr) -> TypedExpr {
        if let Some((function, mut arguments)) = self.function {
            arguments.push(value.expr);
            let ty = function.result.clone();
            value = TypedExpr::new(Expr::Function(Box::new(function), arguments), ty);
        }
        match self.fold {
            Some((fold, ty)) => TypedExpr::new(Callee::Aggregate(Box::new(fold)).call_with(vec![value.expr]), ty),
            None => value,
        }
    }
}

/// Adds a call of an aggregate or a window function, and returns its number. With `may_repeat`, an equal one serves.
pub(super) fn add_call<T: std::fmt::Debug>(calls: &mut Vec<T>, call: T, may_repeat: bool) -> usize {
    // As for expressions, the debug form names everything that matters.
    let wanted = may_repeat.then(|| format!("{call:?}"));
    wanted.and_then(|wanted| calls.iter().position(|known| format!("{known:?}") == wanted)).unwrap_or_else(|| {
        calls.push(call);
        calls.len() - 1
    })
}

/// Whether a call with WITHIN GROUP is one of `rank` or its relatives, which are otherwise window functions.
pub(super) fn is_hypothetical(name: &str, call: &ast::Function) -> bool {
    !call.within_group.is_empty() && hypothetical_function(name, Vec::new()).is_some()
}

fn wrong_kind(message: String) -> Error {
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
}

impl Binder<'_> {
    /// A call of an aggregate without OVER. `defined` is its name if it means a user-defined one.
    pub(crate) fn aggregate(
        &mut self,
        name: &str,
        function: &ast::Function,
        defined: Option<&FunctionName>,
    ) -> Result<TypedExpr, Error> {
        let admitted = self.level.scope.clause.check_aggregate_allowed();
        let bound = self.in_scope(Clause::Aggregate, |binder| binder.aggregate_call(name, function, defined));
        // An aggregate belongs to the innermost query whose columns its arguments, ORDER BY or FILTER use.
        let levels =
            bound.as_ref().ok().and_then(|(call, _)| call.parts().filter_map(Expr::min_referenced_level).min());
        let Some(levels) = levels.filter(|levels| *levels > 0) else {
            if bound.is_ok() || !self.mode.is_in_default {
                admitted?;
            }
            let (call, finalizer) = bound?;
            let ty = call.function.result.clone();
            let may_repeat = self.mode.is_in_sort_key && !call.parts().any(Expr::is_volatile);
            let number = add_call(&mut self.level.aggregates, call, may_repeat);
            return Ok(finalizer.apply(TypedExpr::new(Expr::Aggregate(number), ty)));
        };
        let (call, finalizer) = bound?;
        Ok(finalizer.apply(self.outer_aggregate(call, levels)?))
    }

    /// Adds a call to the query that is `levels` further out, and refers to its result.
    fn outer_aggregate(&mut self, mut call: AggregateCall, levels: usize) -> Result<TypedExpr, Error> {
        if call.parts().any(Expr::has_subquery) {
            let feature = "a correlated subquery in an aggregate over columns of an outer query only";
            return Err(Error::unsupported(feature, "Compute the aggregate in a subquery in FROM."));
        }
        call.expressions(&mut |expr| expr.outer_to_columns(levels));
        if call.parts().flat_map(Expr::columns).any(|ordinal| ordinal >= OUTER_AGGREGATES) {
            Clause::Aggregate.check_aggregate_allowed()?;
        }
        let (at, ty) = (self.outer.len() - levels, call.function.result.clone());
        let owner = &mut self.outer[at];
        owner.scope.clause.check_aggregate_allowed()?;
        owner.aggregates.push(call);
        Ok(TypedExpr::new(Expr::Outer { levels, ordinal: OUTER_AGGREGATES + owner.aggregates.len() - 1 }, ty))
    }

    pub(crate) fn aggregate_call(
        &mut self,
        name: &str,
        call: &ast::Function,
        defined: Option<&FunctionName>,
    ) -> Result<(AggregateCall, Finalizer), Error> {
        let needs_star = || wrong_kind(format!("{name}(*) must be used to call a parameterless aggregate function"));
        let FunctionArguments::List(list) = &call.args else { return Err(needs_star()) };
        let distinct = matches!(list.duplicate_treatment, Some(ast::DuplicateTreatment::Distinct));
        let counts_rows = name == "count" || defined.is_some();
        let mut bound = match &list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] if counts_rows && !distinct => Vec::new(),
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] => {
                return Err(Error::new(SqlState::UNDEFINED_FUNCTION, format!("function {name}() does not exist")));
            }
            [] if counts_rows => return Err(needs_star()),
            arguments => self.positional_arguments(arguments)?,
        };
        if is_hypothetical(name, call) {
            if distinct || !list.clauses.is_empty() {
                return Err(Error::syntax("cannot use DISTINCT or ORDER BY with WITHIN GROUP"));
            }
            return self.hypothetical_call(name, call, bound);
        }
        let mut fold = None;
        if let Some(defined) = defined.filter(|_| call.within_group.is_empty()) {
            let (row, bound_fold, ty) = self.defined_aggregate(defined, bound.into())?;
            (bound, fold) = (vec![row], Some((bound_fold, ty)));
        }
        let name = if fold.is_some() { "array_agg" } else { name };
        // PostgreSQL finds an untyped argument ambiguous, but the releases took it as text.
        if name == "array_agg" {
            bound = bound.into_iter().map(|argument| self.resolve_unknown(argument)).collect::<Result<_, _>>()?;
        }
        let written = bound.len();
        for key in &call.within_group {
            bound.push(self.expression(&key.expr)?);
        }
        let result_collation = Collation::of_all(&bound);
        let compares_keys = match &bound[..] {
            [value] if matches!(name, "min" | "max") => self.order_of(&result_collation, &value.ty)?.is_some(),
            _ => false,
        };
        if compares_keys {
            bound = bound
                .into_iter()
                .map(|value| self.bind_sort_key(value, &result_collation))
                .collect::<Result<_, _>>()?;
        }
        let collations: Vec<Collation> = bound.iter().map(|argument| argument.collation.clone()).collect();
        let types: Vec<Type> = bound.iter().map(|argument| argument.ty.clone()).collect();
        let ResolvedAggregate { aggregate: function, finalizer, direct_arguments } =
            resolve_aggregate_call(name, &types)?;
        self.require_open_level_to_store(
            finalizer.as_ref().map_or(0, |it| it.feature_level),
            format_args!("{name}()"),
        )?;
        match (direct_arguments, call.within_group.is_empty()) {
            (None, false) => {
                return Err(wrong_kind(format!(
                    "{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"
                )));
            }
            (Some(_), true) => {
                return Err(wrong_kind(format!("WITHIN GROUP is required for ordered-set aggregate {name}")));
            }
            (Some(direct), false) if direct != written || distinct || !list.clauses.is_empty() => {
                return Err(Error::syntax(format!(
                    "{name} takes {direct} arguments before WITHIN GROUP, without DISTINCT or ORDER BY"
                )));
            }
            _ => {}
        }
        let direct = direct_arguments.unwrap_or(0);
        let targets = finalizer.iter().flat_map(|finalizer| &finalizer.arguments[..direct]).chain(&function.arguments);
        let coerced =
            bound.into_iter().zip(targets).map(|(argument, ty)| self.coerce(argument, ty, CastContext::Implicit));
        let mut direct_values = coerced.collect::<Result<Vec<_>, _>>()?;
        let arguments = direct_values.split_off(direct);

        let aggregated = || {
            let typed = arguments.iter().zip(&function.arguments).zip(&collations[direct..]);
            typed.map(|((expr, ty), collation)| TypedExpr {
                collation: collation.clone(),
                ..TypedExpr::new(expr.clone(), ty.clone())
            })
        };
        let mut order_by = Vec::new();
        for (key, argument) in call.within_group.iter().zip(aggregated()) {
            order_by.push(self.sort_key(argument, key)?);
        }
        for clause in &list.clauses {
            let ast::FunctionArgumentClause::OrderBy(keys) = clause else {
                return Err(Error::unsupported(format_args!("{clause} in a call of an aggregate"), ""));
            };
            for key in keys {
                let value = self.expression(&key.expr)?;
                order_by.push(self.sort_key(value, key)?);
            }
        }
        if distinct {
            function.arguments.iter().try_for_each(|ty| require_comparable(ty, "an equality operator"))?;
        }
        // PostgreSQL finds distinct values by sorting, and aggregates that keep their input's order show that.
        if distinct && order_by.is_empty() && (finalizer.is_some() || matches!(name, "string_agg" | "array_agg")) {
            for argument in aggregated() {
                // DISTINCT promises no order, so a record that cannot be collated need not be refused.
                let collation = argument.collation.clone();
                let is_refused = argument.ty.is_record() && self.order_of(&collation, &argument.ty).is_err();
                let TypedExpr { expr, ty, .. } =
                    if is_refused { argument } else { self.bind_sort_key(argument, &collation)? };
                order_by.push((expr, ty, false, false));
            }
        }
        let filter = self.aggregate_filter(call)?;
        self.operand_collation = result_collation;
        let finalizer = finalizer.or_else(|| compares_keys.then(|| value_of_collation_key(&function.result)));
        let finalizer = Finalizer { function: finalizer.map(|finalizer| (finalizer, direct_values)), fold };
        Ok((AggregateCall { function, arguments, distinct, filter, order_by }, finalizer))
    }

    fn aggregate_filter(&mut self, call: &ast::Function) -> Result<Option<Expr>, Error> {
        let Some(filter) = &call.filter else { return Ok(None) };
        let typed = self.expression(filter)?;
        self.condition(typed, "FILTER").map(Some)
    }

    /// Collects the sort keys of the group, to compare them with the direct arguments.
    fn hypothetical_call(
        &mut self,
        name: &str,
        call: &ast::Function,
        direct: Vec<TypedExpr>,
    ) -> Result<(AggregateCall, Finalizer), Error> {
        if direct.len() != call.within_group.len() {
            let message = format!("function {name} with {} direct arguments does not exist", direct.len());
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message)
                .with_hint("Pass one argument for each sort key of WITHIN GROUP."));
        }
        let (mut keys, mut fields, mut values, mut types) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (value, written) in direct.into_iter().zip(&call.within_group) {
            let pair = vec![self.expression(&written.expr)?, value];
            let collation = Collation::of_all(&pair);
            let (pair, ty) = self.coerce_to_common_type("WITHIN GROUP", pair)?;
            for (expr, is_direct) in pair.into_iter().zip([false, true]) {
                let typed = TypedExpr { collation: collation.clone(), ..TypedExpr::new(expr, ty.clone()) };
                let (expr, ty, descending, nulls_first) = self.sort_key(typed, written)?;
                if is_direct {
                    values.extend([expr, Expr::boolean(descending), Expr::boolean(nulls_first)]);
                    types.extend([ty, Type::Bool, Type::Bool]);
                } else {
                    keys.push(expr);
                    fields.push(Field::new(format!("f{}", keys.len()), ty));
                }
            }
        }
        let row = construct(Type::record(fields), keys);
        let function = resolve_aggregate("array_agg", &[row.ty])?;
        types.push(function.result.clone());
        let rank = hypothetical_function(name, types).ok_or_else(|| Error::internal("no hypothetical aggregate"))?;
        self.require_open_level_to_store(rank.feature_level, format_args!("{name}() WITHIN GROUP"))?;
        let filter = self.aggregate_filter(call)?;
        let call = AggregateCall { function, arguments: vec![row.expr], distinct: false, filter, order_by: Vec::new() };
        Ok((call, Finalizer { function: Some((rank, values)), fold: None }))
    }

    /// A key of the ORDER BY in an aggregate or window: expression, type, descending, NULLs first.
    pub(crate) fn sort_key(
        &mut self,
        value: TypedExpr,
        key: &ast::OrderByExpr,
    ) -> Result<(Expr, Type, bool, bool), Error> {
        let SortOrder { descending, nulls_first, is_bytewise } = sort_order(&key.options)?;
        let (collation, value) = (value.collation.clone().byte_order_if(is_bytewise), self.resolve_unknown(value)?);
        let TypedExpr { expr, ty, .. } = self.bind_sort_key(value, &collation)?;
        require_comparable(&ty, "an ordering operator")?;
        Ok((expr, ty, descending, nulls_first))
    }
}
