//! Parses the arguments of the SQL/JSON functions into chains. Any clause is accepted after any argument.

use sqlparser::ast::{
    self, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Value,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{JsonForm, NEXT_ITEM, has_json_prefix};
use crate::parse::adapter::marker::Marker;
use crate::parse::adapter::words::{is_word, keyword};
use crate::parse::fold;

type Parsed<T> = Result<T, ParserError>;

/// Each link is a level of the syntax tree.
const MAX_LINKS: usize = 256;
const MAX_NESTED_PATHS: usize = 32;

/// The spellings of the clauses that consist of keywords alone, each with the link that it becomes. Of two that begin
/// alike, the longer comes first.
const FIXED_CLAUSES: &[(&str, &str, &str)] = &[
    ("FORMAT JSON ENCODING UTF8", "FORMAT", "JSON"),
    ("FORMAT JSON", "FORMAT", "JSON"),
    ("WITH UNIQUE KEYS", "WITH", "UNIQUE KEYS"),
    ("WITH UNIQUE", "WITH", "UNIQUE KEYS"),
    ("WITHOUT UNIQUE KEYS", "WITHOUT", "UNIQUE KEYS"),
    ("WITHOUT UNIQUE", "WITHOUT", "UNIQUE KEYS"),
    ("WITH WRAPPER", "WITH", "UNCONDITIONAL WRAPPER"),
    ("WITH ARRAY WRAPPER", "WITH", "UNCONDITIONAL WRAPPER"),
    ("WITH UNCONDITIONAL WRAPPER", "WITH", "UNCONDITIONAL WRAPPER"),
    ("WITH UNCONDITIONAL ARRAY WRAPPER", "WITH", "UNCONDITIONAL WRAPPER"),
    ("WITH CONDITIONAL WRAPPER", "WITH", "CONDITIONAL WRAPPER"),
    ("WITH CONDITIONAL ARRAY WRAPPER", "WITH", "CONDITIONAL WRAPPER"),
    ("WITHOUT WRAPPER", "WITHOUT", "WRAPPER"),
    ("WITHOUT ARRAY WRAPPER", "WITHOUT", "WRAPPER"),
    ("KEEP QUOTES ON SCALAR STRING", "KEEP", "QUOTES"),
    ("KEEP QUOTES", "KEEP", "QUOTES"),
    ("OMIT QUOTES ON SCALAR STRING", "OMIT", "QUOTES"),
    ("OMIT QUOTES", "OMIT", "QUOTES"),
    ("NULL ON NULL", "NULL", "ON NULL"),
    ("ABSENT ON NULL", "ABSENT", "ON NULL"),
];
const BEHAVIORS: [&str; 8] = ["NULL", "ERROR", "TRUE", "FALSE", "UNKNOWN", "EMPTY ARRAY", "EMPTY OBJECT", "EMPTY"];

/// Marks the arguments of each `JSON_TABLE` that has COLUMNS. Any other is the call of an ordinary function.
pub(in crate::parse) fn rewrite(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| keyword(token) == Keyword::JSON_TABLE) {
        return;
    }
    // For each open parenthesis, its index if it follows JSON_TABLE.
    let (mut open, mut marked) = (Vec::new(), Vec::new());
    for at in 1..tokens.len() {
        match (&tokens[at].token, keyword(&tokens[at - 1])) {
            (Token::LParen, Keyword::JSON_TABLE) => {
                if let Token::Word(word) = &mut tokens[at - 1].token {
                    word.keyword = Keyword::NoKeyword;
                }
                open.push(Some(at));
            }
            (Token::LParen, before) => {
                marked.extend(open.last_mut().filter(|_| before == Keyword::COLUMNS).and_then(Option::take));
                open.push(None);
            }
            (Token::RParen, _) => drop(open.pop()),
            _ => {}
        }
    }
    marked.sort_unstable();
    let mut marked = marked.into_iter().peekable();
    for (at, token) in std::mem::take(tokens).into_iter().enumerate() {
        let marker = marked.next_if_eq(&at).map(|_| Marker::JsonTable.token());
        let marker = marker.map(|marker| TokenWithSpan::new(marker, token.span));
        tokens.extend([token].into_iter().chain(marker));
    }
}

/// Parses a call of an SQL/JSON function, or the arguments of `JSON_TABLE`, if that comes next.
pub(in crate::parse) fn parse(parser: &mut Parser) -> Option<Parsed<Expr>> {
    match (&parser.peek_token_ref().token, &parser.peek_nth_token_ref(1).token) {
        (marker, _) if Marker::JsonTable.is_token(marker) => Some(table_arguments(parser)),
        (Token::Word(word), Token::LParen) if word.quote_style.is_none() && has_json_prefix(&word.value) => {
            JsonForm::named(&word.value.to_lowercase()).map(|form| call(parser, form))
        }
        _ => None,
    }
}

/// A call without FILTER and OVER.
pub(in crate::parse) fn call_of(name: Vec<ast::Ident>, args: FunctionArguments) -> ast::Function {
    ast::Function {
        name: name.into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    }
}

/// Consumes all of these words, or none.
fn words(parser: &mut Parser, text: &str) -> bool {
    let is_next = text.split(' ').enumerate().all(|(n, word)| is_word(parser.peek_nth_token_ref(n), word));
    text.split(' ').filter(|_| is_next).for_each(|_| parser.advance_token());
    is_next
}

fn verbatim(text: &str) -> Expr {
    Expr::value(Value::Placeholder(text.to_owned()))
}

fn name(parser: &mut Parser) -> Parsed<Expr> {
    if !matches!(parser.peek_token_ref().token, Token::Word(_)) {
        return parser.expected("a name", parser.peek_token());
    }
    let name = fold(&parser.parse_identifier()?);
    // NESTED is not a keyword in the version that decides on quotes.
    Ok(verbatim(&if name == "nested" { format!("\"{name}\"") } else { crate::keywords::quote_ident(&name) }))
}

fn data_type(parser: &mut Parser) -> Parsed<Expr> {
    let (data_type, value) = (parser.parse_data_type()?, Value::Placeholder(String::new()).with_empty_span());
    Ok(Expr::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false }))
}

struct Chain {
    expr: Expr,
    links: usize,
}

impl Chain {
    fn new(expr: Expr) -> Chain {
        Chain { expr, links: 0 }
    }

    fn link(self, keyword: &str, operand: Expr) -> Parsed<Chain> {
        if self.links >= MAX_LINKS {
            return Err(ParserError::RecursionLimitExceeded);
        }
        let (left, op) = (Box::new(self.expr), BinaryOperator::Custom(keyword.to_owned()));
        Ok(Chain { expr: Expr::BinaryOp { left, op, right: Box::new(operand) }, links: self.links + 1 })
    }

    /// Appends ON EMPTY or ON ERROR to a behavior.
    fn on_empty_or_error(self, parser: &mut Parser, behavior: &str) -> Parsed<Chain> {
        match ["ON EMPTY", "ON ERROR"].into_iter().find(|it| words(parser, it)) {
            Some(occasion) if behavior.is_empty() => self.link("ON", verbatim(&occasion[3..])),
            Some(occasion) => self.link(behavior, verbatim(occasion)),
            None => parser.expected("ON EMPTY or ON ERROR", parser.peek_token()),
        }
    }

    /// Appends the clauses that come next. The library has a field for the RETURNING of a constructor.
    fn clauses(mut self, parser: &mut Parser, takes_type: bool) -> Parsed<Chain> {
        while matches!(parser.peek_token_ref().token, Token::Word(_)) {
            self = if let Some((_, keyword, rest)) = FIXED_CLAUSES.iter().find(|(it, ..)| words(parser, it)) {
                self.link(keyword, verbatim(rest))?
            } else if let Some(behavior) = BEHAVIORS.into_iter().find(|it| words(parser, it)) {
                self.on_empty_or_error(parser, behavior)?
            } else if words(parser, "DEFAULT") {
                self.link("DEFAULT", parser.parse_expr()?)?.on_empty_or_error(parser, "")?
            } else if let Some(keyword) = ["PASSING", "PATH"].into_iter().find(|it| words(parser, it)) {
                self.link(keyword, parser.parse_expr()?)?
            } else if words(parser, "AS") {
                self.link("AS", name(parser)?)?
            } else if takes_type && words(parser, "RETURNING") {
                self.link("RETURNING", data_type(parser)?)?
            } else {
                break;
            };
        }
        Ok(self)
    }

    fn columns(self, parser: &mut Parser, depth: usize) -> Parsed<Chain> {
        if depth > MAX_NESTED_PATHS {
            return Err(ParserError::RecursionLimitExceeded);
        }
        parser.expect_keyword_is(Keyword::COLUMNS)?;
        parser.expect_token(&Token::LParen)?;
        let columns = parser.parse_comma_separated(|parser| column(parser, depth))?;
        parser.expect_token(&Token::RParen)?;
        self.link("COLUMNS", Expr::Tuple(columns))
    }
}

fn column(parser: &mut Parser, depth: usize) -> Parsed<Expr> {
    let is_nested = words(parser, "NESTED PATH")
        || (!matches!(parser.peek_nth_token_ref(1).token, Token::Word(_)) && words(parser, "NESTED"));
    if is_nested {
        let chain = Chain::new(verbatim("NESTED")).link("PATH", parser.parse_expr()?)?;
        return Ok(chain.clauses(parser, false)?.columns(parser, depth + 1)?.expr);
    }
    let mut chain = Chain::new(name(parser)?);
    if words(parser, "FOR ORDINALITY") {
        return Ok(chain.link("FOR", verbatim("ORDINALITY"))?.expr);
    }
    chain = chain.link("", data_type(parser)?)?;
    if words(parser, "EXISTS") {
        chain = chain.link("", verbatim("EXISTS"))?;
    }
    Ok(chain.clauses(parser, false)?.expr)
}

fn table_arguments(parser: &mut Parser) -> Parsed<Expr> {
    parser.advance_token();
    let mut chain = Chain::new(parser.parse_expr()?).clauses(parser, false)?;
    while parser.consume_token(&Token::Comma) {
        chain = chain.link(NEXT_ITEM, parser.parse_expr()?)?.clauses(parser, false)?;
    }
    Ok(chain.columns(parser, 0)?.clauses(parser, false)?.expr)
}

fn argument(parser: &mut Parser, form: JsonForm) -> Parsed<FunctionArg> {
    Ok(match parser.parse_function_args()? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Chain::new(value).clauses(parser, form.is_query())?.expr))
        }
        other => other,
    })
}

/// The RETURNING clause of a constructor. Its result is JSON with or without FORMAT JSON.
fn returning(parser: &mut Parser) -> Parsed<Option<ast::DataType>> {
    let ty = words(parser, "RETURNING").then(|| parser.parse_data_type()).transpose()?;
    if ty.is_some() && words(parser, "FORMAT JSON") {
        words(parser, "ENCODING UTF8");
    }
    Ok(ty)
}

fn call(parser: &mut Parser, form: JsonForm) -> Parsed<Expr> {
    let name = vec![parser.parse_identifier()?];
    parser.advance_token();
    let first = keyword(parser.peek_token_ref());
    if form == JsonForm::Array
        && (matches!(first, Keyword::SELECT | Keyword::WITH | Keyword::TABLE)
            || (first == Keyword::VALUES && parser.peek_nth_token_ref(1).token == Token::LParen))
    {
        let expr = Expr::Function(call_of(name, FunctionArguments::Subquery(parser.parse_query()?)));
        let ty = returning(parser)?;
        parser.expect_token(&Token::RParen)?;
        let Some(data_type) = ty else { return Ok(expr) };
        if matches!(
            data_type,
            ast::DataType::JSON | ast::DataType::JSONB | ast::DataType::Text | ast::DataType::Custom(..)
        ) {
            return Ok(Expr::Cast { kind: ast::CastKind::Cast, expr: Box::new(expr), data_type, format: None });
        }
        // A cast would truncate the text.
        let args = vec![ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr))];
        let clauses = vec![FunctionArgumentClause::JsonReturningClause(ast::JsonReturningClause { data_type })];
        let list = FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses });
        return Ok(Expr::Function(call_of(vec![ast::Ident::new("JSON_SERIALIZE")], list)));
    }
    let (mut args, mut clauses) = (Vec::new(), Vec::new());
    if first != Keyword::RETURNING && parser.peek_token_ref().token != Token::RParen {
        args = parser.parse_comma_separated(|parser| argument(parser, form))?;
    }
    if form == JsonForm::ArrayAggregate && words(parser, "ORDER BY") {
        clauses.push(FunctionArgumentClause::OrderBy(parser.parse_comma_separated(Parser::parse_order_by_expr)?));
        if words(parser, "NULL ON NULL") {
            clauses.push(FunctionArgumentClause::JsonNullClause(ast::JsonNullClause::NullOnNull));
        } else {
            words(parser, "ABSENT ON NULL");
        }
    }
    let ty = if form.is_query() { None } else { returning(parser)? };
    clauses.extend(
        ty.map(|data_type| FunctionArgumentClause::JsonReturningClause(ast::JsonReturningClause { data_type })),
    );
    parser.expect_token(&Token::RParen)?;
    let list = ast::FunctionArgumentList { duplicate_treatment: None, args, clauses };
    let mut call = call_of(name, FunctionArguments::List(list));
    if parser.peek_nth_token_ref(1).token == Token::LParen && parser.parse_keyword(Keyword::FILTER) {
        parser.advance_token();
        parser.expect_keyword_is(Keyword::WHERE)?;
        call.filter = Some(Box::new(parser.parse_expr()?));
        parser.expect_token(&Token::RParen)?;
    }
    if parser.parse_keyword(Keyword::OVER) {
        call.over = Some(match parser.consume_token(&Token::LParen) {
            true => ast::WindowType::WindowSpec(parser.parse_window_spec()?),
            false => ast::WindowType::NamedWindow(parser.parse_identifier()?),
        });
    }
    Ok(Expr::Function(call))
}
