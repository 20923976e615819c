//! Adapts `sqlparser` ("the library") to PostgreSQL's syntax, and bounds the time, stack and memory that it takes.
//!
//! A client's text goes through these steps. Each keeps the positions of what it does not change.
//!
//! 1. [`strings::join_lines`] rewrites the text: continued strings, Unicode escapes, and non-decimal integers.
//! 2. [`long_list::tokens`] sets long lists aside, and calls [`tokenize`], which runs the first [`PASSES`].
//! 3. [`compat::append`] adds each token to its statement, with the rewrites that need no lookahead.
//! 4. The other [`PASSES`] rewrite and check each statement, and [`as_of::take`] removes AS OF SYSTEM TIME.
//! 5. The library parses the tokens with our [`dialect`].
//!
//! Syntax for which the library's tree has no field is carried in a [`marker::Marker`].

pub mod cte_clauses;
pub mod depth;
pub mod long_list;
pub mod query_clauses;
pub mod sql_json;
pub mod syntax;
pub mod unicode_escapes;

pub(super) mod as_of;
pub(super) mod compat;
pub(super) mod current_of;
pub(super) mod dialect;
pub(super) mod marker;
pub(super) mod nested_clauses;
pub(super) mod returning;
pub(super) mod strings;
pub(super) mod target_subscripts;
pub(super) mod token_checks;
pub(super) mod words;

mod json_members;
mod numbers;
mod string_calls;

use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Tokenizer};

use self::Pass::{Check, Rewrite};
use self::Stage::{Statement, StoredExpression, Tokenized};
use self::dialect::QuorateDialect;
use super::{END_OF_INPUT, Positions, START, unexpected};
use crate::error::{Error, SqlState};

/// The tokens that passes run on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// A client's whole text, directly after tokenizing.
    Tokenized,
    /// One statement, or one chunk of a long list.
    Statement,
    /// An expression from the catalog, which was printed from a syntax tree and so needs fewer passes.
    StoredExpression,
}

enum Pass {
    /// Rewrites syntax that the library rejects or misreads.
    Rewrite(fn(&mut Vec<TokenWithSpan>)),
    /// Refuses input that would exhaust the library's stack or time.
    Check(fn(&[TokenWithSpan]) -> Result<(), Error>),
}

/// All passes over tokens in their order, each with the stages that run it.
const PASSES: [(Pass, &[Stage]); 14] = [
    (Rewrite(|tokens| dialect::unreserve_names(tokens)), &[Tokenized, StoredExpression]),
    (Rewrite(dialect::repair_operators), &[Tokenized, StoredExpression]),
    (Rewrite(cte_clauses::rewrite), &[Statement]),
    (Rewrite(|tokens| current_of::rewrite(tokens)), &[Statement]),
    (Rewrite(|tokens| json_members::rewrite(tokens)), &[Statement, StoredExpression]),
    (Rewrite(sql_json::rewrite), &[Statement, StoredExpression]),
    (Rewrite(compat::fetch_as_limit), &[Statement]),
    (Rewrite(nested_clauses::rewrite), &[Statement]),
    (Rewrite(query_clauses::rewrite), &[Statement, StoredExpression]),
    (Rewrite(returning::rewrite), &[Statement]),
    (Rewrite(target_subscripts::rewrite), &[Statement]),
    (Check(token_checks::refuse_long_chains), &[Statement]),
    (Check(depth::refuse_deep_trees), &[Statement, StoredExpression]),
    (Check(token_checks::refuse_excessive_reparsing), &[Statement]),
];

/// Runs the [`PASSES`] of a stage.
pub(super) fn run_passes(tokens: &mut Vec<TokenWithSpan>, stage: Stage) -> Result<(), Error> {
    for (pass, _) in PASSES.iter().filter(|(_, stages)| stages.contains(&stage)) {
        match pass {
            Rewrite(rewrite) => rewrite(tokens),
            Check(check) => check(tokens)?,
        }
    }
    Ok(())
}

/// Parses a lone expression, such as a stored default.
///
/// # Errors
/// 42601, 54001.
pub fn parse_expression(text: &str) -> Result<sqlparser::ast::Expr, Error> {
    let failed = |error: ParserError| Error::syntax(error.to_string());
    let dialect = QuorateDialect::new(text.len());
    let mut tokens = Tokenizer::new(&dialect, text).tokenize_with_location().map_err(|error| failed(error.into()))?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    run_passes(&mut tokens, Stage::StoredExpression)?;
    let mut parser = dialect.parser(tokens);
    let expression = parser.parse_expr().map_err(failed)?;
    match parser.peek_token_ref().token {
        Token::EOF => Ok(expression),
        _ => Err(Error::syntax("a single expression was expected")),
    }
}

/// Tokenizes a text that begins at `start`, and drops whitespace and comments.
pub(super) fn tokenize(text: &str, start: Location, positions: &Positions) -> Result<Vec<TokenWithSpan>, Error> {
    let mut tokens = Vec::new();
    let is_long = text.len() * size_of::<TokenWithSpan>() > quorate_budget::SMALL;
    if is_long {
        // The tokenizer cannot be interrupted, so its memory is checked in advance.
        let most = strings::token_count_bound(text);
        quorate_budget::admit(most * size_of::<TokenWithSpan>())?;
        tokens.reserve_exact(most);
    }
    let shift = |Location { line, column }| match line {
        1 => Location { line: start.line, column: start.column + column - 1 },
        _ => Location { line: start.line + line - 1, column },
    };
    Tokenizer::new(&QuorateDialect::new(0), text).tokenize_with_location_into_buf(&mut tokens).map_err(|error| {
        let refusal = Error::syntax(error.message);
        match positions.at(shift(error.location)) {
            Some(position) => refusal.at(position),
            None => refusal,
        }
    })?;
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_) | Token::EOF));
    if start != START {
        tokens.iter_mut().for_each(|token| token.span = Span::new(shift(token.span.start), shift(token.span.end)));
    }
    for token in &mut tokens {
        if let Token::Number(digits, _) = &mut token.token {
            digits.retain(|digit| digit != '_');
        }
    }
    run_passes(&mut tokens, Stage::Tokenized)?;
    refuse_misread(text, &tokens)?;
    if is_long {
        tokens.shrink_to_fit();
        quorate_budget::admit(size_of_val(&tokens[..]))?;
    }
    Ok(tokens)
}

/// Refuses `&>` without a space after it, because the tokenizer drops the next character.
fn refuse_misread(text: &str, tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let loses_character = |lexeme: std::ops::Range<usize>| {
        let rest = &text.as_bytes()[lexeme.start..];
        matches!(rest, [b'&', b'>', next, ..] if !next.is_ascii_whitespace())
    };
    if tokens.iter().any(|token| token.token == Token::AmpersandRightAngleBracket)
        && strings::lexemes(text).any(loses_character)
    {
        return Err(Error::unsupported("the operator &> without a space after it", "Write a space after &>."));
    }
    Ok(())
}

/// Turns the library's error, which names a line and a column in its text, into PostgreSQL's.
pub(super) fn grammar_error(error: &ParserError, tokens: &[TokenWithSpan], positions: &Positions) -> Error {
    let text = match error {
        ParserError::RecursionLimitExceeded => {
            return Error::new(SqlState::STATEMENT_TOO_COMPLEX, "the statement is nested too deeply");
        }
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => text,
    };
    if let Some(location) = location_in(text) {
        if let Some(token) = tokens.iter().find(|token| token.span.start == location) {
            let (what, _) = text.rsplit_once(" at Line:").unwrap_or((text, ""));
            let what = what.replace(&token.token.to_string(), &strings::as_written(&token.token));
            return unexpected(token, positions).with_detail(format!("{what}."));
        }
        return match positions.at(location) {
            Some(position) => Error::syntax(format!("syntax error: {text}")).at(position),
            None => Error::syntax(format!("syntax error: {text}")),
        };
    }
    if text.contains("found: EOF") {
        return Error::syntax(END_OF_INPUT).with_detail(format!("{text}."));
    }
    Error::syntax(format!("syntax error: {text}"))
}

fn location_in(text: &str) -> Option<Location> {
    let (_, rest) = text.rsplit_once("at Line: ")?;
    let (line, column) = rest.split_once(", Column: ")?;
    Some(Location { line: line.parse().ok()?, column: column.trim().parse().ok()? })
}
