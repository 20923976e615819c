//! The format of rows in temporary files. Only the process that wrote them reads them, so it may change freely.
//!
//! The round trip is exact. Types stay in memory and are referred to by number, because an enum or a composite type is
//! far larger than its values.

use bytes::{Buf as _, BufMut as _};

use crate::error::Error;
use crate::row::{read_value, write_value};
use crate::types::Type;
use crate::value::{Array, Row, Value};

const NULL: u8 = 0;
const INT32: u8 = 1;
const INT64: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const RECORD: u8 = 5;
const DATUM: u8 = 6;
/// Tags any other value. It needs no [`Type`] to be decoded, and is written with serde.
const OTHER: u8 = 7;

/// Encodes and decodes rows. Only the codec that encoded a row can decode it, because the codec holds the types.
#[derive(Default)]
pub(super) struct RowCodec {
    types: Vec<Type>,
}

fn damaged(cause: impl std::fmt::Display) -> Error {
    Error::internal(format!("the rows of a temporary file could not be converted: {cause}"))
}

fn put_number(mut number: usize, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len(), out);
    out.extend_from_slice(bytes);
}

fn put_serialized(value: &impl serde::Serialize, out: &mut Vec<u8>) -> Result<(), Error> {
    *out = postcard::serialize_with_flavor(value, std::mem::take(out)).map_err(damaged)?;
    Ok(())
}

fn take_serialized<T: serde::de::DeserializeOwned>(input: &mut &[u8]) -> Result<T, Error> {
    let (value, rest) = postcard::take_from_bytes(input).map_err(damaged)?;
    *input = rest;
    Ok(value)
}

fn take_bytes<'i>(input: &mut &'i [u8]) -> Result<&'i [u8], Error> {
    let length = take_serialized(input)?;
    input.split_off(..length).ok_or_else(|| damaged("a value is cut off"))
}

impl RowCodec {
    pub(super) fn encode(&mut self, row: &[Value], out: &mut Vec<u8>) -> Result<(), Error> {
        put_number(row.len(), out);
        row.iter().try_for_each(|value| self.encode_value(value, out))
    }

    fn encode_value(&mut self, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
        match value {
            Value::Null => out.push(NULL),
            Value::Int32(number) => {
                out.push(INT32);
                out.put_i32_le(*number);
            }
            Value::Int64(number) => {
                out.push(INT64);
                out.put_i64_le(*number);
            }
            Value::Text(text) => {
                out.push(TEXT);
                put_bytes(text.as_bytes(), out);
            }
            Value::Array(array) => {
                self.put_type(ARRAY, array.element_type(), out);
                self.encode(array.values(), out)?;
                put_serialized(&(!array.is_plain()).then(|| array.dimensions()), out)?;
            }
            Value::Record(record) => {
                self.put_type(RECORD, record.ty(), out);
                self.encode(record.values(), out)?;
            }
            Value::Datum(datum) => {
                let (ty, mut stored) = (datum.ty(), Vec::new());
                write_value(&ty, value, &mut stored)?;
                self.put_type(DATUM, &ty, out);
                put_bytes(&stored, out);
            }
            other => {
                out.push(OTHER);
                put_serialized(other, out)?;
            }
        }
        Ok(())
    }

    fn put_type(&mut self, tag: u8, ty: &Type, out: &mut Vec<u8>) {
        let number = self.types.iter().position(|known| known == ty).unwrap_or_else(|| {
            self.types.push(ty.clone());
            self.types.len() - 1
        });
        out.push(tag);
        put_number(number, out);
    }

    /// Takes one row from the start of `input`.
    pub(super) fn decode(&self, input: &mut &[u8]) -> Result<Row, Error> {
        let width: usize = take_serialized(input)?;
        let mut row = Row::with_capacity(width.min(input.len()));
        for _ in 0..width {
            row.push(self.decode_value(input)?);
        }
        Ok(row)
    }

    fn decode_value(&self, input: &mut &[u8]) -> Result<Value, Error> {
        Ok(match input.try_get_u8().map_err(damaged)? {
            NULL => Value::Null,
            INT32 => Value::Int32(input.try_get_i32_le().map_err(damaged)?),
            INT64 => Value::Int64(input.try_get_i64_le().map_err(damaged)?),
            TEXT => Value::text(str::from_utf8(take_bytes(input)?).map_err(damaged)?),
            ARRAY => {
                let (element, values) = (self.take_type(input)?.clone(), self.decode(input)?);
                match take_serialized(input)? {
                    Some(dimensions) => Array::with_dimensions(element, values, dimensions)?.into(),
                    None => Array::new(element, values).into(),
                }
            }
            RECORD => Value::record(self.take_type(input)?.clone(), self.decode(input)?),
            DATUM => read_value(self.take_type(input)?, take_bytes(input)?)?,
            _ => take_serialized(input)?,
        })
    }

    fn take_type(&self, input: &mut &[u8]) -> Result<&Type, Error> {
        self.types.get(take_serialized::<usize>(input)?).ok_or_else(|| damaged("a type is unknown"))
    }
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::*;
    use crate::types::Field;

    fn random_value(random: &mut StdRng, depth: u32) -> Value {
        match random.random_range(0..if depth == 0 { 7 } else { 9 }) {
            0 => Value::Null,
            1 => Value::Int32(random.random()),
            2 => Value::Int64(random.random()),
            3 => Value::Int16(random.random()),
            4 => Value::Float8(f64::from_bits(random.random())),
            5 => Value::text("é".repeat(*[0, 1, 63, 64, 9000].choose(random).unwrap())),
            6 => Value::bytes(vec![random.random::<u8>(); random.random_range(0..300)]),
            7 => Array::new(Type::Int32, vec![Value::Int32(random.random()); random.random_range(0..200)]).into(),
            _ => {
                let values = Vec::from_iter((0..random.random_range(0..4)).map(|_| random_value(random, depth - 1)));
                let fields = (0..values.len()).map(|n| Field::new(format!("f{n}"), Type::Unknown));
                Value::record(Type::record(fields.collect()), values)
            }
        }
    }

    #[test]
    fn rows_come_back_exactly_and_a_cut_off_row_is_an_error() {
        for seed in 0..200 {
            let (mut random, mut codec, mut bytes) = (StdRng::seed_from_u64(seed), RowCodec::default(), Vec::new());
            let row = Row::from_iter((0..random.random_range(0..12)).map(|_| random_value(&mut random, 3)));
            codec.encode(&row, &mut bytes).unwrap();
            let mut input = &bytes[..];
            assert_eq!(format!("{:?}", codec.decode(&mut input).unwrap()), format!("{row:?}"), "seed {seed}");
            assert!(input.is_empty() && codec.decode(&mut &bytes[..random.random_range(0..bytes.len())]).is_err());
        }
    }
}
