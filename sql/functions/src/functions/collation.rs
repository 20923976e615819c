//! The functions through which the binder applies a collation: sort keys and case mapping.
//!
//! The key of a value has the value's type, its ordinary order is the collation's, and it contains the value. These
//! functions are not in the registry, so they are never pushed down.

use std::sync::Arc;

use super::strings::{initial_capitals, lower_case, upper_case};
use super::{Body, FunctionSig};
use crate::collation::sort_key;
use crate::databases::Ctype;
use crate::error::Error;
use crate::extended::citext::{Citext, lower_of};
use crate::types::{Category, Type};
use crate::unicode;
use crate::value::{Value, mismatch};

/// The name of [`collation_key`].
pub const COLLATION_KEY: &str = "collation_key";
/// Ends the ICU part of a key. It is below every character of that part.
const SEPARATOR: char = '\u{1}';
const FIRST_KEY_CHARACTER: u32 = 2;

fn text(value: &Value) -> Result<&str, Error> {
    value.as_str().ok_or_else(|| mismatch("text", value))
}

/// Whether values of this type contain strings that follow a database's default collation. A `name` does not.
pub fn has_collated_strings(ty: &Type) -> bool {
    match ty.element().unwrap_or(ty) {
        Type::Name => false,
        ty if ty.is_record() => ty.fields().is_none_or(|all| all.iter().any(|field| has_collated_strings(&field.ty))),
        ty => matches!(ty.category(), Category::String | Category::Unknown),
    }
}

/// Replaces the strings in a value, also in its elements and fields.
fn map_strings(value: &Value, change: &dyn Fn(&Value) -> Result<Value, Error>) -> Result<Value, Error> {
    match value {
        Value::Null => Ok(Value::Null),
        Value::Array(array) => Ok(array.map(array.element_type().clone(), |it| map_strings(it, change))?.into()),
        Value::Record(record) => {
            let values = record.values().iter().zip(record.fields()).map(|(value, field)| {
                match has_collated_strings(&field.ty) {
                    true => stacker::maybe_grow(64 << 10, 1 << 20, || map_strings(value, change)),
                    false => Ok(value.clone()),
                }
            });
            Ok(Value::record(record.ty().clone(), values.collect::<Result<_, _>>()?))
        }
        string => change(string),
    }
}

fn key_of(string: &Value, collation: &str) -> Result<Value, Error> {
    let key = |compared: &str, original: &str| -> Result<Arc<str>, Error> {
        let bytes = sort_key(compared, collation)?.into_iter();
        let characters = bytes.filter_map(|byte| char::from_u32(u32::from(byte) + FIRST_KEY_CHARACTER));
        Ok(String::from_iter(characters.chain([SEPARATOR]).chain(original.chars())).into())
    };
    Ok(match string {
        Value::Text(text) => Value::Text(key(text, text)?),
        Value::Char(text) => Value::Char(key(text.trim_end_matches(' '), text)?),
        // The key is compared in lower case too, which does not change hexadecimal digits.
        other => {
            let Citext(text) = other.datum::<Citext>()?;
            let key = hex::encode(sort_key(&String::from_iter(text.chars().map(lower_of)), collation)?);
            Value::of(Citext(format!("{key}{SEPARATOR}{text}").into()))
        }
    })
}

fn string_of(key: &Value) -> Result<Value, Error> {
    let original = |key: &str| Arc::from(key.split_once(SEPARATOR).map_or("", |(_, original)| original));
    Ok(match key {
        Value::Text(key) => Value::Text(original(key)),
        Value::Char(key) => Value::Char(original(key)),
        other => Value::of(Citext(original(&other.datum::<Citext>()?.0))),
    })
}

/// Takes a value of type `ty` and the name of an ICU collation, and returns the value's key.
pub fn collation_key(ty: &Type) -> FunctionSig {
    let body = Body::Code(|_, arguments| {
        let collation = text(&arguments[1])?;
        map_strings(&arguments[0], &|string| key_of(string, collation))
    });
    FunctionSig::new(COLLATION_KEY, vec![ty.clone(), Type::Text], ty.clone(), body)
}

/// The inverse of [`collation_key`].
pub fn value_of_collation_key(ty: &Type) -> FunctionSig {
    let body = Body::Code(|_, arguments| map_strings(&arguments[0], &string_of));
    FunctionSig::new("value_of_collation_key", vec![ty.clone()], ty.clone(), body)
}

fn has_dotless_i(collation: &str) -> bool {
    matches!(crate::parse::underlying_collation(collation).split('-').next(), Some("tr" | "az"))
}

/// `upper` or `lower` with Unicode's full case mapping. The second argument is the name of an ICU collation.
pub fn collated_case_mapping(name: &str) -> Option<FunctionSig> {
    let body = match name {
        "upper" => Body::Code(|_, arguments| {
            let (original, is_turkic) = (text(&arguments[0])?, has_dotless_i(text(&arguments[1])?));
            Ok(Value::text(if is_turkic {
                unicode::uppercase_text(&original.replace('i', "İ"))
            } else {
                unicode::uppercase_text(original)
            }))
        }),
        "lower" => Body::Code(|_, arguments| {
            let (original, is_turkic) = (text(&arguments[0])?, has_dotless_i(text(&arguments[1])?));
            let dotted = is_turkic.then(|| original.replace('I', "ı").replace('İ', "i"));
            Ok(Value::text(unicode::lowercase_text(dotted.as_deref().unwrap_or(original))))
        }),
        "casefold" => Body::Code(|_, arguments| {
            let (original, is_turkic) = (text(&arguments[0])?, has_dotless_i(text(&arguments[1])?));
            let dotted = is_turkic.then(|| original.replace('I', "ı").replace('İ', "i"));
            Ok(Value::text(fold_case(dotted.as_deref().unwrap_or(original))))
        }),
        _ => return None,
    };
    Some(FunctionSig::new(name, vec![Type::Text, Type::Text], Type::Text, body))
}

/// `upper`, `lower`, `initcap` or `casefold` for the letters of ASCII alone. The second argument is the name of the
/// collation, which tells a call from one that follows the database's `LC_CTYPE`.
pub fn ascii_case_mapping(name: &str) -> Option<FunctionSig> {
    let body = match name {
        "upper" => Body::Code(|_, a| Ok(Value::text(upper_case(Ctype::Ascii, text(&a[0])?)))),
        "lower" | "casefold" => Body::Code(|_, a| Ok(Value::text(lower_case(Ctype::Ascii, text(&a[0])?)))),
        "initcap" => Body::Code(|_, a| Ok(Value::text(initial_capitals(Ctype::Ascii, text(&a[0])?)))),
        _ => return None,
    };
    Some(FunctionSig::new(name, vec![Type::Text, Type::Text], Type::Text, body))
}

/// Unicode's full case folding, derived from the case mappings.
fn fold_case(original: &str) -> String {
    let mut folded = String::with_capacity(original.len());
    for letter in original.chars() {
        match letter {
            'ı' => folded.push(letter),
            // Cherokee folds to upper case.
            '\u{13A0}'..='\u{13FD}' | '\u{AB70}'..='\u{ABBF}' => folded.extend(unicode::uppercase(letter)),
            _ => folded.extend(unicode::lowercase(letter).flat_map(unicode::uppercase).flat_map(unicode::lowercase)),
        }
    }
    folded
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// Makes a value of a string type, and gives the text by which that type compares.
    type Kind = (fn(Arc<str>) -> Value, fn(&str) -> String);

    #[test]
    fn keys_have_the_collations_order_keep_equality_and_contain_the_value() {
        let alphabet = Vec::from_iter("aAäÄbßsZ0 -\u{1}\u{301}中".chars());
        let mut rng = StdRng::seed_from_u64(63);
        let kinds: [Kind; 3] = [
            (Value::Text, str::to_owned),
            (Value::Char, |text| text.trim_end_matches(' ').to_owned()),
            (|text| Value::of(Citext(text)), unicode::lowercase_text),
        ];
        for (make, compared) in kinds {
            for _ in 0..2000 {
                let texts: [String; 2] = std::array::from_fn(|_| {
                    (0..rng.random_range(0..4)).map(|_| alphabet[rng.random_range(0..alphabet.len())]).collect()
                });
                let values = texts.each_ref().map(|text| make(text.as_str().into()));
                let [a, b] = values.each_ref().map(|value| key_of(value, "sv-x-icu").unwrap());
                let [first, second] = texts.each_ref().map(|text| sort_key(&compared(text), "sv-x-icu").unwrap());
                assert_eq!(a.cmp(&b), first.cmp(&second).then(values[0].cmp(&values[1])), "{texts:?}");
                assert_eq!(format!("{:?}", string_of(&a).unwrap()), format!("{:?}", values[0]));
            }
        }
    }
}
