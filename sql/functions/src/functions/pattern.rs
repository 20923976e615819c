//! The pattern matching operators: LIKE, ILIKE, regular expressions, prefixes and bytewise comparisons.

mod translate;

use std::cmp::Ordering;

pub(super) use self::translate::{like_escape, similar_to_escape, similar_to_regex};
use super::strings::{bounded, bytes, lower_case};
use super::{STEPS_PER_CHECK, regexp};
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::databases::Ctype;
use crate::error::{Error, SqlState};
use crate::value::{Value, mismatch};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// Whether `text` matches a LIKE pattern. `%` matches any characters and `_` matches one. The `escape` character makes
/// the next character literal.
///
/// # Errors
/// 22025 for a pattern that ends with the escape; 57014.
pub fn like(text: &str, pattern: &str, escape: Option<char>) -> Result<bool> {
    let bad_end = || Error::new(SqlState::INVALID_ESCAPE_SEQUENCE, "LIKE pattern must not end with escape character");
    let (mut text, mut pattern) = (text.chars(), pattern.chars());
    // The backtracking point: the positions in the pattern and the text after the last `%`.
    let mut retry: Option<(std::str::Chars<'_>, std::str::Chars<'_>)> = None;
    // A match may take the product of both lengths in steps.
    let mut steps = 0_usize;
    loop {
        if steps.is_multiple_of(STEPS_PER_CHECK) {
            check_interrupt()?;
        }
        steps += 1;
        let mut rest = pattern.clone();
        let matched = match rest.next() {
            Some('%') if escape != Some('%') => {
                retry = Some((rest.clone(), text.clone()));
                pattern = rest;
                continue;
            }
            Some('_') if escape != Some('_') => text.next().is_some(),
            // At the end of the text, a trailing escape character is a mismatch and not an error.
            Some(c) if Some(c) == escape && !text.as_str().is_empty() => {
                let literal = rest.next().ok_or_else(bad_end)?;
                text.next() == Some(literal)
            }
            Some(c) => text.next() == Some(c),
            None if text.as_str().is_empty() => return Ok(true),
            None => false,
        };
        if matched {
            pattern = rest;
            continue;
        }
        let Some((after, swallowed)) = &mut retry else { return Ok(false) };
        if swallowed.next().is_none() {
            return Ok(false);
        }
        (pattern, text) = (after.clone(), swallowed.clone());
    }
}

/// As [`like`], for ILIKE.
///
/// # Errors
/// As [`like`].
pub fn like_insensitive(ctype: Ctype, text: &str, pattern: &str, escape: Option<char>) -> Result<bool> {
    like(&lower_case(ctype, text), &lower_case(ctype, pattern), escape)
}

/// Whether a regular expression matches somewhere in `text`.
///
/// # Errors
/// 2201B for an invalid pattern, 54000 for too much backtracking, 57014.
pub fn regex_matches(ctype: Ctype, text: &str, pattern: &str, insensitive: bool) -> Result<bool> {
    regexp::is_match(ctype, text, pattern, if insensitive { "i" } else { "" })
}

fn texts<'a>(a: &'a Value, b: &'a Value) -> Result<(&'a str, &'a str)> {
    match (a.as_str(), b.as_str()) {
        (Some(a), Some(b)) => Ok((a, b)),
        _ => Err(mismatch("text", a)),
    }
}

pub(super) fn op_like(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    like(text, pattern, Some('\\')).map(Value::Bool)
}

pub(super) fn op_not_like(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    like(text, pattern, Some('\\')).map(|matched| Value::Bool(!matched))
}

pub(super) fn op_ilike(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    like_insensitive(context.ctype(), text, pattern, Some('\\')).map(Value::Bool)
}

pub(super) fn op_not_ilike(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    like_insensitive(context.ctype(), text, pattern, Some('\\')).map(|matched| Value::Bool(!matched))
}

pub(super) fn op_match(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    regex_matches(context.ctype(), text, pattern, false).map(Value::Bool)
}

pub(super) fn op_not_match(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    regex_matches(context.ctype(), text, pattern, false).map(|matched| Value::Bool(!matched))
}

pub(super) fn op_match_insensitive(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    regex_matches(context.ctype(), text, pattern, true).map(Value::Bool)
}

pub(super) fn op_not_match_insensitive(context: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    let (text, pattern) = texts(a, b)?;
    regex_matches(context.ctype(), text, pattern, true).map(|matched| Value::Bool(!matched))
}

/// LIKE on byte strings, with each byte read as one character.
fn like_bytes(a: &Value, b: &Value) -> Result<bool> {
    let widen = |value: &Value| {
        let data = bytes(value)?;
        bounded(data.len()).map(|()| data.iter().copied().map(char::from).collect::<String>())
    };
    like(&widen(a)?, &widen(b)?, Some('\\'))
}

pub(super) fn op_like_bytes(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    like_bytes(a, b).map(Value::Bool)
}

pub(super) fn op_not_like_bytes(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    like_bytes(a, b).map(|matched| Value::Bool(!matched))
}

pub(super) fn op_starts_with(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    texts(a, b).map(|(text, prefix)| Value::Bool(text.starts_with(prefix)))
}

/// Operators such as `~<~` ignore collations, as does the order of `Value`.
fn bytewise(a: &Value, b: &Value, holds: fn(Ordering) -> bool) -> Result<Value> {
    Ok(Value::Bool(holds(a.cmp(b))))
}

pub(super) fn op_bytewise_less(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    bytewise(a, b, Ordering::is_lt)
}

pub(super) fn op_bytewise_less_equal(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    bytewise(a, b, Ordering::is_le)
}

pub(super) fn op_bytewise_greater_equal(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    bytewise(a, b, Ordering::is_ge)
}

pub(super) fn op_bytewise_greater(_: Context<'_>, a: &Value, b: &Value) -> Result<Value> {
    bytewise(a, b, Ordering::is_gt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn like_matches_as_postgres_does() {
        let yes = [
            ("abc", "abc"),
            ("abc", "a%"),
            ("abc", "_b_"),
            ("abc", "%c"),
            ("", "%"),
            ("", ""),
            ("a%c", "a\\%c"),
            ("äöü", "_ö_"),
            ("aXbXc", "a%X%c"),
            ("aaa", "%a_"),
            ("abcabd", "%abd"),
        ];
        for (text, pattern) in yes {
            assert_eq!(like(text, pattern, Some('\\')), Ok(true), "{text} LIKE {pattern}");
        }
        for (text, pattern) in [("abc", "b"), ("abc", "c%"), ("", "_"), ("abc", "a\\%c"), ("ab", "a__"), ("Abc", "abc")]
        {
            assert_eq!(like(text, pattern, Some('\\')), Ok(false), "{text} LIKE {pattern}");
        }
        assert_eq!(like("a\\c", "a\\c", None), Ok(true));
        assert_eq!(like("a%", "a!%", Some('!')), Ok(true));
        assert_eq!(like("a", "a\\", Some('\\')), Ok(false));
        assert_eq!(like("ab", "a\\", Some('\\')).map_err(|e| e.code), Err(SqlState::INVALID_ESCAPE_SEQUENCE));
    }

    #[test]
    fn many_wildcards_stay_fast() {
        let text = "a".repeat(5000);
        let pattern = "%a".repeat(1000) + "b";
        assert_eq!(like(&text, &pattern, Some('\\')), Ok(false));
    }

    #[test]
    fn regular_expressions_match_anywhere() {
        assert_eq!(regex_matches(Ctype::Unicode, "thomas", "h.*s$", false), Ok(true));
        assert_eq!(regex_matches(Ctype::Unicode, "thomas", "^T", true), Ok(true));
        assert_eq!(regex_matches(Ctype::Unicode, "thomas", "^h", false), Ok(false));
        assert_eq!(regex_matches(Ctype::Unicode, "a.b", "***=a.b", false), Ok(true));
        assert_eq!(regex_matches(Ctype::Unicode, "axb", "***=a.b", false), Ok(false));
        assert_eq!(regex_matches(Ctype::Unicode, "one two", "\\mtwo\\M", false), Ok(true));
        for bad in ["(", "(a)\\2", "(?=a)*"] {
            assert_eq!(
                regex_matches(Ctype::Unicode, "a", bad, false).map_err(|e| e.code),
                Err(SqlState::INVALID_REGULAR_EXPRESSION),
                "{bad}"
            );
        }
    }
}
