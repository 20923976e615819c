//! Turns the tokens of a document into lexemes: lower case, stop words and Snowball stems.
//!
//! Stored vectors and indexes depend on these results. A new version of the stemmers needs a new feature level.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use rust_stemmers::{Algorithm, Stemmer};

use super::tokens::{Kind, Token, Tokens};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};
use crate::extended::citext::lower_of;
use crate::extended::text_search::{Config, MAX_LEXEME_BYTES, Position};

/// Longer words belong to no language, and are not stemmed.
const MAX_STEMMED_BYTES: usize = 1000;

/// The rules of one configuration.
pub(super) struct Dictionary {
    algorithm: Option<Algorithm>,
    stop_words: HashSet<&'static str>,
    /// The configuration for words in ASCII letters, if it is another one.
    for_ascii: Option<&'static str>,
}

static DICTIONARIES: LazyLock<HashMap<&str, Dictionary>> = LazyLock::new(|| {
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
        (name, Dictionary { algorithm, stop_words: stop_words.split_whitespace().collect(), for_ascii })
    }))
});

/// A token with its place in the document.
pub(super) struct Word<'a> {
    pub token: Token<'a>,
    /// The number of words up to and including this one.
    pub position: usize,
    /// `None` for stop words, blanks and markup.
    pub lexeme: Option<String>,
}

/// The stem of a word in lower case. The library predates Snowball 2, which PostgreSQL uses, so this adds the newer
/// rules for diaereses.
fn stem(algorithm: Algorithm, word: &str) -> String {
    let apply = |word: &str| Stemmer::create(algorithm).stem(word).into_owned();
    match algorithm {
        Algorithm::Russian => apply(&word.replace('ё', "е")),
        Algorithm::French if word.contains(['ë', 'ï']) => {
            // The consonant H stands for the diaeresis. An ï may begin a noun or adjective suffix but no verb ending,
            // so elsewhere it becomes ù, a vowel that no suffix has.
            let mut marked = String::new();
            for (n, part) in word.replace('ë', "He").split('ï').enumerate() {
                let begins_suffix = ["qu", "sm", "st", "té", "f", "v", "c"].iter().any(|rest| part.starts_with(rest));
                marked.extend((n > 0).then_some(if begins_suffix { "Hi" } else { "Hù" }));
                marked.push_str(part);
            }
            apply(&marked).replace("Hi", "ï").replace("Hù", "ï").replace("He", "ë").replace('H', "")
        }
        _ => apply(word),
    }
}

impl Dictionary {
    /// The rules of a configuration. Errors: 42704.
    pub fn of(config: Config) -> Result<&'static Dictionary, Error> {
        DICTIONARIES.get(config.name()).ok_or_else(|| {
            let message = format!("text search configuration with OID {} does not exist", config.oid());
            Error::new(SqlState::UNDEFINED_OBJECT, message)
        })
    }

    fn lexeme(&self, token: Token<'_>) -> Option<String> {
        let lower: String = token.text.chars().map(lower_of).collect();
        let rules = match token.kind {
            _ if token.text.len() > MAX_STEMMED_BYTES => return Some(lower),
            Kind::AsciiWord | Kind::AsciiCompound | Kind::AsciiPart => {
                self.for_ascii.and_then(|name| DICTIONARIES.get(name)).unwrap_or(self)
            }
            Kind::Word | Kind::Compound | Kind::Part => self,
            _ => return Some(lower),
        };
        if rules.stop_words.contains(lower.as_str()) {
            return None;
        }
        let stem = rules.algorithm.map(|algorithm| stem(algorithm, &lower));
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
        assert!(Config::all().all(|config| Dictionary::of(config).is_ok()));
        assert_eq!(Config::all().count(), DICTIONARIES.len());
    }
}
