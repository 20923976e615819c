//! Functions and operators on arrays, all of one dimension.

use std::sync::Arc;

use super::strings::{bounded, count, int, text};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::to_text;
use crate::types::Type;
use crate::value::{Array, Value, mismatch};

type Result<T, E = Error> = std::result::Result<T, E>;
type Context<'a> = &'a dyn EvalContext;

/// Elements of an array that is made by putting arrays together.
const ELEMENTS_MAX: usize = 1 << 24;

fn array(value: &Value) -> Result<&Array> {
    match value {
        Value::Array(array) => Ok(array),
        other => Err(mismatch("array", other)),
    }
}

/// An array with the element type of another one.
fn like(array: &Array, values: Vec<Value>) -> Value {
    Value::Array(Arc::new(Array::new(array.element_type().clone(), values)))
}

/// As [`like`], for what may become longer and longer.
fn grown(array: &Array, more: usize, values: impl Iterator<Item = Value>) -> Result<Value> {
    if array.values().len() + more > ELEMENTS_MAX {
        let message = format!("array size exceeds the maximum allowed ({ELEMENTS_MAX})");
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    quorate_budget::admit((array.values().len() + more) * size_of::<Value>())?;
    Ok(like(array, values.collect()))
}

/// An element more at the end. Who plans it sees to it that the array is not NULL.
pub(super) fn append(a: &Value, element: &Value) -> Result<Value> {
    let array = array(a)?;
    grown(array, 1, array.values().iter().chain([element]).cloned())
}

pub(super) fn prepend(element: &Value, a: &Value) -> Result<Value> {
    let array = array(a)?;
    grown(array, 1, [element].into_iter().chain(array.values()).cloned())
}

/// NULL adds nothing.
pub(super) fn concat(a: &Value, b: &Value) -> Result<Value> {
    match (a.is_null(), b.is_null()) {
        (true, _) => Ok(b.clone()),
        (false, true) => Ok(a.clone()),
        (false, false) => {
            let (left, right) = (array(a)?, array(b)?);
            grown(left, right.values().len(), left.values().iter().chain(right.values()).cloned())
        }
    }
}

/// `array_remove(array, element)`: NULL is like NULL.
pub(super) fn remove(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let array = array(&a[0])?;
    Ok(like(array, array.values().iter().filter(|value| **value != a[1]).cloned().collect()))
}

/// `array_replace(array, from, to)`
pub(super) fn replace(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let array = array(&a[0])?;
    let new = |value: &Value| if *value == a[1] { a[2].clone() } else { value.clone() };
    Ok(like(array, array.values().iter().map(new).collect()))
}

/// `array_positions(array, element)`: all places, from 1.
pub(super) fn positions(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let found = (0..).zip(array(&a[0])?.values()).filter(|(_, value)| **value == a[1]);
    let places = found.map(|(n, _)| count(n + 1)).collect();
    Ok(Value::Array(Arc::new(Array::new(Type::Int32, places))))
}

/// `array_position(array, element)`: from 1.
pub(super) fn array_position(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let Value::Array(array) = &a[0] else { return Ok(Value::Null) };
    let place = array.values().iter().position(|value| *value == a[1]);
    Ok(place.and_then(|place| i32::try_from(place + 1).ok()).into())
}

/// `array_lower(array, dimension)`; NULL for an empty array.
pub(super) fn array_lower(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(match &a[0] {
        Value::Array(array) if a[1].as_i64() == Some(1) && !array.values().is_empty() => Value::Int32(1),
        _ => Value::Null,
    })
}

/// `array[n]`: NULL outside.
pub(super) fn subscript(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (Value::Array(array), Some(place)) = (&a[0], a[1].as_i64()) else { return Ok(Value::Null) };
    let found = usize::try_from(place).ok().and_then(|place| array.values().get(place.checked_sub(1)?));
    Ok(found.cloned().unwrap_or(Value::Null))
}

/// `array_to_string(array, delimiter, null)`
pub(super) fn array_to_string(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() || a[1].is_null() {
        return Ok(Value::Null);
    }
    let null = a.get(2).filter(|null| !null.is_null()).map(text).transpose()?;
    let nulls = array(&a[0])?.values().iter().filter(|value| value.is_null()).count();
    bounded(a[0].memory().saturating_add(nulls.saturating_mul(null.map_or(0, str::len))))?;
    let parts: Vec<String> = array(&a[0])?
        .values()
        .iter()
        .filter_map(
            |value| if value.is_null() { null.map(str::to_owned) } else { Some(to_text(value, context.format())) },
        )
        .collect();
    let delimiter = text(&a[1])?;
    bounded(parts.iter().map(|part| part.len() + delimiter.len()).sum())?;
    Ok(Value::text(parts.join(delimiter)))
}

/// `array_length(array, dimension)`; NULL for an empty array.
pub(super) fn array_length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let length = array(&a[0])?.values().len();
    Ok(if int(&a[1])? == 1 && length > 0 { count(length) } else { Value::Null })
}

/// `array_ndims(array)`: one, for there are no others; none of an empty array.
pub(super) fn array_ndims(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(if array(&a[0])?.values().is_empty() { Value::Null } else { Value::Int32(1) })
}

/// `array_dims(array)`: the bounds, as text.
pub(super) fn array_dims(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let length = array(&a[0])?.values().len();
    Ok(if length == 0 { Value::Null } else { Value::text(format!("[1:{length}]")) })
}

/// `generate_subscripts(array, dimension, reverse)`
pub(super) fn generate_subscripts(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let dimensions = array(&a[0])?.dimensions();
    let dimension = usize::try_from(int(&a[1])? - 1).ok().and_then(|index| dimensions.get(index));
    let mut subscripts: Vec<Value> =
        dimension.iter().flat_map(|d| (d.lower..).take(d.length as usize)).map(Value::Int32).collect();
    if a[2].is_true()? {
        subscripts.reverse();
    }
    Ok(Array::new(Type::Int32, subscripts).into())
}

/// `cardinality(array)`
pub(super) fn cardinality(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(count(array(&a[0])?.values().len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::testing::test_context;

    #[test]
    fn subscripts_begin_with_one() {
        let array = numbers(&[Some(7), None]);
        let at = |n: i32| subscript(&test_context(), &[array.clone(), Value::Int32(n)]);
        assert_eq!(at(1), Ok(Value::Int32(7)));
        for outside in [-1, 0, 2, 3] {
            assert_eq!(at(outside), Ok(Value::Null));
        }
    }

    fn numbers(values: &[Option<i32>]) -> Value {
        let values = values.iter().map(|value| value.map_or(Value::Null, Value::Int32)).collect();
        Value::Array(Arc::new(Array::new(Type::Int32, values)))
    }

    #[test]
    fn null_is_an_element_where_elements_are_meant() {
        let array = numbers(&[Some(1), None]);
        assert_eq!(append(&array, &Value::Null), Ok(numbers(&[Some(1), None, None])));
        assert_eq!(concat(&array, &Value::Null), Ok(array.clone()));
        let call = |function: crate::functions::FunctionEval| {
            function(&test_context(), &[array.clone(), Value::Null, Value::Int32(2)])
        };
        assert_eq!(call(remove), Ok(numbers(&[Some(1)])));
        assert_eq!(call(replace), Ok(numbers(&[Some(1), Some(2)])));
        assert_eq!(call(positions), Ok(numbers(&[Some(2)])));
    }
}
