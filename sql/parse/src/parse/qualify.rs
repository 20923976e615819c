//! Changes the names and string constants in a statement's text, and leaves the rest as it was written.

use std::collections::BTreeMap;

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::adapter::strings::{GAP_FILLER, join_lines, text_of};
use super::adapter::tokenize;
use super::{Positions, START, is_word};
use crate::error::Error;
use crate::keywords::quote_ident;

/// Whether the string at this index is cast to `regclass`, or is the first argument of a sequence function.
fn names_relation(tokens: &[TokenWithSpan], at: usize) -> bool {
    match (&tokens[..at], &tokens[at + 1..]) {
        (_, [cast, ty, ..]) if cast.token == Token::DoubleColon || is_word(cast, "AS") => is_word(ty, "regclass"),
        ([.., function, open], [next, ..]) if open.token == Token::LParen => {
            ["nextval", "currval", "setval"].iter().any(|name| is_word(function, name))
                && matches!(next.token, Token::Comma | Token::RParen)
        }
        (before, _) => before.last().is_some_and(|ty| is_word(ty, "regclass")),
    }
}

/// Qualifies the word at each position in `schemas`. A string that names a relation is replaced by the result of
/// `relation`, if it has one.
///
/// # Errors
/// 42601.
pub fn with_schemas(
    text: &str,
    schemas: &BTreeMap<u32, String>,
    mut relation: impl FnMut(&str) -> Option<String>,
) -> Result<String, Error> {
    with_tokens(text, &mut |tokens, at, start| match (schemas.get(&start), text_of(&tokens[at].token)) {
        (Some(schema), _) if matches!(tokens[at].token, Token::Word(_)) => {
            Some(Edit::Prefix(format!("{}.", quote_ident(schema))))
        }
        (_, Some(name)) if names_relation(tokens, at) => relation(name).map(Edit::String),
        _ => None,
    })
}

/// Writes each unqualified operator for whose symbol `schema_of` has a schema as `OPERATOR(schema.symbol)`.
///
/// # Errors
/// 42601.
pub fn with_operator_schemas(text: &str, schema_of: &dyn Fn(&str) -> Option<String>) -> Result<String, Error> {
    with_tokens(text, &mut |tokens, at, _| {
        let is_qualified = tokens[..at].last().is_some_and(|before| matches!(before.token, Token::Period));
        let symbol = tokens[at].token.to_string();
        let schema = schema_of(&symbol).filter(|_| !is_qualified)?;
        let gap = if at > 0 && tokens[at - 1].span.end == tokens[at].span.start { " " } else { "" };
        Some(Edit::Replace(format!("{gap}OPERATOR({}.{symbol})", quote_ident(&schema))))
    })
}

/// The positions of the string constants in a text, in order.
///
/// # Errors
/// 42601.
pub fn string_positions(text: &str) -> Result<Vec<u32>, Error> {
    let mut positions = Vec::new();
    with_tokens(text, &mut |tokens, at, start| {
        positions.extend(text_of(&tokens[at].token).map(|_| start));
        None
    })?;
    Ok(positions)
}

/// Gives other values to string constants, which are counted from 0.
///
/// # Errors
/// 42601.
pub fn with_strings(text: &str, values: &BTreeMap<usize, String>) -> Result<String, Error> {
    let mut count = 0;
    with_tokens(text, &mut |tokens, at, _| {
        let written = text_of(&tokens[at].token)?;
        count += 1;
        values.get(&(count - 1)).filter(|value| *value != written).cloned().map(Edit::String)
    })
}

enum Edit {
    /// Text to insert before the token.
    Prefix(String),
    /// The value of a string constant that replaces the token.
    String(String),
    /// Text that replaces the token.
    Replace(String),
}

/// Chooses the edit of the token with an index and a position.
type Editing<'a> = dyn FnMut(&[TokenWithSpan], usize, u32) -> Option<Edit> + 'a;

fn with_tokens(text: &str, edit: &mut Editing<'_>) -> Result<String, Error> {
    let text = join_lines(text)?;
    let positions = Positions::new(&text);
    let tokens = tokenize(&text, START, &positions)?;
    let (mut result, mut characters, mut next) = (String::new(), text.chars(), 1);
    for (at, TokenWithSpan { span, .. }) in tokens.iter().enumerate() {
        let (Some(start), Some(end)) = (positions.at(span.start), positions.at(span.end)) else { continue };
        let (new, replaced) = match edit(&tokens, at, start) {
            Some(Edit::Prefix(prefix)) => (prefix, 0),
            Some(Edit::String(value)) => (format!("'{}'", value.replace('\'', "''")), end - start),
            Some(Edit::Replace(new)) => (new, end - start),
            None => continue,
        };
        result.extend(characters.by_ref().take((start - next) as usize));
        characters.by_ref().take(replaced as usize).for_each(drop);
        result += &new;
        next = start + replaced;
    }
    result.extend(characters);
    result.retain(|character| character != GAP_FILLER);
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualifying_changes_only_names() {
        let text = "select 'ä', f(nextval('s'), 's'::regclass, 's') -- t\nfrom t";
        let schemas = BTreeMap::from([(13, "a".to_owned()), (59, "B".to_owned())]);
        assert_eq!(
            with_schemas(text, &schemas, |name| Some(format!("\"o'\".{name}"))).unwrap(),
            "select 'ä', a.f(nextval('\"o''\".s'), '\"o''\".s'::regclass, 's') -- t\nfrom \"B\".t"
        );
    }
}
