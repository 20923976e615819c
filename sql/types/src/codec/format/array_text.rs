//! Arrays as text: `{1,NULL,"a b"}`, `{{1,2},{3,4}}`, and with explicit bounds `[0:1]={1,2}`.

use bytes::{BufMut, BytesMut};

use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::format::FormatSettings;
use crate::format::text::{encode_text, parse_value};
use crate::types::Type;
use crate::value::{Array, Dimension, Value};

pub(super) fn write_array(array: &Array, element: &Type, settings: &FormatSettings, out: &mut BytesMut) {
    let dimensions = array.dimensions();
    if dimensions.iter().any(|dimension| dimension.lower != 1) {
        out.put_slice(array.bounds_text().as_bytes());
        out.put_u8(b'=');
    }
    let inner = dimensions.get(1..).unwrap_or_default();
    write_items(array.values(), inner, element, settings, out);
}

/// Writes one pair of braces. `inner` is the shape of each item in it.
fn write_items(values: &[Value], inner: &[Dimension], element: &Type, settings: &FormatSettings, out: &mut BytesMut) {
    let item_size = inner.iter().map(|dimension| dimension.length as usize).product();
    out.put_u8(b'{');
    for (i, item) in values.chunks(item_size).enumerate() {
        if i > 0 {
            out.put_u8(b',');
        }
        match inner {
            [] => write_element(&item[0], element, settings, out),
            [_, rest @ ..] => write_items(item, rest, element, settings, out),
        }
    }
    out.put_u8(b'}');
}

fn write_element(value: &Value, element: &Type, settings: &FormatSettings, out: &mut BytesMut) {
    if value.is_null() {
        return out.put_slice(b"NULL");
    }
    let mut text = BytesMut::new();
    encode_text(value, element, settings, &mut text);
    let is_special = |byte: &u8| matches!(byte, b'{' | b'}' | b',' | b'"' | b'\\') || is_blank(char::from(*byte));
    if !(text.is_empty() || text.eq_ignore_ascii_case(b"null") || text.iter().any(is_special)) {
        return out.put_slice(&text);
    }
    out.put_u8(b'"');
    for byte in &text {
        if matches!(byte, b'"' | b'\\') {
            out.put_u8(b'\\');
        }
        out.put_u8(*byte);
    }
    out.put_u8(b'"');
}

pub(super) fn parse_array(text: &str, element: &Type, settings: &FormatSettings) -> Result<Value, Error> {
    let mut parser = Parser { text, rest: text, element, settings, values: Vec::new(), lengths: Vec::new() };
    let bounds = parser.bounds()?;
    if !bounds.is_empty() && !parser.accept('=') {
        return Err(parser.malformed("Missing \"=\" after array dimensions."));
    }
    if !parser.accept('{') {
        return Err(parser.malformed(match bounds.is_empty() {
            true => "Array value must start with \"{\" or dimension information.",
            false => "Array contents must start with \"{\".",
        }));
    }
    if !parser.accept('}') {
        parser.items(0)?;
    }
    if parser.peek().is_some() {
        return Err(parser.malformed("Junk after closing right brace."));
    }
    let dimensions = if bounds.is_empty() {
        parser.lengths.iter().map(|length| Dimension { lower: 1, length: *length }).collect()
    } else if bounds.iter().map(|bound| &bound.length).eq(&parser.lengths) {
        bounds
    } else {
        return Err(parser.malformed("Specified array dimensions do not match array contents."));
    };
    Ok(Array::with_dimensions(element.base(), parser.values, dimensions)?.into())
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
    element: &'a Type,
    settings: &'a FormatSettings,
    values: Vec<Value>,
    /// The length of each dimension, or 0 until its first list has ended. The first element fixes their number.
    lengths: Vec<u32>,
}

impl Parser<'_> {
    fn malformed(&self, detail: &str) -> Error {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{}\"", self.text))
            .with_detail(detail)
    }

    fn unexpected(&self, found: Option<char>) -> Error {
        match found {
            None => self.malformed("Unexpected end of input."),
            Some(c @ ('{' | '}' | ',' | '\\')) => self.malformed(&format!("Unexpected \"{c}\" character.")),
            Some(_) => self.malformed("Unexpected array element."),
        }
    }

    /// Skips blanks, and returns the next character without consuming it.
    fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_start_matches(is_blank);
        self.rest.chars().next()
    }

    fn accept(&mut self, expected: char) -> bool {
        self.peek();
        self.accept_adjacent(expected)
    }

    fn accept_adjacent(&mut self, expected: char) -> bool {
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self) -> Result<char, Error> {
        let next = self.rest.chars().next().ok_or_else(|| self.unexpected(None))?;
        self.rest = &self.rest[next.len_utf8()..];
        Ok(next)
    }

    /// `[lower:upper]` or `[upper]` for each dimension, if the literal has them.
    fn bounds(&mut self) -> Result<Vec<Dimension>, Error> {
        let mut bounds = Vec::new();
        while self.accept('[') {
            Array::check_dimension_count(bounds.len() + 1)?;
            let first = self.bound("\"[\" must introduce explicitly-specified array dimensions.")?;
            let (lower, upper) = match self.accept_adjacent(':') {
                true => (first, self.bound("Missing array dimension value.")?),
                false => (1, first),
            };
            if !self.accept_adjacent(']') {
                return Err(self.malformed("Missing \"]\" after array dimensions."));
            }
            bounds.push(Dimension::spanning(lower, upper)?);
        }
        Ok(bounds)
    }

    fn bound(&mut self, if_missing: &str) -> Result<i32, Error> {
        let end = self.rest.find(|c| !matches!(c, '0'..='9' | '+' | '-')).unwrap_or(self.rest.len());
        let (number, rest) = self.rest.split_at(end);
        self.rest = rest;
        number.parse().map_err(|_| self.malformed(if end == 0 { if_missing } else { "Array bound is not an integer." }))
    }

    /// The items after an opening brace, and the closing brace.
    fn items(&mut self, depth: usize) -> Result<(), Error> {
        if self.values.is_empty() {
            Array::check_dimension_count(depth + 1)?;
            self.lengths.push(0);
        }
        let mut count = 0;
        loop {
            let is_innermost = depth + 1 == self.lengths.len();
            match self.peek() {
                Some('{') if self.values.is_empty() || !is_innermost => {
                    self.take()?;
                    self.items(depth + 1)?;
                }
                Some(c) if is_innermost && !matches!(c, '{' | '}' | ',') => self.element()?,
                other => return Err(self.unexpected(other)),
            }
            count += 1;
            if self.accept('}') {
                break;
            }
            if !self.accept(',') {
                let found = self.peek();
                return Err(self.unexpected(found));
            }
        }
        match std::mem::replace(&mut self.lengths[depth], count) {
            earlier if earlier == 0 || earlier == count => Ok(()),
            _ => Err(self.malformed("Multidimensional arrays must have sub-arrays with matching dimensions.")),
        }
    }

    fn element(&mut self) -> Result<(), Error> {
        let is_quoted = self.accept_adjacent('"');
        let mut item = String::new();
        // Trailing blanks are dropped, but not up to here: the end of the last escaped character.
        let mut escaped_end = 0;
        while is_quoted || !self.rest.starts_with([',', '{', '}', '"']) {
            match self.take()? {
                '\\' => {
                    item.push(self.take()?);
                    escaped_end = item.len();
                }
                '"' => break,
                c => item.push(c),
            }
        }
        if !is_quoted {
            item.truncate(escaped_end.max(item.trim_end_matches(is_blank).len()));
        }
        let is_null = !is_quoted && escaped_end == 0 && item.eq_ignore_ascii_case("null");
        self.values.push(if is_null { Value::Null } else { parse_value(&item, self.element, self.settings)? });
        quorate_budget::check()?;
        check_interrupt()
    }
}

/// Whitespace around an element. Other blanks, such as U+3000, are part of the element.
fn is_blank(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}
