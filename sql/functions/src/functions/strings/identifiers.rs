//! `parse_ident`: splits a qualified name into its identifiers.

use super::{Context, Result, text};
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::{Array, Value};

fn skip_space(text: &str) -> &str {
    text.trim_start_matches(|c: char| c.is_ascii_whitespace())
}

fn begins_word(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '_' || !c.is_ascii()
}

/// The content of a quoted identifier, given the text after its opening quote, and the text after it.
fn quoted(mut rest: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    loop {
        let (piece, after) = rest.split_once('"')?;
        name.push_str(piece);
        let Some(more) = after.strip_prefix('"') else { return Some((name, after)) };
        name.push('"');
        rest = more;
    }
}

/// `parse_ident(name, strict)`. Unless it is strict, text after the last identifier is ignored.
pub(in crate::functions) fn parse_ident(_: Context<'_>, a: &[Value]) -> Result<Value> {
    let whole = text(&a[0])?;
    let invalid =
        || Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("string is not a valid identifier: \"{whole}\""));
    let (mut rest, mut names) = (skip_space(whole), Vec::new());
    loop {
        let (name, after) = if let Some(inside) = rest.strip_prefix('"') {
            quoted(inside).ok_or_else(|| invalid().with_detail("String has unclosed double quotes."))?
        } else if rest.starts_with(begins_word) {
            let after = rest.trim_start_matches(|c: char| begins_word(c) || c.is_ascii_digit() || c == '$');
            (rest[..rest.len() - after.len()].to_ascii_lowercase(), after)
        } else if rest.starts_with('.') {
            return Err(invalid().with_detail("No valid identifier before \".\"."));
        } else if names.is_empty() {
            return Err(invalid());
        } else {
            return Err(invalid().with_detail("No valid identifier after \".\"."));
        };
        if name.is_empty() {
            return Err(invalid().with_detail("Quoted identifier must not be empty."));
        }
        quorate_budget::check()?;
        names.push(Value::text(name));
        rest = skip_space(after);
        match rest.strip_prefix('.') {
            Some(next) => rest = skip_space(next),
            None if rest.is_empty() || !a[1].is_true()? => return Ok(Array::new(Type::Text, names).into()),
            None => return Err(invalid()),
        }
    }
}
