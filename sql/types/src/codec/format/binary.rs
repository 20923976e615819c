//! The binary format: what PostgreSQL's send and receive functions write and read. All integers are big endian.

use std::sync::Arc;

use bytes::{Buf, BufMut, BytesMut};
use uuid::Uuid;

use super::array_binary::{decode_array, encode_array};
use super::input::{exactly, invalid, utf8};
use super::record;
use crate::error::{Error, SqlState};
use crate::extended::codec;
use crate::types::Type;
use crate::value::{
    DATE_INFINITY, DATE_NEG_INFINITY, Interval, Numeric, TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, USECS_PER_DAY,
    Value,
};

const NUMERIC_NEGATIVE: u16 = 0x4000;
const NUMERIC_NAN: u16 = 0xC000;
const NUMERIC_INFINITY: u16 = 0xD000;
const NUMERIC_NEG_INFINITY: u16 = 0xF000;

/// Appends the binary form of a value. NULL appends nothing: its length is -1 in every message.
///
/// # Errors
/// XX000 for an array whose elements do not match its type.
pub fn encode_binary(value: &Value, ty: &Type, out: &mut BytesMut) -> Result<(), Error> {
    match value {
        Value::Null => {}
        Value::Bool(value) => out.put_u8(u8::from(*value)),
        Value::Int16(value) => out.put_i16(*value),
        Value::Int32(value) | Value::Date(value) => out.put_i32(*value),
        Value::Int64(value) | Value::Time(value) | Value::Timestamp(value) | Value::TimestampTz(value) => {
            out.put_i64(*value)
        }
        Value::Float4(value) => out.put_f32(*value),
        Value::Float8(value) => out.put_f64(*value),
        Value::Numeric(value) => encode_numeric(value, out),
        // A `"char"` is always one byte, which is zero for the empty value.
        Value::Text(text) if *ty == Type::InternalChar && text.is_empty() => out.put_u8(0),
        Value::Text(text) | Value::Char(text) => out.put_slice(text.as_bytes()),
        Value::Bytes(bytes) => out.put_slice(bytes),
        Value::Interval(interval) => {
            out.put_i64(interval.micros);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        Value::Uuid(uuid) => out.put_slice(uuid.as_bytes()),
        Value::Oid(oid) => out.put_u32(*oid),
        Value::Array(array) => encode_array(array, ty, out)?,
        Value::Record(value) => record::send(value, out)?,
        Value::Datum(datum) => (codec(&datum.ty())?.send)(value, out)?,
    }
    Ok(())
}

/// Reads a value of a type and fits it to its length or precision, as assignment does.
///
/// # Errors
/// 22P03 for bytes of the wrong length or content, 22021 for invalid UTF-8, 22008 for times out of range, 22001, 22003.
pub fn decode_binary(bytes: &[u8], ty: &Type) -> Result<Value, Error> {
    let value = match ty {
        Type::Bool => Value::Bool(exactly::<1>(bytes, ty)?[0] != 0),
        Type::Int16 => Value::Int16(i16::from_be_bytes(exactly(bytes, ty)?)),
        Type::Int32 => Value::Int32(i32::from_be_bytes(exactly(bytes, ty)?)),
        Type::Int64 => Value::Int64(i64::from_be_bytes(exactly(bytes, ty)?)),
        Type::Float4 => Value::Float4(f32::from_be_bytes(exactly(bytes, ty)?)),
        Type::Float8 => Value::Float8(f64::from_be_bytes(exactly(bytes, ty)?)),
        Type::Numeric(_) => Value::Numeric(decode_numeric(bytes)?),
        Type::InternalChar if bytes == [0] => Value::text(""),
        Type::Text | Type::Varchar(_) | Type::Name | Type::InternalChar | Type::Unknown => {
            Value::Text(Arc::from(utf8(bytes)?))
        }
        Type::Char(_) => Value::Char(Arc::from(utf8(bytes)?)),
        Type::Bytea => Value::Bytes(Arc::from(bytes)),
        Type::Date => {
            let days = i32::from_be_bytes(exactly(bytes, ty)?);
            let infinite = days == DATE_INFINITY || days == DATE_NEG_INFINITY;
            Value::Date(if infinite { days } else { crate::value::check_date(i64::from(days))? })
        }
        Type::Time(_) => {
            let micros = i64::from_be_bytes(exactly(bytes, ty)?);
            if !(0..=USECS_PER_DAY).contains(&micros) {
                return Err(Error::new(SqlState::DATETIME_FIELD_OVERFLOW, "time out of range"));
            }
            Value::Time(micros)
        }
        Type::Timestamp(_) => Value::Timestamp(decode_timestamp(bytes, ty)?),
        Type::TimestampTz(_) => Value::TimestampTz(decode_timestamp(bytes, ty)?),
        Type::Interval(_) => {
            let mut bytes = &exactly::<16>(bytes, ty)?[..];
            let (micros, days, months) = (bytes.get_i64(), bytes.get_i32(), bytes.get_i32());
            Value::Interval(Interval { months, days, micros })
        }
        Type::Uuid => Value::Uuid(Uuid::from_bytes(exactly(bytes, ty)?)),
        Type::Oid | Type::Regclass | Type::Regtype => Value::Oid(u32::from_be_bytes(exactly(bytes, ty)?)),
        Type::Array(element) => decode_array(bytes, element)?,
        Type::Void => Value::Null,
        Type::Record(_) | Type::User(_) if ty.is_record() => record::receive(bytes, ty)?,
        _ => (codec(ty)?.receive)(bytes, ty)?,
    };
    crate::value::fit(value, ty)
}

fn decode_timestamp(bytes: &[u8], ty: &Type) -> Result<i64, Error> {
    let micros = i64::from_be_bytes(exactly(bytes, ty)?);
    let infinite = micros == TIMESTAMP_INFINITY || micros == TIMESTAMP_NEG_INFINITY;
    if infinite { Ok(micros) } else { crate::value::check_timestamp(Some(micros)) }
}

/// Groups of four digits: count, weight of the first, sign, digits shown after the point, groups.
fn encode_numeric(value: &Numeric, out: &mut BytesMut) {
    if !value.is_finite() {
        let sign = match (value.is_nan(), value.signum() < 0) {
            (true, _) => NUMERIC_NAN,
            (false, true) => NUMERIC_NEG_INFINITY,
            (false, false) => NUMERIC_INFINITY,
        };
        out.put_u16(0);
        out.put_i16(0);
        out.put_u16(sign);
        out.put_i16(0);
        return;
    }
    let (digits, point) = value.digits();
    let weight = if digits.is_empty() { 0 } else { (point - 1).div_euclid(4) };
    // Zeros in front make the point fall between two groups.
    let padding = (-point).rem_euclid(4) as usize;
    let count = (padding + digits.len()).div_ceil(4);
    out.put_u16(count as u16);
    out.put_i16(weight as i16);
    out.put_u16(if value.signum() < 0 { NUMERIC_NEGATIVE } else { 0 });
    out.put_u16(value.scale());
    let mut digits = std::iter::repeat_n(b'0', padding).chain(digits.bytes()).chain(std::iter::repeat(b'0'));
    for _ in 0..count {
        out.put_i16(digits.by_ref().take(4).fold(0, |group, digit| group * 10 + i16::from(digit - b'0')));
    }
}

fn decode_numeric(mut bytes: &[u8]) -> Result<Numeric, Error> {
    if bytes.len() < 8 {
        return Err(invalid("insufficient data left in message"));
    }
    let count = usize::from(bytes.get_u16());
    let weight = bytes.get_i16();
    let sign = bytes.get_u16();
    let scale = bytes.get_u16();
    match sign {
        NUMERIC_NAN => return Ok(Numeric::NAN),
        NUMERIC_INFINITY => return Ok(Numeric::INFINITY),
        NUMERIC_NEG_INFINITY => return Ok(Numeric::NEG_INFINITY),
        0 | NUMERIC_NEGATIVE => {}
        _ => return Err(invalid("invalid sign in external \"numeric\" value")),
    }
    if bytes.len() != count * 2 {
        return Err(invalid("incorrect binary data format: numeric of a wrong length"));
    }
    if scale > 0x3FFF {
        return Err(invalid("invalid scale in external \"numeric\" value"));
    }
    let mut digits = Vec::with_capacity(count * 4);
    while bytes.has_remaining() {
        let group = bytes.get_u16();
        if group > 9999 {
            return Err(invalid("invalid digit in external \"numeric\" value"));
        }
        digits.extend([1000, 100, 10, 1].map(|unit| b'0' + (group / unit % 10) as u8));
    }
    // As in PostgreSQL, digits beyond the declared scale are dropped.
    Numeric::from_digits(sign == NUMERIC_NEGATIVE, &digits, (i64::from(weight) + 1) * 4, scale)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Array;

    fn assert_round_trip(value: Value, ty: &Type, expected: &str) {
        let mut out = BytesMut::new();
        encode_binary(&value, ty, &mut out).expect("encodes");
        assert_eq!(hex::encode(&out), expected, "{value:?}");
        let back = decode_binary(&out, ty).expect("decodes");
        assert_eq!(format!("{back:?}"), format!("{value:?}"));
    }

    #[test]
    fn binary_format_matches_postgres() {
        let numeric = |text: &str| Value::Numeric(Numeric::parse(text).expect("a number"));
        let number = Type::Numeric(None);
        assert_round_trip(Value::Bool(true), &Type::Bool, "01");
        assert_round_trip(Value::Int16(-2), &Type::Int16, "fffe");
        assert_round_trip(Value::Int32(258), &Type::Int32, "00000102");
        assert_round_trip(Value::Int64(1), &Type::Int64, "0000000000000001");
        assert_round_trip(Value::Float8(1.0), &Type::Float8, "3ff0000000000000");
        assert_round_trip(numeric("0"), &number, "0000000000000000");
        assert_round_trip(numeric("1"), &number, "00010000000000000001");
        assert_round_trip(numeric("-1234567.891"), &number, "0003000140000003007b11d722ce");
        assert_round_trip(numeric("0.0001"), &number, "0001ffff000000040001");
        assert_round_trip(numeric("0.00001"), &number, "0001fffe0000000503e8");
        assert_round_trip(numeric("10000"), &number, "00010001000000000001");
        assert_round_trip(numeric("12.50"), &number, "0002000000000002000c1388");
        assert_round_trip(numeric("NaN"), &number, "00000000c0000000");
        assert_round_trip(numeric("-Infinity"), &number, "00000000f0000000");
        assert_round_trip(Value::Date(1), &Type::Date, "00000001");
        assert_round_trip(Value::Timestamp(-1), &Type::Timestamp(None), "ffffffffffffffff");
        assert_round_trip(
            Value::Interval(Interval { months: 1, days: 2, micros: 3 }),
            &Type::INTERVAL,
            "00000000000000030000000200000001",
        );
        assert_round_trip(Value::text("ä"), &Type::Text, "c3a4");
        assert_round_trip(Value::text("r"), &Type::InternalChar, "72");
        assert_round_trip(Value::text(""), &Type::InternalChar, "00");
        assert_round_trip(Value::Uuid(Uuid::from_u128(1)), &Type::Uuid, "00000000000000000000000000000001");
        assert_round_trip(
            Value::Array(Arc::new(Array::new(Type::Int32, vec![Value::Int32(7), Value::Null]))),
            &Type::Array(Box::new(Type::Int32)),
            "00000001000000010000001700000002000000010000000400000007ffffffff",
        );
        assert_round_trip(
            Value::Array(Arc::new(Array::new(Type::Text, vec![]))),
            &Type::Array(Box::new(Type::Text)),
            "000000000000000000000019",
        );
    }

    #[test]
    fn invalid_binary_input_is_rejected() {
        let code = |bytes: &[u8], ty: &Type| decode_binary(bytes, ty).map_err(|e| e.code.as_str().to_owned());
        assert_eq!(code(&[0; 3], &Type::Int32), Err("22P03".to_owned()));
        assert_eq!(code(&[0xFF], &Type::Text), Err("22021".to_owned()));
        assert_eq!(code(b"a\0", &Type::Text), Err("22021".to_owned()));
        assert_eq!(code(&[0; 7], &Type::Numeric(None)), Err("22P03".to_owned()));
        assert_eq!(code(&[0, 1, 0, 0, 0, 0, 0, 0, 0x27, 0x10], &Type::Numeric(None)), Err("22P03".to_owned()));
        assert_eq!(code(&(i64::MAX - 1).to_be_bytes(), &Type::Timestamp(None)), Err("22008".to_owned()));
        assert_eq!(code(&(-1i64).to_be_bytes(), &Type::Time(None)), Err("22008".to_owned()));
        assert_eq!(code(b"abcd", &Type::Varchar(Some(3))), Err("22001".to_owned()));
        let array = Type::Array(Box::new(Type::Int32));
        assert_eq!(code(&[0; 12], &array), Err("42804".to_owned()));
        assert_eq!(
            code(&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 23, 0x7F, 0xFF, 0xFF, 0xFF, 0, 0, 0, 1], &array),
            Err("22P03".to_owned())
        );
    }
}
