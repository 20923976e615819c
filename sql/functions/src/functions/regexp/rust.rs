//! Regular expressions in Rust's syntax, which the `regex` crate evaluates with its leftmost-first matches.
//!
//! All patterns had this syntax at feature level 2. Indexes store the results, so those must not change.

use regex::{Regex, RegexBuilder};

use super::engine::with_stack_for;
use super::options::unknown_flag;
use super::search::Match;
use super::syntax::invalid;
use crate::databases::Ctype;
use crate::error::Error;
use crate::functions::ascii_regex;

const COMPILED_BYTES_MAX: usize = 8 << 20;
/// The memory that parsing may take for a byte of the pattern, and for an escape, which may be a Unicode class.
const PARSED_BYTES: (usize, usize) = (256, 8 << 10);
/// Compiling cannot be interrupted, so for a pattern this long the thread's other tasks move to another thread.
const LONG_PATTERN: usize = 1 << 10;

/// Selects this syntax. No valid pattern of either syntax begins with it.
pub(super) const PREFIX: &str = "***rust:";

/// The pattern after [`PREFIX`], if it has that. With the flag `q` all of a pattern is literal text.
pub(super) fn without_prefix<'a>(pattern: &'a str, flags: &str) -> Option<&'a str> {
    pattern.strip_prefix(PREFIX).filter(|_| !flags.contains('q'))
}

pub(super) fn compile(ctype: Ctype, pattern: &str, flags: &str) -> Result<Regex, Error> {
    quorate_budget::admit(pattern.len() * PARSED_BYTES.0 + pattern.matches('\\').count() * PARSED_BYTES.1)?;
    let run = || with_stack_for(pattern, || build(ctype, pattern, flags));
    if pattern.len() < LONG_PATTERN { run() } else { quorate_budget::run_blocking(run) }
}

fn build(ctype: Ctype, pattern: &str, flags: &str) -> Result<Regex, Error> {
    let (mut ignores_case, mut prefixed) = (false, String::new());
    for flag in flags.chars() {
        match flag {
            'g' => {}
            'c' | 'i' => ignores_case = flag == 'i',
            's' => prefixed.push_str("(?s)"),
            'n' | 'm' => prefixed.push_str("(?m-s)"),
            'x' => prefixed.push_str("(?x)"),
            other => return Err(unknown_flag(other)),
        }
    }
    prefixed.push_str(pattern);
    let translated = match prefixed.strip_prefix("***=") {
        Some(literal) => regex::escape(literal),
        None => prefixed
            .strip_prefix("***:")
            .unwrap_or(&prefixed)
            .replace("[[:<:]]", r"\b{start}")
            .replace("[[:>:]]", r"\b{end}")
            .replace("\\m", r"\b{start}")
            .replace("\\M", r"\b{end}")
            .replace("\\y", r"\b"),
    };
    let translated = match ctype {
        Ctype::Unicode => translated,
        Ctype::Ascii => ascii_regex::restrict(&translated, ignores_case),
    };
    RegexBuilder::new(&translated)
        .case_insensitive(ignores_case)
        .dot_matches_new_line(true)
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|error| {
            invalid(error.to_string().lines().last().unwrap_or("cannot be compiled").trim_start_matches("error: "))
        })
}

pub(super) fn find(regex: &Regex, text: &str, from: usize) -> Option<Match> {
    let captures = regex.captures_at(text, from)?;
    let groups = captures.iter().skip(1).map(|group| group.map(|group| group.range())).collect();
    Some(Match { whole: captures.get_match().range(), groups })
}

/// Whether a pattern uses only syntax that means the same in both engines, provided that both accept it.
pub(super) fn has_common_syntax(pattern: &str) -> bool {
    let (mut chars, mut is_in_brackets) = (pattern.chars(), false);
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        let is_common = match c {
            // `\<` and `\>` were word boundaries. `\\m` was mistaken for one, and so were `\\M` and `\\y`.
            '\\' => chars.next().is_some_and(|escaped| match escaped {
                '<' | '>' => false,
                '\\' => !chars.as_str().starts_with(['m', 'M', 'y']),
                other => other.is_ascii_punctuation() || matches!(other, 'n' | 'r' | 't'),
            }),
            // Nested classes and operators on sets.
            '[' if is_in_brackets => false,
            '&' | '-' | '~' if is_in_brackets => !rest.starts_with(c),
            ']' => {
                is_in_brackets = false;
                true
            }
            _ if is_in_brackets => true,
            '[' => {
                is_in_brackets = true;
                !rest.starts_with(']') && !rest.starts_with("^]")
            }
            '(' => !rest.starts_with('?') || rest.starts_with("?:"),
            '{' => rest.starts_with(|c: char| c.is_ascii_digit()),
            _ => true,
        };
        if !is_common {
            return false;
        }
    }
    !pattern.starts_with('*')
}

/// Whether a pattern of the common syntax has no choice that the engines make differently: no group, no alternation,
/// and no quantifier but for one `+`.
pub(super) fn has_unique_matches(pattern: &str) -> bool {
    !pattern.contains(['(', '|', '*', '?', '{']) && pattern.matches('+').count() <= 1
}
