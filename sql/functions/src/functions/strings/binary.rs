//! Functions that exist only for byte strings, or work differently on them.

use super::{Context, Result, bounded, bytes, int, overlay_end, span};
use crate::error::{Error, SqlState};
use crate::value::Value;

/// An index among `count` bytes or bits.
fn index(value: &Value, count: usize) -> Result<usize> {
    let index = int(value)?;
    usize::try_from(index).ok().filter(|index| *index < count).ok_or_else(|| {
        let last = count as i64 - 1;
        Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, format!("index {index} out of valid range, 0..{last}"))
    })
}

fn with_byte(data: &[u8], at: usize, byte: u8) -> Result<Value> {
    bounded(data.len())?;
    let mut changed = data.to_vec();
    changed[at] = byte;
    Ok(Value::bytes(changed))
}

pub(in crate::functions) fn get_byte(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    Ok(Value::Int32(data[index(&a[1], data.len())?].into()))
}

pub(in crate::functions) fn set_byte(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    with_byte(data, index(&a[1], data.len())?, int(&a[2])? as u8)
}

/// Bits are numbered from the least significant one of each byte.
pub(in crate::functions) fn get_bit(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    let bit = index(&a[1], data.len() * 8)?;
    Ok(Value::Int32((data[bit / 8] >> (bit % 8) & 1).into()))
}

pub(in crate::functions) fn set_bit(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    let bit = index(&a[1], data.len() * 8)?;
    let (at, mask) = (bit / 8, 1 << (bit % 8));
    match int(&a[2])? {
        0 => with_byte(data, at, data[at] & !mask),
        1 => with_byte(data, at, data[at] | mask),
        _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "new bit must be 0 or 1")),
    }
}

pub(in crate::functions) fn bit_count(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Int64(bytes(&a[0])?.iter().map(|byte| i64::from(byte.count_ones())).sum()))
}

fn trim(a: &[Value], trims_start: bool, trims_end: bool) -> Result<Value> {
    let mut is_trimmed = [false; 256];
    bytes(&a[1])?.iter().for_each(|byte| is_trimmed[usize::from(*byte)] = true);
    let is_kept = |byte: &u8| !is_trimmed[usize::from(*byte)];
    let mut data = bytes(&a[0])?;
    if trims_start {
        data = &data[data.iter().position(is_kept).unwrap_or(data.len())..];
    }
    if trims_end {
        data = &data[..data.iter().rposition(is_kept).map_or(0, |last| last + 1)];
    }
    Ok(Value::bytes(data))
}

pub(in crate::functions) fn btrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    trim(a, true, true)
}

pub(in crate::functions) fn ltrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    trim(a, true, false)
}

pub(in crate::functions) fn rtrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    trim(a, false, true)
}

pub(in crate::functions) fn overlay(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (data, new, start) = (bytes(&a[0])?, bytes(&a[1])?, int(&a[2])?);
    let end = overlay_end(start, a.get(3).map_or(Ok(new.len() as i64), int)?)?;
    let (before, after) = (span(start, None, data.len())?.0, span(end, None, data.len())?.0);
    bounded(before + new.len() + data.len() - after)?;
    Ok(Value::bytes([&data[..before], new, &data[after..]].concat()))
}

/// `to_bin` and `to_oct`. A negative number appears in two's complement.
pub(in crate::functions) fn to_radix<const RADIX: u8>(_: super::Context<'_>, a: &[Value]) -> super::Result<Value> {
    let bits = match &a[0] {
        Value::Int32(number) => number.cast_unsigned().into(),
        other => super::int(other)?.cast_unsigned(),
    };
    Ok(Value::text(if RADIX == 2 { format!("{bits:b}") } else { format!("{bits:o}") }))
}
