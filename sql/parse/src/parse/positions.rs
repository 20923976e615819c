//! Character positions in a statement's text, and the syntax errors that point at them.

use std::sync::Arc;

use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::adapter::as_of::AsOf;
use super::adapter::strings;
use crate::error::Error;

/// The error message for a statement that ends too early.
pub(super) const END_OF_INPUT: &str = "syntax error at end of input";

/// The location of a text's first character.
pub(super) const START: Location = Location { line: 1, column: 1 };

/// Maps the parser's line and column to a character position, and holds the statement's AS OF SYSTEM TIME clauses.
#[derive(Debug)]
pub struct Positions {
    /// Characters before each line.
    pub(super) line_starts: Option<Arc<[u32]>>,
    /// Characters in all.
    pub(super) length: u32,
    pub(super) as_of: Vec<AsOf>,
    /// The position and text of a CREATE statement, while it is parsed.
    pub(super) definition: Option<(u32, Box<str>)>,
}

impl Default for &Positions {
    fn default() -> Self {
        Positions::NONE
    }
}

impl Positions {
    /// For syntax that is not part of a statement's text.
    pub const NONE: &Positions = &Positions { line_starts: None, length: 0, as_of: Vec::new(), definition: None };

    pub fn new(text: &str) -> Positions {
        let mut line_starts = vec![0];
        let mut length = 0;
        for (after, character) in (1u32..).zip(text.chars()) {
            length = after;
            if character == '\n' {
                line_starts.push(after);
            }
        }
        Positions { line_starts: Some(line_starts.into()), length, as_of: Vec::new(), definition: None }
    }

    /// The text of a CREATE statement from `start` to `end`, or to its own end. It may end in a comment.
    pub(super) fn written(&self, start: Option<u32>, end: Option<u32>) -> String {
        let Some(((first, text), start)) = self.definition.as_ref().zip(start) else { return String::new() };
        let rest = text.chars().skip(start.saturating_sub(*first) as usize);
        let part = rest.take(end.map_or(usize::MAX, |end| end.saturating_sub(start) as usize));
        part.filter(|character| *character != strings::GAP_FILLER).collect::<String>().trim_end().to_owned()
    }

    /// The statement's clauses AS OF SYSTEM TIME.
    pub fn as_of(&self) -> &[AsOf] {
        &self.as_of
    }

    /// The 1-based character at `location`; `None` for the parser's empty locations.
    pub fn at(&self, location: Location) -> Option<u32> {
        let line = usize::try_from(location.line.checked_sub(1)?).ok()?;
        Some(self.line_starts.as_ref()?.get(line)? + u32::try_from(location.column).ok()?)
    }
}

pub(super) fn at(error: Error, token: Option<&TokenWithSpan>, positions: &Positions) -> Error {
    match token.and_then(|token| positions.at(token.span.start)) {
        Some(position) => error.at(position),
        None => error,
    }
}

/// PostgreSQL's error for an unexpected token.
pub(super) fn unexpected(found: &TokenWithSpan, positions: &Positions) -> Error {
    match &found.token {
        Token::EOF => Error::syntax(END_OF_INPUT),
        token => {
            let shown = strings::as_written(token);
            at(Error::syntax(format!("syntax error at or near \"{shown}\"")), Some(found), positions)
        }
    }
}
