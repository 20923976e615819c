//! `AS OF SYSTEM TIME value`, which the library does not know: its tokens are removed before the rest is parsed.
//!
//! In a query it follows FROM, and applies to all tables that are named in that SELECT, its subqueries and its CTEs. It
//! does not apply to the other side of a UNION.

use std::ops::Range;

use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::QuorateDialect;
use super::grammar_error;
use super::words::{first_word, is_word};
use crate::error::{Error, SqlState};
use crate::parse::{Positions, at};

const WORDS: [&str; 4] = ["AS", "OF", "SYSTEM", "TIME"];
/// The most in one statement.
const CLAUSES_MAX: usize = 32;

const SET_OPERATORS: [&str; 3] = ["UNION", "INTERSECT", "EXCEPT"];
/// The clauses that may follow FROM in a SELECT.
const LATER_CLAUSES: [&str; 9] = ["WHERE", "GROUP", "HAVING", "WINDOW", "ORDER", "LIMIT", "OFFSET", "FETCH", "FOR"];

/// One clause.
#[derive(Clone, Debug)]
pub struct AsOf {
    /// An epoch's number, a time or an interval.
    pub expr: ast::Expr,
    /// The character positions at which table names refer to the historical snapshot.
    pub scope: Range<u32>,
}

fn is_any(token: &TokenWithSpan, words: &[&str]) -> bool {
    words.iter().any(|word| is_word(token, word))
}

/// Takes the clauses out of a statement's tokens.
pub(in crate::parse) fn take(tokens: &mut Vec<TokenWithSpan>, positions: &Positions) -> Result<Vec<AsOf>, Error> {
    let mut clauses: Vec<AsOf> = Vec::new();
    let begins = |here: &[TokenWithSpan]| here.iter().zip(WORDS).all(|(token, word)| is_word(token, word));
    while let Some(start) = tokens.windows(WORDS.len()).position(begins) {
        let refuse = |error: Error| Err(at(error, tokens.get(start), positions));
        if clauses.len() == CLAUSES_MAX {
            let message = format!("a statement may have AS OF SYSTEM TIME at most {CLAUSES_MAX} times");
            return refuse(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let (expr, length) = parse_expr(&tokens[start + WORDS.len()..], positions)?;
        let mut end = start + WORDS.len() + length;
        let scope = if controls_transaction(tokens) {
            end += usize::from(tokens.get(end).is_some_and(|next| next.token == Token::Comma));
            Some(0..u32::MAX)
        } else {
            scope(tokens, start..end, positions)
        };
        let Some(scope) = scope else {
            return refuse(Error::syntax("AS OF SYSTEM TIME is not allowed here").with_hint(
                "Put it after the whole FROM clause of a SELECT, or after BEGIN. To apply it to one table, use a \
                 subquery: (SELECT * FROM t AS OF SYSTEM TIME ...) AS old.",
            ));
        };
        if clauses.iter().any(|other| other.scope == scope) {
            return refuse(Error::syntax("multiple AS OF SYSTEM TIME clauses not allowed"));
        }
        clauses.push(AsOf { expr, scope });
        tokens.drain(start..end);
    }
    Ok(clauses)
}

fn controls_transaction(tokens: &[TokenWithSpan]) -> bool {
    match first_word(tokens) {
        Keyword::BEGIN | Keyword::START => true,
        Keyword::SET => is_word(&tokens[1], "TRANSACTION"),
        _ => false,
    }
}

/// The expression at the beginning of some tokens, and how many of them it takes.
fn parse_expr(tokens: &[TokenWithSpan], positions: &Positions) -> Result<(ast::Expr, usize), Error> {
    let dialect = QuorateDialect::new(tokens.len());
    let mut parser = dialect.parser(tokens.to_vec());
    let expr = parser.parse_expr().map_err(|error| grammar_error(&error, tokens, positions))?;
    Ok((expr, parser.index().min(tokens.len())))
}

/// The indexes of the tokens outside inner parentheses, in the given order, up to the end of the current level.
fn top_level_tokens(tokens: &[TokenWithSpan], indexes: impl Iterator<Item = usize>, opens: &Token) -> Vec<usize> {
    let mut depth = 0;
    let mut met = Vec::new();
    for index in indexes {
        match &tokens[index].token {
            token if token == opens => depth += 1,
            Token::LParen | Token::RParen if depth > 0 => depth -= 1,
            Token::LParen | Token::RParen => return [met, vec![index]].concat(),
            _ if depth == 0 => met.push(index),
            _ => {}
        }
    }
    met
}

/// The SELECT whose FROM a clause ends; `None` if it is elsewhere.
fn scope(tokens: &[TokenWithSpan], clause: Range<usize>, positions: &Positions) -> Option<Range<u32>> {
    let is_border = |index: &usize| {
        let token = &tokens[*index];
        matches!(token.token, Token::LParen | Token::RParen)
            || is_any(token, &SET_OPERATORS)
            || is_word(token, "RETURNING")
            || (is_word(token, "ON") && tokens.get(index + 1).is_some_and(|next| is_word(next, "CONFLICT")))
    };
    let before = top_level_tokens(tokens, (0..clause.start).rev(), &Token::RParen);
    let has = |word| before.iter().take_while(|index| !is_border(index)).any(|index| is_word(&tokens[*index], word));
    let behind = top_level_tokens(tokens, clause.end..tokens.len(), &Token::LParen);
    let (first, last) = (before.iter().copied().find(is_border), behind.iter().copied().find(is_border));
    let ends_from = tokens.get(clause.end).is_none_or(|next| last == Some(clause.end) || is_any(next, &LATER_CLAUSES));
    let position = |index: usize| positions.at(tokens[index].span.start);
    (has("SELECT") && has("FROM") && ends_from)
        .then(|| first.and_then(position).unwrap_or(0)..last.and_then(position).unwrap_or(u32::MAX))
}
