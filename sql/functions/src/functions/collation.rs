//! ICU collations: sort keys and case mapping.
//!
//! Every collation is deterministic. Strings that ICU considers equal are ordered by their bytes, so equality, hashing
//! and uniqueness never depend on a collation. Sort keys may change with ICU's data. They are therefore never stored,
//! and these functions are not in the registry, so they are never pushed down either.

use std::cell::RefCell;

use icu_collator::options::CollatorOptions;
use icu_collator::{Collator, CollatorBorrowed};
use icu_locale_core::Locale;

use super::{Body, FunctionSig};
use crate::error::{Error, SqlState};
use crate::types::Type;
use crate::value::{Value, mismatch};

const ICU_SUFFIX: &str = "-x-icu";
/// Ends the ICU part of a sort key. It is below every character of that part.
const SEPARATOR: char = '\u{1}';
const FIRST_KEY_CHARACTER: u32 = 2;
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

fn new_collator(name: &str) -> Result<CollatorBorrowed<'static>, Error> {
    let hint = "Use \"C\", or an ICU collation such as \"en-US-x-icu\" or \"und-x-icu\".";
    let undefined = || {
        let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
        Error::new(SqlState::UNDEFINED_OBJECT, message).with_hint(hint)
    };
    let Some(tag) = name.strip_suffix(ICU_SUFFIX) else {
        let is_system_locale = name.split_once('_').is_some_and(|(language, _)| matches!(language.len(), 2 | 3));
        return Err(if is_system_locale {
            Error::unsupported(format_args!("collation \"{name}\""), hint)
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

fn text(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| mismatch("text", value))
}

fn sort_key(text: &str, collation: &str) -> Result<String, Error> {
    let mut bytes = Vec::new();
    let Ok(()) = with_collator(collation, |collator| collator.write_sort_key_to(text, &mut bytes))?;
    let mut key: String =
        bytes.into_iter().filter_map(|byte| char::from_u32(u32::from(byte) + FIRST_KEY_CHARACTER)).collect();
    key.push(SEPARATOR);
    key.push_str(text);
    Ok(key)
}

/// Takes a text and the name of an ICU collation, and returns a text whose byte order is that collation's order.
pub fn collation_key() -> FunctionSig {
    let body = Body::Code(|_, arguments| Ok(Value::text(sort_key(text(&arguments[0])?, text(&arguments[1])?)?)));
    FunctionSig::new("collation_key", vec![Type::Text, Type::Text], Type::Text, body)
}

/// The inverse of [`collation_key`].
pub fn text_of_collation_key() -> FunctionSig {
    let body = Body::Code(|_, arguments| {
        Ok(Value::text(text(&arguments[0])?.split_once(SEPARATOR).map_or("", |(_, original)| original)))
    });
    FunctionSig::new("text_of_collation_key", vec![Type::Text], Type::Text, body)
}

fn has_dotless_i(collation: &str) -> bool {
    matches!(collation.split('-').next(), Some("tr" | "az"))
}

/// `upper` or `lower` with Unicode's full case mapping. The second argument is the name of an ICU collation.
pub fn collated_case_mapping(name: &str) -> Option<FunctionSig> {
    let body = match name {
        "upper" => Body::Code(|_, arguments| {
            let (original, is_turkic) = (text(&arguments[0])?, has_dotless_i(text(&arguments[1])?));
            Ok(Value::text(if is_turkic {
                original.replace('i', "İ").to_uppercase()
            } else {
                original.to_uppercase()
            }))
        }),
        "lower" => Body::Code(|_, arguments| {
            let (original, is_turkic) = (text(&arguments[0])?, has_dotless_i(text(&arguments[1])?));
            let dotted = is_turkic.then(|| original.replace('I', "ı").replace('İ', "i"));
            Ok(Value::text(dotted.as_deref().unwrap_or(original).to_lowercase()))
        }),
        _ => return None,
    };
    Some(FunctionSig::new(name, vec![Type::Text, Type::Text], Type::Text, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_order_is_the_collators_order_and_then_byte_order() {
        let alphabet: Vec<char> = "aAäåÅbßszZ019 -_\u{1}\u{301}éch中😀".chars().collect();
        let mut state = 0x9e37_79b9_7f4a_7c15_u64;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        for name in ["und-x-icu", "sv-x-icu", "cs-x-icu", "de-u-co-phonebk-x-icu", "und-u-kn-true-x-icu"] {
            for _ in 0..1000 {
                let [a, b]: [String; 2] =
                    std::array::from_fn(|_| (0..below(4)).map(|_| alphabet[below(alphabet.len())]).collect());
                let expected = with_collator(name, |collator| collator.compare(&a, &b)).unwrap().then(a.cmp(&b));
                let keys = (sort_key(&a, name).unwrap(), sort_key(&b, name).unwrap());
                assert_eq!(keys.0.cmp(&keys.1), expected, "{a:?} and {b:?} in {name}");
                assert_eq!(keys.0.split_once(SEPARATOR).unwrap().1, a);
            }
        }
    }
}
