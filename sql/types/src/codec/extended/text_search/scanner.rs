//! Reads the words in the text formats of `tsvector` and `tsquery`.

use super::is_space;
use crate::error::Error;

/// A cursor in the text of a value.
pub(super) struct Scanner<'a> {
    whole: &'a str,
    type_name: &'static str,
    pub rest: &'a str,
}

impl<'a> Scanner<'a> {
    pub fn new(text: &'a str, type_name: &'static str) -> Self {
        Scanner { whole: text, type_name, rest: text }
    }

    /// A syntax error that begins with `problem` and quotes the text.
    pub fn error(&self, problem: &str) -> Error {
        Error::syntax(format!("{problem} in {}: \"{}\"", self.type_name, self.whole))
    }

    pub fn syntax_error(&self) -> Error {
        self.error("syntax error")
    }

    pub fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub fn advance(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    pub fn eat(&mut self, c: char) -> bool {
        self.peek() == Some(c) && self.advance().is_some()
    }

    pub fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !accepts(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    pub fn skip_spaces(&mut self) {
        self.take_while(is_space);
    }

    /// Reads a word. Without quotes it ends before a space, a colon or a delimiter.
    pub fn word(&mut self, is_delimiter: impl Fn(char) -> bool) -> Result<String, Error> {
        let (is_quoted, mut word) = (self.eat('\''), String::new());
        loop {
            let ends = |c| is_space(c) || is_delimiter(c) || (c == ':' && !word.is_empty());
            if !is_quoted && self.peek().is_none_or(ends) {
                break;
            }
            match self.advance().ok_or_else(|| self.syntax_error())? {
                '\\' => {
                    let missing = || Error::syntax(format!("there is no escaped character: \"{}\"", self.whole));
                    word.push(self.peek().ok_or_else(missing)?);
                    self.advance();
                }
                '\'' if is_quoted && !self.eat('\'') => break,
                c => word.push(c),
            }
        }
        if word.is_empty() || word.contains('\0') { Err(self.syntax_error()) } else { Ok(word) }
    }
}
