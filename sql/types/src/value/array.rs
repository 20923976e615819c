//! Arrays: elements in row-major order, with dimensions and lower bounds.
//!
//! An empty array has no dimensions. The shape of a plain array (one dimension, lower bound 1) is not stored.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::OnceLock;

use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::Value;

/// The most dimensions that an array can have.
pub const MAX_DIMENSIONS: usize = 6;

/// The extent of an array in one dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Dimension {
    /// The first subscript.
    pub lower: i32,
    /// The number of subscripts.
    pub length: u32,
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
        let exceeded = |message: String| Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        if dimensions.len() > MAX_DIMENSIONS {
            let count = dimensions.len();
            return exceeded(format!(
                "number of array dimensions ({count}) exceeds the maximum allowed ({MAX_DIMENSIONS})"
            ));
        }
        if let Some(too_high) = dimensions.iter().find(|d| d.lower.checked_add_unsigned(d.length).is_none()) {
            return exceeded(format!("array lower bound is too large: {}", too_high.lower));
        }
        let count = dimensions.iter().map(|d| d.length as usize).reduce(usize::saturating_mul).unwrap_or(0);
        if count != values.len() {
            return Err(Error::internal(format!("an array of shape {dimensions:?} has {} elements", values.len())));
        }
        let is_plain = values.is_empty() || matches!(dimensions[..], [Dimension { lower: 1, .. }]);
        Ok(Self { shape: if is_plain { Box::default() } else { dimensions.into() }, ..Self::new(element_type, values) })
    }

    /// An array of the same shape, with each element converted.
    ///
    /// # Errors
    /// Those of `convert`.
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

    /// Whether one of the elements equals a value of their type; `None` if that is not known, since there are NULLs. The first call takes as long as a
    /// search, later ones do not.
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
