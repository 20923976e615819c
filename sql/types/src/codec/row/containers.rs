//! The on-disk format of composite values, and of arrays whose element type needs feature level 3.
//!
//! Both are sequences of items. An item is its length (u32, little endian; all ones for NULL) and the value as a column
//! would store it. An array starts with its number of dimensions (one byte) and each one's lower bound and length. A
//! composite value that was written before a field was added lacks that field's item, and reads it as NULL.

use bytes::Buf;

use super::{corrupt, read_value, write_value};
use crate::error::Error;
use crate::types::Type;
use crate::value::{Array, Dimension, Record, Value};

const NULL: u32 = u32::MAX;

/// Appends a value or NULL, with its length.
///
/// # Errors
/// XX000 for a value of another type.
pub fn write_item(ty: &Type, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
    out.extend_from_slice(&NULL.to_le_bytes());
    let start = out.len();
    if !value.is_null() {
        write_value(ty, value, out)?;
        let length = (out.len() - start) as u32;
        out[start - 4..start].copy_from_slice(&length.to_le_bytes());
    }
    Ok(())
}

/// Takes an item that [`write_item`] wrote from the front of `bytes`.
///
/// # Errors
/// XX001 for corrupt bytes.
pub fn read_item(ty: &Type, bytes: &mut &[u8]) -> Result<Value, Error> {
    match bytes.try_get_u32_le().map_err(|_| corrupt())? {
        NULL => Ok(Value::Null),
        length => read_value(ty, bytes.split_off(..length as usize).ok_or_else(corrupt)?),
    }
}

pub(super) fn write_array(element: &Type, array: &Array, out: &mut Vec<u8>) -> Result<(), Error> {
    let dimensions = array.dimensions();
    out.push(dimensions.len() as u8);
    for dimension in dimensions.iter() {
        out.extend_from_slice(&dimension.lower.to_le_bytes());
        out.extend_from_slice(&dimension.length.to_le_bytes());
    }
    array.values().iter().try_for_each(|value| write_item(element, value, out))
}

pub(super) fn read_array(element: &Type, mut bytes: &[u8]) -> Result<Value, Error> {
    let count = bytes.try_get_u8().map_err(|_| corrupt())?;
    let dimension = |_| Some(Dimension { lower: bytes.try_get_i32_le().ok()?, length: bytes.try_get_u32_le().ok()? });
    let dimensions: Vec<Dimension> = (0..count).map(dimension).collect::<Option<_>>().ok_or_else(corrupt)?;
    let mut values = Vec::new();
    while !bytes.is_empty() {
        values.push(read_item(element, &mut bytes)?);
    }
    Ok(Array::with_dimensions(element.base(), values, dimensions).map_err(|_| corrupt())?.into())
}

pub(super) fn write_composite(ty: &Type, record: &Record, out: &mut Vec<u8>) -> Result<(), Error> {
    let fields = ty.fields().unwrap_or_default();
    fields.iter().zip(record.values()).try_for_each(|(field, value)| write_item(&field.ty, value, out))
}

pub(super) fn read_composite(ty: &Type, mut bytes: &[u8]) -> Result<Value, Error> {
    let fields = ty.fields().unwrap_or_default().iter();
    let values = fields.map(|field| if bytes.is_empty() { Ok(Value::Null) } else { read_item(&field.ty, &mut bytes) });
    Ok(Value::record(ty.clone(), values.collect::<Result<_, _>>()?))
}
