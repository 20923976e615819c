//! Turns the tokens of a document into lexemes: lower case, stop words and Snowball stems.
//!
//! Stored vectors and indexes depend on these results. A database therefore never changes its stemmers.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use rust_stemmers::Algorithm;

use super::stems::stem;
use super::tokens::{Kind, Token, Tokens};
use crate::cancel::check_interrupt;
use crate::databases::Stemmers;
use crate::error::{Error, SqlState};
use crate::extended::citext::lower_of;
use crate::extended::text_search::{Config, MAX_LEXEME_BYTES, Position};

/// Longer words belong to no language, and are not stemmed.
const MAX_STEMMED_BYTES: usize = 1000;

/// The rules of one configuration.
pub(super) struct Dictionary {
    algorithm: Option<Algorithm>,
    stemmers: Stemmers,
    stop_words: HashSet<&'static str>,
    /// The configuration for words in ASCII letters, if it is another one.
    for_ascii: Option<&'static str>,
}

type Dictionaries = HashMap<&'static str, Dictionary>;

fn dictionaries(stemmers: Stemmers) -> &'static Dictionaries {
    static OF_15: LazyLock<Dictionaries> = LazyLock::new(|| build(Stemmers::Postgres15));
    static OF_18: LazyLock<Dictionaries> = LazyLock::new(|| build(Stemmers::Postgres18));
    if stemmers == Stemmers::Postgres18 { &OF_18 } else { &OF_15 }
}

fn build(stemmers: Stemmers) -> Dictionaries {
    macro_rules! with_stop_words {
        ($name:literal, $algorithm:ident) => {
            ($name, Some(Algorithm::$algorithm), include_str!(concat!("stop_words/", $name, ".txt")))
        };
    }
    let languages = [
        ("simple", None, ""),
        ("arabic", Some(Algorithm::Arabic), ""),
        with_stop_words!("danish", Danish),
        with_stop_words!("dutch", Dutch),
        with_stop_words!("english", English),
        with_stop_words!("finnish", Finnish),
        with_stop_words!("french", French),
        with_stop_words!("german", German),
        ("greek", Some(Algorithm::Greek), ""),
        with_stop_words!("hungarian", Hungarian),
        with_stop_words!("italian", Italian),
        with_stop_words!("norwegian", Norwegian),
        with_stop_words!("portuguese", Portuguese),
        ("romanian", Some(Algorithm::Romanian), ""),
        with_stop_words!("russian", Russian),
        with_stop_words!("spanish", Spanish),
        with_stop_words!("swedish", Swedish),
        ("tamil", Some(Algorithm::Tamil), ""),
        with_stop_words!("turkish", Turkish),
    ];
    HashMap::from(languages.map(|(name, algorithm, stop_words)| {
        let for_ascii = (name == "russian").then_some("english");
        (name, Dictionary { algorithm, stemmers, stop_words: stop_words.split_whitespace().collect(), for_ascii })
    }))
}

/// A token with its place in the document.
pub(super) struct Word<'a> {
    pub token: Token<'a>,
    /// The number of words up to and including this one.
    pub position: usize,
    /// `None` for stop words, blanks and markup.
    pub lexeme: Option<String>,
}

impl Dictionary {
    /// The rules of a configuration. Errors: 42704.
    pub fn of(config: Config, stemmers: Stemmers) -> Result<&'static Dictionary, Error> {
        dictionaries(stemmers).get(config.name()).ok_or_else(|| {
            let message = format!("text search configuration with OID {} does not exist", config.oid());
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    fn lexeme(&self, token: Token<'_>) -> Option<String> {
        let lower: String = token.text.chars().map(lower_of).collect();
        let rules = match token.kind {
            _ if token.text.len() > MAX_STEMMED_BYTES => return Some(lower),
            Kind::AsciiWord | Kind::AsciiCompound | Kind::AsciiPart => {
                self.for_ascii.and_then(|name| dictionaries(self.stemmers).get(name)).unwrap_or(self)
            }
            Kind::Word | Kind::Compound | Kind::Part => self,
            _ => return Some(lower),
        };
        if rules.stop_words.contains(lower.as_str()) {
            return None;
        }
        let stem = rules.algorithm.map(|algorithm| stem(algorithm, self.stemmers, &lower));
        Some(stem.filter(|stem| !stem.is_empty()).unwrap_or(lower))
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
            position += usize::from(token.kind.is_indexed());
            let lexeme = if token.kind.is_indexed() { self.lexeme(token) } else { None };
            visit(Word { token, position: position.min(Position::MAX), lexeme })?;
        }
        Ok(position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_configuration_has_a_dictionary() {
        assert!(Config::all().all(|config| Dictionary::of(config, Stemmers::default()).is_ok()));
        assert_eq!(Config::all().count(), dictionaries(Stemmers::default()).len());
    }
}
