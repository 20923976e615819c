//! The extension `pg_trgm`: the similarity of texts, measured by the groups of three characters that they share.
//!
//! Indexes store the results of [`trigrams`], so these must never change.

use std::collections::HashMap;

use super::registry::definition::{Definition, function, operator};
use super::strings::text;
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::Error;
use crate::extended::citext::lower_of;
use crate::extended::text_search::{is_letter, legacy_crc};
use crate::types::Type;
use crate::value::{Array, Value, mismatch};

/// Three ASCII characters, or a checksum of three characters.
pub type Trigram = [u8; 3];

/// The name of the extension.
pub const PG_TRGM: &str = "pg_trgm";
const SIMILARITY_THRESHOLD: &str = "pg_trgm.similarity_threshold";

/// Declares an operator together with the function behind it.
macro_rules! definitions {
    ($($symbol:literal $name:literal $result:literal $(.$mark:ident())? => $eval:expr;)* [$($other:expr,)*]) => {
        &[
            $(
                operator(concat!($symbol, "(text, text) -> ", $result), $eval)$(.$mark())?.extension(PG_TRGM),
                function(concat!($name, "(text, text) -> ", $result), |context, a| {
                    let eval: super::BinaryEval = $eval;
                    eval(context, &a[0], &a[1])
                })$(.$mark())?.extension(PG_TRGM),
            )*
            $($other.extension(PG_TRGM),)*
        ]
    };
}

pub(super) const DEFINITIONS: &[Definition] = definitions! {
    "%" "similarity_op" "bool" .stable() => |c, a, b| reaches(c, "%", similarity(a, b)?);
    "<%" "word_similarity_op" "bool" .stable() => |c, a, b| reaches(c, "<%", word_similarity(a, b, false)?);
    "%>" "word_similarity_commutator_op" "bool" .stable() => |c, a, b| reaches(c, "%>", word_similarity(b, a, false)?);
    "<<%" "strict_word_similarity_op" "bool" .stable() => |c, a, b| reaches(c, "<<%", word_similarity(a, b, true)?);
    "%>>" "strict_word_similarity_commutator_op" "bool" .stable() =>
        |c, a, b| reaches(c, "%>>", word_similarity(b, a, true)?);
    "<->" "similarity_dist" "float4" => |_, a, b| similarity(a, b).map(distance);
    "<<->" "word_similarity_dist_op" "float4" => |_, a, b| word_similarity(a, b, false).map(distance);
    "<->>" "word_similarity_dist_commutator_op" "float4" => |_, a, b| word_similarity(b, a, false).map(distance);
    "<<<->" "strict_word_similarity_dist_op" "float4" => |_, a, b| word_similarity(a, b, true).map(distance);
    "<->>>" "strict_word_similarity_dist_commutator_op" "float4" => |_, a, b| word_similarity(b, a, true).map(distance);
    [
        function("similarity(text, text) -> float4", |_, a| similarity(&a[0], &a[1]).map(Value::Float4)),
        function("word_similarity(text, text) -> float4", |_, a| {
            word_similarity(&a[0], &a[1], false).map(Value::Float4)
        }),
        function("strict_word_similarity(text, text) -> float4", |_, a| {
            word_similarity(&a[0], &a[1], true).map(Value::Float4)
        }),
        function("show_trgm(text) -> text[]", show_trgm),
        function("show_limit() -> float4", |context, _| Ok(Value::Float4(threshold(context, "%")? as f32))).stable(),
        function("set_limit(float4) -> float4", set_limit).volatile(),
    ]
};

/// Whether an operator belongs to this extension.
pub fn provides(operator: &super::BinaryFn) -> bool {
    let is_ours = |it: &Definition| it.signature.split('(').next() == Some(operator.op.symbol());
    operator.left == Type::Text && DEFINITIONS.iter().any(is_ours)
}

fn is_word_character(c: char) -> bool {
    c.is_ascii_digit() || is_letter(c)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_word_character(c)).filter(|word| !word.is_empty())
}

/// The trigrams of a part of a word. A word has two spaces before its start and one after its end.
fn of_part(part: &str, starts_word: bool, ends_word: bool) -> impl Iterator<Item = Trigram> {
    let padding = std::iter::repeat_n(' ', if starts_word { 2 } else { 0 });
    let characters = padding.chain(part.chars().map(lower_of)).chain(ends_word.then_some(' '));
    let windows = characters.scan([' '; 3], |window, c| {
        *window = [window[1], window[2], c];
        Some(*window)
    });
    windows.skip(2).map(|window| {
        if window.iter().all(char::is_ascii) {
            return window.map(|c| c as u8);
        }
        let [first, second, third, _] = legacy_crc(String::from_iter(window).as_bytes()).to_le_bytes();
        [first, second, third]
    })
}

fn sorted_set(trigrams: impl IntoIterator<Item = Trigram>) -> Vec<Trigram> {
    let mut trigrams = Vec::from_iter(trigrams);
    trigrams.sort_unstable();
    trigrams.dedup();
    trigrams
}

/// The distinct trigrams of the words of a text, in lower case and in ascending order.
pub fn trigrams(text: &str) -> Vec<Trigram> {
    sorted_set(words(text).flat_map(|word| of_part(word, true, true)))
}

/// The trigrams that every text has which matches a LIKE or ILIKE pattern with the default escape character.
pub fn like_trigrams(pattern: &str) -> Vec<Trigram> {
    let (mut found, mut part, mut starts_word) = (Vec::new(), String::new(), true);
    let mut characters = pattern.chars();
    loop {
        let next = characters.next();
        let is_wildcard = matches!(next, Some('%' | '_'));
        match if next == Some('\\') { characters.next() } else { next } {
            Some(c) if is_word_character(c) => part.push(c),
            other => {
                if !part.is_empty() {
                    found.extend(of_part(&part, starts_word, !is_wildcard));
                }
                if other.is_none() {
                    return sorted_set(found);
                }
                part.clear();
                starts_word = !is_wildcard;
            }
        }
    }
}

/// The similarity from which the operator with this symbol is true.
///
/// # Errors
/// XX000 if the session lacks the setting.
pub fn threshold(context: &dyn EvalContext, symbol: &str) -> Result<f64, Error> {
    let name = match symbol {
        "<%" | "%>" => "pg_trgm.word_similarity_threshold",
        "<<%" | "%>>" => "pg_trgm.strict_word_similarity_threshold",
        _ => SIMILARITY_THRESHOLD,
    };
    context
        .setting(name)
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| Error::internal(format!("{name} is not set")))
}

fn reaches(context: &dyn EvalContext, symbol: &str, similarity: f32) -> Result<Value, Error> {
    Ok((f64::from(similarity) >= threshold(context, symbol)?).into())
}

fn distance(similarity: f32) -> Value {
    Value::Float4(1.0 - similarity)
}

/// The size of the intersection of two sets, divided by the size of their union.
fn ratio(shared: usize, left: usize, right: usize) -> f32 {
    if shared == 0 { 0.0 } else { shared as f32 / (left + right - shared) as f32 }
}

fn similarity(left: &Value, right: &Value) -> Result<f32, Error> {
    let (left, right) = (trigrams(text(left)?), trigrams(text(right)?));
    let shared = left.iter().filter(|trigram| right.binary_search(trigram).is_ok()).count();
    Ok(ratio(shared, left.len(), right.len()))
}

/// One trigram of the text that [`word_similarity`] searches.
struct Occurrence {
    /// The same number for equal trigrams.
    id: usize,
    is_wanted: bool,
    starts_word: bool,
    ends_word: bool,
}

/// The number of distinct trigrams in a range of occurrences, and how many of them are wanted.
#[derive(Clone, Copy, Default)]
struct Counts {
    distinct: usize,
    shared: usize,
}

/// The greatest similarity between `wanted` and a run of the trigrams of `searched`; if `is_strict`, of whole words.
///
/// As in PostgreSQL the search is greedy: the start of the run only moves forward, and only if that improves it.
fn word_similarity(wanted: &Value, searched: &Value, is_strict: bool) -> Result<f32, Error> {
    let wanted = trigrams(text(wanted)?);
    let (mut ids, mut occurrences) = (HashMap::new(), Vec::new());
    for word in words(text(searched)?) {
        let last = word.chars().count();
        for (n, trigram) in of_part(word, true, true).enumerate() {
            let unused = ids.len();
            let (id, is_wanted) = (*ids.entry(trigram).or_insert(unused), wanted.binary_search(&trigram).is_ok());
            occurrences.push(Occurrence { id, is_wanted, starts_word: n == 0, ends_word: n == last });
        }
    }
    let first = if is_strict { Some(0) } else { occurrences.iter().position(|it| it.is_wanted) };
    let Some(mut start) = first else { return Ok(0.0) };
    let score = |counts: Counts| ratio(counts.shared, wanted.len(), counts.distinct);
    let (mut latest, mut counts, mut best) = (vec![None; ids.len()], Counts::default(), 0.0_f32);
    for (end, occurrence) in occurrences.iter().enumerate().skip(start) {
        if latest[occurrence.id].replace(end).is_none_or(|earlier| earlier < start) {
            counts.distinct += 1;
            counts.shared += usize::from(occurrence.is_wanted);
        }
        if !(if is_strict { occurrence.ends_word } else { occurrence.is_wanted }) {
            continue;
        }
        check_interrupt()?;
        let mut shorter = counts;
        for (candidate, dropped) in occurrences.iter().enumerate().take(end + 1).skip(start) {
            if (!is_strict || dropped.starts_word) && score(shorter) > score(counts) {
                (start, counts) = (candidate, shorter);
            }
            if latest[dropped.id] == Some(candidate) {
                shorter.distinct -= 1;
                shorter.shared -= usize::from(dropped.is_wanted);
            }
            if shorter.shared == 0 {
                break;
            }
        }
        best = best.max(score(counts));
    }
    Ok(best)
}

fn show_trgm(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let mut trigrams = trigrams(text(&arguments[0])?);
    trigrams.sort_unstable_by_key(|trigram| trigram.map(|byte| byte as i8));
    let shown = trigrams.into_iter().map(|trigram| {
        if trigram.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b' ') {
            Value::text(String::from_iter(trigram.map(char::from)))
        } else {
            Value::text(format!("0x{}", hex::encode(trigram)))
        }
    });
    Ok(Array::new(Type::Text, shown.collect()).into())
}

fn set_limit(context: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let Value::Float4(limit) = arguments[0] else {
        return Err(mismatch("real", &arguments[0]));
    };
    context.change_setting(SIMILARITY_THRESHOLD, &limit.to_string(), false)?;
    Ok(Value::Float4(limit))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt as _, SeedableRng};

    use super::*;

    #[test]
    fn a_text_has_all_trigrams_of_the_patterns_that_it_matches() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2000 {
            let (mut text, mut pattern) = (String::new(), String::new());
            for _ in 0..random.random_range(0..12) {
                let c = *['a', 'B', 'c', 'é', '1', ' ', '%', '_', '\\'].choose(&mut random).expect("not empty");
                text.push(c);
                match random.random_range(0..8) {
                    0 => pattern.push('%'),
                    1 => pattern.push('_'),
                    _ if "%_\\".contains(c) => pattern.extend(['\\', c]),
                    _ => pattern.push(c),
                }
            }
            let present = trigrams(&text);
            assert!(like_trigrams(&pattern).iter().all(|it| present.contains(it)), "{text:?} LIKE {pattern:?}");
        }
        assert_eq!(like_trigrams("%Abc d_"), [*b"  d", *b"abc", *b"bc "]);
    }
}
