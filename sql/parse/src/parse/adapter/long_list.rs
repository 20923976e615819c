//! Long `VALUES`, `IN` and `ARRAY` lists, kept as text until they are bound.
//!
//! A token takes 88 bytes and an expression node over 300, so a list of a few megabytes would not fit in a session's
//! memory as either. Runs of list items are therefore cut out of a long text before it is tokenized. Each such *chunk*
//! goes through the parser as one placeholder that holds its text. The binder reads lists through [`rows`] and
//! [`items`], which parse one chunk at a time.
//!
//! Invariants:
//! - The first and last item of a list are never in a chunk.
//! - A chunk is parsed once when it is cut out, so syntax errors surface at parse time, with their position.
//! - Code that binds a chunk as an ordinary placeholder gets a syntax error, never a wrong value.

mod chunks;

use std::borrow::Cow;

use sqlparser::ast::{self, Expr};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use self::chunks::ListKind;
use super::dialect::QuorateDialect;
use super::marker::Marker;
use super::{Stage, compat, grammar_error, run_passes, token_checks, tokenize};
use crate::error::Error;
use crate::parse::{Positions, START, qualified, unexpected};

/// Shorter texts are tokenized whole, which saves parsing their lists twice.
const LONG_TEXT_BYTES: usize = 128 << 10;

pub(in crate::parse) fn is_chunk(placeholder: &str) -> bool {
    placeholder.starts_with(Marker::Chunk.text())
}

/// Tokenizes a client's text, with one placeholder for each chunk.
pub(in crate::parse) fn tokens(
    text: &str,
    positions: &Positions,
    database: Option<&str>,
) -> Result<Vec<TokenWithSpan>, Error> {
    if text.len() < LONG_TEXT_BYTES {
        return tokenize(text, START, positions);
    }
    let (mut tokens, mut done, mut location) = (Vec::new(), 0, START);
    for (range, kind) in chunks::find(text) {
        quorate_budget::offload_if_long();
        let (before, chunk) = (&text[done..range.start], &text[range.clone()]);
        let ordinary = tokenize(before, location, positions)?;
        quorate_budget::admit(size_of_val(&ordinary[..]))?;
        tokens.extend(ordinary);
        let start = advance(location, before);
        (done, location) = (range.end, advance(start, chunk));
        let written = tokenize(chunk, start, positions)?;
        // The database is removed from names in the statement's tokens, so such a chunk has to be among them.
        if database.is_some_and(|database| qualified::names_database(&written, database)) {
            quorate_budget::admit(size_of_val(&written[..]))?;
            tokens.extend(written);
            continue;
        }
        let placeholder = Token::Placeholder([Marker::Chunk.text(), chunk].concat());
        let stand_in = match kind {
            ListKind::Rows => {
                parse_chunk(written, positions, row)?;
                vec![Token::LParen, placeholder, Token::RParen, Token::Comma]
            }
            ListKind::Items => {
                parse_chunk(written, positions, item)?;
                vec![placeholder, Token::Comma]
            }
        };
        tokens.extend(stand_in.into_iter().map(|token| TokenWithSpan::new(token, Span::new(start, location))));
    }
    let mut rest = tokenize(&text[done..], location, positions)?;
    rest.splice(..0, tokens);
    Ok(rest)
}

/// The rows of a VALUES list. Errors: 53200.
pub fn rows(values: &ast::Values) -> impl Iterator<Item = Result<Cow<'_, [Expr]>, Error>> {
    values.rows.iter().flat_map(|written| {
        let chunk = if let [only] = &written.content[..] { as_chunk(only) } else { None };
        expand(&written.content[..], chunk, row)
    })
}

/// The items of an IN or ARRAY list. Errors: 53200.
pub fn items(list: &[Expr]) -> impl Iterator<Item = Result<Cow<'_, Expr>, Error>> {
    list.iter().flat_map(|written| expand(written, as_chunk(written), item))
}

/// Whether part of an IN or ARRAY list is kept as text.
pub fn is_long(list: &[Expr]) -> bool {
    list.iter().any(|written| as_chunk(written).is_some())
}

fn as_chunk(expr: &Expr) -> Option<(&str, Location)> {
    let Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(text), span }) = expr else { return None };
    Some((text.strip_prefix(Marker::Chunk.text())?, span.start))
}

type ParseItem<T> = fn(&mut Parser<'_>) -> Result<T, ParserError>;

/// Yields the items of `chunk` if there is one, and otherwise `written` itself.
fn expand<'a, T: ToOwned + ?Sized>(
    written: &'a T,
    chunk: Option<(&str, Location)>,
    parse_item: ParseItem<T::Owned>,
) -> impl Iterator<Item = Result<Cow<'a, T>, Error>> + use<'a, T> {
    let parse = |(text, start)| parse_chunk(tokenize(text, start, Positions::NONE)?, Positions::NONE, parse_item);
    let (single, parsed) = match chunk.map(parse) {
        None => (Some(Ok(Cow::Borrowed(written))), Vec::new()),
        Some(Ok(parsed)) => (None, parsed),
        Some(Err(error)) => (Some(Err(error)), Vec::new()),
    };
    single.into_iter().chain(parsed.into_iter().map(|parsed| Ok(Cow::Owned(parsed))))
}

/// Parses a chunk: items, each followed by a comma.
fn parse_chunk<T>(
    written: Vec<TokenWithSpan>,
    positions: &Positions,
    parse_item: ParseItem<T>,
) -> Result<Vec<T>, Error> {
    let mut tokens = Vec::with_capacity(written.len());
    written.into_iter().for_each(|token| compat::append(&mut tokens, token));
    run_passes(&mut tokens, Stage::Statement)?;
    if let Some(word) = token_checks::misplaced_word(&tokens) {
        return Err(unexpected(word, positions));
    }
    let dialect = QuorateDialect::new(tokens.len());
    let mut parser = dialect.parser(tokens);
    let mut parsed = Vec::new();
    while parser.peek_token_ref().token != Token::EOF {
        match parse_item(&mut parser).and_then(|item| parser.expect_token(&Token::Comma).map(|_| item)) {
            Ok(item) => parsed.push(item),
            Err(error) => {
                let exhausted = dialect.exhausted.get();
                return Err(
                    exhausted.map_or_else(|| grammar_error(&error, &parser.into_tokens(), positions), Error::from)
                );
            }
        }
    }
    Ok(parsed)
}

fn item(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.parse_expr()
}

fn row(parser: &mut Parser<'_>) -> Result<Vec<Expr>, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let values = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(values)
}

/// The location after `text`, counted as the tokenizer counts.
fn advance(start: Location, text: &str) -> Location {
    text.chars().fold(start, |Location { line, column }, character| match character {
        '\n' => Location { line: line + 1, column: 1 },
        _ => Location { line, column: column + 1 },
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};
    use sqlparser::ast::{SelectItem, SetExpr, Spanned as _};

    use super::*;
    use crate::parse::{Statement, parse};

    const VALUES: &[&str] = &[
        "1",
        "-2.5e3",
        "NULL",
        "'a,b)'",
        "'it''s; (ä'",
        "E'\\',('",
        "$q$),($q$",
        "\"a,\"\"b\"",
        "'two'\n'lines'",
        "/* ), /* ( */ */ 3",
        "-- ),'\r\n4",
        "f(1, 2)::numeric(8, 2)",
        "ARRAY[1, 2]",
        "$1>-1",
        "(SELECT a FROM t FETCH FIRST (1) ROWS ONLY)",
    ];

    fn query(text: &str) -> ast::Query {
        let Statement::Query(query) = &*parse(text).unwrap()[0].statement else { panic!("no query") };
        (**query).clone()
    }

    fn selected(text: &str) -> Expr {
        let SetExpr::Select(select) = *query(text).body else { panic!("no SELECT") };
        let SelectItem::UnnamedExpr(expr) = &select.projection[0] else { panic!("no expression") };
        expr.clone()
    }

    #[test]
    fn chunked_list_items_parse_like_single_items() {
        let alone: Vec<Expr> = VALUES.iter().map(|value| selected(&format!("SELECT {value}"))).collect();
        for seed in 0..3 {
            let mut random = StdRng::seed_from_u64(seed);
            let picks: Vec<usize> = (0..12_000).map(|_| random.random_range(0..VALUES.len())).collect();
            let mut list = |before: &str, after: &str| {
                let mut blank = || *["", " ", "\n\t"].choose(&mut random).unwrap();
                Vec::from_iter(picks.iter().map(|pick| format!("{}{before}{}{after}", blank(), VALUES[*pick])))
                    .join(",")
            };
            let expected: Vec<Expr> = picks.iter().map(|pick| alone[*pick].clone()).collect();

            let SetExpr::Values(values) = *query(&format!("VALUES {}", list("(", ", 0)"))).body else { panic!() };
            assert!(values.rows.len() < 1000, "{} rows are in the tree", values.rows.len());
            assert!(rows(&values).map(|row| row.unwrap()[0].clone()).eq(expected.iter().cloned()), "seed {seed}");

            for text in [format!("SELECT a IN (0, {})", list("", "")), format!("SELECT ARRAY[0, {}]", list("", ""))] {
                let (Expr::In { target: ast::InTarget::List(list), .. } | Expr::Array(ast::Array { elem: list, .. })) =
                    selected(&text)
                else {
                    panic!("no list")
                };
                assert!(is_long(&list) && list.len() < 1000, "{} items are in the tree", list.len());
                assert!(items(&list).skip(1).map(|item| item.unwrap().into_owned()).eq(expected.iter().cloned()));
            }
        }
    }

    #[test]
    fn chunk_positions_refer_to_the_whole_text() {
        let many = "('ä', 1),\n".repeat(20_000);
        let text = format!("VALUES {many}(0, here), {many}(0, 0)");
        let SetExpr::Values(values) = *query(&text).body else { panic!() };
        assert_eq!(rows(&values).nth(20_000).unwrap().unwrap()[1].span().start, Location::new(20_001, 5));

        for (wrong, near) in [("(0, 1 +)", ")"), ("(0, 1) 2", "2"), ("()", ")"), ("(1 + FROM)", "FROM")] {
            let before = format!("VALUES {many}{}", &wrong[..wrong.rfind(near).unwrap()]);
            let error = parse(&format!("VALUES {many}{wrong}, {many}(0, 0)")).unwrap_err();
            assert_eq!(error.message, format!("syntax error at or near \"{near}\""));
            assert_eq!(error.position, u32::try_from(before.chars().count() + 1).ok(), "{wrong}");
        }
    }
}
