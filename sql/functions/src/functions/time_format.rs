//! `to_char`, `to_timestamp` and `to_date`: dates and times by patterns such as `YYYY-MM-DD HH24:MI:SS`.
//!
//! This module splits a pattern into items; [`mod@write`] and [`read`] interpret them.

mod read;
mod write;

pub(super) use read::{to_date, to_timestamp};
pub(super) use write::to_char_timestamp;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
const ROMAN_MONTHS: [&str; 12] = ["I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"];

/// The Julian day of 2000-01-01.
const JULIAN_2000: i64 = 2_451_545;

/// The keywords, each listed before its own prefixes.
const KEYWORDS: &[&str] = &[
    "A.D.", "A.M.", "AD", "AM", "B.C.", "BC", "CC", "DAY", "DDD", "DD", "DY", "D", "FF1", "FF2", "FF3", "FF4", "FF5",
    "FF6", "FX", "HH24", "HH12", "HH", "IDDD", "ID", "IW", "IYYY", "IYY", "IY", "I", "J", "MI", "MM", "MONTH", "MON",
    "MS", "OF", "P.M.", "PM", "Q", "RM", "SSSSS", "SSSS", "SS", "TZH", "TZM", "TZ", "US", "WW", "W", "Y,YYY", "YYYY",
    "YYY", "YY", "Y",
];

/// The case in which a keyword is written, which is also that of the names it stands for.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Case {
    Upper,
    Lower,
    /// Only `Day`, `Dy`, `Month` and `Mon`.
    Capitalized,
}

impl Case {
    /// `name` is capitalized or in upper case.
    fn apply(self, name: &str) -> String {
        match self {
            Case::Upper => name.to_ascii_uppercase(),
            Case::Lower => name.to_ascii_lowercase(),
            Case::Capitalized => name.to_owned(),
        }
    }
}

/// A keyword with its prefix and suffix.
#[derive(Clone, Copy, Debug)]
struct Field<'a> {
    /// In upper case.
    keyword: &'static str,
    /// As in the pattern, for errors.
    written: &'a str,
    case: Case,
    /// `FM`: no padding.
    fill_mode: bool,
    /// `TM`: names are not padded.
    translated: bool,
    /// `TH` or `th`.
    ordinal: Option<Case>,
}

#[derive(Clone, Copy, Debug)]
enum Item<'a> {
    Field(Field<'a>),
    /// White space or ASCII punctuation outside quotes.
    Separator(char),
    Literal(char),
}

fn parse(pattern: &str) -> Vec<Item<'_>> {
    let (mut items, mut rest) = (Vec::new(), pattern);
    while !rest.is_empty() {
        let prefix = take_any(&mut rest, &["FM", "fm", "TM", "tm"]);
        if let Some((keyword, case)) = keyword(rest) {
            let (written, tail) = rest.split_at(keyword.len());
            rest = tail;
            let ordinal = match take_any(&mut rest, &["TH", "th", "SP"]) {
                Some("TH") => Some(Case::Upper),
                Some("th") => Some(Case::Lower),
                _ => None,
            };
            let (fill_mode, translated) = (matches!(prefix, Some("FM" | "fm")), matches!(prefix, Some("TM" | "tm")));
            items.push(Item::Field(Field { keyword, written, case, fill_mode, translated, ordinal }));
            continue;
        }
        let is_quoted = rest.starts_with('"');
        items.extend(take_text(&mut rest).chars().map(|character| {
            let separates = character.is_ascii_punctuation() || character.is_ascii_whitespace();
            if separates && !is_quoted { Item::Separator(character) } else { Item::Literal(character) }
        }));
    }
    items
}

fn take_any(rest: &mut &str, choices: &[&'static str]) -> Option<&'static str> {
    let found = *choices.iter().find(|choice| rest.starts_with(**choice))?;
    *rest = &rest[found.len()..];
    Some(found)
}

/// Consumes one character of a pattern, or a string in double quotes. A backslash escapes any character inside quotes,
/// and only a quote outside.
pub(super) fn take_text(rest: &mut &str) -> String {
    let (mut characters, mut text) = (rest.chars(), String::new());
    match characters.next() {
        Some('"') => {
            while let Some(character) = characters.next().filter(|character| *character != '"') {
                text.push(if character == '\\' { characters.next().unwrap_or('\\') } else { character });
            }
        }
        Some('\\') if characters.as_str().starts_with('"') => text.extend(characters.next()),
        other => text.extend(other),
    }
    *rest = characters.as_str();
    text
}

fn keyword(text: &str) -> Option<(&'static str, Case)> {
    let first = text.bytes().next()?.to_ascii_uppercase();
    KEYWORDS.iter().filter(|keyword| keyword.as_bytes()[0] == first).find_map(|&keyword| {
        let head = text.get(..keyword.len()).filter(|head| head.eq_ignore_ascii_case(keyword))?;
        let case = match head {
            "Day" | "Dy" | "Month" | "Mon" => Case::Capitalized,
            _ if head == keyword => Case::Upper,
            _ if !head.bytes().any(|byte| byte.is_ascii_uppercase()) => Case::Lower,
            _ => return None,
        };
        Some((keyword, case))
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::context::testing::test_context;
    use crate::value::{Interval, USECS_PER_DAY, Value};

    #[test]
    fn complete_patterns_read_what_they_wrote() {
        let (context, mut rng) = (test_context(), StdRng::seed_from_u64(44));
        let dates = ["YYYY-MM-DD BC", "FMDDth Month Y,YYY ad", "J", "YYYY DDD B.C.", "DD RM YYYY BC"];
        let times = [" HH24:MI:SS.US", r#" "at" HH12:MI:SS.FF6 a.m."#, " SSSS US"];
        for _ in 0..2000 {
            // Offsets have whole minutes from 1894 on.
            let moment = Value::TimestampTz(rng.random_range(-38_000 * USECS_PER_DAY..900_000 * USECS_PER_DAY));
            let (date, time) = (dates.choose(&mut rng).unwrap(), times.choose(&mut rng).unwrap());
            let pattern = Value::text(format!("{date}{time} TZH:TZM"));
            let text = to_char_timestamp(&context, &[moment.clone(), pattern.clone()]).unwrap();
            assert_eq!(to_timestamp(&context, &[text.clone(), pattern]), Ok(moment), "{text:?}");
        }
    }

    #[test]
    fn any_pattern_and_input_give_a_value_or_an_error_of_the_data() {
        let (context, mut rng) = (test_context(), StdRng::seed_from_u64(45));
        let patterns = [KEYWORDS, &["FM", "th", " ", "-", "\"", "\\", "ä"]].concat();
        let inputs = ["2147483647", "-2147483648", "0", "7", "12", "-", "+", " ", ",", "ä", "Jan", "BC", "pm", "XI"];
        for _ in 0..20_000 {
            let mut text = |pieces: &[&str]| {
                let length = rng.random_range(0..5);
                Value::text((0..length).filter_map(|_| pieces.choose(&mut rng).copied()).collect::<String>())
            };
            let (pattern, input) = (text(&patterns), text(&inputs));
            let interval = Value::Interval(Interval { months: rng.random(), days: rng.random(), micros: rng.random() });
            let results = [
                to_char_timestamp(&context, &[interval, pattern.clone()]),
                to_timestamp(&context, &[input.clone(), pattern.clone()]),
                to_date(&context, &[input.clone(), pattern.clone()]),
            ];
            for error in results.into_iter().filter_map(Result::err) {
                assert!(matches!(error.code.class(), "22" | "0A"), "{input:?} by {pattern:?}: {error}");
            }
        }
    }
}
