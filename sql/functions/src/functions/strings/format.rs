//! The function `format`, whose specifiers are `%[position$][-][width]type`.

use super::{Context, Result, bounded, output_text, text};
use crate::error::{Error, SqlState};
use crate::format::decode_text;
use crate::functions::quote_literal;
use crate::keywords::quote_ident;
use crate::types::Type;
use crate::value::Value;

const PERCENT_HINT: &str = "For a single \"%\" use \"%%\".";

fn invalid(message: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

fn out_of_range() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range")
}

/// Reads the specifiers of a format string, and hands out the arguments that they name.
struct Reader<'a> {
    rest: &'a str,
    arguments: &'a [Value],
    /// The position of the argument that was used last.
    last: usize,
}

impl<'a> Reader<'a> {
    fn eat(&mut self, c: char) -> bool {
        self.rest.strip_prefix(c).map(|rest| self.rest = rest).is_some()
    }

    fn number(&mut self) -> Result<Option<i32>> {
        let (digits, rest) = self.rest.split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        self.rest = rest;
        (!digits.is_empty()).then(|| digits.parse().map_err(|_| out_of_range())).transpose()
    }

    /// Reads `n$`, or nothing.
    fn position(&mut self) -> Result<Option<usize>> {
        let before = self.rest;
        match self.number()?.filter(|_| self.eat('$')) {
            Some(0) => Err(invalid("format specifies argument 0, but arguments are numbered from 1")),
            Some(position) => Ok(Some(position as usize)),
            None => {
                self.rest = before;
                Ok(None)
            }
        }
    }

    fn argument(&mut self, position: Option<usize>) -> Result<&'a Value> {
        self.last = position.unwrap_or(self.last + 1);
        self.arguments.get(self.last).ok_or_else(|| invalid("too few arguments for format()"))
    }

    /// Reads `n`, `*`, `*n$` or nothing. A negative width aligns to the left.
    fn width(&mut self, context: Context<'_>) -> Result<i32> {
        if !self.eat('*') {
            return Ok(self.number()?.unwrap_or(0));
        }
        let position = self.position()?;
        if position.is_none() && self.number()?.is_some() {
            return Err(invalid("width argument position must be ended by \"$\""));
        }
        match self.argument(position)? {
            Value::Null => Ok(0),
            given => match decode_text(&output_text(context, given), &Type::Int32, context.format())? {
                Value::Int32(width) if width != i32::MIN => Ok(width),
                _ => Err(out_of_range()),
            },
        }
    }

    /// Reads the type, and formats the argument.
    fn value(&mut self, context: Context<'_>, position: Option<usize>) -> Result<String> {
        let unterminated = || invalid("unterminated format() type specifier").with_hint(PERCENT_HINT);
        let kind = self.rest.chars().next().ok_or_else(unterminated)?;
        if !matches!(kind, 's' | 'I' | 'L') {
            return Err(invalid(&format!("unrecognized format() type specifier \"{kind}\"")).with_hint(PERCENT_HINT));
        }
        self.eat(kind);
        let argument = self.argument(position)?;
        argument.admit_copy()?;
        argument.admit_text()?;
        match (kind, argument) {
            ('I', Value::Null) => {
                let message = "null values cannot be formatted as an SQL identifier";
                Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message))
            }
            ('I', _) => Ok(quote_ident(&output_text(context, argument))),
            ('L', Value::Null) => Ok("NULL".to_owned()),
            ('L', _) => Ok(quote_literal(&output_text(context, argument))),
            _ => Ok(output_text(context, argument)),
        }
    }
}

pub(in crate::functions) fn format(context: Context<'_>, a: &[Value]) -> Result<Value> {
    if a[0].is_null() {
        return Ok(Value::Null);
    }
    let (mut out, mut reader) = (String::new(), Reader { rest: text(&a[0])?, arguments: a, last: 0 });
    while let Some((plain, rest)) = reader.rest.split_once('%') {
        out.push_str(plain);
        reader.rest = rest;
        if reader.eat('%') {
            out.push('%');
            continue;
        }
        let position = reader.position()?;
        let aligns_left = reader.eat('-');
        while reader.eat('-') {}
        let width = reader.width(context)?;
        let value = reader.value(context, position)?;
        let padding = (width.unsigned_abs() as usize).saturating_sub(value.chars().count());
        bounded(out.len() + padding + value.len())?;
        let fill = " ".repeat(padding);
        out.extend(if aligns_left || width < 0 { [value, fill] } else { [fill, value] });
    }
    Ok(Value::text(out + reader.rest))
}
