//! Window functions: calls with OVER, and the windows that WINDOW names.

use std::collections::HashSet;

use sqlparser::ast::{self, FunctionArgumentClause, FunctionArguments, NamedWindowExpr, WindowType};

use super::aggregates::{Finalizer, add_call};
use super::routine_lookup::FunctionName;
use crate::bind::binder::{Binder, TypedExpr};
use crate::bind::name_scope::Clause;
use crate::cast::{CastContext, common_type, resolve_cast};
use crate::error::{Error, SqlState};
use crate::functions::{is_aggregate, require_comparable};
use crate::logical::expression::Expr;
use crate::logical::relational::{Frame, FrameBound, FrameUnit, WindowCall, WindowFunction};
use crate::parse::syntax::DeepCopy;
use crate::parse::{FrameExclusion, fold};
use crate::types::Type;

/// How deep named windows may refer to each other.
const NAMES_MAX: usize = 32;

impl Binder<'_> {
    /// Makes the windows of a WINDOW clause available by name.
    pub(crate) fn define_windows(&mut self, definitions: &[ast::NamedWindowDefinition]) -> Result<(), Error> {
        let mut names = HashSet::new();
        if let Some(ast::NamedWindowDefinition(name, _)) =
            definitions.iter().find(|window| !names.insert(fold(&window.0)))
        {
            let error = Error::new(SqlState::WINDOWING_ERROR, format!("window \"{}\" is already defined", fold(name)));
            return Err(self.locate_at(error, self.position_of(name)));
        }
        self.level.named_windows = definitions.iter().map(DeepCopy::deep_copy).collect();
        Ok(())
    }

    /// Binds a call with OVER. `defined` is its name if it means a user-defined aggregate.
    pub(crate) fn window(
        &mut self,
        name: &str,
        function: &ast::Function,
        over: &WindowType,
        defined: Option<&FunctionName>,
    ) -> Result<TypedExpr, Error> {
        self.level.scope.clause.check_window_allowed()?;
        let spec = self.window_spec(over)?;
        let (call, finalizer) =
            self.in_scope(Clause::Window, |binder| binder.window_call(name, function, &spec, defined))?;
        let ty = call.ty.clone();
        let may_repeat = self.mode.is_in_sort_key && !call.parts().any(Expr::is_volatile);
        let result = TypedExpr::new(Expr::Window(add_call(&mut self.level.windows, call, may_repeat)), ty);
        Ok(match finalizer {
            Some(finalizer) => finalizer.apply(result),
            None => result,
        })
    }

    /// A window with the clauses that it inherits from the one that it names.
    fn window_spec(&self, over: &WindowType) -> Result<ast::WindowSpec, Error> {
        let mut spec = match over {
            WindowType::NamedWindow(name) => return self.named_window(name, NAMES_MAX),
            WindowType::WindowSpec(spec) => spec.deep_copy(),
        };
        if let Some(name) = spec.window_name.take() {
            let base = self.named_window(&name, NAMES_MAX)?;
            spec = inherit_window(base, spec, &name)?;
        }
        Ok(spec)
    }

    fn named_window(&self, name: &ast::Ident, depth: usize) -> Result<ast::WindowSpec, Error> {
        let wanted = fold(name);
        let definition = self.level.named_windows.iter().find(|definition| fold(&definition.0) == wanted);
        let Some(definition) = definition.filter(|_| depth > 0) else {
            let error = Error::new(SqlState::UNDEFINED_OBJECT, format!("window \"{wanted}\" does not exist"));
            return Err(self.locate_at(error, self.position_of(name)));
        };
        match &definition.1 {
            NamedWindowExpr::NamedWindow(other) => self.named_window(other, depth - 1),
            NamedWindowExpr::WindowSpec(spec) => match &spec.window_name {
                None => Ok(spec.deep_copy()),
                Some(base) => inherit_window(self.named_window(base, depth - 1)?, spec.deep_copy(), base),
            },
        }
    }

    fn window_call(
        &mut self,
        name: &str,
        function: &ast::Function,
        spec: &ast::WindowSpec,
        defined: Option<&FunctionName>,
    ) -> Result<(WindowCall, Option<Finalizer>), Error> {
        if !function.within_group.is_empty() {
            let message = format!("OVER is not supported for ordered-set aggregate {name}");
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut finalizer = None;
        let FunctionArguments::List(list) = &function.args else {
            return Err(Error::syntax(format!("invalid syntax in call of function {name}")));
        };
        let (function, arguments, filter, ty) = if is_aggregate(name) || defined.is_some() {
            let (call, finish) = self.aggregate_call(name, function, defined)?;
            finalizer = Some(finish.over_frames());
            if call.distinct {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "DISTINCT is not implemented for window functions",
                ));
            }
            if !call.order_by.is_empty() {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "aggregate ORDER BY is not implemented for window functions",
                ));
            }
            let ty = call.function.result.clone();
            (WindowFunction::Aggregate(call.function), call.arguments, call.filter, ty)
        } else {
            if function.filter.is_some() {
                return Err(Error::new(
                    SqlState::FEATURE_NOT_SUPPORTED,
                    "FILTER is not implemented for non-aggregate window functions",
                ));
            }
            if let Some(clause) = list.clauses.first() {
                let clause = match clause {
                    FunctionArgumentClause::IgnoreOrRespectNulls(_) => "IGNORE NULLS".to_owned(),
                    other => other.to_string(),
                };
                return Err(Error::unsupported(format_args!("{clause} in a window function"), ""));
            }
            let arguments = self.positional_arguments(&list.args)?;
            let (function, arguments, ty) = self.window_function(name, arguments)?;
            (function, arguments, None, ty)
        };
        let result_collation = self.operand_collation.clone();
        let (exclusion, partition_keys) = FrameExclusion::split(&spec.partition_by);
        let mut partition_by = Vec::with_capacity(partition_keys.len());
        for expr in partition_keys {
            let typed = self.expression(expr)?;
            let typed = self.resolve_unknown(typed)?;
            require_comparable(&typed.ty, "an equality operator")?;
            partition_by.push((typed.expr, typed.ty));
        }
        let mut order_by = Vec::with_capacity(spec.order_by.len());
        for key in &spec.order_by {
            let value = self.expression(&key.expr)?;
            order_by.push(self.sort_key(value, key)?);
        }
        let frame = self.frame(spec.window_frame.as_ref(), exclusion, &order_by)?;
        self.operand_collation = result_collation;
        Ok((WindowCall { function, arguments, filter, partition_by, order_by, frame, ty }, finalizer))
    }

    fn window_function(
        &mut self,
        name: &str,
        arguments: Vec<TypedExpr>,
    ) -> Result<(WindowFunction, Vec<Expr>, Type), Error> {
        let count = arguments.len();
        let (function, least, most) = match name {
            "row_number" => (WindowFunction::RowNumber, 0, 0),
            "rank" => (WindowFunction::Rank, 0, 0),
            "dense_rank" => (WindowFunction::DenseRank, 0, 0),
            "percent_rank" => (WindowFunction::PercentRank, 0, 0),
            "cume_dist" => (WindowFunction::CumeDist, 0, 0),
            "ntile" => (WindowFunction::Ntile, 1, 1),
            "lag" => (WindowFunction::Lag, 1, 3),
            "lead" => (WindowFunction::Lead, 1, 3),
            "first_value" => (WindowFunction::FirstValue, 1, 1),
            "last_value" => (WindowFunction::LastValue, 1, 1),
            "nth_value" => (WindowFunction::NthValue, 2, 2),
            _ => {
                let types: Vec<Type> = arguments.into_iter().map(|argument| argument.ty).collect();
                return Err(match crate::functions::resolve_function(name, &types) {
                    Ok(_) => Error::new(
                        SqlState::WRONG_OBJECT_TYPE,
                        format!("OVER specified, but {name} is not a window function nor an aggregate function"),
                    ),
                    Err(error) => error,
                });
            }
        };
        if count < least || count > most {
            let types: Vec<String> = arguments.iter().map(|argument| argument.ty.plain_name().to_string()).collect();
            let message = format!("function {name}({}) does not exist", types.join(", "));
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message));
        }
        let mut arguments = arguments.into_iter();
        let mut bound = Vec::with_capacity(count);
        let ty = match function {
            WindowFunction::RowNumber | WindowFunction::Rank | WindowFunction::DenseRank => Type::Int64,
            WindowFunction::PercentRank | WindowFunction::CumeDist => Type::Float8,
            WindowFunction::Ntile => Type::Int32,
            _ => {
                let mut value = arguments.next().expect("counted above");
                let offset = arguments.next();
                let otherwise = arguments.next();
                if let Some(otherwise) = &otherwise {
                    let ty = common_type(name, &[value.ty.clone(), otherwise.ty.clone()])?;
                    value = TypedExpr::new(self.coerce(value, &ty, CastContext::Implicit)?, ty);
                }
                let value = self.resolve_unknown(value)?;
                let ty = value.ty.clone();
                bound.push(value.expr);
                if let Some(offset) = offset {
                    bound.push(self.coerce(offset, &Type::Int32, CastContext::Implicit)?);
                }
                if let Some(otherwise) = otherwise {
                    bound.push(self.coerce(otherwise, &ty, CastContext::Implicit)?);
                }
                return Ok((function, bound, ty));
            }
        };
        for argument in arguments {
            bound.push(self.coerce(argument, &Type::Int32, CastContext::Implicit)?);
        }
        Ok((function, bound, ty))
    }

    fn frame(
        &mut self,
        frame: Option<&ast::WindowFrame>,
        exclusion: FrameExclusion,
        order_by: &[(Expr, Type, bool, bool)],
    ) -> Result<Frame, Error> {
        let Some(frame) = frame else { return Ok(Frame::up_to_current(FrameUnit::Range)) };
        let unit = match frame.units {
            ast::WindowFrameUnits::Rows => FrameUnit::Rows,
            ast::WindowFrameUnits::Range => FrameUnit::Range,
            ast::WindowFrameUnits::Groups => FrameUnit::Groups,
        };
        let wrong = |message: &str| Error::new(SqlState::WINDOWING_ERROR, message);
        let start = self.bound(&frame.start_bound, unit, order_by, true)?;
        let end = match &frame.end_bound {
            Some(end) => self.bound(end, unit, order_by, false)?,
            None => FrameBound::Current,
        };
        match (&start, &end) {
            (FrameBound::End, _) => return Err(wrong("frame start cannot be UNBOUNDED FOLLOWING")),
            (_, FrameBound::Start) => return Err(wrong("frame end cannot be UNBOUNDED PRECEDING")),
            (FrameBound::Current, FrameBound::Preceding(_)) => {
                return Err(wrong("frame starting from current row cannot have preceding rows"));
            }
            (FrameBound::Following(_), FrameBound::Current) => {
                return Err(wrong("frame starting from following row cannot end with current row"));
            }
            (FrameBound::Following(_), FrameBound::Preceding(_)) => {
                return Err(wrong("frame starting from following row cannot have preceding rows"));
            }
            _ => {}
        }
        if unit == FrameUnit::Groups && order_by.is_empty() {
            return Err(wrong("GROUPS mode requires an ORDER BY clause"));
        }
        Ok(Frame { unit, start, end, exclusion })
    }

    fn bound(
        &mut self,
        bound: &ast::WindowFrameBound,
        unit: FrameUnit,
        order_by: &[(Expr, Type, bool, bool)],
        is_start: bool,
    ) -> Result<FrameBound, Error> {
        let (expr, make): (_, fn(Expr) -> FrameBound) = match bound {
            ast::WindowFrameBound::CurrentRow => return Ok(FrameBound::Current),
            ast::WindowFrameBound::Preceding(None) if is_start => return Ok(FrameBound::Start),
            ast::WindowFrameBound::Preceding(None) => {
                return Err(Error::new(SqlState::WINDOWING_ERROR, "frame end cannot be UNBOUNDED PRECEDING"));
            }
            ast::WindowFrameBound::Following(None) => return Ok(FrameBound::End),
            ast::WindowFrameBound::Preceding(Some(expr)) => (expr, FrameBound::Preceding),
            ast::WindowFrameBound::Following(Some(expr)) => (expr, FrameBound::Following),
        };
        let clause = match unit {
            FrameUnit::Rows => "ROWS",
            FrameUnit::Range => "RANGE",
            FrameUnit::Groups => "GROUPS",
        };
        let typed = self.expression(expr)?;
        let offset = self.frame_offset(typed, unit, clause, order_by).map_err(|error| self.locate(error, expr))?;
        let mut refusal = None;
        offset.walk(&mut |part| match part {
            Expr::Aggregate(_) | Expr::Grouping(_) => {
                let message = format!("aggregate functions are not allowed in window {clause}");
                refusal = Some(Error::new(SqlState::GROUPING_ERROR, message));
            }
            Expr::Subquery(_) => {
                refusal = Some(Error::unsupported(
                    "a correlated subquery in a frame offset",
                    "Compute it in the outer query.",
                ));
            }
            _ => {}
        });
        if !offset.columns().is_empty() {
            let message = format!("argument of {clause} must not contain variables");
            refusal = Some(Error::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        if offset.must_await() && offset.has_outer_references() {
            let feature = "a user-defined or sequence function of an outer row in a frame offset";
            refusal = Some(Error::unsupported(feature, "Compute it in the outer query."));
        }
        match refusal {
            Some(error) => Err(self.locate(error, expr)),
            None => Ok(make(self.evaluated_first(offset))),
        }
    }

    /// Converts an offset to `bigint`, or for RANGE to the type of the distance between two sort keys.
    fn frame_offset(
        &mut self,
        offset: TypedExpr,
        unit: FrameUnit,
        clause: &str,
        order_by: &[(Expr, Type, bool, bool)],
    ) -> Result<Expr, Error> {
        let converts = |target: &Type, context| resolve_cast(&offset.ty, target, context).is_ok();
        if unit != FrameUnit::Range {
            if !converts(&Type::Int64, CastContext::Assignment) {
                let message = format!("argument of {clause} must be type bigint, not type {}", offset.ty.plain_name());
                return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
            }
            return self.coerce(offset, &Type::Int64, CastContext::Assignment);
        }
        let feature = "RANGE with offset PRECEDING/FOLLOWING";
        let [(_, key, ..)] = order_by else {
            let message = format!("{feature} requires exactly one ORDER BY column");
            return Err(Error::new(SqlState::WINDOWING_ERROR, message));
        };
        let unsupported = format!("{feature} is not supported for column type {}", key.plain_name());
        let target = match key {
            Type::Int16 | Type::Int32 if offset.ty == Type::Unknown => key.clone(),
            Type::Int16 | Type::Int32 | Type::Int64 => Type::Int64,
            Type::Float4 | Type::Float8 => Type::Float8,
            Type::Numeric(_) => Type::Numeric(None),
            Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::TimestampTz(_) | Type::Interval(_) => {
                Type::INTERVAL
            }
            _ => return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, unsupported)),
        };
        if !converts(&target, CastContext::Implicit) {
            let message = format!("{unsupported} and offset type {}", offset.ty.plain_name());
            let error = Error::new(SqlState::FEATURE_NOT_SUPPORTED, message);
            return Err(error.with_hint("Cast the offset value to an appropriate type."));
        }
        self.coerce(offset, &target, CastContext::Implicit)
    }
}

/// A window that names another: it inherits PARTITION BY, and ORDER BY if it has none.
fn inherit_window(base: ast::WindowSpec, spec: ast::WindowSpec, name: &ast::Ident) -> Result<ast::WindowSpec, Error> {
    let name = fold(name);
    let wrong = |what: &str| Error::new(SqlState::WINDOWING_ERROR, format!("cannot {what} of window \"{name}\""));
    if !FrameExclusion::split(&spec.partition_by).1.is_empty() {
        return Err(wrong("override PARTITION BY clause"));
    }
    if !spec.order_by.is_empty() && !base.order_by.is_empty() {
        return Err(wrong("override ORDER BY clause"));
    }
    if base.window_frame.is_some() {
        let message = format!("cannot copy window \"{name}\" because it has a frame clause");
        return Err(Error::new(SqlState::WINDOWING_ERROR, message));
    }
    let order_by = if spec.order_by.is_empty() { base.order_by } else { spec.order_by };
    Ok(ast::WindowSpec {
        window_name: None,
        // The list of `spec` holds at most the marker for EXCLUDE.
        partition_by: spec.partition_by.into_iter().chain(base.partition_by).collect(),
        order_by,
        window_frame: spec.window_frame,
    })
}
