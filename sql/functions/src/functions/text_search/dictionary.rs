//! Turns a token into a lexeme: lower case, stop words, Snowball stems and the removal of accents.
//!
//! Stored vectors and indexes depend on these results. A database therefore never changes its stemmers.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use rust_stemmers::Algorithm;

use super::stems::stem;
use super::{Context, text};
use crate::catalog::{Catalog, DictionaryTemplate, TextSearchDefinition, UNACCENT_DICTIONARY};
use crate::databases::Stemmers;
use crate::error::{Error, SqlState};
use crate::extended::citext::lower_of;
use crate::extended::reg::NamedOid;
use crate::extended::text_search::Config;
use crate::format::{FormatSettings, decode_text};
use crate::functions::text_search_objects::SIMPLE;
use crate::functions::unaccent::without_accents;
use crate::types::Type;
use crate::value::{Array, Value};

/// Longer words belong to no language, and are not stemmed.
const MAX_STEMMED_BYTES: usize = 1000;

struct Language {
    algorithm: Option<Algorithm>,
    stop_words: HashSet<&'static str>,
}

/// By the names of the built-in configurations.
static LANGUAGES: LazyLock<HashMap<&'static str, Language>> = LazyLock::new(|| {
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
        (name, Language { algorithm, stop_words: stop_words.split_whitespace().collect() })
    }))
});

/// The rules of a dictionary.
#[derive(Clone, Copy)]
pub(super) enum Dictionary {
    /// Recognizes stop words, and all other words if it `accepts`.
    Words {
        algorithm: Option<Algorithm>,
        stop_words: Option<&'static HashSet<&'static str>>,
        accepts: bool,
    },
    Unaccent,
}

/// The result of a dictionary for a token.
pub(super) enum Recognition {
    Lexeme(String),
    StopWord,
    /// The next dictionary gets this text instead.
    Filtered(String),
    Unknown,
}

fn invalid_option(message: String) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl Dictionary {
    pub(super) const SIMPLE: Dictionary = Dictionary::Words { algorithm: None, stop_words: None, accepts: true };

    /// The stemmer of a built-in configuration.
    pub(super) fn of_language(name: &str) -> Option<Dictionary> {
        let Language { algorithm, stop_words } = LANGUAGES.get(name)?;
        Some(Dictionary::Words { algorithm: *algorithm, stop_words: Some(stop_words), accepts: true })
    }

    /// The dictionary with this OID. Errors: 42704.
    pub(super) fn of(catalog: Option<&Catalog>, oid: u32) -> Result<Dictionary, Error> {
        match catalog.and_then(|catalog| catalog.text_search_object(oid)).map(|object| &object.definition) {
            Some(TextSearchDefinition::Dictionary(template, options)) => Dictionary::new(*template, options),
            _ if oid == SIMPLE => Ok(Dictionary::SIMPLE),
            _ if oid == UNACCENT_DICTIONARY => Ok(Dictionary::Unaccent),
            _ => Dictionary::of_language(Config(oid.wrapping_add(1)).name()).ok_or_else(|| {
                Error::new(SqlState::UNDEFINED_OBJECT, format!("text search dictionary with OID {oid} does not exist"))
            }),
        }
    }

    fn new(template: DictionaryTemplate, options: &[(String, String)]) -> Result<Dictionary, Error> {
        use DictionaryTemplate::{Simple, Snowball, Unaccent};
        let (mut algorithm, mut stop_words, mut accepts) = (None, None, true);
        let needs_file = |option: &str, value: &str, hint| Error::unsupported(format!("{option} = {value}"), hint);
        for (at, (name, value)) in options.iter().enumerate() {
            match (template, &name[..]) {
                _ if options[..at].iter().any(|(earlier, _)| earlier == name) => {
                    return Err(invalid_option(format!("multiple {name} parameters")));
                }
                (Simple | Snowball, "stopwords") => {
                    let words = LANGUAGES.get(&value[..]).map(|it| &it.stop_words).filter(|words| !words.is_empty());
                    let hint = "Only the built-in lists exist, such as english.";
                    stop_words = Some(words.ok_or_else(|| needs_file("STOPWORDS", value, hint))?);
                }
                (Simple, "accept") => {
                    accepts = decode_text(value, &Type::Bool, &FormatSettings::default())?.is_true()?
                }
                (Snowball, "language") => {
                    let found = LANGUAGES.get(&value.to_ascii_lowercase()[..]).and_then(|language| language.algorithm);
                    let message = || format!("no Snowball stemmer available for language \"{value}\"");
                    algorithm = Some(found.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))?);
                }
                (Unaccent, "rules") if value == "unaccent" => {}
                (Unaccent, "rules") => return Err(needs_file("RULES", value, "Write RULES = unaccent.")),
                _ => return Err(invalid_option(format!("unrecognized {} parameter: \"{name}\"", template.name()))),
            }
        }
        match template {
            Snowball if algorithm.is_none() => Err(invalid_option("missing Language parameter".to_owned())),
            Unaccent if options.is_empty() => Err(invalid_option("missing Rules parameter".to_owned())),
            Unaccent => Ok(Dictionary::Unaccent),
            Simple | Snowball => Ok(Dictionary::Words { algorithm, stop_words, accepts }),
        }
    }

    pub(super) fn recognize(self, token: &str, stemmers: Stemmers) -> Recognition {
        let Dictionary::Words { algorithm, stop_words, accepts } = self else {
            let plain = Some(token).filter(|it| !it.is_ascii()).map(without_accents).filter(|plain| plain != token);
            return plain.map_or(Recognition::Unknown, Recognition::Filtered);
        };
        let lower: String = token.chars().map(lower_of).collect();
        if lower.is_empty() || stop_words.is_some_and(|words| words.contains(lower.as_str())) {
            return Recognition::StopWord;
        }
        let stem = algorithm.filter(|_| token.len() <= MAX_STEMMED_BYTES).map(|it| stem(it, stemmers, &lower));
        let lexeme = stem.filter(|stem| !stem.is_empty()).unwrap_or(lower);
        if accepts { Recognition::Lexeme(lexeme) } else { Recognition::Unknown }
    }
}

/// Checks the options of a new dictionary.
///
/// # Errors
/// 22023; 42704 for an unknown language; 0A000 for a file that is not built in.
pub fn check_dictionary(template: DictionaryTemplate, options: &[(String, String)]) -> Result<(), Error> {
    Dictionary::new(template, options).map(drop)
}

/// `ts_lexize(dictionary, token)`
pub(super) fn ts_lexize(context: Context<'_>, arguments: &[Value]) -> Result<Value, Error> {
    let dictionary = Dictionary::of(context.catalog(), arguments[0].datum::<NamedOid>()?.oid)?;
    arguments[1].admit_copy()?;
    let lexemes = match dictionary.recognize(text(&arguments[1])?, context.stemmers()) {
        Recognition::Lexeme(lexeme) | Recognition::Filtered(lexeme) => vec![Value::text(lexeme)],
        Recognition::StopWord => Vec::new(),
        Recognition::Unknown => return Ok(Value::Null),
    };
    Ok(Array::new(Type::Text, lexemes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_configuration_has_a_dictionary() {
        assert!(Config::all().all(|config| Dictionary::of_language(config.name()).is_some()));
        assert_eq!(Config::all().count(), LANGUAGES.len());
    }
}
