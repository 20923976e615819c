//! Recognizes keywords among tokens.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(super) fn keyword(token: &TokenWithSpan) -> Keyword {
    match &token.token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

pub(in crate::parse) fn first_word(tokens: &[TokenWithSpan]) -> Keyword {
    tokens.first().map_or(Keyword::NoKeyword, keyword)
}

/// Whether the token is this unquoted word in any case, which need not be a keyword of the library.
pub(in crate::parse) fn is_word(token: &TokenWithSpan, word: &str) -> bool {
    matches!(&token.token, Token::Word(w) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
}

/// Whether the token is the postfix operator ISNULL, which the library would read as an alias.
pub(super) fn is_isnull(token: &TokenWithSpan) -> bool {
    is_word(token, "ISNULL")
}
