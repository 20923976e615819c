//! Applies a text search configuration: splits a document into tokens, and passes each to its dictionaries.
//!
//! A token has a position only if a dictionary recognizes it, as a lexeme or as a stop word.

use std::borrow::Cow;

use super::Context;
use super::dictionary::{Dictionary, Recognition};
use super::tokens::{Kind, Token, Tokens};
use crate::cancel::check_interrupt;
use crate::catalog::{Catalog, TokenMapping};
use crate::databases::Stemmers;
use crate::error::{Error, SqlState};
use crate::extended::text_search::{Config, MAX_LEXEME_BYTES, Position};

/// A configuration, ready to use.
pub(super) struct Analyzer<'c> {
    rules: Rules<'c>,
    stemmers: Stemmers,
}

enum Rules<'c> {
    BuiltIn { for_ascii: Dictionary, for_letters: Dictionary },
    Defined(&'c Catalog, &'c TokenMapping),
}

/// A token with its place in the document.
pub(super) struct Word<'a> {
    pub token: Token<'a>,
    /// The number of words up to and including this one.
    pub position: usize,
    /// `None` for stop words, blanks and markup.
    pub lexeme: Option<String>,
}

impl<'c> Analyzer<'c> {
    /// Errors: 42704.
    pub fn of(context: Context<'c>, config: Config) -> Result<Analyzer<'c>, Error> {
        let built_in = || {
            let for_ascii = if config.name() == "russian" { "english" } else { config.name() };
            let (for_ascii, for_letters) =
                Dictionary::of_language(for_ascii).zip(Dictionary::of_language(config.name()))?;
            Some(Rules::BuiltIn { for_ascii, for_letters })
        };
        let defined = || {
            let catalog = context.catalog()?;
            Some(Rules::Defined(catalog, catalog.text_search_object(config.oid())?.mapping()?))
        };
        let rules = built_in().or_else(defined).ok_or_else(|| {
            let message = format!("text search configuration with OID {} does not exist", config.oid());
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })?;
        Ok(Analyzer { rules, stemmers: context.stemmers() })
    }

    fn recognize(&self, token: Token<'_>) -> Result<Recognition, Error> {
        let (catalog, mapping) = match self.rules {
            Rules::Defined(catalog, mapping) => (catalog, mapping),
            Rules::BuiltIn { for_ascii, for_letters } => {
                let dictionary = match token.kind {
                    Kind::AsciiWord | Kind::AsciiCompound | Kind::AsciiPart => for_ascii,
                    Kind::Word | Kind::Compound | Kind::Part => for_letters,
                    kind if kind.is_indexed() => Dictionary::SIMPLE,
                    _ => return Ok(Recognition::Unknown),
                };
                return Ok(dictionary.recognize(token.text, self.stemmers));
            }
        };
        let mut text = Cow::Borrowed(token.text);
        for oid in mapping.get(&(token.kind as u8)).into_iter().flatten() {
            match Dictionary::of(Some(catalog), *oid)?.recognize(&text, self.stemmers) {
                Recognition::Filtered(filtered) => text = filtered.into(),
                Recognition::Unknown => {}
                recognized => return Ok(recognized),
            }
        }
        Ok(Recognition::Unknown)
    }

    /// Visits the tokens of a text, except those that are too long. Positions continue after `position`; the last one
    /// is returned.
    pub fn for_each_word<'a>(
        &self,
        text: &'a str,
        mut position: usize,
        mut visit: impl FnMut(Word<'a>) -> Result<(), Error>,
    ) -> Result<usize, Error> {
        for (n, token) in Tokens::new(text).filter(|token| token.text.len() <= MAX_LEXEME_BYTES).enumerate() {
            if n % 1024 == 1023 {
                check_interrupt()?;
            }
            let recognition = self.recognize(token)?;
            position += usize::from(!matches!(recognition, Recognition::Unknown));
            let lexeme = if let Recognition::Lexeme(lexeme) = recognition { Some(lexeme) } else { None };
            visit(Word { token, position: position.min(Position::MAX), lexeme })?;
        }
        Ok(position)
    }
}
