//! `key VALUE value` and `key : value` in `JSON_OBJECT` and `JSON_OBJECTAGG`.
//!
//! The library reads them only as named arguments, which takes exponential time. Here the separator becomes an operator
//! that binds weakest, so a member is printed again in the standard's syntax.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::is_word;

/// Whether a word after this token cannot begin an operand.
fn ends_operand(token: &TokenWithSpan) -> bool {
    match &token.token {
        Token::Word(_) => !["AND", "CASE", "ELSE", "NOT", "OR", "THEN", "WHEN"].iter().any(|word| is_word(token, word)),
        Token::Number(..) | Token::Placeholder(_) | Token::RParen | Token::RBracket => true,
        other => super::strings::text_of(other).is_some(),
    }
}

pub(super) fn rewrite(tokens: &mut [TokenWithSpan]) {
    // For each open parenthesis or bracket: `None` unless it lists members, else whether a separator is due.
    let mut open: Vec<Option<bool>> = Vec::new();
    for at in 1..tokens.len() {
        let (before, token) = (&tokens[at - 1], &tokens[at]);
        match (&token.token, open.last_mut()) {
            (Token::LParen, _) => {
                open.push((is_word(before, "JSON_OBJECT") || is_word(before, "JSON_OBJECTAGG")).then_some(true));
            }
            (Token::LBracket, _) => open.push(None),
            (Token::RParen | Token::RBracket, _) => drop(open.pop()),
            (Token::Comma, Some(Some(is_due))) => *is_due = true,
            (found, Some(Some(is_due @ true)))
                if ends_operand(before) && (*found == Token::Colon || is_word(token, "VALUE")) =>
            {
                *is_due = false;
                tokens[at].token = Marker::JsonMember.token();
            }
            _ => {}
        }
    }
}
