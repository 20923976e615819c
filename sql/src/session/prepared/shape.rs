//! Separates the text of a simple query from those of its constants that can become parameters.
//!
//! The scan is much cheaper than parsing, and knows only the plainest syntax. It gives up on all else, such as comments
//! and escapes, so it never disagrees with the parser about where a constant begins and ends. A constant is taken only
//! from these places, in which it can only be a whole operand:
//!
//! - `name = constant`, with any comparison operator, which includes assignments;
//! - `name = name + number`, and the same with `-`;
//! - an element of a row of `INSERT … VALUES`.

use std::fmt::Write as _;

use crate::types::Type;
use crate::value::{Numeric, Value};

/// A text with more constants is mostly data, and seldom has the same shape twice.
const CONSTANTS_MAX: usize = 256;
/// The words that may follow a constant. Others, such as COLLATE, may apply to the constant itself.
const CLAUSE_WORDS: [&str; 12] =
    ["AND", "OR", "WHERE", "ORDER", "GROUP", "LIMIT", "OFFSET", "FOR", "RETURNING", "JOIN", "INNER", "LEFT"];

/// A query text without its constants.
#[derive(Debug)]
pub(super) struct Shape {
    /// The text with parameters, followed by a comment with a letter for the type of each.
    pub(super) text: String,
    /// Numbers have the type of their literals. Strings have none yet, and are held as `text`.
    pub(super) constants: Vec<Value>,
}

/// What the last tokens were.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Name,
    /// `name =`
    Comparison,
    /// `name = name`
    ComparedName,
    /// `name = name +`
    Addition,
    /// The start of an element of a row of VALUES.
    Element,
    Other,
}

fn is_word_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii()
}

fn is_operator_byte(byte: &u8) -> bool {
    b"+-*/<>=~!@#%^&|`?".contains(byte)
}

fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// The end of the run of bytes from `start` that pass `test`.
fn end_of(bytes: &[u8], start: usize, test: impl Fn(&u8) -> bool) -> usize {
    start + bytes[start..].iter().take_while(|byte| test(byte)).count()
}

/// The position after the closing quote of the string or name at `start`.
fn end_of_quoted(bytes: &[u8], start: usize) -> Option<usize> {
    let (quote, mut end) = (bytes[start], start);
    while bytes.get(end) == Some(&quote) {
        end = end_of(bytes, end + 1, |byte| ![quote, b'\\', 0].contains(byte));
        end = (bytes.get(end) == Some(&quote)).then_some(end + 1)?;
    }
    Some(end)
}

/// The end of the number at `start`, which begins with a sign or a digit; `None` unless it is a plain decimal one.
fn end_of_number(bytes: &[u8], start: usize) -> Option<usize> {
    let mut end = end_of(bytes, start + 1, u8::is_ascii_digit);
    if matches!(bytes[end..], [b'.', b'0'..=b'9', ..]) {
        end = end_of(bytes, end + 1, u8::is_ascii_digit);
    }
    bytes.get(end).is_none_or(|next| !is_word_byte(next) && *next != b'.').then_some(end)
}

/// Whether an operand ends at `end`.
fn ends_operand(bytes: &[u8], end: usize) -> bool {
    let next = end_of(bytes, end, is_blank);
    let word = &bytes[next..end_of(bytes, next, is_word_byte)];
    bytes.get(next).is_none_or(|byte| b",);".contains(byte))
        || CLAUSE_WORDS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

fn value_of(token: &str) -> Option<Value> {
    if let Some(quoted) = token.strip_prefix('\'') {
        return Some(Value::text(quoted.strip_suffix('\'')?.replace("''", "'").as_str()));
    }
    if token.contains('.') {
        return Numeric::parse(token).ok().map(Value::Numeric);
    }
    // The type of the smallest `integer` depends on whether its sign is read as an operator.
    let number = token.parse::<i64>().ok().filter(|number| *number != i64::from(i32::MIN) && *number != i64::MIN)?;
    Some(i32::try_from(number).map_or(Value::Int64(number), Value::Int32))
}

impl Shape {
    /// `None` unless `sql` is one SELECT, INSERT, UPDATE or DELETE in plain syntax that has such constants.
    pub(super) fn of(sql: &str) -> Option<Shape> {
        let bytes = sql.as_bytes();
        let mut at = end_of(bytes, 0, is_blank);
        let command = &sql[at..end_of(bytes, at, is_word_byte)];
        ["SELECT", "INSERT", "UPDATE", "DELETE"].into_iter().find(|known| known.eq_ignore_ascii_case(command))?;
        let is_insert = command.eq_ignore_ascii_case("INSERT");
        let mut shape = Shape { text: String::with_capacity(sql.len() + 32), constants: Vec::new() };
        let (mut place, mut depth, mut copied) = (Place::Other, 0_usize, 0);
        // The constants between CONFLICT and DO choose indexes.
        let (mut is_in_values, mut is_in_conflict_target) = (false, false);
        while let Some(byte) = bytes.get(at) {
            let takes_value = matches!(place, Place::Comparison | Place::Element);
            let takes_number = takes_value || place == Place::Addition;
            let after_name = if place == Place::Comparison { Place::ComparedName } else { Place::Name };
            let (mut end, mut is_constant) = (at + 1, false);
            place = match byte {
                _ if is_blank(byte) => place,
                b'\'' => {
                    (end, is_constant) = (end_of_quoted(bytes, at)?, takes_value);
                    Place::Other
                }
                _ if byte.is_ascii_digit() || (takes_number && matches!(bytes[at..], [b'-', b'0'..=b'9', ..])) => {
                    (end, is_constant) = (end_of_number(bytes, at)?, takes_number);
                    Place::Other
                }
                b'"' => {
                    end = end_of_quoted(bytes, at)?;
                    after_name
                }
                _ if is_word_byte(byte) => {
                    end = end_of(bytes, at, is_word_byte);
                    // A prefix such as E or U& changes how a string is read.
                    if matches!(bytes.get(end), Some(b'\'' | b'&')) {
                        return None;
                    }
                    if is_insert && depth == 0 {
                        let is = |word: &str| sql[at..end].eq_ignore_ascii_case(word);
                        is_in_values = is("VALUES");
                        is_in_conflict_target = is("CONFLICT") || (is_in_conflict_target && !is("DO"));
                    }
                    after_name
                }
                _ if is_operator_byte(byte) => {
                    end = end_of(bytes, at, is_operator_byte);
                    match (&sql[at..end], place) {
                        ("=" | "<" | ">" | "<=" | ">=" | "<>" | "!=", Place::Name) => Place::Comparison,
                        ("+" | "-", Place::ComparedName) => Place::Addition,
                        (operator, _) if operator.contains("--") || operator.contains("/*") => return None,
                        _ => Place::Other,
                    }
                }
                b'(' | b'[' | b',' => {
                    depth += usize::from(*byte != b',');
                    if is_in_values && depth == 1 { Place::Element } else { Place::Other }
                }
                b')' | b']' => {
                    depth = depth.checked_sub(1)?;
                    Place::Other
                }
                b'.' | b':' => Place::Other,
                b';' if bytes[end..].iter().all(is_blank) => Place::Other,
                _ => return None,
            };
            if is_constant && !is_in_conflict_target && ends_operand(bytes, end) {
                shape.constants.push(value_of(&sql[at..end])?);
                write!(shape.text, "{} ${} ", &sql[copied..at], shape.constants.len()).ok()?;
                copied = end;
            }
            at = end;
        }
        shape.text.push_str(&sql[copied..]);
        shape.text.push_str(" -- ");
        shape.text.extend(shape.constants.iter().map(|constant| type_of(constant).0));
        (1..=CONSTANTS_MAX).contains(&shape.constants.len()).then_some(shape)
    }

    /// The types of its parameters, as far as the constants give them.
    pub(super) fn parameter_types(&self) -> Vec<Option<Type>> {
        self.constants.iter().map(|constant| type_of(constant).1).collect()
    }
}

/// The type of a constant, with its letter.
fn type_of(constant: &Value) -> (char, Option<Type>) {
    match constant {
        Value::Int32(_) => ('i', Some(Type::Int32)),
        Value::Int64(_) => ('l', Some(Type::Int64)),
        Value::Numeric(_) => ('n', Some(Type::Numeric(None))),
        _ => ('s', None),
    }
}
