//! Unicode escapes and normal forms.

use unicode_normalization::UnicodeNormalization as _;

use super::{Context, Result, bounded, text};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::functions::STEPS_PER_CHECK;
use crate::parse::unicode_escapes::{EscapeError, Syntax, unescape};
use crate::value::Value;

pub(in crate::functions) fn unistr(_: Context<'_>, a: &[Value]) -> Result<Value> {
    unescape(text(&a[0])?, Syntax::Unistr).map(Value::text).map_err(|(_, error)| match error {
        EscapeError::Malformed => Error::syntax("invalid Unicode escape")
            .with_hint(r"Unicode escapes must be \XXXX, \+XXXXXX, \uXXXX, or \UXXXXXXXX."),
        EscapeError::CodePoint(code) => {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid Unicode code point: {code:04X}"))
        }
        EscapeError::Surrogate => Error::syntax("invalid Unicode surrogate pair"),
    })
}

fn normalized(a: &[Value]) -> Result<String> {
    let (subject, form) = (text(&a[0])?, text(&a[1])?);
    let chars: Box<dyn Iterator<Item = char>> = match &form.to_ascii_uppercase()[..] {
        "NFC" => Box::new(subject.nfc()),
        "NFD" => Box::new(subject.nfd()),
        "NFKC" => Box::new(subject.nfkc()),
        "NFKD" => Box::new(subject.nfkd()),
        _ => return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid normalization form: {form}"))),
    };
    // The library buffers a whole run of combining marks, at eight bytes each.
    quorate_budget::admit(4 * subject.len())?;
    let mut out = String::new();
    for (n, c) in chars.enumerate() {
        if n.is_multiple_of(STEPS_PER_CHECK) {
            check_interrupt()?;
            bounded(out.len())?;
        }
        out.push(c);
    }
    Ok(out)
}

pub(in crate::functions) fn normalize(_: Context<'_>, a: &[Value]) -> Result<Value> {
    normalized(a).map(Value::text)
}

pub(in crate::functions) fn is_normalized(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Bool(normalized(a)? == text(&a[0])?))
}
