//! Row addresses, and the operators of `xid`.
//!
//! In a statement that reads `xmin`, a scan gives the address of each row in place of its key: the key, followed by the
//! row's version in four bytes.

use super::registry::definition::{Definition, function, operator};
use super::{Body, FunctionSig, Volatility};
use crate::error::Error;
use crate::extended::xid::Xid;
use crate::types::{Extended, Type};
use crate::value::{Value, mismatch};

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("=(xid, xid) -> bool", |_, a, b| Ok(Value::Bool(a == b))),
    operator("<>(xid, xid) -> bool", |_, a, b| Ok(Value::Bool(a != b))),
    operator("=(xid, int8) -> bool", |_, a, b| is_number(a, b).map(Value::Bool)),
    operator("<>(xid, int8) -> bool", |_, a, b| is_number(a, b).map(|is_equal| Value::Bool(!is_equal))),
];

/// Row versions are never frozen and cannot wrap around, so nothing has an age that monitoring should warn about.
pub(super) const LEVEL_5: &[Definition] = &[
    function("age(oid) -> int4", |_, _| Ok(Value::Int32(0))).stable(),
    function("mxid_age(oid) -> int4", |_, _| Ok(Value::Int32(0))).stable(),
];

/// A client with signed 32-bit integers sends the upper half of the versions as negative numbers.
fn is_number(xid: &Value, number: &Value) -> Result<bool, Error> {
    let Xid(xid) = *xid.datum::<Xid>()?;
    Ok([i64::from(xid), i64::from(xid.cast_signed())].map(Some).contains(&number.as_i64()))
}

/// The address of the row with this key and version.
pub fn row_address(key: &[u8], Xid(xmin): Xid) -> Value {
    Value::bytes([key, &xmin.to_le_bytes()].concat())
}

fn split(address: &Value) -> Result<(&[u8], Xid), Error> {
    let parts = if let Value::Bytes(bytes) = address { bytes.split_last_chunk() } else { None };
    let (key, xmin) = parts.ok_or_else(|| mismatch("a row address", address))?;
    Ok((key, Xid(u32::from_le_bytes(*xmin))))
}

/// From a row's address to its key.
pub fn key_of_address() -> FunctionSig {
    let body = Body::Code(|_, address| Ok(Value::bytes(split(&address[0])?.0)));
    FunctionSig::new("row_key", vec![Type::Bytea], Type::Bytea, body)
}

/// From a row's address to its version.
pub fn xmin_of_address() -> FunctionSig {
    let body = Body::Code(|_, address| Ok(Value::of(split(&address[0])?.1)));
    FunctionSig::new("xmin", vec![Type::Bytea], Extended::Xid.ty(), body)
}

/// The version of the rows that the session's transaction writes.
pub fn written_xmin() -> FunctionSig {
    let body = Body::Code(|context, _| Ok(context.written_xmin().map_or(Value::Null, Value::of)));
    FunctionSig { volatility: Volatility::Stable, ..FunctionSig::new("xmin", Vec::new(), Extended::Xid.ty(), body) }
}
