//! `WHERE CURRENT OF cursor`, which the library rejects.

use sqlparser::ast::{BinaryOperator, Expr, Ident};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::marker::Marker;
use super::words::is_word;

/// Makes an operator of the OF in `WHERE CURRENT OF name`, which the library then reads and prints as an expression.
pub(super) fn rewrite(tokens: &mut [TokenWithSpan]) {
    for at in 2..tokens.len() {
        if let [clause, current, of, name, rest @ ..] = &mut tokens[at - 2..]
            && is_word(of, "OF")
            && is_word(current, "CURRENT")
            && is_word(clause, "WHERE")
            && rest.first().is_none_or(|next| next.token == Token::RParen || is_word(next, "RETURNING"))
            && let (Token::Word(current), Token::Word(name)) = (&mut current.token, &mut name.token)
        {
            (current.keyword, name.keyword) = (Keyword::NoKeyword, Keyword::NoKeyword);
            of.token = Marker::CurrentOf.token();
        }
    }
}

/// The cursor that a WHERE clause names with CURRENT OF.
pub fn current_of(condition: &Expr) -> Option<&Ident> {
    match condition {
        Expr::BinaryOp { op: BinaryOperator::Custom(symbol), right, .. } if symbol == Marker::CurrentOf.text() => {
            match &**right {
                Expr::Identifier(cursor) => Some(cursor),
                _ => None,
            }
        }
        _ => None,
    }
}
