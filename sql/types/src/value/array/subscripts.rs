//! Reading and assigning elements and slices of arrays, by PostgreSQL's rules.
//!
//! Reading outside the bounds is no error. Assigning outside them extends an array of one dimension with NULLs.

use std::iter::repeat_n;

use super::{Array, Dimension, subscript_error};
use crate::error::Error;
use crate::value::Value;

/// The subscripts `lower:upper` of a slice in one dimension. An omitted bound is the array's own.
#[derive(Clone, Copy, Debug, Default)]
pub struct SliceBounds {
    /// The first subscript.
    pub lower: Option<i32>,
    /// The last subscript.
    pub upper: Option<i32>,
}

impl SliceBounds {
    fn within(self, dimension: Dimension) -> (i32, i32) {
        (self.lower.unwrap_or(dimension.lower), self.upper.unwrap_or(dimension.upper()))
    }
}

/// The given bounds, and then the whole extent for every further dimension.
fn padded(bounds: &[SliceBounds]) -> impl Iterator<Item = SliceBounds> {
    bounds.iter().copied().chain(std::iter::repeat(SliceBounds::default()))
}

/// The row-major offsets of the elements of `part`, which lies within `whole`.
fn offsets(whole: &[Dimension], part: &[Dimension]) -> impl Iterator<Item = usize> {
    (0..Dimension::element_count(part)).map(move |mut position| {
        let (mut offset, mut stride) = (0, 1);
        for (whole, part) in whole.iter().zip(part).rev() {
            offset += (part.lower.abs_diff(whole.lower) as usize + position % part.length as usize) * stride;
            position /= part.length as usize;
            stride *= whole.length as usize;
        }
        offset
    })
}

impl Array {
    /// The element with these subscripts; `None` unless there is one subscript for each dimension, within its bounds.
    pub fn element(&self, subscripts: &[i32]) -> Option<&Value> {
        if self.is_plain() {
            let [subscript] = subscripts else { return None };
            return self.values.get(usize::try_from(*subscript).ok()?.checked_sub(1)?);
        }
        if subscripts.len() != self.shape.len() {
            return None;
        }
        let offset = self.shape.iter().zip(subscripts).try_fold(0, |offset, (dimension, subscript)| {
            let is_inside = (dimension.lower..=dimension.upper()).contains(subscript);
            is_inside.then(|| offset * dimension.length as usize + subscript.abs_diff(dimension.lower) as usize)
        })?;
        self.values.get(offset)
    }

    /// The elements within these bounds, as an array whose lower bounds are 1.
    ///
    /// # Errors
    /// 53200.
    pub fn slice(&self, bounds: &[SliceBounds]) -> Result<Array, Error> {
        let whole = self.dimensions();
        let clip = |(dimension, bounds): (&Dimension, SliceBounds)| {
            let (lower, upper) = bounds.within(*dimension);
            let (lower, upper) = (lower.max(dimension.lower), upper.min(dimension.upper()));
            (lower <= upper).then(|| Dimension { lower, length: upper.abs_diff(lower) + 1 })
        };
        let part: Option<Vec<Dimension>> = whole.iter().zip(padded(bounds)).map(clip).collect();
        let part = part.filter(|part| part.len() >= bounds.len()).unwrap_or_default();
        Array::admit(Dimension::element_count(&part))?;
        let values = offsets(&whole, &part).map(|offset| self.values[offset].clone()).collect();
        let dimensions = part.iter().map(|dimension| Dimension { lower: 1, ..*dimension }).collect();
        Array::with_dimensions(self.element_type.clone(), values, dimensions)
    }

    /// The array after `array[subscripts] = value`.
    ///
    /// # Errors
    /// As [`Array::with_slice`].
    pub fn with_element(self, subscripts: &[i32], value: Value) -> Result<Array, Error> {
        if !self.values.is_empty() && subscripts.len() != self.dimensions().len() {
            return Err(wrong_subscript_count());
        }
        let single = |subscript: &i32| SliceBounds { lower: Some(*subscript), upper: Some(*subscript) };
        self.with_slice(&subscripts.iter().map(single).collect::<Vec<_>>(), &[value])
    }

    /// The array after `array[bounds] = source`. The slice takes as many elements of the source as it needs.
    ///
    /// # Errors
    /// 2202E if the bounds do not fit the array or the source is too small; 54000 or 53200 if the result is too large.
    pub fn with_slice(self, bounds: &[SliceBounds], source: &[Value]) -> Result<Array, Error> {
        let (old, too_small) = (self.dimensions().into_owned(), || subscript_error("source array too small"));
        let Array { element_type, mut values, .. } = self;
        if old.is_empty() {
            let dimensions = bounds.iter().map(new_dimension).collect::<Result<Vec<_>, _>>()?;
            let count = Dimension::element_count(&dimensions);
            Array::admit(count)?;
            return Array::with_dimensions(element_type, source.get(..count).ok_or_else(too_small)?.into(), dimensions);
        }
        if bounds.len() > old.len() {
            return Err(wrong_subscript_count());
        }
        let span = |(dimension, bounds): (&Dimension, SliceBounds)| {
            let (lower, upper) = bounds.within(*dimension);
            Dimension::spanning(lower, upper)
        };
        let part = old.iter().zip(padded(bounds)).map(span).collect::<Result<Vec<_>, _>>()?;
        let union = |(old, part): (&Dimension, &Dimension)| {
            Dimension::spanning(old.lower.min(part.lower), old.upper().max(part.upper()))
        };
        let whole = old.iter().zip(&part).map(union).collect::<Result<Vec<_>, _>>()?;
        if whole != old {
            let ([old], [whole]) = (&old[..], &whole[..]) else {
                return Err(subscript_error("array subscript out of range"));
            };
            Array::admit(whole.length as usize)?;
            values.reserve_exact(whole.length as usize - values.len());
            values.splice(0..0, repeat_n(Value::Null, old.lower.abs_diff(whole.lower) as usize));
            values.resize(whole.length as usize, Value::Null);
        }
        let source = source.get(..Dimension::element_count(&part)).ok_or_else(too_small)?;
        offsets(&whole, &part).zip(source).for_each(|(offset, value)| values[offset] = value.clone());
        Array::with_dimensions(element_type, values, whole)
    }
}

/// The dimension that an assignment to a slice gives an empty array.
fn new_dimension(bounds: &SliceBounds) -> Result<Dimension, Error> {
    let (Some(lower), Some(upper)) = (bounds.lower, bounds.upper) else {
        return Err(subscript_error("array slice subscript must provide both boundaries").with_detail(
            "When assigning to a slice of an empty array value, slice boundaries must be fully specified.",
        ));
    };
    Dimension::new(lower, i64::from(upper) - i64::from(lower) + 1)
}

fn wrong_subscript_count() -> Error {
    subscript_error("wrong number of array subscripts")
}
