//! Functions and operators that compare the elements of arrays.
//!
//! The functions treat NULL as equal to NULL. For the containment operators, NULL equals nothing.

use super::{Context, Result, count, single_dimension};
use crate::error::{Error, SqlState};
use crate::functions::require_comparable;
use crate::types::Type;
use crate::value::{Array, Dimension, Value};

/// With more elements than this on both sides, a hash set is faster than a scan for each element.
const SCAN_MAX: usize = 8;

fn comparable(value: &Value) -> Result<&Array> {
    let array = value.as_array()?;
    require_comparable(array.element_type(), "an equality operator")?;
    Ok(array)
}

fn not_for_multidimensional(action: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{action} multidimensional arrays is not supported"))
}

/// For each element of `wanted`, whether `array` has it.
fn memberships<'a>(array: &'a Array, wanted: &'a Array) -> Result<impl Iterator<Item = bool> + 'a> {
    let scans = array.values().len().min(wanted.values().len()) <= SCAN_MAX;
    if !scans {
        quorate_budget::admit(2 * size_of_val(array.values()))?;
    }
    let has = move |value| if scans { array.values().contains(value) } else { array.has(value) == Some(true) };
    Ok(wanted.values().iter().map(move |value| !value.is_null() && has(value)))
}

/// `a @> b`
pub(in crate::functions) fn contains(a: &Value, b: &Value) -> Result<Value> {
    Ok(memberships(comparable(a)?, b.as_array()?)?.all(|found| found).into())
}

/// `a && b`
pub(in crate::functions) fn overlaps(a: &Value, b: &Value) -> Result<Value> {
    Ok(memberships(comparable(b)?, a.as_array()?)?.any(|found| found).into())
}

/// `array_remove(array, element)`
pub(in crate::functions) fn remove(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let array = comparable(&a[0])?;
    let dimension = single_dimension(array).ok_or_else(|| not_for_multidimensional("removing elements from"))?;
    let values: Vec<Value> = array.values().iter().filter(|value| **value != a[1]).cloned().collect();
    let dimensions = vec![Dimension { length: values.len() as u32, ..dimension }];
    Ok(Array::with_dimensions(array.element_type().clone(), values, dimensions)?.into())
}

/// `array_replace(array, from, to)`
pub(in crate::functions) fn replace(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let array = comparable(&a[0])?;
    let replaced = |value: &Value| Ok(if *value == a[1] { &a[2] } else { value }.clone());
    Ok(array.map(array.element_type().clone(), replaced)?.into())
}

/// The subscripts of the elements that equal `wanted`.
fn subscripts_of<'a>(array: &'a Value, wanted: &'a Value) -> Result<impl Iterator<Item = i32> + 'a> {
    let array = comparable(array)?;
    let dimension = single_dimension(array).ok_or_else(|| not_for_multidimensional("searching for elements in"))?;
    let elements = array.values().iter().zip(dimension.lower..);
    Ok(elements.filter(move |(value, _)| *value == wanted).map(|(_, subscript)| subscript))
}

/// `array_positions(array, element)`
pub(in crate::functions) fn positions(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    Ok(Array::new(Type::Int32, subscripts_of(&a[0], &a[1])?.map(Value::Int32).collect()).into())
}

/// `array_position(array, element [, start])`
pub(in crate::functions) fn position(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() || a[0].as_array()?.values().is_empty() {
        return Ok(Value::Null);
    }
    let mut subscripts = subscripts_of(&a[0], &a[1])?;
    let start = a.get(2).map_or(Some(i64::MIN), Value::as_i64);
    let start =
        start.ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "initial position must not be null"))?;
    Ok(subscripts.find(|subscript| i64::from(*subscript) >= start).into())
}

/// `width_bucket(operand, thresholds)`: the number of sorted thresholds that are not above the operand.
pub(in crate::functions) fn width_bucket(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let array = a[1].as_array()?;
    if single_dimension(array).is_none() {
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "thresholds must be one-dimensional array"));
    }
    let thresholds = array.values();
    if thresholds.iter().any(Value::is_null) {
        return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "thresholds array must not contain NULLs"));
    }
    require_comparable(array.element_type(), "a comparison function")?;
    // Not `partition_point`, whose result for unsorted thresholds may change with the compiler and so corrupt an index.
    let (mut low, mut high) = (0, thresholds.len());
    while low < high {
        let middle = low.midpoint(high);
        if a[0] < thresholds[middle] { high = middle } else { low = middle + 1 }
    }
    Ok(count(low))
}
