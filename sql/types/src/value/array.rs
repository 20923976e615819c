//! Arrays: elements in row-major order, with dimensions and lower bounds.
//!
//! An empty array has no dimensions. The shape of a plain array (one dimension, lower bound 1) is not stored.

mod combine;
mod subscripts;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::OnceLock;

pub use subscripts::SliceBounds;

use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::Value;

/// The most dimensions that an array can have.
pub const MAX_DIMENSIONS: usize = 6;

/// The most elements of an array that is built from other arrays, filled, or extended by an assignment.
const MAX_ELEMENTS: usize = 1 << 24;

fn subscript_error(message: &str) -> Error {
    Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

fn too_large() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("array size exceeds the maximum allowed ({MAX_ELEMENTS})"))
}

/// The extent of an array in one dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Dimension {
    /// The first subscript.
    pub lower: i32,
    /// The number of subscripts.
    pub length: u32,
}

impl Dimension {
    /// A dimension of this length.
    ///
    /// # Errors
    /// 54000 for a length that is negative or beyond `int4`.
    pub fn new(lower: i32, length: i64) -> Result<Dimension, Error> {
        let length = i32::try_from(length).ok().and_then(|length| u32::try_from(length).ok());
        Ok(Dimension { lower, length: length.ok_or_else(too_large)? })
    }

    /// The dimension from `lower` to `upper`, inclusive.
    ///
    /// # Errors
    /// 2202E if `upper` is less than `lower`; otherwise as [`Dimension::new`].
    pub fn spanning(lower: i32, upper: i32) -> Result<Dimension, Error> {
        if upper < lower {
            return Err(subscript_error("upper bound cannot be less than lower bound"));
        }
        Dimension::new(lower, i64::from(upper.abs_diff(lower)) + 1)
    }

    /// The last subscript.
    pub fn upper(self) -> i32 {
        self.lower.wrapping_add_unsigned(self.length).wrapping_sub(1)
    }

    /// The number of elements in an array of this shape, at most `usize::MAX`.
    pub fn element_count(shape: &[Dimension]) -> usize {
        shape.iter().map(|dimension| dimension.length as usize).reduce(usize::saturating_mul).unwrap_or(0)
    }
}

/// An array.
#[derive(Clone, Debug)]
pub struct Array {
    element_type: Type,
    values: Vec<Value>,
    /// Empty for a plain array.
    shape: Box<[Dimension]>,
    /// The set of the elements, built by the first call of [`Array::has`].
    lookup: OnceLock<HashSet<Value>>,
}

impl Array {
    /// A plain array of `values`, each of which is NULL or of `element_type`.
    pub fn new(element_type: Type, values: Vec<Value>) -> Self {
        Self { element_type, values, shape: Box::default(), lookup: OnceLock::new() }
    }

    /// An array of any shape.
    ///
    /// # Errors
    /// 54000 for too many dimensions or an upper bound that overflows; XX000 if the values do not fill the shape.
    pub fn with_dimensions(element_type: Type, values: Vec<Value>, dimensions: Vec<Dimension>) -> Result<Self, Error> {
        Array::check_dimension_count(dimensions.len())?;
        if let Some(too_high) = dimensions.iter().find(|d| d.lower.checked_add_unsigned(d.length).is_none()) {
            let message = format!("array lower bound is too large: {}", too_high.lower);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if Dimension::element_count(&dimensions) != values.len() {
            return Err(Error::internal(format!("an array of shape {dimensions:?} has {} elements", values.len())));
        }
        let is_plain = values.is_empty() || matches!(dimensions[..], [Dimension { lower: 1, .. }]);
        Ok(Self { shape: if is_plain { Box::default() } else { dimensions.into() }, ..Self::new(element_type, values) })
    }

    /// Checks a number of dimensions or subscripts.
    ///
    /// # Errors
    /// 54000 above [`MAX_DIMENSIONS`].
    pub fn check_dimension_count(count: usize) -> Result<(), Error> {
        if count <= MAX_DIMENSIONS {
            return Ok(());
        }
        let message = format!("number of array dimensions ({count}) exceeds the maximum allowed ({MAX_DIMENSIONS})");
        Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
    }

    /// Checks that an array of `count` elements may be built.
    ///
    /// # Errors
    /// 54000 for too many elements, 53200 if the session lacks the memory.
    pub fn admit(count: usize) -> Result<(), Error> {
        if count > MAX_ELEMENTS {
            return Err(too_large());
        }
        Ok(quorate_budget::admit(count * size_of::<Value>())?)
    }

    /// An array of the same shape, with each element converted.
    ///
    /// # Errors
    /// The first error that `convert` returns.
    pub fn map(&self, element_type: Type, convert: impl FnMut(&Value) -> Result<Value, Error>) -> Result<Self, Error> {
        let values = self.values.iter().map(convert).collect::<Result<_, _>>()?;
        Ok(Self { shape: self.shape.clone(), ..Self::new(element_type, values) })
    }

    /// Whether it is empty, or has one dimension with lower bound 1.
    pub fn is_plain(&self) -> bool {
        self.shape.is_empty()
    }

    /// The dimensions, outermost first.
    pub fn dimensions(&self) -> Cow<'_, [Dimension]> {
        if self.is_plain() && !self.values.is_empty() {
            return Cow::Owned(vec![Dimension { lower: 1, length: self.values.len() as u32 }]);
        }
        Cow::Borrowed(&self.shape)
    }

    /// The bounds of all dimensions, as in `[1:2][0:3]`.
    pub fn bounds_text(&self) -> String {
        self.dimensions().iter().map(|d| format!("[{}:{}]", d.lower, d.upper())).collect::<Vec<_>>().concat()
    }

    /// The tie-breaker between arrays with equal elements: the number of dimensions, their lengths, their lower bounds.
    pub(crate) fn shape_order(&self) -> Vec<i64> {
        let dimensions = self.dimensions();
        let lengths = dimensions.iter().map(|d| i64::from(d.length));
        [dimensions.len() as i64].into_iter().chain(lengths).chain(dimensions.iter().map(|d| d.lower.into())).collect()
    }

    /// The type of the elements.
    pub fn element_type(&self) -> &Type {
        &self.element_type
    }

    /// The elements in order.
    pub fn values(&self) -> &[Value] {
        &self.values
    }

    /// Whether an element equals `value`; `None` if NULLs leave that unknown. The first call builds a hash set.
    pub fn has(&self, value: &Value) -> Option<bool> {
        if self.values.is_empty() {
            return Some(false);
        }
        if value.is_null() {
            return None;
        }
        let lookup = self.lookup.get_or_init(|| self.values.iter().cloned().collect());
        match (lookup.contains(value), lookup.contains(&Value::Null)) {
            (true, _) => Some(true),
            (false, true) => None,
            (false, false) => Some(false),
        }
    }
}
