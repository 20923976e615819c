//! `RETURNING WITH (OLD AS o, NEW AS n)`, for which the library's syntax tree has no field.
//!
//! Each option becomes a leading item of the list: a placeholder that no SQL text can contain, with the alias.

use sqlparser::ast::SelectItem;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::{is_word, keyword};
use crate::error::Error;
use crate::parse::fold;

const VERSIONS: [Marker; 2] = [Marker::ReturningOld, Marker::ReturningNew];

/// The names that WITH gives to the old and the new row, and the items after it.
///
/// # Errors
/// 42601 for an option that is given twice.
pub fn split_returning(mut items: &[SelectItem]) -> Result<([Option<String>; 2], &[SelectItem]), Error> {
    let mut aliases = [None, None];
    while let [SelectItem::ExprWithAlias { expr, alias }, rest @ ..] = items
        && let Some(version) = VERSIONS.iter().position(|version| version.is_expr(expr))
    {
        if aliases[version].replace(fold(alias)).is_some() {
            return Err(Error::syntax(format!("{} cannot be specified multiple times", VERSIONS[version].text())));
        }
        items = rest;
    }
    Ok((aliases, items))
}

/// The number of options after an opening parenthesis, if they are well-formed.
fn count_options(tokens: &[TokenWithSpan]) -> Option<usize> {
    for (count, option) in (1..).zip(tokens.chunks(4)) {
        let [version, word, TokenWithSpan { token: Token::Word(_), .. }, end] = option else { break };
        match end.token {
            _ if !VERSIONS.iter().any(|it| is_word(version, it.text())) || keyword(word) != Keyword::AS => break,
            Token::RParen => return Some(count),
            Token::Comma => {}
            _ => break,
        }
    }
    None
}

pub(super) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    let mut has_changed = false;
    for at in 0..tokens.len() {
        if let [returning, with, open, options @ ..] = &mut tokens[at..]
            && (keyword(returning), keyword(with)) == (Keyword::RETURNING, Keyword::WITH)
            && open.token == Token::LParen
            && let Some(count) = count_options(options)
        {
            for option in options.chunks_mut(4).take(count) {
                option[0].token = VERSIONS[usize::from(is_word(&option[0], "NEW"))].token();
                option[3].token = Token::Comma;
            }
            (with.token, open.token, has_changed) = (Token::EOF, Token::EOF, true);
        }
    }
    if has_changed {
        tokens.retain(|token| token.token != Token::EOF);
    }
}
