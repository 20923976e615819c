//! Records in the text format, `(1,"a b",)`, and in the binary format.

use bytes::{Buf, BufMut, BytesMut};

use super::{FormatSettings, decode_binary, decode_text, encode_binary, encode_text};
use crate::error::{Error, SqlState};
use crate::types::{Field, Type};
use crate::value::{Record, Value};

fn is_blank(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}

pub(super) fn write_text(record: &Record, settings: &FormatSettings, out: &mut BytesMut) {
    out.put_u8(b'(');
    let mut text = BytesMut::new();
    for (n, (value, field)) in record.values().iter().zip(record.fields()).enumerate() {
        if n > 0 {
            out.put_u8(b',');
        }
        if value.is_null() {
            continue;
        }
        text.clear();
        encode_text(value, &field.ty, settings, &mut text);
        let is_special = |byte: &u8| matches!(byte, b'(' | b')' | b',' | b'"' | b'\\') || is_blank(char::from(*byte));
        if !text.is_empty() && !text.iter().any(is_special) {
            out.put_slice(&text);
            continue;
        }
        out.put_u8(b'"');
        for byte in &text {
            out.put_bytes(*byte, if matches!(byte, b'"' | b'\\') { 2 } else { 1 });
        }
        out.put_u8(b'"');
    }
    out.put_u8(b')');
}

fn composite_fields(ty: &Type) -> Result<&[Field], Error> {
    ty.fields().filter(|_| matches!(ty, Type::User(_))).ok_or_else(|| {
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, "input of anonymous composite types is not implemented")
            .with_hint("Cast the value to a named composite type.")
    })
}

pub(super) fn parse(text: &str, ty: &Type, settings: &FormatSettings) -> Result<Value, Error> {
    let fields = composite_fields(ty)?;
    let malformed = |detail: &str| {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed record literal: \"{text}\""))
            .with_detail(detail)
    };
    let inner = text.trim_start_matches(is_blank).strip_prefix('(');
    let mut rest = inner.ok_or_else(|| malformed("Missing left parenthesis."))?.chars().peekable();
    let mut values = Vec::with_capacity(fields.len());
    for field in fields {
        if !values.is_empty() && rest.next_if_eq(&',').is_none() {
            return Err(malformed("Too few columns."));
        }
        if matches!(rest.peek(), Some(',' | ')')) {
            values.push(Value::Null);
            continue;
        }
        let (mut item, mut in_quotes) = (String::new(), false);
        while in_quotes || !matches!(rest.peek(), Some(',' | ')')) {
            match rest.next().ok_or_else(|| malformed("Unexpected end of input."))? {
                '\\' => item.push(rest.next().ok_or_else(|| malformed("Unexpected end of input."))?),
                '"' if in_quotes && rest.next_if_eq(&'"').is_some() => item.push('"'),
                '"' => in_quotes = !in_quotes,
                other => item.push(other),
            }
        }
        values.push(decode_text(&item, &field.ty, settings)?);
    }
    if rest.next() != Some(')') {
        return Err(malformed("Too many columns."));
    }
    if !rest.all(is_blank) {
        return Err(malformed("Junk after right parenthesis."));
    }
    Ok(Value::record(ty.clone(), values))
}

pub(super) fn send(record: &Record, out: &mut BytesMut) -> Result<(), Error> {
    out.put_u32(record.values().len() as u32);
    for (value, field) in record.values().iter().zip(record.fields()) {
        out.put_u32(field.ty.oid());
        out.put_i32(-1);
        let start = out.len();
        if !value.is_null() {
            encode_binary(value, &field.ty, out)?;
            let length = (out.len() - start) as u32;
            out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
    }
    Ok(())
}

pub(super) fn receive(mut bytes: &[u8], ty: &Type) -> Result<Value, Error> {
    let fields = composite_fields(ty)?;
    let invalid = |message: &str| Error::new(SqlState::INVALID_BINARY_REPRESENTATION, message);
    let short = || invalid("insufficient data left in message");
    let count = bytes.try_get_u32().map_err(|_| short())?;
    if count as usize != fields.len() {
        let message = format!("wrong number of columns: {count}, expected {}", fields.len());
        return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    }
    let mut values = Vec::with_capacity(fields.len());
    for field in fields {
        let oid = bytes.try_get_u32().map_err(|_| short())?;
        // The OIDs of user-defined types differ between databases.
        if oid != field.ty.oid() && Type::from_oid(oid).is_some() && Type::from_oid(field.ty.oid()).is_some() {
            let message = format!("binary data has type {oid} instead of {} for field \"{}\"", field.ty, field.name);
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        values.push(match bytes.try_get_i32().map_err(|_| short())? {
            -1 => Value::Null,
            length => decode_binary(bytes.split_off(..length as u32 as usize).ok_or_else(short)?, &field.ty)?,
        });
    }
    if !bytes.is_empty() {
        return Err(invalid("incorrect binary data format: bytes after the last field of a record"));
    }
    Ok(Value::record(ty.clone(), values))
}
