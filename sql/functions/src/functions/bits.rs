//! Functions, operators, casts and aggregates for `bit` and `bit varying`.

use std::iter::repeat_n;

use super::ranges::fold::fold;
use super::registry::definition::CastContext::{Explicit, Implicit};
use super::registry::definition::{Definition, aggregate, cast, function, operator, prefix};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::extended::bits::{BitString, LENGTH_MISMATCH};
use crate::types::{Extended, Type};
use crate::value::{Value, mismatch};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

pub(super) const DEFINITIONS: &[Definition] = &[
    cast("bit -> varbit", Implicit, relabel),
    cast("varbit -> bit", Implicit, relabel),
    cast("int4 -> bit", Explicit, from_integer),
    cast("int8 -> bit", Explicit, from_integer),
    cast("bit -> int4", Explicit, |_, value, to| Ok(Value::Int32(to_integer(value, to)? as i32))),
    cast("bit -> int8", Explicit, |_, value, to| to_integer(value, to).map(Value::Int64)),
    operator("&(bit, bit) -> bit", |_, a, b| and(a, b)),
    operator("|(bit, bit) -> bit", |_, a, b| or(a, b)),
    operator("#(bit, bit) -> bit", |_, a, b| xor(a, b)),
    prefix("~(bit) -> bit", |_, a| bitwise(a, a, "NOT", |a, _| !a)),
    operator("<<(bit, int4) -> bit", |_, a, b| shift_left(a.datum()?, integer(b)?)),
    operator(">>(bit, int4) -> bit", |_, a, b| shift_left(a.datum()?, -integer(b)?)),
    operator("||(varbit, varbit) -> varbit", concatenate),
    function("length(bit) -> int4", length),
    function("bit_length(bit) -> int4", length),
    function("octet_length(bit) -> int4", |_, a| Ok(Value::Int32(string(&a[0])?.length().div_ceil(8) as i32))),
    function("bit_count(bit) -> int8", |_, a| Ok(Value::Int64(string(&a[0])?.bits().map(i64::from).sum()))),
    function("substring(bit, int4) -> bit", substring),
    function("substring(bit, int4, int4) -> bit", substring),
    function("overlay(bit, bit, int4) -> bit", overlay),
    function("overlay(bit, bit, int4, int4) -> bit", overlay),
    function("position(bit, bit) -> int4", position),
    function("get_bit(bit, int4) -> int4", get_bit),
    function("set_bit(bit, int4, int4) -> bit", set_bit),
    aggregate("bit_and(bit) -> bit", |_| fold(and)),
    aggregate("bit_or(bit) -> bit", |_| fold(or)),
    aggregate("bit_xor(bit) -> bit", |_| fold(xor)),
];

fn string(value: &Value) -> Result<&BitString> {
    value.datum()
}

fn integer(value: &Value) -> Result<i64> {
    value.as_i64().ok_or_else(|| mismatch("integer", value))
}

fn make(length: usize, bits: impl IntoIterator<Item = bool>) -> Result<Value> {
    BitString::new(length, bits).map(Value::of)
}

fn relabel(_: Context<'_>, value: &Value, to: &Type) -> Result<Value> {
    Ok(Value::of(string(value)?.clone().typed(to)))
}

/// The lowest bits of an integer, extended by its sign.
fn from_integer(_: Context<'_>, value: &Value, to: &Type) -> Result<Value> {
    let (number, length) = (integer(value)?, usize::try_from(to.modifier()).unwrap_or(1));
    make(length, (0..length).rev().map(|shift| number >> shift.min(63) & 1 == 1))
}

fn to_integer(value: &Value, to: &Type) -> Result<i64> {
    let value = string(value)?;
    if value.length() > 8 * to.length() as usize {
        return Err(Error::out_of_range(to));
    }
    Ok(value.bits().fold(0, |number, bit| number << 1 | i64::from(bit)))
}

fn bitwise(a: &Value, b: &Value, name: &str, combine: impl Fn(bool, bool) -> bool) -> Result<Value> {
    let (a, b) = (string(a)?, string(b)?);
    if a.length() != b.length() {
        return Err(Error::new(LENGTH_MISMATCH, format!("cannot {name} bit strings of different sizes")));
    }
    make(a.length(), a.bits().zip(b.bits()).map(|(a, b)| combine(a, b)))
}

fn and(a: &Value, b: &Value) -> Result<Value> {
    bitwise(a, b, "AND", |a, b| a & b)
}

fn or(a: &Value, b: &Value) -> Result<Value> {
    bitwise(a, b, "OR", |a, b| a | b)
}

fn xor(a: &Value, b: &Value) -> Result<Value> {
    bitwise(a, b, "XOR", |a, b| a ^ b)
}

fn shift_left(value: &BitString, by: i64) -> Result<Value> {
    let (dropped, inserted) = (by.max(0) as usize, (-by).max(0) as usize);
    make(value.length(), repeat_n(false, inserted).chain(value.bits_from(dropped)))
}

fn concatenate(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (a, b) = (string(a)?, string(b)?);
    let joined = BitString::new(a.length() + b.length(), a.bits().chain(b.bits()))?;
    Ok(Value::of(joined.typed(&Extended::VarBit.ty())))
}

fn length(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    Ok(Value::Int32(string(&arguments[0])?.length() as i32))
}

fn negative_length() -> Error {
    Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed")
}

/// The number of bits before a position that is counted from 1.
fn bits_before(value: &BitString, position: i64) -> usize {
    (position - 1).clamp(0, value.length() as i64) as usize
}

fn substring(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    let (value, from) = (string(&arguments[0])?, integer(&arguments[1])?);
    let end = match arguments.get(2).map(integer).transpose()? {
        Some(..0) => return Err(negative_length()),
        Some(count) => bits_before(value, from + count),
        None => value.length(),
    };
    let start = bits_before(value, from);
    make(end - start, value.bits_from(start))
}

fn overlay(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    let (value, placed, from) = (string(&arguments[0])?, string(&arguments[1])?, integer(&arguments[2])?);
    if from < 1 {
        return Err(negative_length());
    }
    let end = from + arguments.get(3).map_or(Ok(placed.length() as i64), integer)?;
    if i32::try_from(end).is_err() {
        return Err(Error::out_of_range("integer"));
    }
    let (head, tail) = (bits_before(value, from), bits_before(value, end));
    let bits = value.bits().take(head).chain(placed.bits()).chain(value.bits_from(tail));
    make(head + placed.length() + value.length() - tail, bits)
}

fn position(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    let (value, wanted) = (string(&arguments[0])?, string(&arguments[1])?);
    // With a byte for each bit, the search takes linear time.
    quorate_budget::admit(value.length() + wanted.length())?;
    let [haystack, needle] = [value, wanted].map(|string| string.bits().map(u8::from).collect::<Vec<_>>());
    let found = memchr::memmem::find(&haystack, &needle).filter(|_| !haystack.is_empty());
    Ok(Value::Int32(found.map_or(0, |at| at as i32 + 1)))
}

fn index(value: &BitString, index: &Value) -> Result<usize> {
    let index = integer(index)?;
    usize::try_from(index).ok().filter(|index| *index < value.length()).ok_or_else(|| {
        let message = format!("bit index {index} out of valid range (0..{})", value.length() as i64 - 1);
        Error::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
    })
}

fn get_bit(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    let value = string(&arguments[0])?;
    Ok(value.bits_from(index(value, &arguments[1])?).next().map(i32::from).into())
}

fn set_bit(_: Context<'_>, arguments: &[Value]) -> Result<Value> {
    let value = string(&arguments[0])?;
    let at = index(value, &arguments[1])?;
    let new @ (0 | 1) = integer(&arguments[2])? else {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "new bit must be 0 or 1"));
    };
    make(value.length(), value.bits().take(at).chain([new == 1]).chain(value.bits_from(at + 1)))
}
