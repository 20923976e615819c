//! Conversion between UTF-8 and other character encodings.

use std::borrow::Cow;

use super::{Context, Result, bounded, bytes, count, text};
use crate::error::{Error, SqlState};
use crate::format::{Charset, utf8};
use crate::value::Value;

/// `role` describes the argument in an error.
fn named(value: &Value, role: &str) -> Result<Charset> {
    let name = text(value)?;
    Charset::named(name)?
        .ok_or_else(|| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid {role} name \"{name}\"")))
}

fn validate(charset: Charset, data: &[u8]) -> Result<()> {
    if charset == Charset::UTF8 {
        utf8(data)?;
    } else if data.contains(&0) {
        let message = format!("invalid byte sequence for encoding \"{}\": 0x00", charset.name());
        return Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message));
    }
    Ok(())
}

fn recode(data: &[u8], from: Charset, to: Charset) -> Result<Cow<'_, [u8]>> {
    validate(from, data)?;
    if data.is_empty() || from == to || from == Charset::SQL_ASCII || to == Charset::SQL_ASCII {
        return validate(to, data).map(|()| Cow::Borrowed(data));
    }
    bounded(2 * data.len())?;
    if to == Charset::UTF8 {
        from.decode(data)
    } else if from == Charset::UTF8 {
        to.encode(data)
    } else {
        let (from, to) = (from.name(), to.name());
        let message = format!("default conversion function for encoding \"{from}\" to \"{to}\" does not exist");
        Err(Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint("Convert to UTF8 first."))
    }
}

pub(in crate::functions) fn convert(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (from, to) = (named(&a[1], "source encoding")?, named(&a[2], "destination encoding")?);
    recode(bytes(&a[0])?, from, to).map(Value::bytes)
}

pub(in crate::functions) fn convert_from(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let converted = recode(bytes(&a[0])?, named(&a[1], "source encoding")?, Charset::UTF8)?;
    utf8(&converted).map(Value::text)
}

pub(in crate::functions) fn convert_to(_: Context<'_>, a: &[Value]) -> Result<Value> {
    recode(text(&a[0])?.as_bytes(), Charset::UTF8, named(&a[1], "destination encoding")?).map(Value::bytes)
}

/// `length(bytes, encoding)`: the number of characters.
pub(in crate::functions) fn length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    match named(&a[1], "encoding")? {
        Charset::UTF8 => Ok(count(utf8(data)?.chars().count())),
        other => validate(other, data).map(|()| count(data.len())),
    }
}
