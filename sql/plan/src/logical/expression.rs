//! Bound expressions: SQL's expressions after names and types are resolved.
//!
//! An expression is evaluated against one row. Columns, parameters and InitPlan results are plain indexes. The latter
//! are computed before the first row, by uncorrelated subqueries or by the transaction. Operators, functions and casts
//! are implemented in the crates below; only the forms that do not evaluate all their arguments are here.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, OnceLock};

use super::relational::Subquery;
use super::routine_call::Callee;
use super::series::SeriesPlan;
use super::spilled_list::SpilledList;
use crate::cancel::check_interrupt;
use crate::cast::Cast;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{BinaryFn, BinaryOp, FunctionSig, UnaryFn, Volatility, logic};
use crate::types::Type;
use crate::value::{Array, Row, Value};

/// The inputs of an expression besides the row.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The session and the statement.
    pub context: &'a dyn EvalContext,
    /// Values of `$1`, `$2`, ...
    pub parameters: &'a [Value],
    /// The results of the InitPlans.
    pub init_plan_results: &'a [ExecParam],
    /// The values that the operators around a correlated plan pass to it.
    pub arguments: &'a [ExecParam],
}

impl<'a> Scope<'a> {
    /// For expressions without parameters and subqueries.
    pub fn of(context: &'a dyn EvalContext) -> Scope<'a> {
        Scope { context, parameters: &[], init_plan_results: &[], arguments: &[] }
    }
}

/// Checks for an interrupt before an operator or a cast whose work grows with its operand: a batch of rows may take
/// minutes.
fn check_interrupt_before(operand: &Value) -> Result<(), Error> {
    match operand {
        Value::Text(_) | Value::Char(_) | Value::Bytes(_) | Value::Array(_) | Value::Numeric(_) | Value::Datum(_) => {
            check_interrupt()
        }
        _ => Ok(()),
    }
}

/// The complete rows of a data-modifying CTE or a transition table, which may be on disk.
pub trait RelationRows: Send + Sync {
    /// The number of rows.
    fn count(&self) -> usize;

    /// A batch of the rows from `position` on. It is empty only at the end.
    ///
    /// # Errors
    /// A temporary file cannot be read, or the statement is interrupted.
    fn batch(&self, position: usize) -> Result<Vec<Row>, Error>;
}

impl fmt::Debug for dyn RelationRows {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} rows", self.count())
    }
}

/// The result of an InitPlan.
#[derive(Clone, Debug)]
pub enum ExecParam {
    /// A value.
    Value(Value),
    /// The rows of a relation.
    Rows(Arc<dyn RelationRows>),
    /// A data error. It is raised only when the result is read, because a CASE may never reach it.
    Failed(Error),
    /// Filled when a [`Callee::Subquery`] is first evaluated.
    Lazy(Arc<OnceLock<ExecParam>>),
}

fn filled(cell: &OnceLock<ExecParam>) -> Result<&ExecParam, Error> {
    cell.get().ok_or_else(|| Error::internal("the result of a lazy InitPlan was read before it ran"))
}

impl ExecParam {
    /// The value in it.
    fn value(&self) -> Result<&Value, Error> {
        match self {
            ExecParam::Value(value) => Ok(value),
            ExecParam::Failed(error) => Err(error.clone()),
            ExecParam::Lazy(cell) => filled(cell)?.value(),
            ExecParam::Rows(_) => Err(Error::internal("an InitPlan returned rows where a value was expected")),
        }
    }

    /// The rows in it.
    ///
    /// # Errors
    /// The one that working them out ended with.
    pub fn rows(&self) -> Result<Arc<dyn RelationRows>, Error> {
        match self {
            ExecParam::Rows(rows) => Ok(rows.clone()),
            ExecParam::Failed(error) => Err(error.clone()),
            ExecParam::Lazy(cell) => filled(cell)?.rows(),
            ExecParam::Value(_) => Err(Error::internal("an InitPlan returned a value where rows were expected")),
        }
    }
}

/// A compiled expression.
#[derive(Clone, Debug)]
pub enum Expr {
    /// A constant.
    Constant(Value),
    /// A parameter, counted from 0.
    Parameter(usize),
    /// A column of the current row.
    Column(usize),
    /// The result of an InitPlan.
    InitPlan(usize),
    /// A value of an outer row, in a plan of the optimizer.
    Argument(usize),
    /// The result of an aggregate; replaced by a column before the plan is complete.
    Aggregate(usize),
    /// The result of a window function; replaced by a column before the plan is complete.
    Window(usize),
    /// An element of a set-returning function's result; replaced by a column before the plan is complete.
    Element(usize),
    /// GROUPING of these keys; replaced by a column before the plan is complete.
    Grouping(Vec<Expr>),
    /// All values of generate_series() as an array.
    Series(Box<SeriesPlan>),
    /// A column of an enclosing query's row, `levels` further out, from 1. Occurs only in the trees of
    /// [`super::relational`].
    Outer {
        /// How far out.
        levels: usize,
        /// The column of that row.
        ordinal: usize,
    },
    /// A subquery that refers to the current row. Occurs only in the trees of [`super::relational`].
    Subquery(Box<Subquery>),
    /// A unary operator.
    Unary(Box<(UnaryFn, Expr)>),
    /// A binary operator.
    Binary(Box<(BinaryFn, Expr, Expr)>),
    /// A function.
    Function(Box<FunctionSig>, Vec<Expr>),
    /// A call that needs the transaction. [`Expr::value`] runs it without access to tables.
    Call(Arc<Callee>, Vec<Expr>),
    /// A conversion.
    Cast(Box<(Cast, Expr)>),
    /// AND of all.
    And(Vec<Expr>),
    /// OR of all.
    Or(Vec<Expr>),
    /// NOT.
    Not(Box<Expr>),
    /// IS NULL; IS NOT NULL if `negated`.
    IsNull {
        /// Of what.
        operand: Box<Expr>,
        /// The opposite.
        negated: bool,
    },
    /// IS TRUE, IS FALSE.
    IsTruth {
        /// Of what.
        operand: Box<Expr>,
        /// The truth value to test for.
        truth: bool,
        /// The opposite.
        negated: bool,
    },
    /// IS DISTINCT FROM; IS NOT DISTINCT FROM if `negated`.
    Distinct {
        /// Both sides, of one type.
        operands: Box<(Expr, Expr)>,
        /// The opposite.
        negated: bool,
    },
    /// CASE WHEN ... THEN.
    Case {
        /// Conditions with their results.
        branches: Vec<(Expr, Expr)>,
        /// ELSE.
        otherwise: Box<Expr>,
    },
    /// CASE operand WHEN value THEN: the operand is evaluated once.
    CaseOf {
        /// The operand.
        operand: Box<Expr>,
        /// Comparison (operand cast included in it), value, result.
        branches: Vec<(Comparison, Expr)>,
        /// ELSE.
        otherwise: Box<Expr>,
    },
    /// COALESCE.
    Coalesce(Vec<Expr>),
    /// NULLIF: the comparison's left is the operand.
    NullIf(Box<(Expr, Comparison)>),
    /// GREATEST, or LEAST.
    MinMax {
        /// Of one type.
        operands: Vec<Expr>,
        /// GREATEST.
        greatest: bool,
    },
    /// IN (list); NOT IN if `negated`.
    In {
        /// The value to find.
        operand: Box<Expr>,
        /// Among what.
        list: Vec<Comparison>,
        /// The opposite.
        negated: bool,
    },
    /// `operand op ANY (array)`, or ALL.
    Quantified(Box<Quantified>),
    /// ARRAY[...].
    Array(Type, Vec<Expr>),
    /// LIKE with an ESCAPE: a special form, whose evaluation needs more than the argument values.
    Special(SpecialForm),
}

/// `x op value`, where `x` is given from outside.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The operator.
    pub op: BinaryFn,
    /// Applied to `x` first.
    pub cast: Option<Cast>,
    /// The right side.
    pub value: Expr,
}

/// `operand op ANY (array)`, or ALL.
#[derive(Clone, Debug)]
pub struct Quantified {
    /// The operator between the operand and each element.
    pub op: BinaryFn,
    /// The left side.
    pub operand: Expr,
    /// The elements.
    pub array: Expr,
    /// ALL instead of ANY.
    pub all: bool,
    /// NOT of it.
    pub negated: bool,
}

/// Forms with a piece of syntax in them.
#[derive(Clone, Debug)]
pub enum SpecialForm {
    /// LIKE ... ESCAPE.
    Like {
        /// Text and pattern.
        operands: Box<(Expr, Expr)>,
        /// The escape character; `None` for none.
        escape: Option<char>,
        /// ILIKE.
        insensitive: bool,
        /// NOT LIKE.
        negated: bool,
    },
}

impl Expr {
    /// A boolean constant.
    pub fn boolean(value: bool) -> Expr {
        Expr::Constant(Value::Bool(value))
    }

    /// Evaluates it for `row`.
    ///
    /// # Errors
    /// The errors of operators, functions and casts.
    pub fn eval(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Value, Error> {
        self.value(scope, row).map(Cow::into_owned)
    }

    /// Replaces the contents of `values` with the values of `exprs` for `row`.
    ///
    /// # Errors
    /// As [`Expr::eval`].
    #[inline]
    pub fn eval_all(exprs: &[Expr], scope: &Scope<'_>, row: &[Value], values: &mut Vec<Value>) -> Result<(), Error> {
        values.clear();
        exprs.iter().try_for_each(|expr| expr.eval(scope, row).map(|value| values.push(value)))
    }

    /// Whether it is true for `row`: neither false nor NULL. A conjunction stops at its first operand that is not true,
    /// which row-level security relies on.
    ///
    /// # Errors
    /// As [`Expr::eval`].
    pub fn holds(&self, scope: &Scope<'_>, row: &[Value]) -> Result<bool, Error> {
        let Expr::And(operands) = self else { return self.value(scope, row)?.is_true() };
        for operand in operands {
            if !operand.holds(scope, row)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`Expr::eval`], without copying what is there already.
    ///
    /// # Errors
    /// As [`Expr::eval`].
    pub fn value<'a>(&'a self, scope: &Scope<'a>, row: &'a [Value]) -> Result<Cow<'a, Value>, Error> {
        let owned = match self {
            Expr::Constant(value) => return Ok(Cow::Borrowed(value)),
            Expr::Parameter(n) => return Ok(Cow::Borrowed(&scope.parameters[*n])),
            Expr::Column(n) => return Ok(Cow::Borrowed(&row[*n])),
            Expr::InitPlan(n) => return scope.init_plan_results[*n].value().map(Cow::Borrowed),
            Expr::Argument(n) => {
                let argument = scope.arguments.get(*n).ok_or_else(|| Error::internal("an argument is not bound"))?;
                return argument.value().map(Cow::Borrowed);
            }
            Expr::Aggregate(_) | Expr::Window(_) | Expr::Element(_) | Expr::Grouping(_) => {
                return Err(Error::internal("an aggregate was left in an expression"));
            }
            Expr::Outer { .. } | Expr::Subquery(_) => {
                return Err(Error::internal("a compiled expression refers to other rows"));
            }
            Expr::Unary(unary) => unary.0.call(scope.context, &*unary.1.value(scope, row)?)?,
            Expr::Binary(binary) => {
                let (op, left, right) = &**binary;
                let left = left.value(scope, row)?;
                check_interrupt_before(&left)?;
                if op.op == BinaryOp::Concat && matches!(op.result, Type::Array(_)) {
                    // These operators are not strict.
                    return (op.eval)(scope.context, &left, &*right.value(scope, row)?).map(Cow::Owned);
                }
                if left.is_null() {
                    return Ok(Cow::Owned(Value::Null));
                }
                op.call(scope.context, &left, &*right.value(scope, row)?)?
            }
            Expr::Function(function, arguments) => {
                let arguments: Vec<Value> =
                    arguments.iter().map(|argument| argument.eval(scope, row)).collect::<Result<_, _>>()?;
                // Measuring an array takes as long as traversing it, so functions that traverse one check the memory
                // limit themselves.
                arguments.iter().filter(|value| !matches!(value, Value::Array(_))).try_for_each(Value::admit_copy)?;
                check_interrupt()?;
                match arguments.first().and_then(SpilledList::of) {
                    Some(list) => list.call(scope.context, function, &arguments[1..]),
                    None => function.call(scope.context, &arguments),
                }?
            }
            Expr::Call(callee, arguments) => callee.call_without_tables(scope, arguments, row)?,
            Expr::Cast(cast) => {
                let operand = cast.1.eval(scope, row)?;
                if !matches!((&operand, &cast.0.to), (Value::Array(_), Type::Array(_))) {
                    operand.admit_copy()?;
                }
                check_interrupt_before(&operand)?;
                match SpilledList::of(&operand) {
                    Some(list) => list.cast(scope.context, &cast.0),
                    None => cast.0.apply(scope.context, operand),
                }?
            }
            Expr::And(operands) => {
                let mut result = Some(true);
                for operand in operands {
                    result = logic::and(result, operand.value(scope, row)?.as_bool()?);
                    if result == Some(false) {
                        break;
                    }
                }
                Value::from(result)
            }
            Expr::Or(operands) => {
                let mut result = Some(false);
                for operand in operands {
                    result = logic::or(result, operand.value(scope, row)?.as_bool()?);
                    if result == Some(true) {
                        break;
                    }
                }
                Value::from(result)
            }
            Expr::Not(operand) => Value::from(logic::not(operand.value(scope, row)?.as_bool()?)),
            Expr::IsNull { operand, negated } => Value::Bool(operand.value(scope, row)?.is_null() != *negated),
            Expr::IsTruth { operand, truth, negated } => {
                Value::Bool((operand.value(scope, row)?.as_bool()? == Some(*truth)) != *negated)
            }
            Expr::Distinct { operands, negated } => {
                let same = logic::not_distinct(&*operands.0.value(scope, row)?, &*operands.1.value(scope, row)?);
                Value::Bool(same == *negated)
            }
            Expr::Case { branches, otherwise } => {
                for (condition, result) in branches {
                    if condition.holds(scope, row)? {
                        return result.value(scope, row);
                    }
                }
                return otherwise.value(scope, row);
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                let operand = operand.value(scope, row)?;
                for (comparison, result) in branches {
                    if comparison.holds(scope, row, &operand)? == Some(true) {
                        return result.value(scope, row);
                    }
                }
                return otherwise.value(scope, row);
            }
            Expr::Coalesce(operands) => {
                for operand in operands {
                    let value = operand.value(scope, row)?;
                    if !value.is_null() {
                        return Ok(value);
                    }
                }
                Value::Null
            }
            Expr::NullIf(both) => {
                let (operand, comparison) = &**both;
                let value = operand.value(scope, row)?;
                if comparison.holds(scope, row, &value)? == Some(true) {
                    Value::Null
                } else {
                    return Ok(value);
                }
            }
            Expr::MinMax { operands, greatest } => {
                let values: Vec<Value> =
                    operands.iter().map(|operand| operand.eval(scope, row)).collect::<Result<_, _>>()?;
                if *greatest { logic::greatest(&values) } else { logic::least(&values) }
            }
            Expr::In { operand, list, negated } => {
                let operand = operand.value(scope, row)?;
                let mut result = Some(false);
                for comparison in list {
                    result = logic::or(result, comparison.holds(scope, row, &operand)?);
                    if result == Some(true) {
                        break;
                    }
                }
                Value::from(if *negated { logic::not(result) } else { result })
            }
            Expr::Quantified(quantified) => {
                let result = quantified.holds(scope, row)?;
                Value::from(if quantified.negated { logic::not(result) } else { result })
            }
            Expr::Array(element, values) => {
                let values: Vec<Value> = values.iter().map(|value| value.eval(scope, row)).collect::<Result<_, _>>()?;
                Value::Array(Array::new(element.clone(), values).into())
            }
            Expr::Series(series) => series.array(scope, row)?,
            Expr::Special(special) => special.eval(scope, row)?,
        };
        quorate_budget::check()?;
        Ok(Cow::Owned(owned))
    }

    /// Calls `visit` for this expression and all below it, parents first.
    pub fn walk(&self, visit: &mut dyn FnMut(&Expr)) {
        visit(self);
        match self {
            Expr::Constant(_)
            | Expr::Parameter(_)
            | Expr::Column(_)
            | Expr::InitPlan(_)
            | Expr::Argument(_)
            | Expr::Aggregate(_)
            | Expr::Window(_)
            | Expr::Element(_)
            | Expr::Outer { .. } => {}
            Expr::Series(series) => {
                series.start.walk(visit);
                series.stop.walk(visit);
                series.step.walk(visit);
            }
            Expr::Subquery(subquery) => {
                subquery.kind.members().iter().for_each(|member| member.operand.walk(visit));
            }
            Expr::Unary(unary) => unary.1.walk(visit),
            Expr::Binary(binary) => {
                binary.1.walk(visit);
                binary.2.walk(visit);
            }
            Expr::Cast(cast) => cast.1.walk(visit),
            Expr::Function(_, operands)
            | Expr::Call(_, operands)
            | Expr::And(operands)
            | Expr::Or(operands)
            | Expr::Coalesce(operands)
            | Expr::Grouping(operands)
            | Expr::Array(_, operands) => {
                operands.iter().for_each(|operand| operand.walk(visit));
            }
            Expr::MinMax { operands, .. } => operands.iter().for_each(|operand| operand.walk(visit)),
            Expr::Not(operand) | Expr::IsNull { operand, .. } | Expr::IsTruth { operand, .. } => operand.walk(visit),
            Expr::Distinct { operands, .. } | Expr::Special(SpecialForm::Like { operands, .. }) => {
                operands.0.walk(visit);
                operands.1.walk(visit);
            }
            Expr::Case { branches, otherwise } => {
                for (condition, result) in branches {
                    condition.walk(visit);
                    result.walk(visit);
                }
                otherwise.walk(visit);
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                operand.walk(visit);
                for (comparison, result) in branches {
                    comparison.value.walk(visit);
                    result.walk(visit);
                }
                otherwise.walk(visit);
            }
            Expr::NullIf(both) => {
                both.0.walk(visit);
                both.1.value.walk(visit);
            }
            Expr::In { operand, list, .. } => {
                operand.walk(visit);
                list.iter().for_each(|comparison| comparison.value.walk(visit));
            }
            Expr::Quantified(quantified) => {
                quantified.operand.walk(visit);
                quantified.array.walk(visit);
            }
        }
    }

    /// Replaces every expression for which `replace` returns another, parents first. Replacements are not visited.
    pub fn rewrite(&mut self, replace: &mut dyn FnMut(&Expr) -> Option<Expr>) {
        if let Some(other) = replace(self) {
            *self = other;
            return;
        }
        match self {
            Expr::Constant(_)
            | Expr::Parameter(_)
            | Expr::Column(_)
            | Expr::InitPlan(_)
            | Expr::Argument(_)
            | Expr::Aggregate(_)
            | Expr::Window(_)
            | Expr::Element(_)
            | Expr::Outer { .. } => {}
            Expr::Series(series) => {
                series.start.rewrite(replace);
                series.stop.rewrite(replace);
                series.step.rewrite(replace);
            }
            Expr::Subquery(subquery) => {
                subquery.kind.members_mut().iter_mut().for_each(|member| member.operand.rewrite(replace));
            }
            Expr::Unary(unary) => unary.1.rewrite(replace),
            Expr::Binary(binary) => {
                binary.1.rewrite(replace);
                binary.2.rewrite(replace);
            }
            Expr::Cast(cast) => cast.1.rewrite(replace),
            Expr::Function(_, operands)
            | Expr::Call(_, operands)
            | Expr::And(operands)
            | Expr::Or(operands)
            | Expr::Coalesce(operands)
            | Expr::Grouping(operands)
            | Expr::Array(_, operands) => {
                operands.iter_mut().for_each(|operand| operand.rewrite(replace));
            }
            Expr::MinMax { operands, .. } => operands.iter_mut().for_each(|operand| operand.rewrite(replace)),
            Expr::Not(operand) | Expr::IsNull { operand, .. } | Expr::IsTruth { operand, .. } => {
                operand.rewrite(replace)
            }
            Expr::Distinct { operands, .. } | Expr::Special(SpecialForm::Like { operands, .. }) => {
                operands.0.rewrite(replace);
                operands.1.rewrite(replace);
            }
            Expr::Case { branches, otherwise } => {
                for (condition, result) in branches {
                    condition.rewrite(replace);
                    result.rewrite(replace);
                }
                otherwise.rewrite(replace);
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                operand.rewrite(replace);
                for (comparison, result) in branches {
                    comparison.value.rewrite(replace);
                    result.rewrite(replace);
                }
                otherwise.rewrite(replace);
            }
            Expr::NullIf(both) => {
                both.0.rewrite(replace);
                both.1.value.rewrite(replace);
            }
            Expr::In { operand, list, .. } => {
                operand.rewrite(replace);
                list.iter_mut().for_each(|comparison| comparison.value.rewrite(replace));
            }
            Expr::Quantified(quantified) => {
                quantified.operand.rewrite(replace);
                quantified.array.rewrite(replace);
            }
        }
    }

    /// Whether it depends on the row.
    pub fn uses_columns(&self) -> bool {
        let mut found = false;
        self.walk(&mut |expr| {
            found |= matches!(
                expr,
                Expr::Column(_)
                    | Expr::Aggregate(_)
                    | Expr::Window(_)
                    | Expr::Element(_)
                    | Expr::Grouping(_)
                    | Expr::Outer { .. }
                    | Expr::Subquery(_)
            );
        });
        found
    }

    /// Whether it depends on values that exist only while the statement runs.
    pub fn needs_execution(&self) -> bool {
        let mut found = false;
        self.walk(&mut |expr| {
            found |= matches!(expr, Expr::Parameter(_) | Expr::InitPlan(_) | Expr::Argument(_) | Expr::Call(..))
        });
        found
    }

    /// Whether it may return a different value each time.
    pub fn is_volatile(&self) -> bool {
        let mut found = false;
        self.walk(&mut |expr| {
            found |= match expr {
                Expr::Function(function, _) => function.volatility == Volatility::Volatile,
                Expr::Call(callee, _) => callee.volatility() == Volatility::Volatile,
                _ => false,
            };
        });
        found
    }
}

impl Comparison {
    fn holds(&self, scope: &Scope<'_>, row: &[Value], operand: &Value) -> Result<Option<bool>, Error> {
        self.compare(scope.context, operand, &*self.value.value(scope, row)?)
    }

    /// Compares `operand` with the evaluated right side.
    ///
    /// # Errors
    /// Errors of the cast or the operator.
    #[inline]
    pub fn compare(&self, context: &dyn EvalContext, operand: &Value, value: &Value) -> Result<Option<bool>, Error> {
        check_interrupt_before(operand)?;
        match &self.cast {
            None => self.op.call(context, operand, value)?.as_bool(),
            Some(cast) => self.op.call(context, &cast.apply(context, operand.clone())?, value)?.as_bool(),
        }
    }
}

impl Quantified {
    /// Whether a cast of the array changes no element.
    pub(crate) fn is_relabeling(cast: &Cast) -> bool {
        matches!((cast.from.element(), cast.to.element()), (Some(Type::Varchar(_) | Type::Name), Some(Type::Text)))
    }

    fn holds(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Option<bool>, Error> {
        let operand = self.operand.value(scope, row)?;
        check_interrupt()?;
        // Such a cast would copy the array and lose its hash table for each row.
        let array = match &self.array {
            Expr::Cast(cast) if Quantified::is_relabeling(&cast.0) => &cast.1,
            array => array,
        };
        match &*array.value(scope, row)? {
            Value::Null => Ok(None),
            Value::Array(array) if self.all => logic::all(scope.context, &self.op, &operand, array),
            Value::Array(array) => logic::any(scope.context, &self.op, &operand, array),
            other => match SpilledList::of(other) {
                Some(list) => list.compare(scope.context, (&self.op, self.all), &operand),
                None => Err(crate::value::mismatch("array", other)),
            },
        }
    }
}

impl SpecialForm {
    fn eval(&self, scope: &Scope<'_>, row: &[Value]) -> Result<Value, Error> {
        match self {
            SpecialForm::Like { operands, escape, insensitive, negated } => {
                let (text, pattern) = (operands.0.value(scope, row)?, operands.1.value(scope, row)?);
                let (Some(text), Some(pattern)) = (text.as_str(), pattern.as_str()) else { return Ok(Value::Null) };
                let matches = if *insensitive {
                    crate::functions::like_insensitive(scope.context.ctype(), text, pattern, *escape)?
                } else {
                    crate::functions::like(text, pattern, *escape)?
                };
                Ok(Value::Bool(matches != *negated))
            }
        }
    }
}
