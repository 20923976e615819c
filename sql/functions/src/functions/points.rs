//! The constructor and the operators of `point`. As in PostgreSQL, comparisons tolerate a small difference.

use super::registry::definition::{Definition, function, operator};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::point::Point;
use crate::value::{Value, mismatch};

type Result<T> = std::result::Result<T, Error>;
type Coordinates = [f64; 2];

const TOLERANCE: f64 = 1e-6;

pub(super) const DEFINITIONS: &[Definition] = &[
    function("point(float8, float8) -> point", construct),
    operator("+(point, point) -> point", |_, a, b| compute(a, b, |a, b| [a[0] + b[0], a[1] + b[1]])),
    operator("-(point, point) -> point", |_, a, b| compute(a, b, |a, b| [a[0] - b[0], a[1] - b[1]])),
    operator("*(point, point) -> point", |_, a, b| compute(a, b, product)),
    operator("/(point, point) -> point", |_, a, b| quotient(a, b)),
    operator("<->(point, point) -> float8", |_, a, b| distance(a, b)),
    operator("~=(point, point) -> bool", |_, a, b| test(a, b, is_same)),
    operator("<<(point, point) -> bool", |_, a, b| test(a, b, |a, b| a[0] + TOLERANCE < b[0])),
    operator(">>(point, point) -> bool", |_, a, b| test(a, b, |a, b| a[0] > b[0] + TOLERANCE)),
    operator("<<|(point, point) -> bool", |_, a, b| test(a, b, |a, b| a[1] + TOLERANCE < b[1])),
    operator("|>>(point, point) -> bool", |_, a, b| test(a, b, |a, b| a[1] > b[1] + TOLERANCE)),
];

fn coordinates(value: &Value) -> Result<Coordinates> {
    Ok(value.datum::<Point>()?.coordinates())
}

/// `point[index]`, which counts from 0.
///
/// # Errors
/// XX000 for arguments of other types.
pub fn point_coordinate(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value> {
    let (both, index) = (coordinates(&arguments[0])?, arguments[1].as_i64().and_then(|it| usize::try_from(it).ok()));
    Ok(index.and_then(|index| both.get(index)).copied().into())
}

fn construct(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Float8(x), Value::Float8(y)] => Ok(Value::of(Point::new(*x, *y))),
        _ => Err(mismatch("double precision", &arguments[0])),
    }
}

/// Fails if finite operands gave an infinite result.
fn require_no_overflow(operands: [Coordinates; 2], result: &[f64]) -> Result<()> {
    if operands.as_flattened().iter().all(|it| it.is_finite()) && !result.iter().all(|it| it.is_finite()) {
        return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
    }
    Ok(())
}

fn compute(a: &Value, b: &Value, operation: fn(Coordinates, Coordinates) -> Coordinates) -> Result<Value> {
    let (a, b) = (coordinates(a)?, coordinates(b)?);
    let [x, y] = operation(a, b);
    require_no_overflow([a, b], &[x, y]).map(|()| Value::of(Point::new(x, y)))
}

/// Points multiply and divide as complex numbers.
fn product(a: Coordinates, b: Coordinates) -> Coordinates {
    [a[0] * b[0] - a[1] * b[1], a[0] * b[1] + a[1] * b[0]]
}

fn quotient(a: &Value, b: &Value) -> Result<Value> {
    if coordinates(b)? == [0.0, 0.0] {
        return Err(Error::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
    }
    compute(a, b, |a, b| product(a, [b[0], -b[1]]).map(|part| part / (b[0] * b[0] + b[1] * b[1])))
}

/// Scales by the longer side as PostgreSQL does, so that the last digits agree.
fn distance(a: &Value, b: &Value) -> Result<Value> {
    let (a, b) = (coordinates(a)?, coordinates(b)?);
    let [x, y] = [(a[0] - b[0]).abs(), (a[1] - b[1]).abs()];
    let length = match (x.max(y), x.min(y)) {
        (f64::INFINITY, _) => f64::INFINITY,
        _ if x.is_nan() || y.is_nan() => f64::NAN,
        (longer, 0.0) => longer,
        (longer, shorter) => longer * (1.0 + (shorter / longer) * (shorter / longer)).sqrt(),
    };
    require_no_overflow([a, b], &[length]).map(|()| Value::Float8(length))
}

fn test(a: &Value, b: &Value, holds: fn(Coordinates, Coordinates) -> bool) -> Result<Value> {
    Ok(holds(coordinates(a)?, coordinates(b)?).into())
}

fn is_same(a: Coordinates, b: Coordinates) -> bool {
    a.into_iter().zip(b).all(|(a, b)| a == b || (a - b).abs() <= TOLERANCE || (a.is_nan() && b.is_nan()))
}
