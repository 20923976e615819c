//! Functions and operators on arrays.

pub(super) mod order;
pub(super) mod search;

use super::strings::{bounded, count, int, text};
use super::{Body, FunctionSig};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::to_text;
use crate::types::Type;
use crate::value::{Array, Dimension, SliceBounds, Value};

type Result<T, E = Error> = std::result::Result<T, E>;
type Context<'a> = &'a dyn EvalContext;

/// The only dimension of an array, with length 0 for an empty one; `None` if it has several.
fn single_dimension(array: &Array) -> Option<Dimension> {
    match array.dimensions()[..] {
        [] => Some(Dimension { lower: 1, length: 0 }),
        [only] => Some(only),
        _ => None,
    }
}

/// The array with one more element at `index`, and the same lower bound.
fn inserted(array: &Array, index: usize, element: &Value) -> Result<Value> {
    let Some(Dimension { lower, length }) = single_dimension(array) else {
        return Err(Error::new(SqlState::DATA_EXCEPTION, "argument must be empty or one-dimensional array"));
    };
    Array::admit(length as usize + 1)?;
    let (before, after) = array.values().split_at(index);
    let values = [before, std::slice::from_ref(element), after].concat();
    let dimensions = vec![Dimension { lower, length: length + 1 }];
    Ok(Array::with_dimensions(array.element_type().clone(), values, dimensions)?.into())
}

/// `array || element`. The binder replaces a NULL array with an empty one.
pub(super) fn append(array: &Value, element: &Value) -> Result<Value> {
    let array = array.as_array()?;
    inserted(array, array.values().len(), element)
}

/// `element || array`, like [`append`].
pub(super) fn prepend(element: &Value, array: &Value) -> Result<Value> {
    inserted(array.as_array()?, 0, element)
}

/// `array || array`. NULL adds nothing.
pub(super) fn concat(a: &Value, b: &Value) -> Result<Value> {
    match (a, b) {
        (Value::Null, other) | (other, Value::Null) => Ok(other.clone()),
        _ => Ok(a.as_array()?.concat(b.as_array()?)?.into()),
    }
}

/// `array[n]`, for arrays of this type.
pub fn subscript_function(array: Type, element: Type) -> FunctionSig {
    FunctionSig {
        feature_level: 2,
        ..FunctionSig::new("array_subscript", vec![array, Type::Int32], element, Body::Code(subscript))
    }
}

fn subscript(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (Value::Array(array), Value::Int32(subscript)) = (&a[0], &a[1]) else { return Ok(Value::Null) };
    Ok(array.element(&[*subscript]).cloned().into())
}

/// `trim_array(array, n)`: without the last `n` items of the first dimension.
pub(super) fn trim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (array, removed) = (a[0].as_array()?, int(&a[1])?);
    let Dimension { lower, length } = array.dimensions().first().copied().unwrap_or(Dimension { lower: 1, length: 0 });
    if !(0..=i64::from(length)).contains(&removed) {
        let message = format!("number of elements to trim must be between 0 and {length}");
        return Err(Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message));
    }
    match Dimension::new(lower, i64::from(length) - removed)? {
        Dimension { length: 0, .. } => Ok(Array::new(array.element_type().clone(), Vec::new()).into()),
        kept => Ok(array.slice(&[SliceBounds { lower: None, upper: Some(kept.upper()) }])?.into()),
    }
}

/// `array_fill(element, lengths [, lower_bounds])`
pub(super) fn fill(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let null = |message: &str| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message);
    let mismatch = |detail: &str| {
        Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts").with_detail(detail)
    };
    if a[1..].iter().any(Value::is_null) {
        return Err(null("dimension array or low bound array cannot be null"));
    }
    let numbers = |list: &Value| -> Result<Vec<i32>> {
        let list = list.as_array()?;
        single_dimension(list).ok_or_else(|| mismatch("Dimension array must be one dimensional."))?;
        let number = |value: &Value| if let Value::Int32(number) = value { Some(*number) } else { None };
        list.values().iter().map(number).collect::<Option<_>>().ok_or_else(|| null("dimension values cannot be null"))
    };
    let lengths = numbers(&a[1])?;
    Array::check_dimension_count(lengths.len())?;
    let lower_bounds = a.get(2).map_or_else(|| Ok(vec![1; lengths.len()]), numbers)?;
    if lower_bounds.len() != lengths.len() {
        return Err(mismatch("Low bound array has different size than dimensions array."));
    }
    let dimensions = lower_bounds.into_iter().zip(lengths).map(|(lower, length)| Dimension::new(lower, length.into()));
    let dimensions = dimensions.collect::<Result<Vec<_>>>()?;
    let size = Dimension::element_count(&dimensions);
    Array::admit(size)?;
    // The copies share their contents here, but not once the array is stored, sent or converted.
    quorate_budget::admit(size.saturating_mul(a[0].memory()))?;
    Ok(Array::with_dimensions(function.arguments[0].base(), vec![a[0].clone(); size], dimensions)?.into())
}

/// The result of `array_agg(array)`, from the list of its inputs.
pub(super) fn accumulate(_: Context<'_>, function: &FunctionSig, a: &[Value]) -> Result<Value> {
    let element = function.result.element().unwrap_or(&function.result).base();
    Ok(Array::accumulate(element, a[0].as_array()?.values())?.into())
}

/// `array_to_string(array, delimiter, null)`
pub(super) fn array_to_string(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() || a[1].is_null() {
        return Ok(Value::Null);
    }
    let null = a.get(2).filter(|null| !null.is_null()).map(text).transpose()?;
    let nulls = a[0].as_array()?.values().iter().filter(|value| value.is_null()).count();
    bounded(a[0].memory().saturating_add(nulls.saturating_mul(null.map_or(0, str::len))))?;
    a[0].admit_text()?;
    let parts: Vec<String> = a[0]
        .as_array()?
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

/// The dimension that the arguments `(array, number)` name, if the array has it.
fn dimension(a: &[Value]) -> Result<Option<Dimension>> {
    let index = usize::try_from(int(&a[1])?).ok().and_then(|number| number.checked_sub(1));
    let dimensions = a[0].as_array()?.dimensions();
    Ok(index.and_then(|index| dimensions.get(index)).copied())
}

/// `array_length(array, dimension)`
pub(super) fn array_length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(dimension(a)?.map(|dimension| count(dimension.length as usize)).into())
}

/// `array_lower(array, dimension)`
pub(super) fn array_lower(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(dimension(a)?.map(|dimension| dimension.lower).into())
}

/// `array_upper(array, dimension)`
pub(super) fn array_upper(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(dimension(a)?.map(Dimension::upper).into())
}

/// `array_ndims(array)`: NULL for an empty array.
pub(super) fn array_ndims(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Some(a[0].as_array()?.dimensions().len()).filter(|number| *number > 0).map(count).into())
}

/// `array_dims(array)`: NULL for an empty array.
pub(super) fn array_dims(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Some(a[0].as_array()?.bounds_text()).filter(|bounds| !bounds.is_empty()).into())
}

/// `generate_subscripts(array, dimension, reverse)`
pub(super) fn generate_subscripts(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let mut subscripts: Vec<Value> = dimension(a)?.iter().flat_map(|d| d.lower..=d.upper()).map(Value::Int32).collect();
    if a[2].is_true()? {
        subscripts.reverse();
    }
    Ok(Array::new(Type::Int32, subscripts).into())
}

/// `cardinality(array)`
pub(super) fn cardinality(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(count(a[0].as_array()?.values().len()))
}
