//! Values of composite types and anonymous records.

use std::sync::Arc;

use super::{Value, mismatch};
use crate::error::Error;
use crate::types::{Field, Type};

/// A row as a value. It knows its fields even where an expression's type is plain `record`.
#[derive(Clone, Debug)]
pub struct Record {
    ty: Type,
    values: Vec<Value>,
}

impl Record {
    /// A composite type, or an anonymous record type with its fields.
    pub fn ty(&self) -> &Type {
        &self.ty
    }

    /// The names and types of the values.
    pub fn fields(&self) -> &[Field] {
        self.ty.fields().unwrap_or_default()
    }

    /// One value for each field.
    pub fn values(&self) -> &[Value] {
        &self.values
    }
}

impl Value {
    /// A record of a type whose [`Type::fields`] are known, with one value for each.
    pub fn record(ty: Type, values: Vec<Value>) -> Value {
        debug_assert_eq!(ty.fields().map(<[Field]>::len), Some(values.len()), "a record has one value for each field");
        Value::Record(Arc::new(Record { ty, values }))
    }

    /// The record in a value.
    ///
    /// # Errors
    /// XX000 for NULL and for a value of another type.
    pub fn as_record(&self) -> Result<&Record, Error> {
        match self {
            Value::Record(record) => Ok(record),
            other => Err(mismatch("record", other)),
        }
    }
}
