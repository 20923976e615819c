//! Values of extended types and enums, behind one variant of [`Value`].

use std::any::Any;
use std::cmp::Ordering;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use super::{Value, mismatch};
use crate::error::Error;
use crate::types::Type;

/// A value of an extended type or an enum.
///
/// The implementing type's `Ord` and `Hash` are SQL's order and equality. A type that SQL cannot compare still needs
/// them, for memoizing subqueries: values that print differently must then be unequal.
pub trait Datum: DynOrd + Debug + Send + Sync {
    /// The value's type, without a modifier.
    fn ty(&self) -> Type;

    /// The first feature level whose binaries can read the value.
    fn feature_level(&self) -> u32 {
        self.ty().feature_level()
    }

    /// The heap memory that the value holds, in bytes.
    fn memory(&self) -> usize {
        size_of_val(self)
    }

    /// Fits the value to a type modifier; `None` if it fits already.
    ///
    /// # Errors
    /// If it cannot be made to fit. An explicit cast may truncate where an assignment fails.
    fn fit(&self, _modifier: u32, _explicit: bool) -> Result<Option<Value>, Error> {
        Ok(None)
    }
}

/// `Ord` and `Hash` for trait objects.
pub trait DynOrd: Any {
    /// Compares with a value of the same Rust type. Other types never meet in a correct plan.
    fn dyn_cmp(&self, other: &dyn Any) -> Ordering;

    /// Hashes consistently with [`DynOrd::dyn_cmp`].
    fn dyn_hash(&self, state: &mut dyn Hasher);
}

impl<T: Any + Ord + Hash> DynOrd for T {
    fn dyn_cmp(&self, other: &dyn Any) -> Ordering {
        other.downcast_ref::<T>().map_or_else(|| self.type_id().cmp(&other.type_id()), |other| self.cmp(other))
    }

    fn dyn_hash(&self, mut state: &mut dyn Hasher) {
        self.hash(&mut state);
    }
}

impl Value {
    /// A value of an extended type or an enum.
    pub fn of(datum: impl Datum) -> Value {
        Value::Datum(Arc::new(datum))
    }

    /// The datum in a value.
    ///
    /// # Errors
    /// XX000 for NULL and for a value of another type.
    pub fn datum<T: Datum>(&self) -> Result<&T, Error> {
        let found = match self {
            Value::Datum(datum) => (&**datum as &dyn Any).downcast_ref(),
            _ => None,
        };
        found.ok_or_else(|| mismatch(std::any::type_name::<T>(), self))
    }
}
