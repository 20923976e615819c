//! The SQL-standard forms of `SUBSTRING` and `NORMALIZE` that the library lacks.

use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName, Value};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::words::is_word;

/// Parses a call of one of these functions, if one comes next.
pub(super) fn parse(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    if parser.peek_nth_token_ref(1).token != Token::LParen {
        None
    } else if is_word(parser.peek_token_ref(), "substring") {
        Some(substring(parser))
    } else {
        is_word(parser.peek_token_ref(), "normalize").then(|| normalize(parser))
    }
}

/// Whether SIMILAR comes next as a part of `SUBSTRING`, and not as an operator.
pub(super) fn peek_similar_clause(parser: &Parser) -> bool {
    parser.peek_keyword(Keyword::SIMILAR) && !is_word(parser.peek_nth_token_ref(1), "to")
}

/// `SIMILAR pattern ESCAPE escape` is another spelling of `FROM pattern FOR escape`. FOR may also precede FROM.
fn substring(parser: &mut Parser) -> Result<Expr, ParserError> {
    parser.advance_token();
    parser.advance_token();
    let operand = |parser: &mut Parser| parser.parse_expr().map(Box::new);
    let expr = operand(parser)?;
    let (mut substring_from, mut substring_for) = (None, None);
    let special = parser.consume_token(&Token::Comma);
    if parser.parse_keyword(Keyword::SIMILAR) {
        substring_from = Some(operand(parser)?);
        parser.expect_keyword_is(Keyword::ESCAPE)?;
        substring_for = Some(operand(parser)?);
    } else if special || parser.parse_keyword(Keyword::FROM) {
        substring_from = Some(operand(parser)?);
        if parser.parse_keyword(Keyword::FOR) || parser.consume_token(&Token::Comma) {
            substring_for = Some(operand(parser)?);
        }
    } else if parser.parse_keyword(Keyword::FOR) || parser.consume_token(&Token::Comma) {
        substring_for = Some(operand(parser)?);
        substring_from = parser.parse_keyword(Keyword::FROM).then(|| operand(parser)).transpose()?;
    }
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Substring { expr, substring_from, substring_for, special, shorthand: false })
}

/// The keyword in `NORMALIZE(text, NFC)` becomes a string.
fn normalize(parser: &mut Parser) -> Result<Expr, ParserError> {
    let name = ObjectName::from(vec![parser.parse_identifier()?]);
    let mut call = parser.parse_function(name)?;
    if let Expr::Function(function) = &mut call
        && let FunctionArguments::List(list) = &mut function.args
        && let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(form))] = &mut list.args[..]
        && let Expr::Identifier(word) = form
    {
        *form = Expr::value(Value::SingleQuotedString(word.value.to_ascii_uppercase()));
    }
    Ok(call)
}
