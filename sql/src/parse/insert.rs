//! The clauses of INSERT that the library does not know: OVERRIDING, and targets of ON CONFLICT with expressions and WHERE. Their tokens are taken out
//! before it reads the rest.

use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::ddl::IndexDefinition;
use super::{Reader, Statement, Stop, is_word};

/// INSERT.
#[derive(Clone, Debug)]
pub struct Insert {
    pub(crate) syntax: ast::Insert,
    pub(crate) overriding: Option<Overriding>,
    /// The keys and the predicate by which ON CONFLICT names unique indexes.
    pub(crate) arbiter: Option<IndexDefinition>,
}

/// Whose values give way in identity columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overriding {
    System,
    User,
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
        let overriding =
            [("SYSTEM", Overriding::System), ("USER", Overriding::User)].into_iter().find_map(|(word, whose)| {
                let at = find(&tokens, &["OVERRIDING", word, "VALUE"])?;
                tokens.drain(at..at + 3);
                Some(whose)
            });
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
        self.replace_tokens(tokens);
        let ast::Statement::Insert(syntax) = self.parser.parse_statement()? else { return self.unexpected() };
        Ok(Statement::Insert(Box::new(Insert { syntax, overriding, arbiter })))
    }
}
