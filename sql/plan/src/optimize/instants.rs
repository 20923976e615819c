//! Comparisons between `date`, `timestamp` and `timestamptz`, as comparisons within one type.
//!
//! Indexes, partition bounds, hash tables and pushdown need both operands in one type. Unlike casts, the conversions
//! here never fail: a date outside the range of timestamps is beyond all finite ones, as it is for the operators.
//!
//! Converting to the more precise type is exact. The other direction is not: a timestamp is rounded to a date, and an
//! instant has no single local time where clocks change. A condition with such a conversion is only implied by the
//! original one, which must still be checked.

use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{BinaryOp, Body, FunctionEval, FunctionSig, Volatility, resolve_binary};
use crate::logical::conditions::is_row_independent;
use crate::logical::expression::{Expr, Quantified};
use crate::types::Type;
use crate::value::{
    Array, DATE_INFINITY, DATE_NEG_INFINITY, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, USECS_PER_SEC, Value,
    check_timestamp, is_infinite, mismatch, split_timestamp, timestamp_from_parts,
};

const USECS_PER_HOUR: i64 = 3600 * USECS_PER_SEC;
/// No clock change has been this large, so an earlier or later one cannot affect the local times of an instant.
const NEARBY_HOURS: i64 = 36;
/// No offset has been in force for less time than this.
const SAMPLE_HOURS: usize = 6;
/// The names of the conversions to the more precise types, in EXPLAIN too.
const AS_TIMESTAMP: &str = "as_timestamp";
const AS_TIMESTAMPTZ: &str = "as_timestamptz";

/// The types, from the least to the most precise.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Date,
    Timestamp,
    TimestampTz,
}

impl Kind {
    fn of(ty: &Type) -> Option<Kind> {
        match ty {
            Type::Date => Some(Kind::Date),
            Type::Timestamp(_) => Some(Kind::Timestamp),
            Type::TimestampTz(_) => Some(Kind::TimestampTz),
            _ => None,
        }
    }

    fn ty(self) -> Type {
        match self {
            Kind::Date => Type::Date,
            Kind::Timestamp => Type::Timestamp(None),
            Kind::TimestampTz => Type::TimestampTz(None),
        }
    }
}

/// The microseconds of a value in its own type's time scale.
fn micros(value: &Value) -> Result<i64, Error> {
    Ok(match value {
        Value::Timestamp(micros) | Value::TimestampTz(micros) => *micros,
        Value::Date(DATE_INFINITY) => TIMESTAMP_INFINITY,
        Value::Date(DATE_NEG_INFINITY) => TIMESTAMP_NEG_INFINITY,
        Value::Date(days) => {
            let beyond = if *days > 0 { TIMESTAMP_INFINITY - 1 } else { TIMESTAMP_NEG_INFINITY + 1 };
            check_timestamp(timestamp_from_parts(i64::from(*days), 0)).unwrap_or(beyond)
        }
        other => return Err(mismatch("timestamp", other)),
    })
}

/// Converts the only argument, or each of its elements, to a value of type `to`.
fn convert(arguments: &[Value], to: Kind, one: impl Fn(i64) -> Value) -> Result<Value, Error> {
    let element = |value: &Value| if value.is_null() { Ok(Value::Null) } else { micros(value).map(&one) };
    match &arguments[0] {
        Value::Array(array) => array.map(to.ty(), element).map(Value::from),
        value => element(value),
    }
}

/// The date of a timestamp, and whether the timestamp is later than its start.
fn split(local: i64) -> (i32, bool) {
    match local {
        TIMESTAMP_INFINITY => (DATE_INFINITY, false),
        TIMESTAMP_NEG_INFINITY => (DATE_NEG_INFINITY, false),
        _ => {
            let (days, time) = split_timestamp(local);
            (days, time > 0)
        }
    }
}

/// The local time of an instant under each offset that the session's time zone has had around it.
fn local_times(context: &dyn EvalContext, utc: i64) -> Vec<i64> {
    if is_infinite(utc) {
        return vec![utc];
    }
    let zone = &context.format().time_zone;
    let local = |hours: i64| {
        let offset = zone.offset_at(utc.saturating_add(hours * USECS_PER_HOUR));
        utc.saturating_add(i64::from(offset) * USECS_PER_SEC)
    };
    let mut times = Vec::from_iter((-NEARBY_HOURS..=NEARBY_HOURS).step_by(SAMPLE_HOURS).map(local));
    times.dedup();
    times
}

fn as_timestamp(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    convert(arguments, Kind::Timestamp, Value::Timestamp)
}

fn as_timestamptz(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let zone = &context.format().time_zone;
    let instant = |local| Value::TimestampTz(check_timestamp(Some(local)).map_or(local, |local| zone.to_utc(local)));
    convert(arguments, Kind::TimestampTz, instant)
}

fn date_floor(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    convert(arguments, Kind::Date, |local| Value::Date(split(local).0))
}

fn date_ceiling(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    convert(arguments, Kind::Date, |local| {
        let (days, is_later) = split(local);
        Value::Date(days + i32::from(is_later))
    })
}

fn earliest_local_time(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    convert(arguments, Kind::Timestamp, |utc| {
        Value::Timestamp(local_times(context, utc).into_iter().fold(i64::MAX, i64::min))
    })
}

fn latest_local_time(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    convert(arguments, Kind::Timestamp, |utc| {
        Value::Timestamp(local_times(context, utc).into_iter().fold(i64::MIN, i64::max))
    })
}

/// An array with every local time that is equal to one of the instants in an array.
fn all_local_times(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (zone, mut times) = (&context.format().time_zone, Vec::new());
    for instant in arguments[0].as_array()?.values().iter().filter(|instant| !instant.is_null()) {
        let utc = micros(instant)?;
        let is_equal = |local: &i64| is_infinite(utc) || zone.to_utc(*local) == utc;
        times.extend(local_times(context, utc).into_iter().filter(is_equal).map(Value::Timestamp));
    }
    Ok(Array::new(Kind::Timestamp.ty(), times).into())
}

/// A value of some kind, or an array of such values.
#[derive(Clone)]
struct Operand {
    expr: Expr,
    kind: Kind,
    is_array: bool,
}

impl Operand {
    fn scalar(expr: &Expr, ty: &Type) -> Option<Operand> {
        Some(Operand { kind: Kind::of(ty)?, expr: expr.clone(), is_array: false })
    }

    fn apply(self, name: &str, to: Kind, code: FunctionEval) -> Operand {
        let ty = |kind: Kind| if self.is_array { kind.ty().array() } else { kind.ty() };
        let mut function = FunctionSig::new(name, vec![ty(self.kind)], ty(to), Body::Code(code));
        if self.kind.max(to) == Kind::TimestampTz {
            function.volatility = Volatility::Stable;
        }
        Operand { expr: Expr::Function(Box::new(function), vec![self.expr]), kind: to, is_array: self.is_array }
    }

    /// The same in a type that is at least as precise.
    fn widened(self, to: Kind) -> Operand {
        match to {
            _ if to <= self.kind => self,
            Kind::Timestamp => self.apply(AS_TIMESTAMP, to, as_timestamp),
            _ => self.apply(AS_TIMESTAMPTZ, to, as_timestamptz),
        }
    }

    /// Undoes [`Operand::widened`].
    fn original(self) -> Operand {
        match &self.expr {
            Expr::Function(function, arguments) if [AS_TIMESTAMP, AS_TIMESTAMPTZ].contains(&&*function.name) => {
                Operand::scalar(&arguments[0], &function.arguments[0]).unwrap_or(self)
            }
            _ => self,
        }
    }

    fn into_array(self) -> Operand {
        let expr = if self.is_array { self.expr } else { Expr::Array(self.kind.ty(), vec![self.expr]) };
        Operand { expr, kind: self.kind, is_array: true }
    }
}

/// `left op right`, or `left op ANY (right)`, for operands of one kind.
fn compare(left: Operand, op: BinaryOp, right: Operand) -> Option<Expr> {
    debug_assert!(left.kind == right.kind && !left.is_array, "the operands have been converted");
    let op = resolve_binary(op, &left.kind.ty(), &right.kind.ty()).ok()?;
    Some(if right.is_array {
        Expr::Quantified(Box::new(Quantified { op, operand: left.expr, array: right.expr, all: false, negated: false }))
    } else {
        Expr::Binary(Box::new((op, left.expr, right.expr)))
    })
}

/// The operands of a comparison of two dates or timestamps.
fn operands(condition: &Expr) -> Option<(Operand, BinaryOp, Operand)> {
    let Expr::Binary(binary) = condition else { return None };
    let (function, left, right) = &**binary;
    if !function.op.is_comparison() {
        return None;
    }
    Some((Operand::scalar(left, &function.left)?, function.op, Operand::scalar(right, &function.right)?))
}

fn in_common_type(left: Operand, op: BinaryOp, right: Operand) -> Option<Expr> {
    let kind = left.kind.max(right.kind);
    compare(left.widened(kind), op, right.widened(kind))
}

/// A comparison of a `timestamptz` with a constant of another type, with that constant converted. Replicas can then
/// check it without knowing the session's time zone.
pub(super) fn with_converted_constant(condition: &Expr) -> Option<Expr> {
    let (left, op, right) = operands(condition)?;
    let is_converted = |value: &Operand, other: &Operand| {
        other.kind == Kind::TimestampTz && value.kind < other.kind && !value.expr.uses_columns()
    };
    (is_converted(&left, &right) || is_converted(&right, &left)).then(|| in_common_type(left, op, right))?
}

/// An equality between columns of different types as one within a type, which a hash join can serve.
pub(super) fn as_hashable(condition: &Expr) -> Option<Expr> {
    let (left, op, right) = operands(condition)?;
    let has_columns = left.expr.uses_columns() && right.expr.uses_columns();
    (op == BinaryOp::Equal && left.kind != right.kind && has_columns).then(|| in_common_type(left, op, right))?
}

/// A condition as `key op values`, where the values are the same for all rows.
fn key_comparison(condition: &Expr) -> Option<(Operand, BinaryOp, Operand)> {
    let (key, op, values) = match condition {
        Expr::In { operand, list, negated: false } => {
            let first = &list.first()?.op;
            let key = Operand::scalar(operand, &first.left)?;
            let kind = Kind::of(&first.right).filter(|kind| *kind != key.kind)?;
            if list.iter().any(|item| item.cast.is_some() || Kind::of(&item.op.right) != Some(kind)) {
                return None;
            }
            let expr = Expr::Array(kind.ty(), list.iter().map(|item| item.value.clone()).collect());
            (key, BinaryOp::Equal, Operand { expr, kind, is_array: true })
        }
        Expr::Quantified(any) if any.op.op == BinaryOp::Equal && !any.all && !any.negated => {
            let (key, values) =
                (Operand::scalar(&any.operand, &any.op.left)?, Operand::scalar(&any.array, &any.op.right)?);
            (key, BinaryOp::Equal, Operand { is_array: true, ..values })
        }
        _ => match operands(condition)? {
            (value, op, key) if is_row_independent(&value.expr) => (key, op.commuted()?, value),
            in_order => in_order,
        },
    };
    (key.expr.uses_columns() && is_row_independent(&values.expr)).then(|| (key.original(), op, values))
}

/// For a comparison of a key with values of another type: a comparison in the key's type that follows from it.
pub(super) fn implied_comparison(condition: &Expr) -> Option<Expr> {
    use BinaryOp::{Equal, Greater, GreaterEqual, Less};
    let (key, op, mut values) = key_comparison(condition)?;
    if key.kind == values.kind || op == BinaryOp::NotEqual {
        return None;
    }
    if values.kind == Kind::TimestampTz {
        values = match op {
            Equal => values.into_array().apply("all_local_times", Kind::Timestamp, all_local_times),
            Greater | GreaterEqual => values.apply("earliest_local_time", Kind::Timestamp, earliest_local_time),
            _ => values.apply("latest_local_time", Kind::Timestamp, latest_local_time),
        };
    }
    if key.kind < values.kind {
        values = match op {
            GreaterEqual | Less => values.apply("date_ceiling", Kind::Date, date_ceiling),
            _ => values.apply("date_floor", Kind::Date, date_floor),
        };
    }
    let values = values.widened(key.kind);
    compare(key, op, values)
}
