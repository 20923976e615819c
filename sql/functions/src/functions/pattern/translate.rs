//! Translations of patterns: SIMILAR TO to a regular expression, and LIKE with an ESCAPE clause to plain LIKE.

use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::strings::{bounded, bytes, text};
use crate::value::Value;

type Result<T> = std::result::Result<T, Error>;

const INVALID_USE_OF_ESCAPE_CHARACTER: SqlState = SqlState::new("2200C");

/// The character or byte of an ESCAPE clause; `None` if it is empty.
fn escape_of<T>(mut escape: impl Iterator<Item = T>) -> Result<Option<T>> {
    match (escape.next(), escape.next()) {
        (only, None) => Ok(only),
        _ => Err(Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character.")),
    }
}

/// Rewrites a LIKE pattern so that its escape character is the backslash.
fn with_backslash<T, Out>(pattern: impl Iterator<Item = T>, escape: Option<T>, backslash: T) -> Out
where
    T: Copy + PartialEq,
    Out: FromIterator<T>,
{
    let mut is_escaped = false;
    let translate = |unit: T| {
        let follows_escape = is_escaped;
        is_escaped = !follows_escape && Some(unit) == escape;
        let needs_escape = unit == backslash && !follows_escape && !is_escaped;
        needs_escape.then_some(backslash).into_iter().chain([if is_escaped { backslash } else { unit }])
    };
    pattern.flat_map(translate).collect()
}

pub(in crate::functions) fn like_escape(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    if let Value::Bytes(pattern) = &a[0] {
        bounded(2 * pattern.len())?;
        let escape = escape_of(bytes(&a[1])?.iter().copied())?;
        return Ok(Value::bytes(with_backslash::<_, Vec<u8>>(pattern.iter().copied(), escape, b'\\')));
    }
    let pattern = text(&a[0])?;
    bounded(2 * pattern.len())?;
    Ok(Value::text(with_backslash::<_, String>(pattern.chars(), escape_of(text(&a[1])?.chars())?, '\\')))
}

/// Follows the nesting of brackets, as in `[^][:alpha:]]`.
#[derive(Default)]
struct Brackets {
    depth: usize,
    /// No item has been seen yet, so `]` is an ordinary character.
    is_empty: bool,
    is_negated: bool,
}

impl Brackets {
    fn advance(&mut self, c: char) {
        match c {
            '^' if self.is_empty && !self.is_negated => self.is_negated = true,
            ']' if !self.is_empty => self.depth -= 1,
            _ => {
                self.depth += usize::from(c == '[');
                self.is_empty = false;
            }
        }
    }
}

/// The regular expression for an SQL pattern. The text between two escaped double quotes becomes its only group, and
/// the text before them matches as little as possible.
pub(in crate::functions) fn similar_to_regex(pattern: &str, escape: &str) -> Result<String> {
    let escape = escape_of(escape.chars())?;
    bounded(3 * pattern.len())?;
    let (mut regex, mut brackets) = (String::from("^(?:"), Brackets::default());
    let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        match c {
            _ if Some(c) == escape => match chars.next() {
                Some('"') if brackets.depth == 0 => regex.push_str(separators.next().ok_or_else(|| {
                    let message = "SQL regular expression may not contain more than two escape-double-quote separators";
                    Error::new(INVALID_USE_OF_ESCAPE_CHARACTER, message)
                })?),
                Some(escaped) => {
                    regex.extend(['\\', escaped]);
                    brackets.is_empty = false;
                }
                None => {}
            },
            _ if brackets.depth > 0 => {
                regex.extend((c == '\\').then_some('\\').into_iter().chain([c]));
                brackets.advance(c);
            }
            '[' => {
                regex.push(c);
                brackets = Brackets { depth: 1, is_empty: true, is_negated: false };
            }
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            '(' => regex.push_str("(?:"),
            '\\' | '.' | '^' | '$' => regex.extend(['\\', c]),
            _ => regex.push(c),
        }
    }
    Ok(regex + ")$")
}

/// `similar_to_escape(pattern [, escape])`. A NULL escape, which only `similar_escape` passes on, is the default.
pub(in crate::functions) fn similar_to_escape(_: &dyn EvalContext, a: &[Value]) -> Result<Value> {
    let Some(pattern) = a[0].as_str() else { return Ok(Value::Null) };
    similar_to_regex(pattern, a.get(1).and_then(Value::as_str).unwrap_or("\\")).map(Value::text)
}
