//! The text format of ranges: `empty`, `[1,5)`, `("2026-01-01 10:00:00",)`.

use std::iter::Peekable;
use std::str::Chars;

use bytes::{BufMut, BytesMut};

use super::Bound;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, parse_value, to_text};
use crate::types::Type;
use crate::value::Value;

const EMPTY: &str = "empty";

/// The bounds in a literal; `None` for the empty range.
pub(super) fn parse(text: &str, subtype: &Type, settings: &FormatSettings) -> Result<Option<(Bound, Bound)>, Error> {
    let malformed = |detail: &str| {
        Error::new(SqlState::INVALID_TEXT_REPRESENTATION, format!("malformed range literal: \"{text}\""))
            .with_detail(detail)
    };
    let trimmed = text.trim_ascii();
    if let Some((word, rest)) = trimmed.split_at_checked(EMPTY.len())
        && word.eq_ignore_ascii_case(EMPTY)
    {
        return if rest.is_empty() { Ok(None) } else { Err(malformed("Junk after \"empty\" key word.")) };
    }
    let mut rest = trimmed.chars().peekable();
    let open = rest.next_if(|c| matches!(c, '[' | '('));
    let open = open.ok_or_else(|| malformed("Missing left parenthesis or bracket."))?;
    let mut next_bound = || bound(&mut rest).ok_or_else(|| malformed("Unexpected end of input."));
    let (lower, ',') = next_bound()? else { return Err(malformed("Missing comma after lower bound.")) };
    let (upper, close @ (']' | ')')) = next_bound()? else { return Err(malformed("Too many commas.")) };
    if rest.next().is_some() {
        return Err(malformed("Junk after right parenthesis or bracket."));
    }
    let value = |text: Option<String>| text.map_or(Ok(Value::Null), |text| parse_value(&text, subtype, settings));
    Ok(Some((Bound::lower(value(lower)?, open == '['), Bound::upper(value(upper)?, close == ']'))))
}

/// Takes the text of a bound, if there is any, and the delimiter after it. `None` if the input ends first.
fn bound(rest: &mut Peekable<Chars<'_>>) -> Option<(Option<String>, char)> {
    let (mut text, mut is_quoted) = (None::<String>, false);
    loop {
        let next = rest.next()?;
        if !is_quoted && matches!(next, ',' | ')' | ']') {
            return Some((text, next));
        }
        let text = text.get_or_insert_default();
        match next {
            '\\' => text.push(rest.next()?),
            '"' if is_quoted && rest.next_if_eq(&'"').is_some() => text.push('"'),
            '"' => is_quoted = !is_quoted,
            other => text.push(other),
        }
    }
}

pub(super) fn write(bounds: Option<(&Bound, &Bound)>, settings: &FormatSettings, out: &mut BytesMut) {
    let Some((lower, upper)) = bounds else { return out.put_slice(EMPTY.as_bytes()) };
    let [low, high] =
        [lower, upper].map(|bound| bound.value().map(|value| quoted(to_text(value, settings))).unwrap_or_default());
    let open = if lower.is_inclusive() { '[' } else { '(' };
    let close = if upper.is_inclusive() { ']' } else { ')' };
    out.put_slice(format!("{open}{low},{high}{close}").as_bytes());
}

/// The text of a bound, in quotes if it would be misread without them.
fn quoted(text: String) -> String {
    let is_special = |c: char| "\"\\()[],\x0b".contains(c) || c.is_ascii_whitespace();
    if !text.is_empty() && !text.contains(is_special) {
        return text;
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\"\""))
}
