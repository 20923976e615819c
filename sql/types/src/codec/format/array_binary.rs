//! Arrays in PostgreSQL's binary format. Arrays of the types of feature level 1 are also stored in it.

use bytes::{Buf, BufMut, BytesMut};

use super::binary::{decode_binary, encode_binary};
use super::input::invalid;
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::{Array, Dimension, Value};

pub(super) fn encode_array(array: &Array, ty: &Type, out: &mut BytesMut) -> Result<(), Error> {
    let element = ty.element().unwrap_or(array.element_type());
    let values = array.values();
    let dimensions = array.dimensions();
    out.put_i32(dimensions.len() as i32);
    out.put_i32(i32::from(values.iter().any(Value::is_null)));
    out.put_u32(element.oid());
    for dimension in dimensions.iter() {
        out.put_u32(dimension.length);
        out.put_i32(dimension.lower);
    }
    for value in values {
        if value.is_null() {
            out.put_i32(-1);
            continue;
        }
        let start = out.len();
        out.put_i32(0);
        encode_binary(value, element, out)?;
        let length = (out.len() - start - 4) as i32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }
    Ok(())
}

pub(super) fn decode_array(mut bytes: &[u8], element: &Type) -> Result<Value, Error> {
    let short = || invalid("insufficient data left in message");
    if bytes.len() < 12 {
        return Err(short());
    }
    let (count, _nulls, oid) = (bytes.get_i32(), bytes.get_i32(), bytes.get_u32());
    if oid != element.oid() {
        return Err(Error::new(
            SqlState::DATATYPE_MISMATCH,
            format!("binary data has array element type {oid} instead of expected {} ({element})", element.oid()),
        ));
    }
    let count = usize::try_from(count).map_err(|_| invalid(format!("invalid number of dimensions: {count}")))?;
    Array::check_dimension_count(count)?;
    if bytes.len() < 8 * count {
        return Err(short());
    }
    let dimension = |_| {
        let length = bytes.get_i32();
        Dimension::new(bytes.get_i32(), length.into())
    };
    let dimensions = (0..count).map(dimension).collect::<Result<Vec<_>, _>>()?;
    let mut values = Vec::new();
    for _ in 0..Dimension::element_count(&dimensions) {
        quorate_budget::check()?;
        if bytes.len() < 4 {
            return Err(short());
        }
        values.push(match bytes.get_i32() {
            -1 => Value::Null,
            length => {
                let length = usize::try_from(length).map_err(|_| short())?;
                let (value, rest) = bytes.split_at_checked(length).ok_or_else(short)?;
                bytes = rest;
                decode_binary(value, element)?
            }
        });
    }
    if !bytes.is_empty() {
        return Err(invalid("incorrect binary data format: bytes after the last element of an array"));
    }
    Ok(Array::with_dimensions(element.base(), values, dimensions)?.into())
}
