//! The serialized form of a [`Value`] in messages between instances.
//!
//! A value carries its type, so rows of any shape can be decoded. The round trip is exact, including the trailing zeros
//! of a `numeric`, the padding of a `character(n)` and the bits of a NaN. Instances of two releases exchange this form
//! during an upgrade: append variants, never reorder them.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use crate::row::{read_value, write_value};
use crate::types::Type;
use crate::value::{Array, Dimension, Interval, Numeric, Value};

#[derive(Serialize, Deserialize)]
enum Datum<'a> {
    Null,
    Bool(bool),
    Int16(i16),
    Int32(i32),
    Int64(i64),
    Float4(u32),
    Float8(u64),
    Numeric(i128, u8),
    NotANumber,
    Infinity,
    NegativeInfinity,
    Text(&'a str),
    Char(&'a str),
    Bytes(#[serde(serialize_with = "at_once")] &'a [u8]),
    Date(i32),
    Time(i64),
    Timestamp(i64),
    TimestampTz(i64),
    Interval(i64, i32, i32),
    Uuid([u8; 16]),
    Oid(u32),
    Array(Type, Vec<Value>),
    /// A value in its on-disk format.
    Stored(Type, #[serde(serialize_with = "at_once")] &'a [u8]),
    ShapedArray(Type, Vec<Value>, Vec<Dimension>),
    Record(Type, Vec<Value>),
}

/// Produces the same bytes as serializing a slice, but in one call instead of one for each byte.
fn at_once<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut stored = Vec::new();
        let datum = match self {
            Value::Null => Datum::Null,
            Value::Bool(value) => Datum::Bool(*value),
            Value::Int16(value) => Datum::Int16(*value),
            Value::Int32(value) => Datum::Int32(*value),
            Value::Int64(value) => Datum::Int64(*value),
            Value::Float4(value) => Datum::Float4(value.to_bits()),
            Value::Float8(value) => Datum::Float8(value.to_bits()),
            Value::Numeric(value) => match value.inline_parts() {
                Some((coefficient, scale)) => Datum::Numeric(coefficient, scale),
                None if value.is_finite() => {
                    write_value(&Type::Numeric(None), self, &mut stored).map_err(serde::ser::Error::custom)?;
                    Datum::Stored(Type::Numeric(None), &stored)
                }
                None if value.is_nan() => Datum::NotANumber,
                None if value.signum() < 0 => Datum::NegativeInfinity,
                None => Datum::Infinity,
            },
            Value::Text(text) => Datum::Text(text),
            Value::Char(text) => Datum::Char(text),
            Value::Bytes(bytes) => Datum::Bytes(bytes),
            Value::Date(value) => Datum::Date(*value),
            Value::Time(value) => Datum::Time(*value),
            Value::Timestamp(value) => Datum::Timestamp(*value),
            Value::TimestampTz(value) => Datum::TimestampTz(*value),
            Value::Interval(value) => Datum::Interval(value.micros, value.days, value.months),
            Value::Uuid(value) => Datum::Uuid(*value.as_bytes()),
            Value::Oid(value) => Datum::Oid(*value),
            Value::Array(array) if array.is_plain() => {
                Datum::Array(array.element_type().clone(), array.values().to_vec())
            }
            Value::Array(array) => Datum::ShapedArray(
                array.element_type().clone(),
                array.values().to_vec(),
                array.dimensions().into_owned(),
            ),
            Value::Record(record) => Datum::Record(record.ty().clone(), record.values().to_vec()),
            Value::Datum(datum) => {
                write_value(&datum.ty(), self, &mut stored).map_err(serde::ser::Error::custom)?;
                Datum::Stored(datum.ty(), &stored)
            }
        };
        datum.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        Ok(match Datum::deserialize(deserializer)? {
            Datum::Null => Value::Null,
            Datum::Bool(value) => Value::Bool(value),
            Datum::Int16(value) => Value::Int16(value),
            Datum::Int32(value) => Value::Int32(value),
            Datum::Int64(value) => Value::Int64(value),
            Datum::Float4(bits) => Value::Float4(f32::from_bits(bits)),
            Datum::Float8(bits) => Value::Float8(f64::from_bits(bits)),
            Datum::Numeric(coefficient, scale) => {
                Value::Numeric(Numeric::new(coefficient, scale).map_err(serde::de::Error::custom)?)
            }
            Datum::NotANumber => Value::Numeric(Numeric::NAN),
            Datum::Infinity => Value::Numeric(Numeric::INFINITY),
            Datum::NegativeInfinity => Value::Numeric(Numeric::NEG_INFINITY),
            Datum::Text(text) => Value::Text(text.into()),
            Datum::Char(text) => Value::Char(text.into()),
            Datum::Bytes(bytes) => Value::Bytes(bytes.into()),
            Datum::Date(value) => Value::Date(value),
            Datum::Time(value) => Value::Time(value),
            Datum::Timestamp(value) => Value::Timestamp(value),
            Datum::TimestampTz(value) => Value::TimestampTz(value),
            Datum::Interval(micros, days, months) => Value::Interval(Interval { micros, days, months }),
            Datum::Uuid(bytes) => Value::Uuid(Uuid::from_bytes(bytes)),
            Datum::Oid(value) => Value::Oid(value),
            Datum::Array(element, values) => Value::Array(Arc::new(Array::new(element, values))),
            Datum::Stored(ty, bytes) => read_value(&ty, bytes).map_err(serde::de::Error::custom)?,
            Datum::ShapedArray(element, values, dimensions) => {
                Array::with_dimensions(element, values, dimensions).map_err(serde::de::Error::custom)?.into()
            }
            Datum::Record(ty, values) if ty.fields().is_some_and(|fields| fields.len() == values.len()) => {
                Value::record(ty, values)
            }
            Datum::Record(..) => return Err(serde::de::Error::custom("a record does not match its type")),
        })
    }
}
