//! Splits a body into lexemes that keep their position in the text.
//!
//! The SQL tokenizer reads `1..9` as two numbers and `:=-` as one operator, so this builds on the scanner below it.
//! Numbers and operators stay in pieces: they only occur in embedded SQL, which is tokenized again from its text.

use std::ops::Range;

use sqlparser::ast::Ident;
use sqlparser::tokenizer::Token;

use crate::error::Error;
use crate::parse::adapter::{strings, tokenize};
use crate::parse::{Positions, START, fold};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A folded identifier, keyword or `$n`.
    Name(String),
    Other,
    End,
}

#[derive(Debug)]
pub(super) struct Lexeme<'a> {
    pub kind: Kind,
    /// As written, with any quotes.
    pub text: &'a str,
    /// In bytes.
    pub start: usize,
    /// In characters, from 1.
    pub position: u32,
    pub line: u32,
}

impl Lexeme<'_> {
    pub fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub fn name(&self) -> Option<&str> {
        match &self.kind {
            Kind::Name(name) => Some(name),
            _ => None,
        }
    }

    pub fn end(&self) -> usize {
        self.start + self.text.len()
    }

    /// The value, if this is a string constant.
    pub fn string(&self) -> Result<Option<String>, Error> {
        if self.kind != Kind::Other || !self.text.ends_with(['\'', '$']) {
            return Ok(None);
        }
        let token = first_token(self.text, self.position)?;
        Ok(token.as_ref().and_then(strings::text_of).map(|text| text.replace(strings::GAP_FILLER, "")))
    }
}

fn first_token(text: &str, position: u32) -> Result<Option<Token>, Error> {
    let tokens = strings::join_lines(text).and_then(|text| tokenize(&text, START, Positions::NONE));
    Ok(tokens.map_err(|error| error.at(position))?.into_iter().next().map(|token| token.token))
}

/// Whether two adjacent pieces are one lexeme.
fn continues(before: &str, piece: &str) -> bool {
    matches!((before, piece), (":", "=" | ":") | ("=", ">") | (".", ".") | ("<", "<") | (">", ">"))
        || (before.ends_with('"') && piece.starts_with('"'))
}

/// The length of a word that the scanner took for the prefix of a string constant, as in `NOTICE'text'`.
fn word_before_string(piece: &str) -> Option<usize> {
    let is_word = piece.starts_with(|first: char| first.is_alphabetic() || first == '_');
    piece.find('\'').filter(|length| is_word && *length > 1 && !piece[..*length].contains('&'))
}

fn classify(text: &str, position: u32) -> Result<Kind, Error> {
    Ok(match text.as_bytes() {
        [b'"', ..] | [b'u' | b'U', b'&', b'"', ..] => match first_token(text, position)? {
            Some(Token::Word(word)) if !word.value.is_empty() => Kind::Name(fold(&Ident::with_quote('"', word.value))),
            _ => return Err(Error::syntax("zero-length delimited identifier").at(position)),
        },
        [b'$', b'0'..=b'9', ..] => Kind::Name(text.to_owned()),
        [b'a'..=b'z' | b'A'..=b'Z' | b'_' | 0x80.., ..] if !text.contains(['\'', '&']) => {
            Kind::Name(fold(&Ident::new(text)))
        }
        _ => Kind::Other,
    })
}

pub(super) fn lex(body: &str) -> Result<Vec<Lexeme<'_>>, Error> {
    let most = strings::token_count_bound(body);
    quorate_budget::admit(most * (size_of::<Lexeme>() + size_of::<Range<usize>>()))?;
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for piece in strings::lexemes(body) {
        let text = &body[piece.clone()];
        if let Some(last) = ranges.last_mut()
            && last.end == piece.start
            && continues(&body[last.clone()], text)
        {
            last.end = piece.end;
        } else if let Some(length) = word_before_string(text) {
            ranges.extend([piece.start..piece.start + length, piece.start + length..piece.end]);
        } else {
            ranges.push(piece);
        }
    }
    let tail = ranges.last().map_or(0, |last| last.end);
    ranges.push(body.len()..body.len());
    let (mut counted, mut position, mut line) = (0, 1u32, 1u32);
    let mut lexemes = Vec::with_capacity(ranges.len());
    for range in ranges {
        for character in body[counted..range.start].chars() {
            position += 1;
            line += u32::from(character == '\n');
        }
        counted = range.start;
        let text = &body[range];
        let kind = if text.is_empty() { Kind::End } else { classify(text, position)? };
        lexemes.push(Lexeme { kind, text, start: counted, position, line });
    }
    // The scanner does not report a comment that is never closed.
    first_token(&body[tail..], position)?;
    Ok(lexemes)
}
