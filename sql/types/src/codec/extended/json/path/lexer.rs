//! The tokens of a SQL/JSON path.

use crate::error::Error;
use crate::extended::json::scanner::{code_point, unescape};

#[derive(PartialEq, Eq)]
pub(super) enum Token<'a> {
    Symbol(&'a str),
    /// A keyword, or a key without quotes.
    Word(String),
    String(String),
    Variable(String),
    Number(&'a str),
    End,
}

pub(super) struct Lexer<'a> {
    rest: &'a str,
    /// The input from the start of the last token.
    token: &'a str,
}

fn is_word(character: char) -> bool {
    !character.is_ascii_whitespace() && !"?%$.[]{}()|&!=<>@#,*:-+/\\\"".contains(character)
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Lexer<'a> {
        Lexer { rest: text, token: text }
    }

    fn consumed(&self) -> &'a str {
        &self.token[..self.token.len() - self.rest.len()]
    }

    /// An error at the last token.
    #[cold]
    pub fn error(&self, problem: &str) -> Error {
        let token = self.consumed();
        Error::syntax(match &token[..token.floor_char_boundary(200)] {
            "" => format!("{problem} at end of jsonpath input"),
            token => format!("{problem} at or near \"{token}\" of jsonpath input"),
        })
    }

    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).inspect(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) = self.rest.split_at(self.rest.len() - self.rest.trim_start_matches(wanted).len());
        taken
    }

    fn character(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|first| self.rest = &self.rest[first.len_utf8()..])
    }

    pub fn next_token(&mut self) -> Result<Token<'a>, Error> {
        loop {
            self.rest = self.rest.trim_ascii_start();
            self.token = self.rest;
            if !self.take("/*") {
                break;
            }
            self.rest = self.rest.split_once("*/").ok_or_else(|| self.error("unexpected end of comment"))?.1;
        }
        match self.rest.as_bytes() {
            [] => Ok(Token::End),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number(),
            _ if self.take("\"") => self.quoted().map(Token::String),
            _ if self.take("$\"") => self.quoted().map(Token::Variable),
            _ if self.take("$") => Ok(match self.take_while(is_word) {
                "" => Token::Symbol("$"),
                name => Token::Variable(name.to_owned()),
            }),
            _ if self.rest.starts_with(|first| first == '\\' || is_word(first)) => self.text(is_word).map(Token::Word),
            _ if self.take("<>") => Ok(Token::Symbol("!=")),
            _ => {
                if !["&&", "||", "**", "<=", ">=", "==", "!="].iter().any(|symbol| self.take(symbol)) {
                    self.character();
                }
                Ok(Token::Symbol(self.consumed()))
            }
        }
    }

    fn number(&mut self) -> Result<Token<'a>, Error> {
        let is_digit = |character: char| character.is_ascii_digit();
        if !self.take("0") {
            self.take_while(is_digit);
        }
        if self.take(".") {
            self.take_while(is_digit);
        }
        let mut is_valid = true;
        if self.take("e") || self.take("E") {
            if !self.take("+") {
                self.take("-");
            }
            is_valid = !self.take_while(is_digit).is_empty();
        }
        match self.take_while(is_word).is_empty() && is_valid {
            true => Ok(Token::Number(self.consumed())),
            false => Err(self.error("trailing junk after numeric literal")),
        }
    }

    fn quoted(&mut self) -> Result<String, Error> {
        let text = self.text(|character| character != '"' && character != '\\')?;
        if self.take("\"") { Ok(text) } else { Err(self.error("unexpected end of quoted string")) }
    }

    /// Reads plain characters and escapes.
    fn text(&mut self, is_plain: fn(char) -> bool) -> Result<String, Error> {
        let mut text = self.take_while(is_plain).to_owned();
        while self.take("\\") {
            text.push(match self.character().ok_or_else(|| self.error("unexpected end after backslash"))? {
                'u' => {
                    let unit = self.code_unit().ok_or_else(|| self.error("invalid unicode sequence"))?;
                    code_point("jsonpath", unit, || if self.take("\\u") { self.code_unit() } else { None })?
                }
                'x' => {
                    let code = self.hexadecimal(2).ok_or_else(|| self.error("invalid hex character sequence"))?;
                    code_point("jsonpath", code, || None)?
                }
                'v' => '\u{b}',
                other => unescape(other),
            });
            text.push_str(self.take_while(is_plain));
        }
        Ok(text)
    }

    fn hexadecimal(&mut self, length: usize) -> Option<u32> {
        let digits = self.rest.get(..length).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        self.rest = &self.rest[length..];
        u32::from_str_radix(digits, 16).ok()
    }

    /// The number after `\u`: four digits, or up to six in braces.
    fn code_unit(&mut self) -> Option<u32> {
        if !self.take("{") {
            return self.hexadecimal(4);
        }
        let length = self.rest.bytes().take(7).position(|byte| byte == b'}')?;
        self.hexadecimal(length).filter(|_| self.take("}"))
    }
}
