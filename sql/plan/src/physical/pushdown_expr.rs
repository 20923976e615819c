//! The serialized form in which expressions are pushed down to replicas.
//!
//! Operators, functions, casts and aggregates are sent by name and types, and the replica resolves them as the binder
//! does. [`of`] verifies that: an expression that would resolve to something else is not pushed down. Parts that depend
//! only on constants, parameters and the session are evaluated beforehand. Parts that depend on the row *and* on the
//! session (time zone, date style, settings, clock, catalog) are not pushed down, so the replica needs no session. The
//! one exception is a pushdown plan that includes the time zone ([`SessionInputs::TimeZone`]).

use serde::{Deserialize, Serialize};

use crate::cast::{Cast, CastContext, resolve_cast};
use crate::error::Error;
use crate::functions::{
    BinaryFn, BinaryOp, FunctionSig, UnaryOp, Volatility, resolve_aggregate, resolve_binary, resolve_function,
    resolve_unary,
};
use crate::logical::expression::{Comparison, Expr, Quantified, SpecialForm};
use crate::logical::relational::AggregateCall;
use crate::logical::spilled_list::SpilledList;
use crate::types::Type;
use crate::value::Value;

/// Deeper expressions are not pushed down.
const DEPTH_MAX: usize = 64;

/// An operator with two operands.
#[derive(Serialize, Deserialize)]
pub(crate) struct Operator(BinaryOp, Type, Type);

/// A conversion: from, to, whether explicit.
#[derive(Serialize, Deserialize)]
pub(crate) struct Conversion(Type, Type, bool);

/// `x op value`, with the conversion of `x`.
#[derive(Serialize, Deserialize)]
pub(crate) struct PushdownComparison {
    op: Operator,
    cast: Option<Conversion>,
    value: PushdownExpr,
}

/// An expression.
#[derive(Serialize, Deserialize)]
pub(crate) enum PushdownExpr {
    Constant(Value),
    Column(usize),
    Unary(UnaryOp, Type, Box<PushdownExpr>),
    Binary(Operator, Box<(PushdownExpr, PushdownExpr)>),
    Function(String, Vec<Type>, Vec<PushdownExpr>),
    Cast(Conversion, Box<PushdownExpr>),
    And(Vec<PushdownExpr>),
    Or(Vec<PushdownExpr>),
    Not(Box<PushdownExpr>),
    IsNull(Box<PushdownExpr>, bool),
    IsTruth(Box<PushdownExpr>, bool, bool),
    Distinct(Box<(PushdownExpr, PushdownExpr)>, bool),
    Case(Vec<(PushdownExpr, PushdownExpr)>, Box<PushdownExpr>),
    CaseOf(Box<PushdownExpr>, Vec<(PushdownComparison, PushdownExpr)>, Box<PushdownExpr>),
    Coalesce(Vec<PushdownExpr>),
    NullIf(Box<(PushdownExpr, PushdownComparison)>),
    MinMax(Vec<PushdownExpr>, bool),
    In(Box<PushdownExpr>, Vec<PushdownComparison>, bool),
    Quantified { op: Operator, sides: Box<(PushdownExpr, PushdownExpr)>, all: bool, negated: bool },
    Array(Type, Vec<PushdownExpr>),
    Like { sides: Box<(PushdownExpr, PushdownExpr)>, escape: Option<char>, insensitive: bool, negated: bool },
}

/// A call of an aggregate.
#[derive(Serialize, Deserialize)]
pub(crate) struct Call {
    name: String,
    types: Vec<Type>,
    arguments: Vec<PushdownExpr>,
    filter: Option<PushdownExpr>,
}

/// Evaluates an expression that is the same for all rows. `None` if that fails, which only a row may report.
pub type ConstEvaluator<'f> = &'f mut dyn FnMut(&Expr) -> Option<Value>;

/// The session's settings that a pushdown plan includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionInputs {
    Nothing,
    TimeZone,
}

/// Whether an expression can be part of a pushdown plan.
pub fn can_push_down(expr: &Expr, session_inputs: SessionInputs) -> bool {
    of(expr, session_inputs, &mut |_| Some(Value::Null)).is_some()
}

/// Whether a pushdown plan can compute a partial state of an aggregate.
pub(crate) fn can_push_down_aggregate(call: &AggregateCall) -> bool {
    of_call(call, &mut |_| Some(Value::Null)).is_some()
}

/// The expression as data; `None` if it cannot be pushed down.
pub(crate) fn of(expr: &Expr, session_inputs: SessionInputs, eval_const: ConstEvaluator<'_>) -> Option<PushdownExpr> {
    Translator { eval_const, session_inputs, depth: 0 }.translate(expr)
}

/// The call as data; `None` if it cannot be pushed down, or its states cannot be merged.
pub(crate) fn of_call(call: &AggregateCall, eval_const: ConstEvaluator<'_>) -> Option<Call> {
    let function = &call.function;
    if !function.merges_exactly() || call.distinct || !call.order_by.is_empty() {
        return None;
    }
    let found = resolve_aggregate(&function.name, &function.arguments).ok()?;
    if found.arguments != function.arguments || found.result != function.result {
        return None;
    }
    let mut translator = Translator { eval_const, session_inputs: SessionInputs::Nothing, depth: 0 };
    Some(Call {
        name: function.name.clone(),
        types: function.arguments.clone(),
        arguments: translator.all(&call.arguments)?,
        filter: match &call.filter {
            Some(filter) => Some(translator.translate(filter)?),
            None => None,
        },
    })
}

struct Translator<'f, 'g> {
    eval_const: &'f mut (dyn FnMut(&Expr) -> Option<Value> + 'g),
    session_inputs: SessionInputs,
    depth: usize,
}

impl Translator<'_, '_> {
    fn all(&mut self, exprs: &[Expr]) -> Option<Vec<PushdownExpr>> {
        exprs.iter().map(|expr| self.translate(expr)).collect()
    }

    fn boxed(&mut self, expr: &Expr) -> Option<Box<PushdownExpr>> {
        self.translate(expr).map(Box::new)
    }

    fn pair(&mut self, a: &Expr, b: &Expr) -> Option<Box<(PushdownExpr, PushdownExpr)>> {
        Some(Box::new((self.translate(a)?, self.translate(b)?)))
    }

    fn comparison(&mut self, comparison: &Comparison) -> Option<PushdownComparison> {
        let cast = match &comparison.cast {
            Some(cast) => Some(self.conversion(cast)?),
            None => None,
        };
        Some(PushdownComparison { op: self.operator(&comparison.op)?, cast, value: self.translate(&comparison.value)? })
    }

    fn translate(&mut self, expr: &Expr) -> Option<PushdownExpr> {
        self.depth += 1;
        let form = if self.depth <= DEPTH_MAX { self.translate_node(expr) } else { None };
        self.depth -= 1;
        form
    }

    fn translate_node(&mut self, expr: &Expr) -> Option<PushdownExpr> {
        if let Expr::Constant(value) = expr {
            return Some(PushdownExpr::Constant(value.clone()));
        }
        if !expr.uses_columns()
            && !expr.is_volatile()
            && !expr.must_await()
            && let Some(value) = (self.eval_const)(expr)
        {
            return SpilledList::of(&value).is_none().then_some(PushdownExpr::Constant(value));
        }
        Some(match expr {
            Expr::Column(ordinal) => PushdownExpr::Column(*ordinal),
            Expr::Unary(unary) => {
                let (op, argument) = (unary.0.op, &unary.0.argument);
                resolve_unary(op, argument).ok().filter(|found| found.argument == *argument)?;
                PushdownExpr::Unary(op, argument.clone(), self.boxed(&unary.1)?)
            }
            Expr::Binary(binary) => PushdownExpr::Binary(self.operator(&binary.0)?, self.pair(&binary.1, &binary.2)?),
            Expr::Function(function, arguments) => {
                // A replica has no catalog in which to find a user-defined text search configuration.
                let mut configs = arguments
                    .iter()
                    .zip(&function.arguments)
                    .filter(|(_, ty)| ty.element().unwrap_or(ty).extended() == Some(crate::types::Extended::Regconfig));
                let is_built_in =
                    |it: &Expr| matches!(it, Expr::Constant(it) if crate::functions::is_built_in_config(it));
                configs.all(|(argument, _)| is_built_in(argument)).then_some(())?;
                self.can_push_down_function(function)?;
                PushdownExpr::Function(function.name.clone(), function.arguments.clone(), self.all(arguments)?)
            }
            Expr::Cast(cast) => PushdownExpr::Cast(self.conversion(&cast.0)?, self.boxed(&cast.1)?),
            Expr::And(operands) => PushdownExpr::And(self.all(operands)?),
            Expr::Or(operands) => PushdownExpr::Or(self.all(operands)?),
            Expr::Not(operand) => PushdownExpr::Not(self.boxed(operand)?),
            Expr::IsNull { operand, negated } => PushdownExpr::IsNull(self.boxed(operand)?, *negated),
            Expr::IsTruth { operand, truth, negated } => PushdownExpr::IsTruth(self.boxed(operand)?, *truth, *negated),
            Expr::Distinct { operands, negated } => {
                PushdownExpr::Distinct(self.pair(&operands.0, &operands.1)?, *negated)
            }
            Expr::Case { branches, otherwise } => {
                let branches = branches
                    .iter()
                    .map(|(when, then)| Some((self.translate(when)?, self.translate(then)?)))
                    .collect::<Option<_>>()?;
                PushdownExpr::Case(branches, self.boxed(otherwise)?)
            }
            Expr::CaseOf { operand, branches, otherwise } => {
                let operand = self.boxed(operand)?;
                let branches = branches
                    .iter()
                    .map(|(when, then)| Some((self.comparison(when)?, self.translate(then)?)))
                    .collect::<Option<_>>()?;
                PushdownExpr::CaseOf(operand, branches, self.boxed(otherwise)?)
            }
            Expr::Coalesce(operands) => PushdownExpr::Coalesce(self.all(operands)?),
            Expr::NullIf(both) => PushdownExpr::NullIf(Box::new((self.translate(&both.0)?, self.comparison(&both.1)?))),
            Expr::MinMax { operands, greatest } => PushdownExpr::MinMax(self.all(operands)?, *greatest),
            Expr::In { operand, list, negated } => {
                let operand = self.boxed(operand)?;
                let list = list.iter().map(|comparison| self.comparison(comparison)).collect::<Option<_>>()?;
                PushdownExpr::In(operand, list, *negated)
            }
            Expr::Quantified(any) => PushdownExpr::Quantified {
                op: self.operator(&any.op)?,
                sides: self.pair(&any.operand, &any.array)?,
                all: any.all,
                negated: any.negated,
            },
            Expr::Array(element, values) => PushdownExpr::Array(element.clone(), self.all(values)?),
            Expr::Special(SpecialForm::Like { operands, escape, insensitive, negated }) => PushdownExpr::Like {
                sides: self.pair(&operands.0, &operands.1)?,
                escape: *escape,
                insensitive: *insensitive,
                negated: *negated,
            },
            Expr::Constant(_)
            | Expr::Parameter(_)
            | Expr::InitPlan(_)
            | Expr::Argument(_)
            | Expr::Aggregate(_)
            | Expr::Window(_)
            | Expr::Element(_)
            | Expr::Grouping(_)
            | Expr::Series(_)
            | Expr::Call(..)
            | Expr::Outer { .. }
            | Expr::Subquery(_) => return None,
        })
    }

    fn operator(&self, op: &BinaryFn) -> Option<Operator> {
        let found = resolve_binary(op.op, &op.left, &op.right).ok()?;
        let same = found.left == op.left && found.right == op.right && found.result == op.result;
        let is_known = op.volatility == Volatility::Immutable || self.needs_only_time_zone(&op.left, &op.right);
        (same && is_known).then(|| Operator(op.op, op.left.clone(), op.right.clone()))
    }

    fn can_push_down_function(&self, function: &FunctionSig) -> Option<()> {
        let is_known = if function.is_cast() {
            // A cast in the shape of a function depends on what a cast depends on.
            let (from, to) = (function.arguments.first()?, &function.result);
            (function.volatility == Volatility::Immutable && is_session_independent(from, to))
                || self.needs_only_time_zone(from, to)
        } else {
            let is_of_time = matches!(&function.name[..], "date_trunc" | "date_part" | "extract" | "to_char")
                && function.arguments.iter().any(|ty| self.needs_only_time_zone(ty, ty));
            function.volatility == Volatility::Immutable || is_of_time
        };
        let found = resolve_function(&function.name, &function.arguments).ok().filter(|_| is_known)?;
        let same = found.arguments == function.arguments
            && found.result == function.result
            && found.strict == function.strict
            && found.spreads_array == function.spreads_array
            && found.is_cast() == function.is_cast();
        same.then_some(())
    }

    fn conversion(&self, cast: &Cast) -> Option<Conversion> {
        let form = Conversion(cast.from.clone(), cast.to.clone(), cast.is_explicit());
        let same = form.cast().is_ok_and(|found| found == *cast);
        let is_known = cast.is_identity()
            || is_session_independent(&cast.from, &cast.to)
            || self.needs_only_time_zone(&cast.from, &cast.to);
        (same && is_known).then_some(form)
    }

    /// Whether both are date or time types, whose operations need only the session's time zone, and the pushdown plan
    /// includes it.
    fn needs_only_time_zone(&self, a: &Type, b: &Type) -> bool {
        self.session_inputs == SessionInputs::TimeZone
            && [a, b].into_iter().all(|ty| is_zoneless_datetime(ty) || matches!(ty, Type::TimestampTz(_)))
    }
}

fn is_zoneless_datetime(ty: &Type) -> bool {
    matches!(ty, Type::Date | Type::Time(_) | Type::Timestamp(_) | Type::Interval(_))
}

/// Whether a conversion is the same in every session, whatever its settings.
fn is_session_independent(from: &Type, to: &Type) -> bool {
    let number = |ty: &Type| {
        matches!(
            ty,
            Type::Int16 | Type::Int32 | Type::Int64 | Type::Float4 | Type::Float8 | Type::Numeric(_) | Type::Bool
        )
    };
    let text = |ty: &Type| matches!(ty, Type::Text | Type::Varchar(_) | Type::Char(_) | Type::Name);
    let exact =
        |ty: &Type| matches!(ty, Type::Int16 | Type::Int32 | Type::Int64 | Type::Numeric(_) | Type::Bool | Type::Uuid);
    let json = |ty: &Type| matches!(*ty, Type::JSON | Type::JSONB);
    from.same_base(to)
        || ((json(from) || text(from)) && json(to))
        || (json(from) && (text(to) || number(to)))
        || (number(from) && number(to))
        || (is_zoneless_datetime(from) && is_zoneless_datetime(to))
        || (text(from) && (text(to) || number(to) || exact(to)))
        || (exact(from) && text(to))
}

impl Conversion {
    fn cast(&self) -> Result<Cast, Error> {
        let context = if self.2 { CastContext::Explicit } else { CastContext::Assignment };
        resolve_cast(&self.0, &self.1, context)
    }
}

impl Operator {
    fn function(&self) -> Result<BinaryFn, Error> {
        resolve_binary(self.0, &self.1, &self.2)
    }
}

impl PushdownComparison {
    fn comparison(self) -> Result<Comparison, Error> {
        let cast = self.cast.map(|cast| cast.cast()).transpose()?;
        Ok(Comparison { op: self.op.function()?, cast, value: self.value.expr()? })
    }
}

fn exprs(forms: Vec<PushdownExpr>) -> Result<Vec<Expr>, Error> {
    forms.into_iter().map(PushdownExpr::expr).collect()
}

fn pair(forms: (PushdownExpr, PushdownExpr)) -> Result<(Expr, Expr), Error> {
    Ok((forms.0.expr()?, forms.1.expr()?))
}

impl PushdownExpr {
    /// The expression.
    pub(crate) fn expr(self) -> Result<Expr, Error> {
        let boxed = |form: Box<PushdownExpr>| form.expr().map(Box::new);
        Ok(match self {
            PushdownExpr::Constant(value) => Expr::Constant(value),
            PushdownExpr::Column(ordinal) => Expr::Column(ordinal),
            PushdownExpr::Unary(op, argument, operand) => {
                Expr::Unary(Box::new((resolve_unary(op, &argument)?, operand.expr()?)))
            }
            PushdownExpr::Binary(op, sides) => {
                let (left, right) = pair(*sides)?;
                Expr::Binary(Box::new((op.function()?, left, right)))
            }
            PushdownExpr::Function(name, types, arguments) => {
                Expr::Function(Box::new(resolve_function(&name, &types)?), exprs(arguments)?)
            }
            PushdownExpr::Cast(conversion, operand) => Expr::Cast(Box::new((conversion.cast()?, operand.expr()?))),
            PushdownExpr::And(operands) => Expr::And(exprs(operands)?),
            PushdownExpr::Or(operands) => Expr::Or(exprs(operands)?),
            PushdownExpr::Not(operand) => Expr::Not(boxed(operand)?),
            PushdownExpr::IsNull(operand, negated) => Expr::IsNull { operand: boxed(operand)?, negated },
            PushdownExpr::IsTruth(operand, truth, negated) => {
                Expr::IsTruth { operand: boxed(operand)?, truth, negated }
            }
            PushdownExpr::Distinct(operands, negated) => {
                Expr::Distinct { operands: Box::new(pair(*operands)?), negated }
            }
            PushdownExpr::Case(branches, otherwise) => {
                let branches = branches.into_iter().map(pair).collect::<Result<_, _>>()?;
                Expr::Case { branches, otherwise: boxed(otherwise)? }
            }
            PushdownExpr::CaseOf(operand, branches, otherwise) => {
                let branch = |(when, then): (PushdownComparison, PushdownExpr)| Ok((when.comparison()?, then.expr()?));
                let branches = branches.into_iter().map(branch).collect::<Result<_, Error>>()?;
                Expr::CaseOf { operand: boxed(operand)?, branches, otherwise: boxed(otherwise)? }
            }
            PushdownExpr::Coalesce(operands) => Expr::Coalesce(exprs(operands)?),
            PushdownExpr::NullIf(both) => {
                let (operand, test) = *both;
                Expr::NullIf(Box::new((operand.expr()?, test.comparison()?)))
            }
            PushdownExpr::MinMax(operands, greatest) => Expr::MinMax { operands: exprs(operands)?, greatest },
            PushdownExpr::In(operand, list, negated) => {
                let list = list.into_iter().map(PushdownComparison::comparison).collect::<Result<_, _>>()?;
                Expr::In { operand: boxed(operand)?, list, negated }
            }
            PushdownExpr::Quantified { op, sides, all, negated } => {
                let (operand, array) = pair(*sides)?;
                Expr::Quantified(Box::new(Quantified { op: op.function()?, operand, array, all, negated }))
            }
            PushdownExpr::Array(element, values) => Expr::Array(element, exprs(values)?),
            PushdownExpr::Like { sides, escape, insensitive, negated } => {
                Expr::Special(SpecialForm::Like { operands: Box::new(pair(*sides)?), escape, insensitive, negated })
            }
        })
    }
}

impl Call {
    /// The call.
    pub(crate) fn call(self) -> Result<AggregateCall, Error> {
        Ok(AggregateCall {
            function: resolve_aggregate(&self.name, &self.types)?,
            arguments: exprs(self.arguments)?,
            distinct: false,
            filter: self.filter.map(PushdownExpr::expr).transpose()?,
            order_by: Vec::new(),
        })
    }
}
