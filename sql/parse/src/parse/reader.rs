//! The token reader. Each of the grammar's files adds the methods for its statements.

use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::adapter::dialect::QuorateDialect;
use super::adapter::strings;
use super::adapter::words::is_word;
use super::identifiers::fold;
use super::positions::{Positions, unexpected};
use crate::error::Error;

/// The reason why parsing a statement failed.
pub(crate) enum ParseError {
    /// A syntax error from the library.
    Grammar(ParserError),
    /// A complete error of our own.
    Rejected(Error),
}

impl From<ParserError> for ParseError {
    fn from(error: ParserError) -> ParseError {
        ParseError::Grammar(error)
    }
}

impl From<Error> for ParseError {
    fn from(error: Error) -> ParseError {
        ParseError::Rejected(error)
    }
}

/// The token reader with what the grammar's files share.
pub(crate) struct Reader<'a> {
    pub(crate) parser: Parser<'a>,
    pub(super) dialect: &'a QuorateDialect,
    pub positions: &'a Positions,
}

impl Reader<'_> {
    /// A syntax error that points at the next token.
    pub(crate) fn unexpected<T>(&self) -> Result<T, ParseError> {
        Err(ParseError::Rejected(unexpected(self.parser.peek_token_ref(), self.positions)))
    }

    /// Whether `word` comes next.
    pub(super) fn peek_word(&self, word: &str) -> bool {
        is_word(self.parser.peek_token_ref(), word)
    }

    pub(super) fn peek_parenthesis(&self) -> bool {
        self.parser.peek_token_ref().token == Token::LParen
    }

    pub(super) fn in_parentheses<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        self.parser.expect_token(&Token::LParen)?;
        let inside = read(self)?;
        self.parser.expect_token(&Token::RParen)?;
        Ok(inside)
    }

    /// One or more, with commas between them.
    pub(super) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, ParseError>,
    ) -> Result<Vec<T>, ParseError> {
        let mut items = vec![read(self)?];
        while self.parser.consume_token(&Token::Comma) {
            items.push(read(self)?);
        }
        Ok(items)
    }

    /// Continues at the start of `tokens`, and returns all previous tokens.
    pub(super) fn replace_tokens(&mut self, tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
        let parser = self.dialect.parser(tokens);
        std::mem::replace(&mut self.parser, parser).into_tokens()
    }

    /// Consumes `word` in any case if it comes next; for words that need not be keywords of the library.
    pub fn word(&mut self, word: &str) -> bool {
        let found = self.peek_word(word);
        if found {
            self.parser.next_token();
        }
        found
    }

    /// Consumes `words` one after another, or nothing.
    pub fn words(&mut self, words: &[&str]) -> bool {
        for (n, word) in words.iter().enumerate() {
            if !self.word(word) {
                for _ in 0..n {
                    self.parser.prev_token();
                }
                return false;
            }
        }
        true
    }

    /// Like [`Reader::word`], but its absence is a syntax error.
    pub(crate) fn expect_word(&mut self, word: &str) -> Result<(), ParseError> {
        if self.word(word) { Ok(()) } else { self.unexpected() }
    }

    /// Whether nothing is left of the statement.
    pub(crate) fn at_end(&self) -> bool {
        self.parser.peek_token_ref().token == Token::EOF
    }

    /// The position of the next token.
    pub fn position(&self) -> Option<u32> {
        self.positions.at(self.parser.peek_token_ref().span.start)
    }

    /// The text of a CREATE statement from `start` up to the next token.
    pub(super) fn written_since(&self, start: Option<u32>) -> String {
        self.positions.written(start, self.position())
    }

    /// An identifier, folded.
    pub fn identifier(&mut self) -> Result<String, ParseError> {
        Ok(fold(&self.parser.parse_identifier()?))
    }

    /// The value of an option: a word, as it is written, or a string.
    pub fn text(&mut self) -> Result<String, ParseError> {
        let text = match &self.parser.peek_token_ref().token {
            Token::Word(word) => Some(word.value.clone()),
            token => strings::text_of(token).map(str::to_owned),
        };
        let Some(text) = text else { return self.unexpected() };
        self.parser.next_token();
        Ok(text)
    }

    /// The truth value of an option in parentheses; nothing is true.
    pub fn boolean(&mut self) -> Result<bool, ParseError> {
        let text = match &self.parser.peek_token_ref().token {
            Token::Comma | Token::RParen => return Ok(true),
            Token::Number(text, _) => text.clone(),
            Token::Word(word) => word.value.to_lowercase(),
            token => strings::text_of(token).unwrap_or_default().to_lowercase(),
        };
        let value = match text.as_str() {
            "1" | "true" | "on" => true,
            "0" | "false" | "off" => false,
            _ => return self.unexpected(),
        };
        self.parser.next_token();
        Ok(value)
    }
}
