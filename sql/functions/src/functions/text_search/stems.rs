//! Word stems as PostgreSQL 15 and 18 compute them.
//!
//! The library predates the Snowball rules of both releases, and no release of Snowball matches PostgreSQL 18. The
//! later rules are therefore applied here, before and after the library's. Stored vectors depend on these results.

use rust_stemmers::{Algorithm, Stemmer};

use crate::databases::Stemmers;

/// The stem of a word in lower case.
pub(super) fn stem(algorithm: Algorithm, stemmers: Stemmers, word: &str) -> String {
    let library = |word: &str| Stemmer::create(algorithm).stem(word).into_owned();
    match algorithm {
        Algorithm::Russian => library(&word.replace('ё', "е")),
        Algorithm::French if word.contains(['ë', 'ï']) => {
            library(&mark_diaereses(word)).replace("Hi", "ï").replace("Hù", "ï").replace("He", "ë").replace('H', "")
        }
        Algorithm::Greek if stemmers == Stemmers::Postgres18 && matches!(word, "ισα" | "ίσα") => "ισ".to_owned(),
        // The library panics at a few words, such as "εμπύρετε". They stay as they are.
        Algorithm::Greek => std::panic::catch_unwind(|| library(word)).unwrap_or_else(|_| word.to_owned()),
        _ if stemmers == Stemmers::Postgres15 => library(word),
        Algorithm::English => short_english_stem(word).map_or_else(|| library(word), str::to_owned),
        Algorithm::German => library(&prepare_german(word)),
        Algorithm::Italian if word == "divano" => "divan".to_owned(),
        // The library knows only the letters with a cedilla; the correct ones have a comma.
        Algorithm::Romanian => library(&word.replace('ș', "ş").replace('ț', "ţ")).replace('ş', "ș").replace('ţ', "ț"),
        Algorithm::Swedish => shorten_swedish(word, library(word)),
        _ => library(word),
    }
}

/// The consonant H stands for the diaeresis. An ï may begin a noun or adjective suffix but no verb ending, so elsewhere
/// it becomes ù, a vowel that no suffix has.
fn mark_diaereses(word: &str) -> String {
    let mut marked = String::new();
    for (n, part) in word.replace('ë', "He").split('ï').enumerate() {
        let begins_suffix = ["qu", "sm", "st", "té", "f", "v", "c"].iter().any(|rest| part.starts_with(rest));
        marked.extend((n > 0).then_some(if begins_suffix { "Hi" } else { "Hù" }));
        marked.push_str(part);
    }
    marked
}

/// Verbs such as "add" and "err" keep their double consonant.
fn short_english_stem(word: &str) -> Option<&str> {
    let (stem, ending) = word.split_at_checked(3)?;
    let is_short = matches!(stem.as_bytes(), [b'a' | b'e' | b'o', a, b] if a == b && b"bdfgmnprt".contains(a));
    (is_short && matches!(ending.strip_suffix('s').unwrap_or(ending), "ed" | "edly" | "ing" | "ingly")).then_some(stem)
}

/// The byte offset of Snowball's region R1, to which suffixes are confined: behind the first consonant that follows a
/// vowel, and behind at least three letters.
fn suffix_region(word: &str, vowels: &str) -> Option<usize> {
    let mut letters = word.char_indices().skip_while(|(_, letter)| !vowels.contains(*letter));
    let (at, consonant) = letters.find(|(_, letter)| !vowels.contains(*letter))?;
    let (third_at, third) = word.char_indices().nth(2)?;
    Some((at + consonant.len_utf8()).max(third_at + third.len_utf8()))
}

/// Rewrites a word so that the library's rules give its newer stem.
fn prepare_german(word: &str) -> String {
    const VOWELS: &str = "aeiouyäöü";
    let mut letters = Vec::from_iter(word.replace('ß', "ss").chars());
    // Between vowels, u and y are consonants, which the library writes in upper case.
    for at in 1..letters.len().saturating_sub(1) {
        if matches!(letters[at], 'u' | 'y') && VOWELS.contains(letters[at - 1]) && VOWELS.contains(letters[at + 1]) {
            letters[at] = letters[at].to_ascii_uppercase();
        }
    }
    let with_umlauts = |part: &str| part.replace("ae", "ä").replace("oe", "ö").replace("ue", "ü");
    let word = Vec::from_iter(String::from_iter(letters).split("qu").map(with_umlauts)).join("qu");
    let Some(region) = suffix_region(&word, VOWELS) else { return word };
    // The library removes one ending in its first step. A final "e" uses that step up.
    for (ending, replacement) in [("erinnen", "er"), ("erin", "er"), ("lns", "le"), ("ln", "le")] {
        match word.strip_suffix(ending) {
            Some(rest) if rest.len() >= region => return format!("{rest}{replacement}"),
            Some(_) => return word + "e",
            None => {}
        }
    }
    if word.ends_with("system") { word + "e" } else { word }
}

/// Turns "öst" into "ös" after more consonants than the library does.
fn shorten_swedish(word: &str, mut stem: String) -> String {
    let is_due = stem.strip_suffix("öst").is_some_and(|rest| {
        let removed = word.get(stem.len()..).unwrap_or_default();
        rest.ends_with(['i', 'k', 'l', 'n', 'p', 'r', 't', 'u', 'v'])
            && suffix_region(word, "aeiouyäåö").is_some_and(|region| rest.len() >= region)
            // Only one suffix of the last step is removed.
            && !["lig", "ig", "els"].iter().any(|suffix| removed.starts_with(suffix))
    });
    if is_due {
        stem.pop();
    }
    stem
}
