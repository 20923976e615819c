//! Arrays that are made of other arrays: concatenation, and stacking into one more dimension.

use super::{Array, Dimension, subscript_error};
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::Value;

impl Array {
    /// `self || other`. The array with one dimension less, if there is one, becomes a single item of the other.
    ///
    /// # Errors
    /// 2202E if the shapes do not fit; 54000 or 53200 if the result is too large.
    pub fn concat(&self, other: &Array) -> Result<Array, Error> {
        let (left, right) = (self.dimensions(), other.dimensions());
        let incompatible =
            |detail: &str| Err(subscript_error("cannot concatenate incompatible arrays").with_detail(detail));
        let (base, added) = match (&left[..], &right[..]) {
            ([], base) | (base, []) => (base, 0),
            ([_, left_item @ ..], [first, right_item @ ..]) if left_item == right_item => (&left[..], first.length),
            (base, item) | (item, base) if base[1..] == *item => (base, 1),
            _ => {
                return match left.len().abs_diff(right.len()) {
                    0 => incompatible("Arrays with differing element dimensions are not compatible for concatenation."),
                    1 => incompatible("Arrays with differing dimensions are not compatible for concatenation."),
                    _ => incompatible(&format!(
                        "Arrays of {} and {} dimensions are not compatible for concatenation.",
                        left.len(),
                        right.len()
                    )),
                };
            }
        };
        Array::admit(self.values.len() + other.values.len())?;
        let mut dimensions = base.to_vec();
        if let Some(first) = dimensions.first_mut() {
            first.length += added;
        }
        Array::with_dimensions(self.element_type.clone(), [self.values(), other.values()].concat(), dimensions)
    }

    /// `ARRAY[a, b, …]` of arrays. The result is empty if all of them are NULL or empty.
    ///
    /// # Errors
    /// 2202E unless all have the same shape; 54000 or 53200 if the result is too large.
    pub fn stack(element_type: Type, items: &[Value]) -> Result<Array, Error> {
        let arrays = items.iter().filter(|item| !item.is_null()).map(Value::as_array);
        let arrays = arrays.collect::<Result<Vec<_>, _>>()?;
        let Some(shape) = arrays.iter().map(|array| array.dimensions()).find(|shape| !shape.is_empty()) else {
            return Ok(Array::new(element_type, Vec::new()));
        };
        if arrays.len() < items.len() || arrays.iter().any(|array| array.dimensions() != shape) {
            return Err(subscript_error(
                "multidimensional arrays must have array expressions with matching dimensions",
            ));
        }
        let count = Dimension::element_count(&shape).saturating_mul(items.len());
        Array::admit(count)?;
        let mut values = Vec::with_capacity(count);
        arrays.iter().for_each(|array| values.extend_from_slice(array.values()));
        let outer = Dimension { lower: 1, length: items.len() as u32 };
        Array::with_dimensions(element_type, values, [&[outer][..], &shape].concat())
    }

    /// `array_agg` and `ARRAY(SELECT …)` of arrays, which unlike [`Array::stack`] refuse NULL and empty ones.
    ///
    /// # Errors
    /// 22004 for a NULL array; otherwise as [`Array::stack`].
    pub fn accumulate(element_type: Type, items: &[Value]) -> Result<Array, Error> {
        for item in items {
            if item.is_null() {
                return Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays"));
            }
            let first = items[0].as_array()?;
            if first.values.is_empty() {
                return Err(subscript_error("cannot accumulate empty arrays"));
            }
            if item.as_array()?.dimensions() != first.dimensions() {
                return Err(subscript_error("cannot accumulate arrays of different dimensionality"));
            }
        }
        Array::stack(element_type, items)
    }
}
