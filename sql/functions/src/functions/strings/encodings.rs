//! Conversion between UTF-8 and other character encodings.

use std::borrow::Cow;

use super::{Context, Result, bounded, bytes, count, text};
use crate::error::{Error, SqlState};
use crate::format::utf8;
use crate::value::Value;

/// The characters of the bytes 0x80 to 0x9f in WIN1252. NUL marks an unassigned byte.
const WIN1252: [char; 32] = [
    '€', '\0', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\0', 'Ž', '\0', '\0', '‘', '’', '“', '”', '•',
    '–', '—', '˜', '™', 'š', '›', 'œ', '\0', 'ž', 'Ÿ',
];

/// The bytes in which LATIN9 differs from LATIN1.
const LATIN9: [(u8, char); 8] =
    [(0xa4, '€'), (0xa6, 'Š'), (0xa8, 'š'), (0xb4, 'Ž'), (0xb8, 'ž'), (0xbc, 'Œ'), (0xbd, 'œ'), (0xbe, 'Ÿ')];

/// The beginnings of the names of PostgreSQL's other encodings.
const OTHER_FAMILIES: [&str; 13] =
    ["alt", "big5", "euc", "gb", "iso8859", "johab", "koi8", "latin", "mule", "shiftjis", "sjis", "uhc", "win"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    /// Bytes without a meaning, which are never converted.
    SqlAscii,
    Latin1,
    Latin9,
    Win1252,
}

impl Encoding {
    /// `role` describes the argument in an error.
    fn named(value: &Value, role: &str) -> Result<Encoding> {
        let name = text(value)?;
        let key: String = name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect();
        match &key[..] {
            "utf8" | "unicode" => Ok(Encoding::Utf8),
            "sqlascii" => Ok(Encoding::SqlAscii),
            "latin1" | "iso88591" => Ok(Encoding::Latin1),
            "latin9" | "iso885915" => Ok(Encoding::Latin9),
            "win1252" | "windows1252" => Ok(Encoding::Win1252),
            _ if OTHER_FAMILIES.iter().any(|family| key.starts_with(family)) => Err(Error::unsupported(
                format_args!("the encoding \"{name}\""),
                "The supported encodings are UTF8, LATIN1, LATIN9, WIN1252 and SQL_ASCII.",
            )),
            _ => Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid {role} name \"{name}\""))),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Encoding::Utf8 => "UTF8",
            Encoding::SqlAscii => "SQL_ASCII",
            Encoding::Latin1 => "LATIN1",
            Encoding::Latin9 => "LATIN9",
            Encoding::Win1252 => "WIN1252",
        }
    }

    fn validate(self, data: &[u8]) -> Result<()> {
        if self == Encoding::Utf8 {
            utf8(data)?;
        } else if data.contains(&0) {
            let message = format!("invalid byte sequence for encoding \"{}\": 0x00", self.name());
            return Err(Error::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message));
        }
        Ok(())
    }

    /// The character of a byte in a single-byte encoding.
    fn char_of(self, byte: u8) -> Option<char> {
        match (self, byte) {
            (Encoding::Win1252, 0x80..=0x9f) => Some(WIN1252[usize::from(byte - 0x80)]).filter(|c| *c != '\0'),
            (Encoding::Latin9, _) => Some(LATIN9.iter().find(|pair| pair.0 == byte).map_or(byte.into(), |pair| pair.1)),
            _ => Some(byte.into()),
        }
    }

    fn byte_of(self, c: char) -> Option<u8> {
        u8::try_from(c).ok().into_iter().chain(0x80..=0xbf).find(|byte| self.char_of(*byte) == Some(c))
    }
}

#[cold]
fn untranslatable(sequence: &[u8], from: Encoding, to: Encoding) -> Error {
    let shown: Vec<String> = sequence.iter().map(|byte| format!("0x{byte:02x}")).collect();
    let (shown, from, to) = (shown.join(" "), from.name(), to.name());
    let message =
        format!("character with byte sequence {shown} in encoding \"{from}\" has no equivalent in encoding \"{to}\"");
    Error::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
}

fn recode(data: &[u8], from: Encoding, to: Encoding) -> Result<Cow<'_, [u8]>> {
    from.validate(data)?;
    if data.is_empty() || from == to || from == Encoding::SqlAscii || to == Encoding::SqlAscii {
        return to.validate(data).map(|()| Cow::Borrowed(data));
    }
    bounded(2 * data.len())?;
    if to == Encoding::Utf8 {
        let decode = |byte: &u8| from.char_of(*byte).ok_or_else(|| untranslatable(&[*byte], from, to));
        Ok(Cow::Owned(data.iter().map(decode).collect::<Result<String>>()?.into_bytes()))
    } else if from == Encoding::Utf8 {
        let encode = |c: char| to.byte_of(c).ok_or_else(|| untranslatable(c.to_string().as_bytes(), from, to));
        Ok(Cow::Owned(utf8(data)?.chars().map(encode).collect::<Result<_>>()?))
    } else {
        let (from, to) = (from.name(), to.name());
        let message = format!("default conversion function for encoding \"{from}\" to \"{to}\" does not exist");
        Err(Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint("Convert to UTF8 first."))
    }
}

pub(in crate::functions) fn convert(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (from, to) = (Encoding::named(&a[1], "source encoding")?, Encoding::named(&a[2], "destination encoding")?);
    recode(bytes(&a[0])?, from, to).map(Value::bytes)
}

pub(in crate::functions) fn convert_from(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let converted = recode(bytes(&a[0])?, Encoding::named(&a[1], "source encoding")?, Encoding::Utf8)?;
    utf8(&converted).map(Value::text)
}

pub(in crate::functions) fn convert_to(_: Context<'_>, a: &[Value]) -> Result<Value> {
    recode(text(&a[0])?.as_bytes(), Encoding::Utf8, Encoding::named(&a[1], "destination encoding")?).map(Value::bytes)
}

/// `length(bytes, encoding)`: the number of characters.
pub(in crate::functions) fn length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    match Encoding::named(&a[1], "encoding")? {
        Encoding::Utf8 => Ok(count(utf8(data)?.chars().count())),
        other => other.validate(data).map(|()| count(data.len())),
    }
}
