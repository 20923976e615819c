//! Constructors, operators and functions for range types.
//!
//! Where two bounds are equal but print differently, as 1.0 and 1.00 do, results keep the one that PostgreSQL keeps.

pub(super) mod fold;
pub(super) mod multiranges;

use super::FunctionSig;
use super::registry::definition::{Definition, aggregate, function, operator, typed};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::range::{Bound, Range, Side};
use crate::types::Type;
use crate::value::{Datum, Value};

type Result<T> = std::result::Result<T, Error>;
/// The lower and the upper bound of a range that is not empty.
type Bounds<'a> = (&'a Bound, &'a Bound);

const fn constructor(signature: &'static str) -> Definition {
    typed(signature, construct).non_strict()
}

pub(super) const DEFINITIONS: &[Definition] = &[
    constructor("int4range(int4, int4) -> int4range"),
    constructor("int4range(int4, int4, text) -> int4range"),
    constructor("int8range(int8, int8) -> int8range"),
    constructor("int8range(int8, int8, text) -> int8range"),
    constructor("numrange(numeric, numeric) -> numrange"),
    constructor("numrange(numeric, numeric, text) -> numrange"),
    constructor("tsrange(timestamp, timestamp) -> tsrange"),
    constructor("tsrange(timestamp, timestamp, text) -> tsrange"),
    constructor("tstzrange(timestamptz, timestamptz) -> tstzrange"),
    constructor("tstzrange(timestamptz, timestamptz, text) -> tstzrange"),
    constructor("daterange(date, date) -> daterange"),
    constructor("daterange(date, date, text) -> daterange"),
    function("lower(anyrange) -> anyelement", |_, a| Ok(bounds(&a[0])?.and_then(|b| b.0.value().cloned()).into())),
    function("upper(anyrange) -> anyelement", |_, a| Ok(bounds(&a[0])?.and_then(|b| b.1.value().cloned()).into())),
    function("isempty(anyrange) -> bool", |_, a| Ok(bounds(&a[0])?.is_none().into())),
    function("lower_inc(anyrange) -> bool", |_, a| test(&a[0], |(lower, _)| lower.is_inclusive())),
    function("upper_inc(anyrange) -> bool", |_, a| test(&a[0], |(_, upper)| upper.is_inclusive())),
    function("lower_inf(anyrange) -> bool", |_, a| test(&a[0], |(lower, _)| *lower == Bound::Min)),
    function("upper_inf(anyrange) -> bool", |_, a| test(&a[0], |(_, upper)| *upper == Bound::Max)),
    function("range_merge(anyrange, anyrange) -> anyrange", |_, a| merge(&a[0], &a[1])),
    operator("@>(anyrange, anyrange) -> bool", |_, a, b| contains(a, b)),
    operator("<@(anyrange, anyrange) -> bool", |_, a, b| contains(b, a)),
    operator("@>(anyrange, anyelement) -> bool", |_, a, b| contains_element(a, b)),
    operator("<@(anyelement, anyrange) -> bool", |_, a, b| contains_element(b, a)),
    operator("&&(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, overlap)),
    operator("<<(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 < b.0)),
    operator(">>(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 > b.1)),
    operator("&<(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 <= b.1)),
    operator("&>(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 >= b.0)),
    operator("-|-(anyrange, anyrange) -> bool", |_, a, b| relate(a, b, adjacent)),
    operator("+(anyrange, anyrange) -> anyrange", |_, a, b| union(a, b)),
    operator("*(anyrange, anyrange) -> anyrange", |_, a, b| intersection(a, b)),
    operator("-(anyrange, anyrange) -> anyrange", |_, a, b| difference(a, b)),
    aggregate("range_intersect_agg(anyrange) -> anyrange", |_| fold::fold(intersection)),
];

fn construct(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result<Value> {
    of_bounds(&signature.result, arguments)
}

/// Runs a constructor of a user-defined range or multirange type.
///
/// # Errors
/// 22000, 22004 and 42601 for invalid arguments.
pub fn construct_range(ty: &Type, arguments: &[Value]) -> Result<Value> {
    match arguments {
        _ if ty.member_range().is_none() => of_bounds(ty, arguments),
        [Value::Array(ranges)] => multiranges::of_members(ty, ranges.values()),
        _ => multiranges::of_members(ty, arguments),
    }
}

fn of_bounds(ty: &Type, arguments: &[Value]) -> Result<Value> {
    let flags = arguments
        .get(2)
        .map_or(Some("[)"), Value::as_str)
        .ok_or_else(|| Error::new(SqlState::DATA_EXCEPTION, "range constructor flags argument must not be null"))?;
    let [open @ (b'[' | b'('), close @ (b']' | b')')] = *flags.as_bytes() else {
        return Err(
            Error::syntax("invalid range bound flags").with_hint(r#"Valid values are "[]", "[)", "(]", and "()"."#)
        );
    };
    let lower = Bound::lower(arguments[0].clone(), open == b'[');
    Range::new(ty, lower, Bound::upper(arguments[1].clone(), close == b']')).map(Value::of)
}

fn bounds(range: &Value) -> Result<Option<Bounds<'_>>> {
    Ok(range.datum::<Range>()?.bounds())
}

/// A range of the same type as `like`; the empty one if there are no bounds.
fn make(like: &Value, bounds: Option<Bounds<'_>>) -> Result<Value> {
    let ty = like.datum::<Range>()?.ty();
    let range =
        bounds.map_or_else(|| Range::empty(&ty), |(lower, upper)| Range::new(&ty, lower.clone(), upper.clone()));
    range.map(Value::of)
}

/// False for the empty range.
fn test(range: &Value, holds: impl Fn(Bounds<'_>) -> bool) -> Result<Value> {
    Ok(bounds(range)?.is_some_and(holds).into())
}

/// False if either range is empty.
fn relate(a: &Value, b: &Value, holds: fn(Bounds<'_>, Bounds<'_>) -> bool) -> Result<Value> {
    Ok(bounds(a)?.zip(bounds(b)?).is_some_and(|(a, b)| holds(a, b)).into())
}

fn contains(a: &Value, b: &Value) -> Result<Value> {
    if bounds(b)?.is_none() { Ok(true.into()) } else { relate(a, b, |a, b| a.0 <= b.0 && b.1 <= a.1) }
}

fn contains_element(range: &Value, element: &Value) -> Result<Value> {
    let point = Bound::Finite(element.clone(), Side::At);
    test(range, |(lower, upper)| *lower <= point && point <= *upper)
}

fn overlap(a: Bounds<'_>, b: Bounds<'_>) -> bool {
    a.0 <= b.1 && b.0 <= a.1
}

fn adjacent(a: Bounds<'_>, b: Bounds<'_>) -> bool {
    a.1.meets(b.0) || b.1.meets(a.0)
}

/// The smallest range that contains both.
fn merge(a: &Value, b: &Value) -> Result<Value> {
    match (bounds(a)?, bounds(b)?) {
        (Some(x), Some(y)) => make(a, Some((y.0.min(x.0), x.1.max(y.1)))),
        (None, _) => Ok(b.clone()),
        (_, None) => Ok(a.clone()),
    }
}

fn not_contiguous(operation: &str) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, format!("result of range {operation} would not be contiguous"))
}

fn union(a: &Value, b: &Value) -> Result<Value> {
    match bounds(a)?.zip(bounds(b)?) {
        Some((x, y)) if !overlap(x, y) && !adjacent(x, y) => Err(not_contiguous("union")),
        _ => merge(a, b),
    }
}

fn intersection(a: &Value, b: &Value) -> Result<Value> {
    let both = bounds(a)?.zip(bounds(b)?).filter(|(x, y)| overlap(*x, *y));
    make(a, both.map(|(x, y)| (y.0.max(x.0), x.1.min(y.1))))
}

fn difference(a: &Value, b: &Value) -> Result<Value> {
    let Some((x, y)) = bounds(a)?.zip(bounds(b)?).filter(|(x, y)| overlap(*x, *y)) else { return Ok(a.clone()) };
    let value = |bound: &Bound| Value::from(bound.value().cloned());
    match (x.0 < y.0, y.1 < x.1) {
        (true, true) => Err(not_contiguous("difference")),
        (true, false) => make(a, Some((x.0, &Bound::upper(value(y.0), !y.0.is_inclusive())))),
        (false, true) => make(a, Some((&Bound::lower(value(y.1), !y.1.is_inclusive()), x.1))),
        (false, false) => make(a, None),
    }
}
