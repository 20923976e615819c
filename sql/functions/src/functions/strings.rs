//! Functions on strings and byte strings. Positions and lengths count characters, unless the name says otherwise.

pub(super) mod binary;
pub(super) mod encodings;
pub(super) mod format;
pub(super) mod identifiers;
pub(super) mod unicode;

use std::collections::BTreeMap;

use crate::context::EvalContext;
use crate::databases::Ctype;
use crate::error::{Error, SqlState};
pub(super) use crate::extended::citext::lower_of;
use crate::format::to_text;
use crate::unicode::{is_alphanumeric, uppercase};
use crate::value::{Array, Value, mismatch, row_memory};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// The maximum length of a result: PostgreSQL's limit of 1 GiB, less a header.
const BYTES_MAX: usize = (1 << 30) - 5;

/// The maximum number of parts into which a string is split.
pub(super) const PARTS_MAX: usize = 1 << 24;

pub(super) fn text(value: &Value) -> Result<&str> {
    value.as_str().ok_or_else(|| mismatch("text", value))
}

pub(super) fn bytes(value: &Value) -> Result<&[u8]> {
    match value {
        Value::Bytes(bytes) => Ok(bytes),
        other => Err(mismatch("bytea", other)),
    }
}

pub(super) fn int(value: &Value) -> Result<i64> {
    value.as_i64().ok_or_else(|| mismatch("integer", value))
}

pub(super) fn count(number: usize) -> Value {
    // Strings are below 1 GiB.
    Value::Int32(number as i32)
}

#[cold]
pub(super) fn too_long() -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "requested length too large")
}

/// Checks the size of a result before it is built, so that no allocation fails.
pub(super) fn bounded(length: usize) -> Result<()> {
    if length > BYTES_MAX {
        return Err(too_long());
    }
    // It is copied once it is complete.
    Ok(quorate_budget::admit(2 * length)?)
}

pub(super) fn concat(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (a, b) = (text(a)?, text(b)?);
    bounded(a.len() + b.len())?;
    let mut out = String::with_capacity(a.len() + b.len());
    out.push_str(a);
    out.push_str(b);
    Ok(Value::text(out))
}

pub(super) fn concat_bytes(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (a, b) = (bytes(a)?, bytes(b)?);
    bounded(a.len() + b.len())?;
    Ok(Value::bytes([a, b].concat()))
}

/// The significant part of a string: `character(n)` loses its trailing blanks.
fn without_padding(value: &Value) -> Result<&str> {
    match value {
        Value::Char(text) => Ok(text.trim_end_matches(' ')),
        other => text(other),
    }
}

pub(super) fn length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    match &a[0] {
        Value::Bytes(bytes) => Ok(count(bytes.len())),
        other => Ok(count(without_padding(other)?.chars().count())),
    }
}

pub(super) fn octet_length(_: Context<'_>, a: &[Value]) -> Result<Value> {
    match &a[0] {
        Value::Bytes(bytes) => Ok(count(bytes.len())),
        other => Ok(count(text(other)?.len())),
    }
}

pub(super) fn bit_length(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let octets = octet_length(context, a)?;
    Ok(Value::Int32((int(&octets)? * 8).try_into().map_err(|_| Error::out_of_range("integer"))?))
}

/// The upper case of a character as one character, as PostgreSQL has it: `ß` stays as it is.
pub(super) fn upper_of(c: char) -> char {
    let mut upper = uppercase(c);
    let single = upper.next().filter(|_| upper.next().is_none());
    // Greek vowels with an iota subscript map to capitals with an iota adscript, a few code points later.
    let behind = match c {
        'ᾀ'..='ᾇ' | 'ᾐ'..='ᾗ' | 'ᾠ'..='ᾧ' => 8,
        'ᾳ' | 'ῃ' | 'ῳ' => 9,
        _ => return single.unwrap_or(c),
    };
    char::from_u32(c as u32 + behind).unwrap_or(c)
}

/// `lower()`, and what ILIKE compares.
pub(super) fn lower_case(ctype: Ctype, text: &str) -> String {
    match ctype {
        Ctype::Unicode => text.chars().map(lower_of).collect(),
        Ctype::Ascii => text.to_ascii_lowercase(),
    }
}

pub(super) fn lower(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(lower_case(context.ctype(), text(&a[0])?)))
}

pub(super) fn upper_case(ctype: Ctype, text: &str) -> String {
    match ctype {
        Ctype::Unicode => text.chars().map(upper_of).collect(),
        Ctype::Ascii => text.to_ascii_uppercase(),
    }
}

pub(super) fn upper(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(upper_case(context.ctype(), text(&a[0])?)))
}

pub(super) fn initcap(context: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(initial_capitals(context.ctype(), text(&a[0])?)))
}

pub(super) fn initial_capitals(ctype: Ctype, text: &str) -> String {
    let only_ascii = ctype == Ctype::Ascii;
    let mut inside = false;
    let mut out = String::new();
    for c in text.chars() {
        if only_ascii && !c.is_ascii() {
            out.push(c);
            inside = false;
            continue;
        }
        if inside {
            out.push(lower_of(c))
        } else {
            out.push(upper_of(c))
        }
        inside = is_alphanumeric(c);
    }
    out
}

/// The part of a sequence of `len` items from position `start` (1-based) on, `wanted` items at most.
fn span(start: i64, wanted: Option<i64>, len: usize) -> Result<(usize, usize)> {
    let end = match wanted {
        Some(wanted) if wanted < 0 => {
            return Err(Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
        }
        Some(wanted) => start.saturating_add(wanted),
        None => i64::MAX,
    };
    let from = (start.max(1) - 1).min(len as i64) as usize;
    let to = (end.max(1) - 1).min(len as i64) as usize;
    Ok((from, to.max(from)))
}

fn substring_of(text: &str, start: i64, wanted: Option<i64>) -> Result<&str> {
    if text.is_ascii() {
        let (from, to) = span(start, wanted, text.len())?;
        return Ok(&text[from..to]);
    }
    let (from, to) = span(start, wanted, usize::MAX >> 1)?;
    let mut borders = text.char_indices().map(|(at, _)| at).chain(std::iter::once(text.len()));
    let first = borders.nth(from).unwrap_or(text.len());
    let last = if to == from { first } else { borders.nth(to - from - 1).unwrap_or(text.len()) };
    Ok(&text[first..last])
}

pub(super) fn substring(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let start = int(&a[1])?;
    let wanted = a.get(2).map(int).transpose()?;
    if let Value::Bytes(bytes) = &a[0] {
        let (from, to) = span(start, wanted, bytes.len())?;
        return Ok(Value::bytes(&bytes[from..to]));
    }
    Ok(Value::text(substring_of(text(&a[0])?, start, wanted)?))
}

pub(super) fn left(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, n) = (text(&a[0])?, int(&a[1])?);
    let wanted = if n < 0 { (subject.chars().count() as i64 + n).max(0) } else { n };
    Ok(Value::text(substring_of(subject, 1, Some(wanted))?))
}

pub(super) fn right(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, n) = (text(&a[0])?, int(&a[1])?);
    let length = subject.chars().count() as i64;
    let skipped = if n < 0 { -n } else { (length - n).max(0) };
    Ok(Value::text(substring_of(subject, skipped + 1, None)?))
}

/// The string to trim, and a predicate for the characters to remove.
fn trim_set(a: &[Value]) -> Result<(&str, impl Fn(char) -> bool)> {
    let mut set: Vec<char> = match a.get(1) {
        Some(set) => text(set)?.chars().collect(),
        None => vec![' '],
    };
    set.sort_unstable();
    Ok((text(&a[0])?, move |c| set.binary_search(&c).is_ok()))
}

pub(super) fn btrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, set) = trim_set(a)?;
    Ok(Value::text(subject.trim_matches(set)))
}

pub(super) fn ltrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, set) = trim_set(a)?;
    Ok(Value::text(subject.trim_start_matches(set)))
}

pub(super) fn rtrim(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, set) = trim_set(a)?;
    Ok(Value::text(subject.trim_end_matches(set)))
}

fn pad(a: &[Value]) -> Result<(String, String)> {
    let subject = text(&a[0])?;
    let wanted = int(&a[1])?.max(0) as usize;
    let fill = match a.get(2) {
        Some(fill) => text(fill)?,
        None => " ",
    };
    let length = subject.chars().count();
    if length >= wanted || fill.is_empty() {
        return Ok((String::new(), subject.chars().take(wanted).collect()));
    }
    if wanted.saturating_mul(4) > BYTES_MAX {
        return Err(too_long());
    }
    bounded(subject.len() + (wanted - length).div_ceil(fill.chars().count()) * fill.len())?;
    Ok((fill.chars().cycle().take(wanted - length).collect(), subject.to_owned()))
}

pub(super) fn lpad(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (fill, subject) = pad(a)?;
    Ok(Value::text(fill + &subject))
}

pub(super) fn rpad(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (fill, subject) = pad(a)?;
    Ok(Value::text(subject + &fill))
}

pub(super) fn repeat(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, n) = (text(&a[0])?, int(&a[1])?.max(0) as usize);
    bounded(subject.len().saturating_mul(n))?;
    Ok(Value::text(subject.repeat(n)))
}

pub(super) fn replace(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, from, to) = (text(&a[0])?, text(&a[1])?, text(&a[2])?);
    if from.is_empty() {
        return Ok(a[0].clone());
    }
    if to.len() > from.len() {
        bounded(subject.matches(from).count().saturating_mul(to.len()))?;
    }
    Ok(Value::text(subject.replace(from, to)))
}

pub(super) fn translate(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (mut table, mut to) = (BTreeMap::new(), text(&a[2])?.chars());
    for from in text(&a[1])?.chars() {
        table.entry(from).or_insert(to.next());
    }
    let translated: String = text(&a[0])?.chars().filter_map(|c| table.get(&c).copied().unwrap_or(Some(c))).collect();
    Ok(Value::text(translated))
}

/// `strpos(text, part)`
pub(super) fn strpos(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let subject = text(&a[0])?;
    Ok(match subject.find(text(&a[1])?) {
        Some(at) => count(subject[..at].chars().count() + 1),
        None => Value::Int32(0),
    })
}

pub(super) fn bytes_position(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, part) = (bytes(&a[0])?, bytes(&a[1])?);
    Ok(memchr::memmem::find(subject, part).map_or(Value::Int32(0), |at| count(at + 1)))
}

pub(super) fn split_part(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, delimiter, n) = (text(&a[0])?, text(&a[1])?, int(&a[2])?);
    if n == 0 {
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, "field position must not be zero"));
    }
    let nth = n.unsigned_abs() as usize - 1;
    let part = if delimiter.is_empty() || subject.is_empty() {
        (nth == 0).then_some(subject)
    } else if n > 0 {
        subject.split(delimiter).nth(nth)
    } else {
        subject.split(delimiter).count().checked_sub(nth + 1).and_then(|nth| subject.split(delimiter).nth(nth))
    };
    Ok(Value::text(part.unwrap_or("")))
}

pub(super) fn starts_with(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Bool(text(&a[0])?.starts_with(text(&a[1])?)))
}

pub(super) fn reverse(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::text(text(&a[0])?.chars().rev().collect::<String>()))
}

/// The position after the part that `overlay` replaces.
fn overlay_end(start: i64, length: i64) -> Result<i64> {
    if start <= 0 {
        return Err(Error::new(SqlState::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    Ok(start.saturating_add(length))
}

pub(super) fn overlay(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let (subject, new, start) = (text(&a[0])?, text(&a[1])?, int(&a[2])?);
    let length = match a.get(3) {
        Some(length) => int(length)?,
        None => new.chars().count() as i64,
    };
    let after = substring_of(subject, overlay_end(start, length)?, None)?;
    let before = substring_of(subject, 1, Some(start - 1))?;
    Ok(Value::text(format!("{before}{new}{after}")))
}

/// `concat(...)`: NULLs are ignored.
pub(super) fn concat_all(context: Context<'_>, a: &[Value]) -> Result<Value> {
    bounded(row_memory(a))?;
    a.iter().try_for_each(Value::admit_text)?;
    Ok(Value::text(a.iter().map(|value| output_text(context, value)).collect::<String>()))
}

/// `concat_ws(separator, ...)`: NULLs are left out.
pub(super) fn concat_ws(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    bounded(row_memory(a) + a.len() * a[0].memory())?;
    a.iter().try_for_each(Value::admit_text)?;
    let parts: Vec<String> =
        a[1..].iter().filter(|value| !value.is_null()).map(|value| output_text(context, value)).collect();
    Ok(Value::text(parts.join(text(&a[0])?)))
}

fn output_text(context: Context<'_>, value: &Value) -> String {
    if value.is_null() { String::new() } else { to_text(value, context.format()) }
}

pub(super) fn md5(_: Context<'_>, a: &[Value]) -> Result<Value> {
    use md5::Digest;
    let data = match &a[0] {
        Value::Bytes(bytes) => &bytes[..],
        other => text(other)?.as_bytes(),
    };
    Ok(Value::text(hex::encode(md5::Md5::digest(data))))
}

fn sha<D: md5::Digest>(a: &[Value]) -> Result<Value> {
    Ok(Value::bytes(D::digest(bytes(&a[0])?).to_vec()))
}

pub(super) fn sha224(_: Context<'_>, a: &[Value]) -> Result<Value> {
    sha::<sha2::Sha224>(a)
}

pub(super) fn sha256(_: Context<'_>, a: &[Value]) -> Result<Value> {
    sha::<sha2::Sha256>(a)
}

pub(super) fn sha384(_: Context<'_>, a: &[Value]) -> Result<Value> {
    sha::<sha2::Sha384>(a)
}

pub(super) fn sha512(_: Context<'_>, a: &[Value]) -> Result<Value> {
    sha::<sha2::Sha512>(a)
}

pub(super) fn ascii(_: Context<'_>, a: &[Value]) -> Result<Value> {
    Ok(Value::Int32(text(&a[0])?.chars().next().map_or(0, |c| u32::from(c) as i32)))
}

pub(super) fn chr(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let code = int(&a[0])?;
    let refused = |message: String| Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message);
    match u32::try_from(code) {
        Err(_) => Err(refused("character number must be positive".to_owned())),
        Ok(0) => Err(refused("null character not permitted".to_owned())),
        Ok(code) => match char::from_u32(code) {
            Some(c) => Ok(Value::text(c.to_string())),
            None => Err(refused(format!("requested character too large for encoding: {code}"))),
        },
    }
}

pub(super) fn to_hex(_: Context<'_>, a: &[Value]) -> Result<Value> {
    match &a[0] {
        Value::Int32(number) => Ok(Value::text(format!("{number:x}"))),
        Value::Int64(number) => Ok(Value::text(format!("{number:x}"))),
        other => Err(mismatch("integer", other)),
    }
}

pub(super) fn encode(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = bytes(&a[0])?;
    let encoded = match text(&a[1])?.to_ascii_lowercase().as_str() {
        "hex" => hex::encode(data),
        "base64" => base64_lines(data),
        "escape" => {
            let mut out = String::new();
            for byte in data {
                match byte {
                    b'\\' => out.push_str("\\\\"),
                    0 | 0x80.. => out.push_str(&format!("\\{byte:03o}")),
                    byte => out.push(char::from(*byte)),
                }
            }
            out
        }
        other => return Err(unknown_encoding(other)),
    };
    Ok(Value::text(encoded))
}

/// MIME's base64, in lines of 76 characters. As in PostgreSQL, every full line ends with a line feed, except for a last
/// line that ends with padding.
fn base64_lines(data: &[u8]) -> String {
    use base64::Engine;
    let whole = base64::engine::general_purpose::STANDARD.encode(data);
    let mut lines = String::with_capacity(whole.len() + whole.len() / 76);
    for at in (0..whole.len()).step_by(76) {
        lines.push_str(&whole[at..whole.len().min(at + 76)]);
        let rest = whole.len() - at;
        if rest > 76 || rest == 76 && data.len().is_multiple_of(3) {
            lines.push('\n');
        }
    }
    lines
}

#[cold]
fn unknown_encoding(name: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("unrecognized encoding: \"{name}\""))
}

pub(super) fn decode(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let data = text(&a[0])?;
    let decoded = match text(&a[1])?.to_ascii_lowercase().as_str() {
        "hex" => crate::format::parse_hex(data)?,
        "base64" => {
            use base64::Engine;
            let packed: String = data.chars().filter(|c| !c.is_ascii_whitespace()).collect();
            base64::engine::general_purpose::STANDARD
                .decode(packed)
                .map_err(|_| Error::new(SqlState::INVALID_PARAMETER_VALUE, "invalid base64 sequence"))?
        }
        "escape" => crate::format::parse_escaped(data)?,
        other => return Err(unknown_encoding(other)),
    };
    Ok(Value::bytes(decoded))
}

pub(super) fn string_to_array(_: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let subject = text(&a[0])?;
    let null = match a.get(2) {
        Some(null) if !null.is_null() => Some(text(null)?),
        _ => None,
    };
    let item =
        |part: &str| quorate_budget::check().map(|()| if Some(part) == null { Value::Null } else { Value::text(part) });
    let parts: std::result::Result<Vec<Value>, _> = match &a[1] {
        _ if subject.is_empty() => Ok(Vec::new()),
        Value::Null => subject.chars().take(PARTS_MAX + 1).map(|c| item(c.encode_utf8(&mut [0; 4]))).collect(),
        delimiter if text(delimiter)?.is_empty() => item(subject).map(|whole| vec![whole]),
        delimiter => subject.split(text(delimiter)?).take(PARTS_MAX + 1).map(item).collect(),
    };
    let parts = parts?;
    if parts.len() > PARTS_MAX {
        return Err(too_long());
    }
    Ok(Value::Array(std::sync::Arc::new(Array::new(crate::types::Type::Text, parts))))
}
