//! Regular expressions with PostgreSQL's syntax and matching rules, and the SQL functions on them.
//!
//! The engine is our own because no library chooses matches and groups as PostgreSQL does, or can be interrupted.
//! A pattern goes through [`options`] and [`syntax`] to a [`tree`], and from there to an [`nfa`]. [`dfa`] runs pieces
//! of that over a text, and `search` combines the runs. Without back references, one search takes time linear in the
//! text; dividing a match among repeated groups takes polynomial time.
//!
//! A pattern is read in [`rust`] syntax if PostgreSQL rejects it, or if its prefix selects that syntax.

mod characters;
mod dfa;
mod engine;
mod nfa;
mod options;
mod rust;
mod search;
mod syntax;
mod tree;

use std::ops::Range;

use self::engine::{Matcher, uses_old_semantics, with_matcher};
use self::search::Match;
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::databases::Ctype;
use crate::error::{Error, SqlState};
use crate::extended::citext::Citext;
use crate::functions::pattern::similar_to_regex;
use crate::functions::strings::{self, PARTS_MAX, bounded, count, int, text, too_long};
use crate::functions::{Body, FunctionSig};
use crate::types::Type;
use crate::value::{Array, Value};

type Result<T> = std::result::Result<T, Error>;
type Context<'a> = &'a dyn EvalContext;

/// Expanding a replacement longer than this many bytes checks for an interrupt.
const LONG_REPLACEMENT: usize = 64;

/// Whether a pattern matches somewhere in a text. `flags` are those of `regexp_like`.
///
/// # Errors
/// 2201B for an invalid pattern, 22023 for an unknown flag, 54000 for too much backtracking, 57014.
pub(super) fn is_match(ctype: Ctype, text: &str, pattern: &str, flags: &str) -> Result<bool> {
    with_matcher(ctype, text, pattern, flags, |matcher| matcher.is_match())
}

/// As [`is_match`], in PostgreSQL's syntax only.
pub(super) fn is_postgres_match(ctype: Ctype, text: &str, pattern: &str, flags: &str) -> Result<bool> {
    with_matcher(ctype, text, pattern, flags, |matcher| {
        if matcher.is_rust() {
            engine::compile(ctype, pattern, flags)?;
        }
        matcher.is_match()
    })
}

/// Whether a pattern is valid in PostgreSQL's syntax.
pub fn is_postgres_regex(pattern: &str, flags: &str) -> bool {
    engine::compile(Ctype::Unicode, pattern, flags).is_ok()
}

/// The function of a pattern and its flags that selects Rust's syntax for it. `ty` may be an array of patterns.
pub fn rust_regex(ty: Type) -> FunctionSig {
    fn prefixed(value: &Value) -> Result<Value> {
        let prefix = |pattern: &str| [rust::PREFIX, pattern.strip_prefix(rust::PREFIX).unwrap_or(pattern)].concat();
        value.admit_copy()?;
        Ok(match value {
            Value::Null => Value::Null,
            Value::Array(patterns) => patterns.map(patterns.element_type().clone(), prefixed)?.into(),
            Value::Datum(_) => Value::of(Citext(prefix(&value.datum::<Citext>()?.0).into())),
            _ => Value::text(prefix(text(value)?)),
        })
    }
    let body = Body::Code(|_, a| if text(&a[1])?.contains('q') { Ok(a[0].clone()) } else { prefixed(&a[0]) });
    FunctionSig { feature_level: 4, ..FunctionSig::new("rust_regex", vec![ty.clone(), Type::Text], ty, body) }
}

/// Whether a case-sensitive pattern is known to give the results that it gave at feature level 2, for all texts.
/// Unless `uses_positions`, the result is only whether it matches.
pub fn regex_is_unchanged(pattern: &str, uses_positions: bool) -> bool {
    // The common syntax has no classes, so the locale makes no difference.
    let ctype = Ctype::Unicode;
    rust::has_common_syntax(pattern)
        && (!uses_positions || rust::has_unique_matches(pattern))
        && engine::compile(ctype, pattern, "").is_ok()
        && rust::compile(ctype, pattern, "").is_ok()
}

/// Searches for the pattern `a[1]` in the text `a[0]`.
fn search<T>(
    context: Context<'_>,
    a: &[Value],
    flags: &str,
    work: impl FnOnce(&str, &mut Matcher<'_>) -> Result<T>,
) -> Result<T> {
    let subject = text(&a[0])?;
    with_matcher(context.ctype(), subject, text(&a[1])?, flags, |matcher| work(subject, matcher))
}

fn flags(given: Option<&Value>) -> Result<&str> {
    given.map_or(Ok(""), text)
}

fn flags_without_global<'a>(function: &str, given: Option<&'a Value>) -> Result<&'a str> {
    let flags = flags(given)?;
    if flags.contains('g') {
        let message = format!("{function}() does not support the \"global\" option");
        let error = Error::new(SqlState::INVALID_PARAMETER_VALUE, message);
        let has_hint = function == "regexp_match";
        return Err(if has_hint { error.with_hint("Use the regexp_matches function instead.") } else { error });
    }
    Ok(flags)
}

#[cold]
fn invalid(parameter: &str, value: i64) -> Error {
    let message = format!("invalid value for parameter \"{parameter}\": {value}");
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// An optional integer argument whose default is also its minimum.
fn at_least(least: usize, name: &str, given: Option<&Value>) -> Result<usize> {
    let Some(given) = given else { return Ok(least) };
    let number = int(given)?;
    usize::try_from(number).ok().filter(|number| *number >= least).ok_or_else(|| invalid(name, number))
}

impl Match {
    /// A group, or for 0 the whole match. A pattern without groups counts as its own first group.
    fn group(&self, number: usize) -> Option<Range<usize>> {
        match number {
            0 => Some(self.whole.clone()),
            1 if self.groups.is_empty() => Some(self.whole.clone()),
            _ => self.groups.get(number - 1)?.clone(),
        }
    }

    fn to_array(&self, subject: &str) -> Result<Value> {
        let groups = (1..=self.groups.len().max(1)).map(|number| substring(subject, self.group(number)));
        Ok(Array::new(Type::Text, groups.collect::<Result<_>>()?).into())
    }
}

fn substring(subject: &str, range: Option<Range<usize>>) -> Result<Value> {
    let Some(range) = range else { return Ok(Value::Null) };
    quorate_budget::admit(range.len())?;
    Ok(Value::text(&subject[range]))
}

fn push_limited(values: &mut Vec<Value>, value: Value) -> Result<()> {
    if values.len() == PARTS_MAX {
        return Err(too_long());
    }
    values.push(value);
    Ok(quorate_budget::check()?)
}

/// `substring(text FROM pattern)`: the first group, or the whole match if there are no groups.
pub(super) fn substring_pattern(context: Context<'_>, a: &[Value]) -> Result<Value> {
    search(context, a, "", |subject, matcher| {
        substring(subject, matcher.next_match(true)?.and_then(|found| found.group(1)))
    })
}

/// `substring(text SIMILAR pattern ESCAPE escape)`
pub(super) fn substring_similar(context: Context<'_>, a: &[Value]) -> Result<Value> {
    // Level 2 lacked this overload, so there the literals in `substring(text, '1', '2')` were integers.
    if uses_old_semantics() {
        let number = |literal| crate::format::decode_text(text(literal)?, &Type::Int32, context.format());
        return strings::substring(context, &[a[0].clone(), number(&a[1])?, number(&a[2])?]);
    }
    substring_pattern(context, &[a[0].clone(), Value::text(similar_to_regex(text(&a[1])?, text(&a[2])?)?)])
}

/// A piece of a replacement string.
enum Piece<'a> {
    Text(&'a str),
    Whole,
    /// The index of a group, from 0.
    Group(usize),
}

fn pieces(mut replacement: &str) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        let (piece, length) = match replacement.as_bytes() {
            [] => return None,
            [b'\\', digit @ b'1'..=b'9', ..] => (Piece::Group(usize::from(digit - b'1')), 2),
            [b'\\', b'&', ..] => (Piece::Whole, 2),
            [b'\\', b'\\', ..] => (Piece::Text("\\"), 2),
            [_, rest @ ..] => {
                let length = 1 + memchr::memchr(b'\\', rest).unwrap_or(rest.len());
                (Piece::Text(&replacement[..length]), length)
            }
        };
        replacement = &replacement[length..];
        Some(piece)
    })
}

/// `regexp_replace(string, pattern, replacement [, flags])`
pub(super) fn regexp_replace(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let flags = flags(a.get(3))?;
    if let Some(digit) = flags.chars().next().filter(char::is_ascii_digit) {
        return Err(options::unknown_flag(digit)
            .with_hint("To pass a start position to regexp_replace(), cast the fourth argument to integer."));
    }
    replace(context, a, 1, usize::from(!flags.contains('g')), flags)
}

/// `regexp_replace(string, pattern, replacement, start [, N [, flags]])`
pub(super) fn regexp_replace_from(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let start = at_least(1, "start", a.get(3))?;
    let nth = if a.len() > 4 { at_least(0, "n", a.get(4))? } else { 1 };
    replace(context, a, start, nth, flags(a.get(5))?)
}

/// Replaces the `nth` match from the character `start` on, or for 0 all of them.
fn replace(context: Context<'_>, a: &[Value], start: usize, nth: usize, flags: &str) -> Result<Value> {
    let replacement = text(&a[2])?;
    let wants_groups = pieces(replacement).any(|piece| matches!(piece, Piece::Group(_)));
    search(context, a, flags, |subject, matcher| {
        let (mut out, mut copied, mut number) = (String::new(), 0, 0);
        matcher.skip(start - 1);
        while (nth == 0 || number < nth)
            && let Some(found) = matcher.next_match(wants_groups)?
        {
            number += 1;
            // The `regex` crate skips an empty match that directly follows another match.
            if number < nth || (number > 1 && found.whole == (copied..copied) && matcher.is_rust()) {
                continue;
            }
            out.push_str(&subject[copied..found.whole.start]);
            for piece in pieces(replacement) {
                let piece = match piece {
                    Piece::Text(text) => text,
                    Piece::Whole => &subject[found.whole.clone()],
                    Piece::Group(index) => found.groups.get(index).cloned().flatten().map_or("", |at| &subject[at]),
                };
                bounded(out.len() + piece.len() + subject.len() - found.whole.end)?;
                out.push_str(piece);
            }
            if replacement.len() > LONG_REPLACEMENT {
                check_interrupt()?;
            }
            copied = found.whole.end;
        }
        Ok(Value::text(out + &subject[copied..]))
    })
}

pub(super) fn regexp_match(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let ignores_global = uses_old_semantics() || text(&a[1])?.starts_with(rust::PREFIX);
    let flags = if ignores_global { flags(a.get(2))? } else { flags_without_global("regexp_match", a.get(2))? };
    search(context, a, flags, |subject, matcher| {
        matcher.next_match(true)?.map_or(Ok(Value::Null), |found| found.to_array(subject))
    })
}

pub(super) fn regexp_matches(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let flags = flags(a.get(2))?;
    let is_global = flags.contains('g');
    search(context, a, flags, |subject, matcher| {
        let mut rows = Vec::new();
        while (is_global || rows.is_empty())
            && let Some(found) = matcher.next_match(true)?
        {
            push_limited(&mut rows, found.to_array(subject)?)?;
        }
        Ok(Array::new(Type::Text.array(), rows).into())
    })
}

pub(super) fn regexp_split_to_array(context: Context<'_>, a: &[Value]) -> Result<Value> {
    split(context, a, flags_without_global("regexp_split_to_array", a.get(2))?)
}

pub(super) fn regexp_split_to_table(context: Context<'_>, a: &[Value]) -> Result<Value> {
    split(context, a, flags_without_global("regexp_split_to_table", a.get(2))?)
}

fn split(context: Context<'_>, a: &[Value], flags: &str) -> Result<Value> {
    search(context, a, flags, |subject, matcher| {
        let (mut parts, mut start) = (Vec::new(), 0);
        while let Some(Match { whole, .. }) = matcher.next_match(false)? {
            // An empty match separates nothing at either end of the text, or directly after another match.
            if whole.start < subject.len() && whole.end > start {
                push_limited(&mut parts, Value::text(&subject[start..whole.start]))?;
                start = whole.end;
            }
        }
        parts.push(Value::text(&subject[start..]));
        Ok(Array::new(Type::Text, parts).into())
    })
}

pub(super) fn regexp_like(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let flags = flags_without_global("regexp_like", a.get(2))?;
    is_match(context.ctype(), text(&a[0])?, text(&a[1])?, flags).map(Value::Bool)
}

/// `regexp_count(string, pattern, start, flags)`
pub(super) fn regexp_count(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let start = at_least(1, "start", a.get(2))?;
    search(context, a, flags_without_global("regexp_count", a.get(3))?, |_, matcher| {
        matcher.skip(start - 1);
        let mut matches = 0;
        while matcher.next_match(false)?.is_some() {
            matches += 1;
        }
        Ok(count(matches))
    })
}

/// A group of the Nth match, for the arguments `(string, pattern, start, N, …)`.
fn nth_group(context: Context<'_>, a: &[Value], flags: &str, group: Option<&Value>) -> Result<Option<Range<usize>>> {
    let (start, nth) = (at_least(1, "start", a.get(2))?, at_least(1, "n", a.get(3))?);
    let group = at_least(0, "subexpr", group)?;
    search(context, a, flags, |_, matcher| {
        matcher.skip(start - 1);
        for _ in 1..nth {
            if matcher.next_match(false)?.is_none() {
                break;
            }
        }
        Ok(matcher.next_match(group > 0)?.and_then(|found| found.group(group)))
    })
}

/// `regexp_instr(string, pattern, start, N, endoption, flags, subexpr)`
pub(super) fn regexp_instr(context: Context<'_>, a: &[Value]) -> Result<Value> {
    let wants_end = match a.get(4).map_or(Ok(0), int)? {
        0 => false,
        1 => true,
        other => return Err(invalid("endoption", other)),
    };
    let found = nth_group(context, a, flags_without_global("regexp_instr", a.get(5))?, a.get(6))?;
    let Some(range) = found else { return Ok(count(0)) };
    Ok(count(text(&a[0])?[..if wants_end { range.end } else { range.start }].chars().count() + 1))
}

/// `regexp_substr(string, pattern, start, N, flags, subexpr)`
pub(super) fn regexp_substr(context: Context<'_>, a: &[Value]) -> Result<Value> {
    substring(text(&a[0])?, nth_group(context, a, flags_without_global("regexp_substr", a.get(4))?, a.get(5))?)
}
