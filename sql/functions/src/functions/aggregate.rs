//! Aggregate functions.
//!
//! [`resolve_aggregate`] finds an aggregate. The executor creates an [`Accumulator`] for each group and passes it the
//! rows. The executor also handles FILTER, DISTINCT and ORDER BY, but the accumulators skip NULLs. `count(*)` is
//! `count` without arguments.

pub(super) use definitions::{LEVEL_2, LEVEL_3, LEVEL_4};
pub use resolve::{ResolvedAggregate, is_aggregate, resolve_aggregate, resolve_aggregate_call};
pub(super) use transitions::TRANSITIONS;

use crate::error::Error;
use crate::types::{Field, Type};
use crate::value::{Array, Row, Value};

mod definitions;
mod regression;
mod resolve;
mod sums;
mod transitions;
mod variance;

/// The state of one aggregate for one group.
pub trait Accumulator: Send + Sync {
    /// Adds one row's arguments.
    ///
    /// # Errors
    /// 22003 when a sum overflows.
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error>;

    /// The result over all rows added so far.
    ///
    /// # Errors
    /// 22003 when the result does not fit its type.
    fn finish(&self) -> Result<Value, Error>;

    /// The partial state for [`Accumulator::merge`], as values of [`AggregateSig::state_types`].
    ///
    /// # Errors
    /// 22003 when a sum does not fit a value any more.
    fn save(&self) -> Result<Row, Error>;

    /// Adds the saved partial state of another accumulator.
    ///
    /// # Errors
    /// 22003 when a sum overflows.
    fn merge(&mut self, saved: &[Value]) -> Result<(), Error>;

    /// Bytes of memory beyond a small constant, for accounting.
    fn memory(&self) -> usize {
        0
    }
}

/// An aggregate function, resolved for its argument types.
#[derive(Clone, Debug)]
pub struct AggregateSig {
    /// Its name.
    pub name: String,
    /// The types to cast the arguments to.
    pub arguments: Vec<Type>,
    /// The type of the result.
    pub result: Type,
    /// The first feature level whose binaries have it.
    pub feature_level: u32,
    make: MakeAccumulator,
}

/// Makes an empty state for arguments of these types.
pub(super) type MakeAccumulator = fn(&[Type]) -> Box<dyn Accumulator>;

impl AggregateSig {
    /// An empty state.
    pub fn new_state(&self) -> Box<dyn Accumulator> {
        (self.make)(&self.arguments)
    }

    /// Whether partial states have a bounded size, and merging them gives exactly the result of a single state. A sum
    /// of `numeric` or `interval` near its type's limit may overflow in one part although the total fits. That is
    /// acceptable, because overflow depends on the order of rows with a single state too.
    pub fn merges_exactly(&self) -> bool {
        match (self.name.as_str(), &self.result) {
            // Sums of floating point numbers depend on their order.
            ("sum" | "avg", Type::Float4 | Type::Float8 | Type::Extended(..)) => false,
            (name, _) => matches!(
                name,
                "count" | "sum" | "avg" | "min" | "max" | "bool_and" | "bool_or" | "every" | "bit_and" | "bit_or"
            ),
        }
    }

    /// The types of what [`Accumulator::save`] gives.
    pub fn state_types(&self) -> Vec<Type> {
        let argument = self.arguments.first().cloned().unwrap_or(Type::Bool);
        match (self.name.as_str(), &self.result) {
            ("count", _) => vec![Type::Int64],
            ("sum" | "avg", Type::Extended(..)) => vec![Type::Float8.array(), Type::Int64],
            ("sum", Type::Float4 | Type::Float8) => vec![Type::Float8],
            ("sum", Type::Interval(_)) => vec![Type::INTERVAL],
            ("sum", _) => vec![NUMERIC],
            ("avg", Type::Float8) => vec![Type::Float8, Type::Float8],
            ("avg", Type::Interval(_)) => vec![Type::INTERVAL, Type::Int64],
            ("avg", _) => vec![NUMERIC, Type::Int64],
            ("min" | "max", _) => vec![argument],
            ("string_agg", _) => vec![self.result.clone(), self.result.clone()],
            (name, Type::Float8) if is_variance(name) => vec![Type::Float8; 3],
            (name, _) if is_variance(name) => {
                vec![Type::Int64, Type::Int32, Type::Text, Type::Text, Type::Bool]
            }
            (name, _) if is_regression(name) => vec![Type::Float8; regression::STATE],
            // Bits, truth values and arrays are their own states.
            _ => vec![self.result.clone()],
        }
    }
}

const NUMERIC: Type = Type::Numeric(None);

fn min(_: &[Type]) -> Box<dyn Accumulator> {
    Box::new(Extreme { best: Value::Null, wanted: std::cmp::Ordering::Less })
}

fn max(_: &[Type]) -> Box<dyn Accumulator> {
    Box::new(Extreme { best: Value::Null, wanted: std::cmp::Ordering::Greater })
}

/// The state that collects its input: single arguments as they are, several as a record.
fn collect(arguments: &[Type]) -> Box<dyn Accumulator> {
    Box::new(ArrayAgg {
        element: collected_type(arguments),
        is_row: arguments.len() > 1,
        values: Vec::new(),
        memory: 0,
    })
}

fn collected_type(arguments: &[Type]) -> Type {
    match arguments {
        [only] => only.base(),
        _ => Type::record((1..).zip(arguments).map(|(n, ty)| Field::new(format!("f{n}"), ty.clone())).collect()),
    }
}

/// The aggregate that collects values of any type, even arrays, into a list.
pub fn list_aggregate(name: &str, arguments: Vec<Type>) -> AggregateSig {
    let result = collected_type(&arguments).array();
    AggregateSig { name: name.to_owned(), arguments, result, feature_level: 3, make: collect }
}

fn is_variance(name: &str) -> bool {
    name.starts_with("stddev") || name.starts_with("var")
}

fn is_regression(name: &str) -> bool {
    name == "corr" || name.starts_with("covar_") || name.starts_with("regr_")
}

struct Count(i64);

impl Accumulator for Count {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        if !arguments.first().is_some_and(Value::is_null) {
            self.0 += 1;
        }
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(Value::Int64(self.0))
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![Value::Int64(self.0)])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.0 += saved[0].as_i64().unwrap_or(0);
        Ok(())
    }
}

/// The first value that is not NULL.
struct FirstValue(Value);

impl Accumulator for FirstValue {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        if self.0.is_null() {
            self.0 = arguments[0].clone();
        }
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.0.clone())
    }

    fn memory(&self) -> usize {
        self.0.memory()
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.0.clone()])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }
}

struct Extreme {
    best: Value,
    wanted: std::cmp::Ordering,
}

impl Accumulator for Extreme {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        let value = &arguments[0];
        if !value.is_null() && (self.best.is_null() || value.cmp(&self.best) == self.wanted) {
            self.best = value.clone();
        }
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.best.clone())
    }

    fn memory(&self) -> usize {
        self.best.memory()
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }
}

/// The state of `bool_and` and `bool_or`. The first false or true, respectively, decides the result.
struct BoolFold {
    result: Option<bool>,
    stop: bool,
}

impl Accumulator for BoolFold {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        if let Some(value) = arguments[0].as_bool()?
            && self.result != Some(self.stop)
        {
            self.result = Some(value);
        }
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.result.into())
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }
}

struct BitFold {
    result: Value,
    fold: fn(i64, i64) -> i64,
}

impl Accumulator for BitFold {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        self.result = match (&self.result, &arguments[0]) {
            (_, Value::Null) => return Ok(()),
            (Value::Null, value) => value.clone(),
            // Bitwise results stay in the range of their sign-extended operands.
            (Value::Int16(a), Value::Int16(b)) => Value::Int16((self.fold)(i64::from(*a), i64::from(*b)) as i16),
            (Value::Int32(a), Value::Int32(b)) => Value::Int32((self.fold)(i64::from(*a), i64::from(*b)) as i32),
            (Value::Int64(a), Value::Int64(b)) => Value::Int64((self.fold)(*a, *b)),
            (_, value) => return Err(crate::value::mismatch("integer", value)),
        };
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.result.clone())
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }
}

struct StringAgg {
    result: Option<String>,
    /// The delimiter of the first row. It is needed when this state is appended to another one in a merge.
    first: Value,
}

impl Accumulator for StringAgg {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        let Some(text) = arguments[0].as_str() else { return Ok(()) };
        match &mut self.result {
            // The delimiter comes with the row that it precedes.
            Some(result) => {
                result.push_str(arguments[1].as_str().unwrap_or(""));
                result.push_str(text);
            }
            None => {
                self.result = Some(text.to_owned());
                self.first = arguments[1].clone();
            }
        }
        Ok(())
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?, self.first.clone()])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.result.as_deref().into())
    }

    fn memory(&self) -> usize {
        self.result.as_ref().map_or(0, String::capacity)
    }
}

struct BytesAgg {
    result: Option<Vec<u8>>,
    /// As in [`StringAgg`].
    first: Value,
}

impl Accumulator for BytesAgg {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        let Value::Bytes(bytes) = &arguments[0] else { return Ok(()) };
        match &mut self.result {
            Some(result) => {
                if let Value::Bytes(delimiter) = &arguments[1] {
                    result.extend_from_slice(delimiter);
                }
                result.extend_from_slice(bytes);
            }
            None => {
                self.result = Some(bytes.to_vec());
                self.first = arguments[1].clone();
            }
        }
        Ok(())
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?, self.first.clone()])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.result.as_deref().map_or(Value::Null, Value::bytes))
    }

    fn memory(&self) -> usize {
        self.result.as_ref().map_or(0, Vec::capacity)
    }
}

struct ArrayAgg {
    element: Type,
    /// Whether an element is a record of several arguments.
    is_row: bool,
    values: Vec<Value>,
    memory: usize,
}

impl ArrayAgg {
    fn push(&mut self, value: Value) {
        self.memory += value.memory();
        self.values.push(value);
    }
}

impl Accumulator for ArrayAgg {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        self.push(if self.is_row {
            Value::record(self.element.clone(), arguments.to_vec())
        } else {
            arguments[0].clone()
        });
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        if self.values.is_empty() {
            return Ok(Value::Null);
        }
        Ok(Value::Array(std::sync::Arc::new(Array::new(self.element.base(), self.values.clone()))))
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.finish()?])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        if let Value::Array(array) = &saved[0] {
            array.values().iter().for_each(|value| self.push(value.clone()));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
