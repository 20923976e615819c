//! Constructors, operators and functions for the multirange types.
//!
//! An operand is a sorted list of disjoint bounds, of which a range has at most one. So the operators take linear time.

use super::{Bounds, Result, adjacent, overlap};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::multirange::Multirange;
use crate::extended::range::{Bound, Range, Side};
use crate::functions::FunctionSig;
use crate::functions::registry::definition::CastContext::Explicit;
use crate::functions::registry::definition::{Definition, aggregate, cast, collecting, function, operator, typed};
use crate::types::{Category, Type};
use crate::value::{Array, Datum, Value};

pub(in crate::functions) const DEFINITIONS: &[Definition] = &[
    typed("int4multirange() -> int4multirange", construct),
    typed("int4multirange(variadic int4range[]) -> int4multirange", construct).non_strict(),
    cast("int4range -> int4multirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("int8multirange() -> int8multirange", construct),
    typed("int8multirange(variadic int8range[]) -> int8multirange", construct).non_strict(),
    cast("int8range -> int8multirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("nummultirange() -> nummultirange", construct),
    typed("nummultirange(variadic numrange[]) -> nummultirange", construct).non_strict(),
    cast("numrange -> nummultirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("tsmultirange() -> tsmultirange", construct),
    typed("tsmultirange(variadic tsrange[]) -> tsmultirange", construct).non_strict(),
    cast("tsrange -> tsmultirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("tstzmultirange() -> tstzmultirange", construct),
    typed("tstzmultirange(variadic tstzrange[]) -> tstzmultirange", construct).non_strict(),
    cast("tstzrange -> tstzmultirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("datemultirange() -> datemultirange", construct),
    typed("datemultirange(variadic daterange[]) -> datemultirange", construct).non_strict(),
    cast("daterange -> datemultirange", Explicit, |_, range, ty| of_ranges(ty, std::slice::from_ref(range))),
    typed("multirange(anyrange) -> anymultirange", construct),
    typed("unnest(anymultirange) -> setof anyrange", unnest),
    typed("range_merge(anymultirange) -> anyrange", merge),
    function("lower(anymultirange) -> anyelement", |_, a| Ok(span(&a[0])?.and_then(|b| b.0.value().cloned()).into())),
    function("upper(anymultirange) -> anyelement", |_, a| Ok(span(&a[0])?.and_then(|b| b.1.value().cloned()).into())),
    function("isempty(anymultirange) -> bool", |_, a| Ok(span(&a[0])?.is_none().into())),
    function("lower_inc(anymultirange) -> bool", |_, a| test(&a[0], |(lower, _)| lower.is_inclusive())),
    function("upper_inc(anymultirange) -> bool", |_, a| test(&a[0], |(_, upper)| upper.is_inclusive())),
    function("lower_inf(anymultirange) -> bool", |_, a| test(&a[0], |(lower, _)| *lower == Bound::Min)),
    function("upper_inf(anymultirange) -> bool", |_, a| test(&a[0], |(_, upper)| *upper == Bound::Max)),
    operator("=(anymultirange, anymultirange) -> bool", |_, a, b| Ok(Value::Bool(a == b))),
    operator("@>(anymultirange, anyelement) -> bool", |_, a, b| contains_element(a, b)),
    operator("<@(anyelement, anymultirange) -> bool", |_, a, b| contains_element(b, a)),
    operator("@>(anymultirange, anymultirange) -> bool", |_, a, b| contains(a, b)),
    operator("@>(anymultirange, anyrange) -> bool", |_, a, b| contains(a, b)),
    operator("@>(anyrange, anymultirange) -> bool", |_, a, b| contains(a, b)),
    operator("<@(anymultirange, anymultirange) -> bool", |_, a, b| contains(b, a)),
    operator("<@(anymultirange, anyrange) -> bool", |_, a, b| contains(b, a)),
    operator("<@(anyrange, anymultirange) -> bool", |_, a, b| contains(b, a)),
    operator("&&(anymultirange, anymultirange) -> bool", |_, a, b| overlaps(a, b)),
    operator("&&(anymultirange, anyrange) -> bool", |_, a, b| overlaps(a, b)),
    operator("&&(anyrange, anymultirange) -> bool", |_, a, b| overlaps(a, b)),
    operator("<<(anymultirange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 < b.0)),
    operator("<<(anymultirange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 < b.0)),
    operator("<<(anyrange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 < b.0)),
    operator(">>(anymultirange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 > b.1)),
    operator(">>(anymultirange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 > b.1)),
    operator(">>(anyrange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 > b.1)),
    operator("&<(anymultirange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 <= b.1)),
    operator("&<(anymultirange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 <= b.1)),
    operator("&<(anyrange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.1 <= b.1)),
    operator("&>(anymultirange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 >= b.0)),
    operator("&>(anymultirange, anyrange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 >= b.0)),
    operator("&>(anyrange, anymultirange) -> bool", |_, a, b| relate(a, b, |a, b| a.0 >= b.0)),
    operator("-|-(anymultirange, anymultirange) -> bool", |_, a, b| relate(a, b, adjacent)),
    operator("-|-(anymultirange, anyrange) -> bool", |_, a, b| relate(a, b, adjacent)),
    operator("-|-(anyrange, anymultirange) -> bool", |_, a, b| relate(a, b, adjacent)),
    operator("+(anymultirange, anymultirange) -> anymultirange", |_, a, b| union(a, b)),
    operator("*(anymultirange, anymultirange) -> anymultirange", |_, a, b| intersection(a, b)),
    operator("-(anymultirange, anymultirange) -> anymultirange", |_, a, b| difference(a, b)),
    collecting("range_agg(anyrange) -> anymultirange", union_of_all),
    collecting("range_agg(anymultirange) -> anymultirange", union_of_all),
    aggregate("range_intersect_agg(anymultirange) -> anymultirange", |_| super::fold::fold(intersection)),
];

/// The ranges of a multirange, or a range alone.
fn ranges(value: &Value) -> Result<&[Range]> {
    match value {
        Value::Datum(datum) if datum.ty().category() == Category::Range => {
            value.datum::<Range>().map(std::slice::from_ref)
        }
        _ => value.datum::<Multirange>().map(Multirange::ranges),
    }
}

fn parts(value: &Value) -> Result<Vec<Bounds<'_>>> {
    Ok(ranges(value)?.iter().filter_map(Range::bounds).collect())
}

/// The lowest and the highest bound; `None` if it is empty.
fn span(value: &Value) -> Result<Option<Bounds<'_>>> {
    let all = ranges(value)?;
    Ok(all.first().and_then(Range::bounds).zip(all.last().and_then(Range::bounds)).map(|(a, b)| (a.0, b.1)))
}

pub(in crate::functions) fn of_ranges<'a>(ty: &Type, values: impl IntoIterator<Item = &'a Value>) -> Result<Value> {
    let mut all = Vec::new();
    for value in values {
        all.extend_from_slice(ranges(value)?);
    }
    Multirange::new(ty, all).map(Value::of)
}

/// A multirange of the same type as `like`.
fn of_bounds(like: &Value, parts: Vec<(Bound, Bound)>) -> Result<Value> {
    let ty = like.datum::<Multirange>()?.ty();
    let member = ty.member_range().ok_or_else(|| Error::internal(format!("{ty} is not a multirange type")))?;
    let ranges = parts.into_iter().map(|(lower, upper)| Range::new(&member, lower, upper));
    Multirange::new(&ty, ranges.collect::<Result<_>>()?).map(Value::of)
}

fn construct(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result<Value> {
    of_members(&signature.result, arguments)
}

pub(super) fn of_members(ty: &Type, arguments: &[Value]) -> Result<Value> {
    match arguments {
        [Value::Null] => Ok(Value::Null),
        _ if arguments.iter().any(Value::is_null) => {
            Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "multirange values cannot contain null members"))
        }
        _ => of_ranges(ty, arguments),
    }
}

fn union_of_all(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result<Value> {
    let mut given = arguments[0].as_array()?.values().iter().filter(|value| !value.is_null()).peekable();
    if given.peek().is_none() { Ok(Value::Null) } else { of_ranges(&signature.result, given) }
}

fn unnest(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result<Value> {
    let member = signature.result.element().unwrap_or(&signature.result).clone();
    Ok(Value::Array(Array::new(member, ranges(&arguments[0])?.iter().cloned().map(Value::of).collect()).into()))
}

fn merge(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result<Value> {
    let ty = &signature.result;
    let whole = span(&arguments[0])?.map(|(lower, upper)| Range::new(ty, lower.clone(), upper.clone()));
    whole.unwrap_or_else(|| Range::empty(ty)).map(Value::of)
}

/// False for the empty multirange.
fn test(value: &Value, holds: impl Fn(Bounds<'_>) -> bool) -> Result<Value> {
    Ok(span(value)?.is_some_and(holds).into())
}

/// Compares the outermost bounds. False if either operand is empty.
fn relate(a: &Value, b: &Value, holds: fn(Bounds<'_>, Bounds<'_>) -> bool) -> Result<Value> {
    Ok(span(a)?.zip(span(b)?).is_some_and(|(a, b)| holds(a, b)).into())
}

/// The parts that overlap `other`.
fn overlapping<'p, 'v>(parts: &'p [Bounds<'v>], other: Bounds<'_>) -> &'p [Bounds<'v>] {
    let later = &parts[parts.partition_point(|part| part.1 < other.0)..];
    &later[..later.partition_point(|part| overlap(*part, other))]
}

fn contains_element(value: &Value, element: &Value) -> Result<Value> {
    let point = Bound::Finite(element.clone(), Side::At);
    Ok((!overlapping(&parts(value)?, (&point, &point)).is_empty()).into())
}

fn contains(a: &Value, b: &Value) -> Result<Value> {
    let outer = parts(a)?;
    let is_covered =
        |inner: Bounds<'_>| matches!(overlapping(&outer, inner), [it] if it.0 <= inner.0 && inner.1 <= it.1);
    Ok(parts(b)?.into_iter().all(is_covered).into())
}

fn overlaps(a: &Value, b: &Value) -> Result<Value> {
    let own = parts(a)?;
    Ok(parts(b)?.into_iter().any(|other| !overlapping(&own, other).is_empty()).into())
}

fn union(a: &Value, b: &Value) -> Result<Value> {
    of_ranges(&a.datum::<Multirange>()?.ty(), [a, b])
}

fn intersection(a: &Value, b: &Value) -> Result<Value> {
    let (others, mut both) = (parts(b)?, Vec::new());
    for own in parts(a)? {
        both.extend(overlapping(&others, own).iter().map(|it| (it.0.max(own.0).clone(), own.1.min(it.1).clone())));
    }
    of_bounds(a, both)
}

fn difference(a: &Value, b: &Value) -> Result<Value> {
    let (removed, mut left) = (parts(b)?, Vec::new());
    let value = |bound: &Bound| Value::from(bound.value().cloned());
    for own in parts(a)? {
        let mut start = Some(own.0.clone());
        for hole in overlapping(&removed, own) {
            let before = start.filter(|start| start < hole.0);
            left.extend(before.map(|start| (start, Bound::upper(value(hole.0), !hole.0.is_inclusive()))));
            start = (hole.1 < own.1).then(|| Bound::lower(value(hole.1), !hole.1.is_inclusive()));
        }
        left.extend(start.map(|start| (start, own.1.clone())));
    }
    of_bounds(a, left)
}
