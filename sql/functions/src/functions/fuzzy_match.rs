//! The edit distance and Soundex functions of the extension `fuzzystrmatch`.

use super::registry::definition::{Definition, function, of_extension};
use super::strings::{int, text};
use crate::error::{Error, SqlState};
use crate::value::Value;

/// The distance takes quadratic time. This is PostgreSQL's limit.
const MAX_CHARACTERS: usize = 255;

pub(super) const DEFINITIONS: &[Definition] = &of_extension(
    "fuzzystrmatch",
    [
        function("levenshtein(text, text) -> int4", |_, a| levenshtein(a, None)),
        function("levenshtein(text, text, int4, int4, int4) -> int4", |_, a| levenshtein(a, None)),
        function("levenshtein_less_equal(text, text, int4) -> int4", |_, a| levenshtein(&a[..2], a.last())),
        function("levenshtein_less_equal(text, text, int4, int4, int4, int4) -> int4", |_, a| {
            levenshtein(&a[..5], a.last())
        }),
        function("soundex(text) -> text", |_, a| Ok(Value::text(soundex(text(&a[0])?)))),
        function("text_soundex(text) -> text", |_, a| Ok(Value::text(soundex(text(&a[0])?)))),
        function("difference(text, text) -> int4", |_, a| difference(text(&a[0])?, text(&a[1])?)),
    ],
);

/// The arguments are two texts, and perhaps the costs of an insertion, a deletion and a substitution.
fn levenshtein(a: &[Value], bound: Option<&Value>) -> Result<Value, Error> {
    let (source, target) = (text(&a[0])?, text(&a[1])?);
    let cost = |at: usize| a.get(at).map_or(Ok(1), int);
    let (insertion, deletion, substitution) = (cost(2)?, cost(3)?, cost(4)?);
    let lengths = [source, target].map(|text| text.chars().count());
    let distance = match lengths {
        [0, length] => length as i64 * insertion,
        [length, 0] => length as i64 * deletion,
        _ if lengths.iter().any(|length| *length > MAX_CHARACTERS) => {
            let message = format!("levenshtein argument exceeds maximum length of {MAX_CHARACTERS} characters");
            return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message));
        }
        [_, length] => {
            let mut row = Vec::from_iter((0..=length as i64).map(|count| count * insertion));
            for from in source.chars() {
                let mut diagonal = row[0];
                row[0] += deletion;
                for (at, to) in target.chars().enumerate() {
                    let replaced = diagonal + if from == to { 0 } else { substitution };
                    diagonal = row[at + 1];
                    row[at + 1] = replaced.min(diagonal + deletion).min(row[at] + insertion);
                }
            }
            match bound.map(int).transpose()? {
                Some(bound @ 0..) => row[length].min(bound + 1),
                _ => row[length],
            }
        }
    };
    let out_of_range = |_| Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range");
    i32::try_from(distance).map(Value::Int32).map_err(out_of_range)
}

/// Four characters, or none for a text without ASCII letters.
fn soundex(text: &str) -> String {
    let digit = |byte: u8| match byte.to_ascii_uppercase() {
        letter @ b'A'..=b'Z' => Some(b"01230120022455012623010202"[usize::from(letter - b'A')]),
        _ => None,
    };
    let rest = text.trim_start_matches(|character: char| !character.is_ascii_alphabetic()).as_bytes();
    let Some(first) = rest.first() else { return String::new() };
    let changes = rest.windows(2).filter_map(|pair| digit(pair[1]).filter(|own| Some(*own) != digit(pair[0])));
    let digits = changes.filter(|digit| *digit != b'0').chain(std::iter::repeat(b'0')).take(3);
    std::iter::once(first.to_ascii_uppercase()).chain(digits).map(char::from).collect()
}

fn difference(a: &str, b: &str) -> Result<Value, Error> {
    let (a, b) = (soundex(a), soundex(b));
    Ok(Value::Int32((0..4).filter(|at| a.as_bytes().get(*at) == b.as_bytes().get(*at)).count() as i32))
}
