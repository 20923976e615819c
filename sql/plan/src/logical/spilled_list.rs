//! The result of a subquery of `IN`, `ANY` or `ALL` that has exceeded the work memory.
//!
//! Plans do not depend on that size, so a [`SpilledList`] takes the place of the array during execution. It is a
//! [`Datum`], which is passed on like any value but is never mistaken for an array with fewer elements. Only the
//! comparison, and the conversions that the planner puts in between, can receive it (`Binder::compare_with_subquery`).
//! It is never pushed down.

use std::any::Any;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use parking_lot::Mutex;

use super::conditions::has_same_key_encoding;
use crate::cast::Cast;
use crate::context::EvalContext;
use crate::error::Error;
use crate::functions::{BinaryFn, BinaryOp, FunctionSig, logic};
use crate::types::Type;
use crate::value::{Array, Datum, Value};

/// Values in a temporary file.
pub trait ListFile: Send + Sync {
    /// The number of values.
    fn count(&self) -> usize;

    /// A batch of the values from `position` on. It is empty only at the end.
    ///
    /// # Errors
    /// A temporary file cannot be read, or the statement is interrupted.
    fn batch(&self, position: usize) -> Result<Vec<Value>, Error>;

    /// Whether it has `value`, which is not NULL. `None` if it does not, but has a NULL.
    ///
    /// # Errors
    /// A temporary file cannot be read or written, or the statement is interrupted.
    fn has(&self, value: &Value) -> Result<Option<bool>, Error>;

    /// A new file with the results of `convert` for all batches.
    ///
    /// # Errors
    /// `convert` fails, a temporary file cannot be read or written, or the statement is interrupted.
    fn map(&self, convert: &dyn Fn(Vec<Value>) -> Result<Vec<Value>, Error>) -> Result<Box<dyn ListFile>, Error>;
}

/// The elements of an array that is not in memory.
pub struct SpilledList {
    element: Type,
    file: Box<dyn ListFile>,
    /// Each row asks for the same conversions, so their results are kept.
    conversions: Mutex<Vec<Conversion>>,
}

struct Conversion {
    /// The function's name; empty for a cast.
    name: String,
    to: Type,
    /// The function's arguments after the list.
    options: Vec<Value>,
    result: Value,
}

impl SpilledList {
    /// The list as a value.
    pub fn value(element: Type, file: Box<dyn ListFile>) -> Value {
        Value::of(SpilledList { element, file, conversions: Mutex::default() })
    }

    /// The list in a value, if it is one.
    #[inline]
    pub fn of(value: &Value) -> Option<&SpilledList> {
        let Value::Datum(datum) = value else { return None };
        (&**datum as &dyn Any).downcast_ref()
    }

    /// All elements, in batches.
    pub fn batches(&self) -> impl Iterator<Item = Result<Vec<Value>, Error>> {
        let mut position = 0;
        std::iter::from_fn(move || {
            let batch = (position < self.file.count()).then(|| self.file.batch(position))?;
            position = batch.as_ref().map_or(usize::MAX, |batch| position + batch.len());
            Some(batch)
        })
    }

    /// `operand op ALL (list)`, or ANY. Only `= ANY` and `<> ALL` avoid reading the list.
    pub(super) fn compare(
        &self,
        context: &dyn EvalContext,
        (op, all): (&BinaryFn, bool),
        operand: &Value,
    ) -> Result<Option<bool>, Error> {
        if operand.is_null() {
            return Ok((self.file.count() == 0).then_some(all));
        }
        let tests_membership = op.op == if all { BinaryOp::NotEqual } else { BinaryOp::Equal };
        if tests_membership && has_same_key_encoding(&op.left, &op.right) {
            return Ok(self.file.has(operand)?.map(|is_found| is_found != all));
        }
        let mut result = Some(all);
        for batch in self.batches() {
            let batch = Array::new(self.element.clone(), batch?);
            result = if all {
                logic::and(result, logic::all(context, op, operand, &batch)?)
            } else {
                logic::or(result, logic::any(context, op, operand, &batch)?)
            };
            if result == Some(!all) {
                break;
            }
        }
        Ok(result)
    }

    /// Applies a cast of arrays.
    ///
    /// # Errors
    /// The cast fails for an element, or a temporary file cannot be read or written.
    pub fn cast(&self, context: &dyn EvalContext, cast: &Cast) -> Result<Value, Error> {
        self.convert(("", &cast.to, &[]), &|batch| cast.apply(context, batch))
    }

    /// Calls a function that converts each element of its first argument. `options` are its other arguments.
    pub(super) fn call(
        &self,
        context: &dyn EvalContext,
        function: &FunctionSig,
        options: &[Value],
    ) -> Result<Value, Error> {
        let call = |batch| function.call(context, &[&[batch], options].concat());
        self.convert((&function.name, &function.result, options), &call)
    }

    fn convert(
        &self,
        (name, to, options): (&str, &Type, &[Value]),
        convert_array: &dyn Fn(Value) -> Result<Value, Error>,
    ) -> Result<Value, Error> {
        let mut conversions = self.conversions.lock();
        if let Some(done) = conversions.iter().find(|it| it.name == name && it.to == *to && it.options == options) {
            return Ok(done.result.clone());
        }
        let file = self.file.map(&|batch| {
            let converted = convert_array(Array::new(self.element.clone(), batch).into())?;
            Ok(converted.as_array()?.values().to_vec())
        })?;
        let result = SpilledList::value(to.element().unwrap_or(to).clone(), file);
        let (name, to, options) = (name.to_owned(), to.clone(), options.to_vec());
        conversions.push(Conversion { name, to, options, result: result.clone() });
        Ok(result)
    }
}

impl Datum for SpilledList {
    fn ty(&self) -> Type {
        Type::Array(Box::new(self.element.clone()))
    }
}

impl fmt::Debug for SpilledList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} spilled values", self.file.count())
    }
}

/// SQL never compares lists, so each equals only itself.
impl Ord for SpilledList {
    fn cmp(&self, other: &SpilledList) -> Ordering {
        std::ptr::from_ref(self).cmp(&std::ptr::from_ref(other))
    }
}

impl PartialOrd for SpilledList {
    fn partial_cmp(&self, other: &SpilledList) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SpilledList {
    fn eq(&self, other: &SpilledList) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for SpilledList {}

impl Hash for SpilledList {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::ptr::hash(self, state);
    }
}
