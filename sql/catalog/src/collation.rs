//! ICU collations: their names, their sort keys, and the order of a stored key that follows one.
//!
//! Every collation is deterministic. Strings that ICU considers equal are ordered by their bytes, so equality, hashing
//! and uniqueness never depend on a collation. A stored sort key is valid only under the [`VERSION`] that made it, so
//! each [`Collation`] records that version, and computes no key under another.

use std::cell::RefCell;
use std::sync::Arc;

use icu_collator::options::CollatorOptions;
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::Locale;

use crate::error::{Error, SqlState};
use crate::key;
use crate::keywords::quote_ident;
use crate::parse::{shown_collation, underlying_collation};
use crate::types::Type;
use crate::value::Value;

/// Names the collation data of this binary. A test fails if sort keys change while this does not.
pub const VERSION: &str = "icu4x-2.4";
/// Follows the language tag in the name of a collation.
pub const ICU_SUFFIX: &str = "-x-icu";
const NAME_HINT: &str = "Use \"C\", or an ICU collation such as \"en-US-x-icu\" or \"und-x-icu\".";
const CACHED_COLLATORS: usize = 4;

thread_local! {
    static COLLATORS: RefCell<Vec<(String, CollatorBorrowed<'static>)>> = const { RefCell::new(Vec::new()) };
}

/// Checks that there is an ICU collation with this name.
///
/// # Errors
/// 42704 if there is none, 0A000 for a locale of the operating system.
pub fn require_icu_collation(name: &str) -> Result<(), Error> {
    with_collator(name, |_| ())
}

/// 42704.
pub fn undefined_collation(name: &str) -> Error {
    let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
    Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint(NAME_HINT)
}

/// A locale as a language tag. ICU also reads an older form, such as `de_AT@collation=phonebook;colNumeric=yes`.
pub fn language_tag(locale: &str) -> String {
    let (language, keywords) = locale.split_once('@').unwrap_or((locale, ""));
    let language = language.split('.').next().filter(|it| !it.is_empty() && *it != "root").unwrap_or("und");
    let keyword = |text: &str| match text.to_ascii_lowercase().split_once('=') {
        Some(("collation", "phonebook")) => "-co-phonebk".to_owned(),
        Some(("collation", "traditional")) => "-co-trad".to_owned(),
        Some(("collation", kind)) => format!("-co-{kind}"),
        Some(("colnumeric", value)) => format!("-kn-{}", value == "yes"),
        Some(("colcasefirst", value)) => format!("-kf-{value}"),
        _ => format!("-{text}"),
    };
    let keywords = String::from_iter(keywords.split(';').filter(|it| !it.is_empty()).map(keyword));
    format!("{}{}{keywords}", language.replace('_', "-"), if keywords.is_empty() { "" } else { "-u" })
}

fn new_collator(name: &str) -> Result<CollatorBorrowed<'static>, Error> {
    let name = underlying_collation(name);
    let undefined = || undefined_collation(name);
    let Some(tag) = name.strip_suffix(ICU_SUFFIX) else {
        let is_system_locale = name.split_once('_').is_some_and(|(language, _)| matches!(language.len(), 2 | 3));
        return Err(if is_system_locale {
            Error::unsupported(format_args!("collation \"{name}\""), NAME_HINT)
        } else {
            undefined()
        });
    };
    let locale = Locale::try_from_str(tag).map_err(|_| undefined())?;
    // The library would ignore other keywords, such as the strength, and sort differently than asked.
    let is_supported = |key: &str| matches!(key, "co" | "kn" | "kf");
    if let Some((key, _)) = locale.extensions.unicode.keywords.iter().find(|(key, _)| !is_supported(key.as_str())) {
        return Err(Error::unsupported(format_args!("the collation keyword \"{key}\""), "Use co, kn or kf."));
    }
    Collator::try_new(locale.into(), CollatorOptions::default()).map_err(|_| undefined())
}

fn with_collator<T>(name: &str, work: impl FnOnce(&CollatorBorrowed<'static>) -> T) -> Result<T, Error> {
    COLLATORS.with_borrow_mut(|cache| {
        if let Some((_, collator)) = cache.iter().find(|(cached, _)| cached == name) {
            return Ok(work(collator));
        }
        cache.truncate(CACHED_COLLATORS - 1);
        cache.insert(0, (name.to_owned(), new_collator(name)?));
        Ok(work(&cache[0].1))
    })
}

/// Bytes whose order is that of the texts in the named collation. Different texts may have the same key.
///
/// # Errors
/// As [`require_icu_collation`].
pub fn sort_key(text: &str, collation: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let Ok(()) = with_collator(collation, |collator| collator.write_sort_key_to(text, &mut bytes))?;
    Ok(bytes)
}

/// An ICU collation under which keys are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Collation {
    pub name: Arc<str>,
    pub version: Arc<str>,
}

impl Collation {
    /// The named collation with this binary's data.
    pub fn current(name: Arc<str>) -> Collation {
        Collation { name, version: VERSION.into() }
    }

    /// Whether this binary computes the same sort keys.
    pub fn is_current(&self) -> bool {
        &*self.version == VERSION
    }

    fn sort_key(&self, text: &str) -> Result<Vec<u8>, Error> {
        if self.is_current() {
            return sort_key(text, &self.name);
        }
        let Collation { name, version } = self;
        let message = format!("keys were stored under version {version} of collation \"{name}\", not {VERSION}");
        Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Rebuild the table's indexes with REINDEX."))
    }
}

/// The order of one part of an index key or of a range partition key. The default is byte order.
///
/// A collated text is stored as its sort key and then itself, so it decodes exactly, and equal keys are equal texts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyOrder {
    /// The name after COLLATE in the definition of the key.
    pub written: Option<String>,
    pub collation: Option<Collation>,
}

impl KeyOrder {
    /// The name of its ICU collation; `None` for byte order.
    pub fn name(&self) -> Option<&str> {
        self.collation.as_ref().map(|collation| &*collation.name)
    }

    /// The COLLATE clause of the definition, after a space; empty if it has none.
    pub fn clause(&self) -> String {
        self.written.as_ref().map(|name| format!(" COLLATE {}", quote_ident(shown_collation(name)))).unwrap_or_default()
    }

    /// Appends the key encoding of a value.
    ///
    /// # Errors
    /// As [`key::encode_value`]; 55000 for another version of the collation.
    #[inline]
    pub fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), Error> {
        if let Some(collation) = &self.collation
            && let Some(text) = value.as_str()
        {
            key::encode_value(&Value::bytes(collation.sort_key(text)?), out)?;
        }
        key::encode_value(value, out)
    }

    /// Takes a value that is not NULL from the front of `input`.
    ///
    /// # Errors
    /// As [`key::decode_value`].
    #[inline]
    pub fn decode(&self, input: &mut &[u8], ty: &Type) -> Result<Value, Error> {
        if self.collation.is_some() {
            key::decode_value(input, &Type::Bytea)?;
        }
        key::decode_value(input, ty)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const NAMES: [&str; 5] = ["und-x-icu", "sv-x-icu", "cs-x-icu", "de-u-co-phonebk-x-icu", "und-u-kn-true-x-icu"];

    fn order(collation: Collation) -> KeyOrder {
        KeyOrder { written: None, collation: Some(collation) }
    }

    #[test]
    fn stored_keys_have_the_collators_order_and_then_byte_order_and_decode_exactly() {
        let alphabet = Vec::from_iter("aAäåÅbßszZ019 -_\u{1}\u{301}éch中😀".chars());
        let mut rng = StdRng::seed_from_u64(63);
        for name in NAMES {
            let order = order(Collation::current(name.into()));
            for _ in 0..1000 {
                let texts: [String; 2] = std::array::from_fn(|_| {
                    (0..rng.random_range(0..4)).map(|_| alphabet[rng.random_range(0..alphabet.len())]).collect()
                });
                let [first, second] = texts.each_ref().map(|text| {
                    let mut key = Vec::new();
                    order.encode(&Value::text(&**text), &mut key).unwrap();
                    key
                });
                let [a, b] = &texts;
                let expected = with_collator(name, |collator| collator.compare(a, b)).unwrap().then(a.cmp(b));
                assert_eq!(first.cmp(&second), expected, "{a:?} and {b:?} in {name}");
                let mut both = &[first, second.clone()].concat()[..];
                assert_eq!(order.decode(&mut both, &Type::Text), Ok(Value::text(&**a)));
                assert_eq!(both, second);
            }
        }
    }

    /// Indexes hold these keys. New data needs a new `VERSION`, and a way to keep the indexes of the old one working.
    #[test]
    fn sort_keys_are_those_of_the_recorded_version() {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        let everything = String::from_iter(('\u{1}'..'\u{3400}').chain('\u{1F300}'..'\u{1F400}'));
        for name in NAMES.into_iter().chain(["es-x-icu", "pl-x-icu", "tr-x-icu", "ja-x-icu", "zh-x-icu", "ru-x-icu"]) {
            hash.update(&sort_key(&everything, name).unwrap());
        }
        assert_eq!((VERSION, hash.digest()), ("icu4x-2.4", 0x6445_6119_3a31_1cc0));
    }

    #[test]
    fn no_key_is_computed_under_another_version() {
        let old = order(Collation { name: "und-x-icu".into(), version: "icu4x-1.0".into() });
        let error = old.encode(&Value::text("a"), &mut Vec::new()).unwrap_err();
        assert_eq!(error.code, SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
    }
}
