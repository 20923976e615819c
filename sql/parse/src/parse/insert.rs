//! INSERT. The library does not accept expressions in the target of ON CONFLICT, so the target's tokens are parsed
//! here and removed before it reads the rest.

use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::ddl::IndexDefinition;
use super::syntax::DeepCopy;
use super::{ParseError, Reader, Statement, is_word};

/// INSERT.
#[derive(Clone, Debug)]
pub struct Insert {
    pub syntax: ast::Insert,
    /// The keys and the predicate by which ON CONFLICT names unique indexes.
    pub arbiter: Option<IndexDefinition>,
}

/// The index of the first occurrence of these words outside parentheses.
fn find(tokens: &[TokenWithSpan], words: &[&str]) -> Option<usize> {
    let mut depth = 0;
    tokens.windows(words.len()).position(|here| {
        depth += i32::from(matches!(here[0].token, Token::LParen)) - i32::from(matches!(here[0].token, Token::RParen));
        depth == 0 && here.iter().zip(words).all(|(token, word)| is_word(token, word))
    })
}

impl DeepCopy for Insert {
    fn deep_copy(&self) -> Self {
        Insert { syntax: self.syntax.deep_copy(), arbiter: self.arbiter.clone() }
    }
}

impl Reader<'_> {
    /// INSERT, nothing read yet.
    pub(super) fn insert(&mut self) -> Result<Statement, ParseError> {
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
            if !self.peek_word("DO") {
                return self.unexpected();
            }
            tokens.drain(start..start + self.parser.index());
        }
        self.replace_tokens(tokens);
        let ast::Statement::Insert(syntax) = self.parser.parse_statement()? else { return self.unexpected() };
        Ok(Statement::Insert(Box::new(Insert { syntax, arbiter })))
    }
}
