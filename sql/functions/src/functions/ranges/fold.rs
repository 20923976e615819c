//! The aggregate state that combines its non-NULL inputs with an associative operator.

use crate::error::Error;
use crate::functions::Accumulator;
use crate::value::{Row, Value};

type Combine = fn(&Value, &Value) -> Result<Value, Error>;

struct Fold {
    result: Value,
    combine: Combine,
}

/// An empty state, whose result is NULL.
pub(in crate::functions) fn fold(combine: Combine) -> Box<dyn Accumulator> {
    Box::new(Fold { result: Value::Null, combine })
}

impl Accumulator for Fold {
    fn update(&mut self, arguments: &[Value]) -> Result<(), Error> {
        self.result = match (&self.result, &arguments[0]) {
            (_, Value::Null) => return Ok(()),
            (Value::Null, first) => first.clone(),
            (result, next) => (self.combine)(result, next)?,
        };
        Ok(())
    }

    fn finish(&self) -> Result<Value, Error> {
        Ok(self.result.clone())
    }

    fn save(&self) -> Result<Row, Error> {
        Ok(vec![self.result.clone()])
    }

    fn merge(&mut self, saved: &[Value]) -> Result<(), Error> {
        self.update(saved)
    }

    fn memory(&self) -> usize {
        self.result.memory()
    }
}
