//! Hexadecimal, octal and binary integer literals, as in PostgreSQL 16 and later.
//!
//! They become decimal before the text is tokenized. Stored definitions therefore hold decimal numbers, which
//! instances of release 0.3 read correctly; they take `0o17` for a zero with an alias. Spaces keep the positions of
//! the following tokens, unless the decimal form is the longer one. Quoted routine bodies stay as they are written.

use std::borrow::Cow;

use super::strings::{is_word_byte, lexemes};
use crate::error::{Error, SqlState};

/// The conversion takes quadratic time.
const MAX_DIGITS: usize = 1024;
const LIMB: u64 = 1_000_000_000;

/// The radix of a literal that starts here. Other words may follow a zero directly, as in `a=0or b`.
fn radix(text: &[u8]) -> Option<u32> {
    match text {
        [b'0', b'x' | b'X', ..] => Some(16),
        [b'0', b'o' | b'O', b'0'..=b'9' | b'_', ..] => Some(8),
        [b'0', b'b' | b'B', b'0'..=b'9' | b'_', ..] => Some(2),
        _ => None,
    }
}

/// Whether a digit after this text belongs to a fraction or an exponent.
fn ends_inside_number(text: &str) -> bool {
    let Some(mantissa) = text.strip_suffix(['+', '-']).and_then(|rest| rest.strip_suffix(['e', 'E'])) else {
        return text.ends_with('.');
    };
    let word = mantissa.trim_end_matches('.').bytes().rev().take_while(|byte| is_word_byte(*byte));
    word.last().is_some_and(|first| first.is_ascii_digit())
}

/// `None` unless all characters are digits, each after at most one underscore.
fn decimal(digits: &str, radix: u32) -> Option<String> {
    if digits.is_empty() || digits.ends_with('_') || digits.contains("__") {
        return None;
    }
    let mut limbs = vec![0];
    for digit in digits.chars().filter(|digit| *digit != '_') {
        let mut carry = u64::from(digit.to_digit(radix)?);
        for limb in &mut limbs {
            let value = *limb * u64::from(radix) + carry;
            (*limb, carry) = (value % LIMB, value / LIMB);
        }
        limbs.extend((carry > 0).then_some(carry));
    }
    let first = limbs.pop()?.to_string();
    Some(limbs.iter().rev().fold(first, |text, limb| text + &format!("{limb:09}")))
}

/// The text with all integer literals in decimal.
///
/// # Errors
/// 42601 for a malformed literal and 54000 for one that is too long, with its position.
pub(super) fn to_decimal(text: Cow<'_, str>) -> Result<Cow<'_, str>, Error> {
    if !text.match_indices('0').any(|(at, _)| radix(&text.as_bytes()[at..]).is_some()) {
        return Ok(text);
    }
    let (mut out, mut copied) = (String::new(), 0);
    for start in lexemes(&text).map(|lexeme| lexeme.start) {
        let Some(radix) = radix(&text.as_bytes()[start..]) else { continue };
        let (before, rest) = text.split_at(start);
        let literal = &rest[..rest.bytes().take_while(|byte| is_word_byte(*byte)).count()];
        let position = || before.chars().count() as u32 + 1;
        if literal.len() - 2 > MAX_DIGITS {
            let message = format!("a non-decimal integer can have at most {MAX_DIGITS} digits");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Write it in decimal.")
                .at(position()));
        }
        let Some(value) = decimal(&literal[2..], radix).filter(|_| !ends_inside_number(before)) else {
            let message = format!("trailing junk after numeric literal at or near \"{literal}\"");
            return Err(Error::syntax(message).at(position()));
        };
        out.extend([&text[copied..start], &value, &" ".repeat(literal.len().saturating_sub(value.len()).max(1))]);
        copied = start + literal.len();
    }
    Ok(if copied == 0 { text } else { Cow::Owned(out + &text[copied..]) })
}
