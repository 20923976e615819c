//! The clauses of INSERT that the library does not know: targets of ON CONFLICT with expressions and WHERE. Their tokens are taken out
//! before it reads the rest. So are most rows of a long VALUES list, whose tree would take several times the memory of its tokens.

use sqlparser::ast;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::ddl::IndexDefinition;
use super::dialect::QuorateDialect;
use super::{MAX_NESTING, Reader, Statement, Stop, is_word};
use crate::error::Error;

/// With more tokens, an INSERT keeps its rows as tokens.
const LONG: usize = 20_000;

/// INSERT.
#[derive(Clone, Debug)]
pub struct Insert {
    pub syntax: ast::Insert,
    /// The keys and the predicate by which ON CONFLICT names unique indexes.
    pub arbiter: Option<IndexDefinition>,
    pub more_rows: MoreRows,
}

/// The rows of VALUES behind those in the tree: each a comma and a list in parentheses, which is known to be well-formed.
#[derive(Clone, Debug, Default)]
pub struct MoreRows(Vec<TokenWithSpan>);

impl MoreRows {
    /// Takes all but the first row out of an INSERT whose source is a VALUES list and nothing else.
    fn cut(tokens: &mut Vec<TokenWithSpan>) -> Option<MoreRows> {
        let first = find(tokens, &["VALUES"])? + 1;
        let start = first + parenthesised(&tokens[first..])?;
        let end = start + rows(&tokens[start..]).map(<[_]>::len).sum::<usize>();
        let is_alone =
            ["WITH", "UNION", "EXCEPT", "INTERSECT"].iter().all(|word| find(&tokens[..first], &[word]).is_none())
                && tokens.get(end).is_none_or(|next| is_word(next, "ON") || is_word(next, "RETURNING"));
        is_alone.then(|| {
            let around = [&tokens[..start], &tokens[end..]].concat();
            let mut rows = std::mem::replace(tokens, around);
            rows.truncate(end);
            rows.drain(..start);
            MoreRows(rows)
        })
    }

    /// The trees of one row after the other. Errors: 53200.
    pub fn trees(&self) -> impl Iterator<Item = Result<Vec<ast::Expr>, Error>> {
        rows(&self.0).map(|tokens| {
            let dialect = QuorateDialect::new(self.0.len());
            let parser = Parser::new(&dialect).with_recursion_limit(MAX_NESTING);
            row(&mut parser.with_tokens_with_locations(tokens.to_vec()))
                .map_err(|error| dialect.exhausted.get().map_or_else(|| Error::syntax(error.to_string()), Error::from))
        })
    }
}

/// How many tokens the parentheses at the beginning take.
fn parenthesised(tokens: &[TokenWithSpan]) -> Option<usize> {
    let mut depth = 0;
    let last = tokens.iter().position(|here| {
        depth += i32::from(here.token == Token::LParen) - i32::from(here.token == Token::RParen);
        depth <= 0
    });
    last.filter(|last| *last > 0).map(|last| last + 1)
}

/// The rows at the beginning, each with the comma before it.
fn rows(mut tokens: &[TokenWithSpan]) -> impl Iterator<Item = &[TokenWithSpan]> {
    std::iter::from_fn(move || {
        let (_, behind) = tokens.split_first().filter(|(first, _)| first.token == Token::Comma)?;
        tokens.split_off(..=parenthesised(behind)?)
    })
}

fn row(parser: &mut Parser<'_>) -> Result<Vec<ast::Expr>, ParserError> {
    parser.expect_token(&Token::Comma)?;
    parser.expect_token(&Token::LParen)?;
    let values = parser.parse_comma_separated(Parser::parse_expr)?;
    parser.expect_token(&Token::RParen)?;
    Ok(values)
}

/// Where these words first stand outside all parentheses.
fn find(tokens: &[TokenWithSpan], words: &[&str]) -> Option<usize> {
    let mut depth = 0;
    tokens.windows(words.len()).position(|here| {
        depth += i32::from(matches!(here[0].token, Token::LParen)) - i32::from(matches!(here[0].token, Token::RParen));
        depth == 0 && here.iter().zip(words).all(|(token, word)| is_word(token, word))
    })
}

impl Reader<'_> {
    /// INSERT, nothing read yet.
    pub(super) fn insert(&mut self) -> Result<Statement, Stop> {
        let read = self.parser.index();
        let mut tokens = self.replace_tokens(Vec::new());
        tokens.drain(..read);
        let mut arbiter = None;
        if let Some(start) = find(&tokens, &["ON", "CONFLICT"]).map(|at| at + 2)
            && tokens.get(start).is_some_and(|token| token.token == Token::LParen)
        {
            self.replace_tokens(tokens[start..].to_vec());
            arbiter = Some(IndexDefinition {
                keys: self.index_elements()?,
                predicate: self.predicate()?,
                ..Default::default()
            });
            if !self.sees("DO") {
                return self.unexpected();
            }
            tokens.drain(start..start + self.parser.index());
        }
        let mut more_rows = MoreRows::default();
        if tokens.len() > LONG
            && let Some(MoreRows(rows)) = MoreRows::cut(&mut tokens)
        {
            self.replace_tokens(rows);
            while self.parser.peek_token_ref().token != Token::EOF {
                row(&mut self.parser)?;
            }
            more_rows = MoreRows(self.replace_tokens(Vec::new()));
        }
        self.replace_tokens(tokens);
        let ast::Statement::Insert(syntax) = self.parser.parse_statement()? else { return self.unexpected() };
        Ok(Statement::Insert(Box::new(Insert { syntax, arbiter, more_rows })))
    }
}
