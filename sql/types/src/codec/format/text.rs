//! The text format: what PostgreSQL's input and output functions read and write.

use std::fmt::Write as _;

use bytes::{BufMut, BytesMut};
use uuid::Uuid;

use crate::corrections::Correction;
use crate::error::{Error, SqlState};
use crate::extended::codec;
use crate::format::array_text::{parse_array, write_array};
use crate::format::date_input::{parse_date, parse_time, parse_timestamp, parse_timestamptz};
use crate::format::date_output::{write_date, write_interval, write_time, write_timestamp};
use crate::format::float::{write_float4, write_float8};
use crate::format::interval_input::parse_styled;
use crate::format::{ByteaOutput, FormatSettings, parse_type_name, record};
use crate::types::Type;
use crate::value::{Numeric, Value};

/// Longest `name`, in bytes.
const NAME_BYTES: usize = 63;

/// Appends the text of a value as PostgreSQL prints it. NULL appends nothing, because each protocol has its own marker
/// for it. The type matters only for OIDs: a `regtype` is written as a name.
pub fn encode_text(value: &Value, ty: &Type, settings: &FormatSettings, out: &mut BytesMut) {
    let result = match value {
        Value::Null => Ok(()),
        Value::Bool(value) => out.write_str(if *value { "t" } else { "f" }),
        Value::Int16(value) => write!(out, "{value}"),
        Value::Int32(value) => write!(out, "{value}"),
        Value::Int64(value) => write!(out, "{value}"),
        Value::Oid(oid) => match (ty, Type::from_oid(*oid)) {
            (Type::Regtype, Some(named)) => out.write_str(&named.regtype_name()),
            (Type::Regtype | Type::Regclass, _) if *oid == 0 => out.write_str("-"),
            _ => write!(out, "{oid}"),
        },
        Value::Float4(value) => write_float4(*value, settings.extra_float_digits, out),
        Value::Float8(value) => write_float8(*value, settings.extra_float_digits, out),
        Value::Numeric(value) => write!(out, "{value}"),
        Value::Text(text) | Value::Char(text) => {
            out.put_slice(text.as_bytes());
            Ok(())
        }
        Value::Bytes(bytes) => write_bytea(bytes, settings.bytea_output, out),
        Value::Date(days) => write_date(*days, settings, out),
        Value::Time(micros) => write_time(*micros, out),
        Value::Timestamp(micros) => write_timestamp(*micros, None, settings, out),
        Value::TimestampTz(micros) => write_timestamp(*micros, Some(&settings.time_zone), settings, out),
        Value::Interval(interval) => write_interval(interval, settings.interval_style, out),
        Value::Uuid(uuid) => write!(out, "{}", uuid.hyphenated()),
        Value::Array(array) => {
            write_array(array, ty.element().unwrap_or(&Type::Unknown), settings, out);
            Ok(())
        }
        Value::Record(value) => {
            record::write_text(value, settings, out);
            Ok(())
        }
        Value::Datum(datum) => {
            codec(&datum.ty()).and_then(|codec| (codec.write_text)(value, settings, out)).map_err(|_| std::fmt::Error)
        }
    };
    result.expect("a growing buffer takes any text, and every datum has a codec");
}

/// The text of a value of its natural type. Empty for NULL.
pub fn to_text(value: &Value, settings: &FormatSettings) -> String {
    if let Some(text) = value.as_str() {
        return text.to_owned();
    }
    let mut out = BytesMut::new();
    encode_text(value, &Type::Unknown, settings, &mut out);
    String::from_utf8(out.to_vec()).expect("all output is UTF-8")
}

/// Reads a value of a type and fits it to its length or precision, as assignment does.
///
/// # Errors
/// 22P02, 22003, 22001, 22007, 22008, with PostgreSQL's messages.
pub fn decode_text(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Value, Error> {
    crate::value::fit(parse_value(text, ty, settings)?, ty)
}

/// As [`decode_text`], but ignores length and precision.
pub fn parse_value(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Value, Error> {
    Ok(match ty {
        Type::Bool => Value::Bool(parse_bool(text)?),
        Type::Int16 => Value::Int16(parse_integer(text, ty)?),
        Type::Int32 => Value::Int32(parse_integer(text, ty)?),
        Type::Int64 => Value::Int64(parse_integer(text, ty)?),
        Type::Float4 => Value::Float4(parse_float4(text)?),
        Type::Float8 => Value::Float8(parse_float8(text)?),
        Type::Numeric(_) => Value::Numeric(Numeric::parse(text)?),
        Type::Text | Type::Varchar(_) | Type::Unknown => Value::text(checked(text)?),
        Type::Char(_) => Value::Char(checked(text)?.into()),
        Type::Name => Value::text(clip(checked(text)?, NAME_BYTES)),
        // PostgreSQL keeps one byte. That would split a multibyte character, so the whole character is kept.
        Type::InternalChar => Value::text(parse_internal_char(checked(text)?)?),
        Type::Bytea => Value::bytes(parse_bytea(text)?),
        Type::Date => Value::Date(parse_date(text, settings)?),
        Type::Time(_) => Value::Time(parse_time(text, settings)?),
        Type::Timestamp(_) => Value::Timestamp(parse_timestamp(text, settings)?),
        Type::TimestampTz(_) => Value::TimestampTz(parse_timestamptz(text, settings)?),
        Type::Interval(modifier) => Value::Interval(parse_styled(text, modifier.fields, settings.interval_style)?),
        Type::Uuid => Value::Uuid(parse_uuid(text)?),
        Type::Oid => Value::Oid(parse_oid(text)?),
        Type::Regtype => Value::Oid(parse_regtype(text)?),
        Type::Regclass => Value::Oid(parse_oid(text).map_err(|_| undefined_relation(text))?),
        Type::Array(element) => parse_array(text, element, settings)?,
        Type::Void => Value::Null,
        Type::Record(_) | Type::User(_) if ty.is_record() => record::parse(text, ty, settings)?,
        _ => (codec(ty)?.parse)(checked(text)?, ty, settings)?,
    })
}

#[cold]
/// The 42P01 error for a relation name, quoted as the user wrote it.
pub fn undefined_relation(written: &str) -> Error {
    let name = written.replace('"', "");
    Error::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
}

/// Text may hold any character but NUL.
fn checked(text: &str) -> Result<&str, Error> {
    if text.as_bytes().contains(&0) {
        return Err(Error::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\": 0x00",
        ));
    }
    Ok(text)
}

/// A `"char"`: the first character, or the ASCII character that an octal escape such as `\101` stands for.
fn parse_internal_char(text: &str) -> Result<String, Error> {
    match *text.as_bytes() {
        [b'\\', high @ b'0'..=b'7', middle @ b'0'..=b'7', low @ b'0'..=b'7'] if Correction::CharEscapes.is_active() => {
            match (high - b'0') << 6 | (middle - b'0') << 3 | (low - b'0') {
                0 => Ok(String::new()),
                code if code.is_ascii() => Ok(char::from(code).to_string()),
                _ => Err(Error::out_of_range("\"char\"")),
            }
        }
        _ => Ok(text.chars().take(1).collect()),
    }
}

/// The start of a text, at most `bytes` long, cut between characters.
fn clip(text: &str, bytes: usize) -> &str {
    let mut end = text.len().min(bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b')
}

/// PostgreSQL's rules for booleans: any unambiguous beginning of true, false, yes, no, on, off; 1 and 0.
fn parse_bool(text: &str) -> Result<bool, Error> {
    let word = trim(text).to_ascii_lowercase();
    let begins = |whole: &str, least: usize| word.len() >= least && whole.starts_with(&word);
    if begins("true", 1) || begins("yes", 1) || begins("on", 2) || word == "1" {
        Ok(true)
    } else if begins("false", 1) || begins("no", 1) || begins("off", 2) || word == "0" {
        Ok(false)
    } else {
        Err(Error::invalid_input("boolean", text))
    }
}

fn parse_integer<T: TryFrom<i64>>(text: &str, ty: &Type) -> Result<T, Error> {
    let digits = trim(text);
    let unsigned = digits.strip_prefix(['+', '-']).unwrap_or(digits);
    if unsigned.is_empty() || !unsigned.bytes().all(|b| b.is_ascii_digit()) {
        return Err(Error::invalid_input(ty, text));
    }
    let value = digits.parse::<i64>().ok().and_then(|value| T::try_from(value).ok());
    value.ok_or_else(|| {
        Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("value \"{text}\" is out of range for type {ty}"))
    })
}

fn parse_oid(text: &str) -> Result<u32, Error> {
    let digits = trim(text);
    let unsigned = digits.strip_prefix(['+', '-']).unwrap_or(digits);
    if unsigned.is_empty() || !unsigned.bytes().all(|b| b.is_ascii_digit()) {
        return Err(Error::invalid_input("oid", text));
    }
    // PostgreSQL also accepts negative 32-bit numbers, and reinterprets them as unsigned.
    let value = digits.parse::<i64>().ok().filter(|value| (i64::from(i32::MIN)..=i64::from(u32::MAX)).contains(value));
    value.map(|value| value as u32).ok_or_else(|| {
        Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("value \"{text}\" is out of range for type oid"))
    })
}

fn parse_regtype(text: &str) -> Result<u32, Error> {
    if trim(text) == "-" {
        return Ok(0);
    }
    if !Correction::TypeNames.is_active() {
        return parse_oid(text).or_else(|_| Type::from_name(&trim(text).to_ascii_lowercase(), &[]).map(|ty| ty.oid()));
    }
    parse_oid(text).or_else(|_| parse_type_name(text).map(|ty| ty.oid()))
}

fn float_text<'a>(text: &'a str, name: &str) -> Result<&'a str, Error> {
    let digits = trim(text);
    // Rust accepts the same syntax as C, except for hexadecimal floats.
    if digits.is_empty() { Err(Error::invalid_input(name, text)) } else { Ok(digits) }
}

fn float_range(text: &str, name: &str) -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, format!("\"{text}\" is out of range for type {name}"))
}

/// Whether the text has a significant digit. If so, a parsed value of zero means an underflow.
fn nonzero_digits(text: &str) -> bool {
    text.bytes().take_while(|b| !matches!(b, b'e' | b'E')).any(|b| matches!(b, b'1'..=b'9'))
}

fn parse_float8(text: &str) -> Result<f64, Error> {
    const NAME: &str = "double precision";
    let digits = float_text(text, NAME)?;
    let value: f64 = digits.parse().map_err(|_| Error::invalid_input(NAME, text))?;
    let named = digits.bytes().any(|b| b.eq_ignore_ascii_case(&b'n'));
    if (value.is_infinite() && !named) || (value == 0.0 && nonzero_digits(digits)) {
        return Err(float_range(text, NAME));
    }
    Ok(value)
}

fn parse_float4(text: &str) -> Result<f32, Error> {
    const NAME: &str = "real";
    let digits = float_text(text, NAME)?;
    let value: f32 = digits.parse().map_err(|_| Error::invalid_input(NAME, text))?;
    let named = digits.bytes().any(|b| b.eq_ignore_ascii_case(&b'n'));
    if (value.is_infinite() && !named) || (value == 0.0 && nonzero_digits(digits)) {
        return Err(float_range(text, NAME));
    }
    Ok(value)
}

/// 32 hexadecimal digits, with a hyphen after any group of four, perhaps in braces.
fn parse_uuid(text: &str) -> Result<Uuid, Error> {
    let invalid = || Error::invalid_input("uuid", text);
    let inner = match text.strip_prefix('{') {
        Some(rest) => rest.strip_suffix('}').ok_or_else(invalid)?,
        None => text,
    };
    let mut number: u128 = 0;
    let mut count = 0;
    let mut bytes = inner.bytes().peekable();
    while let Some(byte) = bytes.next() {
        let digit = char::from(byte).to_digit(16).filter(|_| count < 32).ok_or_else(invalid)?;
        number = number << 4 | u128::from(digit);
        count += 1;
        if count % 4 == 0 && count < 32 && bytes.peek() == Some(&b'-') {
            bytes.next();
        }
    }
    if count == 32 { Ok(Uuid::from_u128(number)) } else { Err(invalid()) }
}

/// Both of PostgreSQL's notations: `\x` and hexadecimal digits, or escapes.
fn parse_bytea(text: &str) -> Result<Vec<u8>, Error> {
    match text.strip_prefix("\\x") {
        Some(digits) => parse_hex(digits),
        None => parse_escaped(text),
    }
}

/// Hexadecimal digits, with white space between bytes.
pub fn parse_hex(text: &str) -> Result<Vec<u8>, Error> {
    let bad = |message: String| Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let mut characters = text.chars();
    let digit = |c: char| c.to_digit(16).ok_or_else(|| bad(format!("invalid hexadecimal digit: \"{c}\"")));
    while let Some(c) = characters.next() {
        if c.is_ascii_whitespace() {
            continue;
        }
        let high = digit(c)?;
        let low = characters.next().ok_or_else(|| bad("invalid hexadecimal data: odd number of digits".to_owned()))?;
        bytes.push((high << 4 | digit(low)?) as u8);
    }
    Ok(bytes)
}

/// `\\` is a backslash, `\ooo` a byte in octal, anything else itself.
pub fn parse_escaped(text: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((&byte, tail)) = rest.split_first() {
        rest = match (byte, tail) {
            (b'\\', [b'\\', tail @ ..]) => {
                bytes.push(b'\\');
                tail
            }
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', tail @ ..]) => {
                bytes.push((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'));
                tail
            }
            (b'\\', _) => {
                return Err(Error::new(SqlState::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytea"));
            }
            (byte, tail) => {
                bytes.push(byte);
                tail
            }
        };
    }
    Ok(bytes)
}

fn write_bytea(bytes: &[u8], output: ByteaOutput, out: &mut BytesMut) -> std::fmt::Result {
    match output {
        ByteaOutput::Hex => {
            out.put_slice(b"\\x");
            const DIGITS: &[u8; 16] = b"0123456789abcdef";
            out.reserve(bytes.len() * 2);
            for byte in bytes {
                out.put_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
            }
        }
        ByteaOutput::Escape => {
            for byte in bytes {
                match byte {
                    b'\\' => out.put_slice(b"\\\\"),
                    0x20..=0x7E => out.put_u8(*byte),
                    _ => write!(out, "\\{byte:03o}")?,
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "text_tests.rs"]
mod tests;
