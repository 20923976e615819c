//! The functions that reorder an array along its first dimension.

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::require_comparable;
use crate::functions::strings::int;
use crate::value::{Array, Dimension, Value};

/// An array of the slices along the first dimension that `change` leaves. `lower` replaces the lower bound.
fn rearranged(value: &Value, lower: Option<i32>, change: impl FnOnce(&mut Vec<&[Value]>)) -> Result<Value, Error> {
    let array = value.as_array()?;
    let mut dimensions = array.dimensions().into_owned();
    let Some((first, rest)) = dimensions.split_first_mut() else { return Ok(value.clone()) };
    value.admit_copy()?;
    let mut slices = Vec::from_iter(array.values().chunks(Dimension::element_count(rest).max(1)));
    change(&mut slices);
    if slices.is_empty() {
        return Ok(Array::new(array.element_type().clone(), Vec::new()).into());
    }
    *first = Dimension::new(lower.unwrap_or(first.lower), slices.len() as i64)?;
    Ok(Array::with_dimensions(array.element_type().clone(), slices.concat(), dimensions)?.into())
}

pub(in crate::functions) fn reverse(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    rearranged(&a[0], None, |slices| slices.reverse())
}

/// `array_sort(array [, descending [, nulls_first]])`
pub(in crate::functions) fn sort(_: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let array = a[0].as_array()?;
    require_comparable(array.element_type(), "a comparison function")?;
    let descending = a.get(1).map_or(Ok(false), Value::is_true)?;
    let nulls_first = a.get(2).map_or(Ok(descending), Value::is_true)?;
    let is_flat = array.dimensions().len() == 1;
    let ascending = |a: &Value, b: &Value| a.is_null().cmp(&b.is_null()).then_with(|| a.cmp(b));
    rearranged(&a[0], None, |slices| {
        slices.sort_by(|a, b| {
            let order = a.iter().zip(*b).map(|(a, b)| ascending(a, b)).find(|order| order.is_ne());
            let order = order.unwrap_or(std::cmp::Ordering::Equal);
            let is_reversed = if is_flat && (a[0].is_null() || b[0].is_null()) { nulls_first } else { descending };
            if is_reversed { order.reverse() } else { order }
        });
    })
}

fn shuffle_slices(context: &dyn EvalContext, slices: &mut [&[Value]]) {
    for last in (1..slices.len()).rev() {
        slices.swap(last, (context.random() * (last + 1) as f64) as usize);
    }
}

pub(in crate::functions) fn shuffle(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    rearranged(&a[0], None, |slices| shuffle_slices(context, slices))
}

pub(in crate::functions) fn sample(context: &dyn EvalContext, a: &[Value]) -> Result<Value, Error> {
    let length = a[0].as_array()?.dimensions().first().map_or(0, |first| Dimension::element_count(&[*first]));
    let count = usize::try_from(int(&a[1])?).ok().filter(|count| *count <= length).ok_or_else(|| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("sample size must be between 0 and {length}"))
    })?;
    rearranged(&a[0], Some(1), |slices| {
        shuffle_slices(context, slices);
        slices.truncate(count);
    })
}
