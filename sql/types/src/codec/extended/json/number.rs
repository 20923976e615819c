//! Numbers in `jsonb`. They are stored as the text that `numeric` prints: no exponent, no leading zeros, no negative
//! zero, and all decimal places that the input had.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::error::{Error, SqlState};

const MAX_WHOLE_DIGITS: i64 = 131_072;
const MAX_SCALE: i64 = 16_383;

/// The stored text of a number with valid syntax. The digits on one side of the point may be missing.
pub(super) fn canonical(text: &str) -> Result<Cow<'_, str>, Error> {
    let overflow = || Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format");
    let unsigned = text.trim_start_matches('-');
    let is_plain = text.len() <= MAX_SCALE as usize && !text.contains(['e', 'E']) && !text.ends_with('.');
    if is_plain && (unsigned.starts_with(|first| matches!(first, '1'..='9')) || text == "0" || text.starts_with("0.")) {
        return Ok(Cow::Borrowed(text));
    }
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let exponent = exponent.parse::<i64>().ok().filter(|exponent| exponent.unsigned_abs() < (1 << 30) - 1);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let scale = fraction.len() as i64 - exponent.ok_or_else(overflow)?;
    let digits = [whole, fraction].concat();
    let digits = digits.trim_start_matches('0');
    let whole_digits = digits.len() as i64 - scale;
    if scale > MAX_SCALE || (!digits.is_empty() && whole_digits > MAX_WHOLE_DIGITS) {
        return Err(overflow());
    }
    let sign = if text.starts_with('-') && !digits.is_empty() { "-" } else { "" };
    let zeros = |count: i64| "0".repeat(count as usize);
    Ok(Cow::Owned(match (scale, whole_digits) {
        (..=0, _) if digits.is_empty() => "0".to_owned(),
        (..=0, _) => format!("{sign}{digits}{}", zeros(-scale)),
        (_, ..=0) => format!("{sign}0.{}{digits}", zeros(-whole_digits)),
        _ => format!("{sign}{}.{}", &digits[..whole_digits as usize], &digits[whole_digits as usize..]),
    }))
}

/// The parts of a stored number that determine its value.
pub(super) struct Decimal<'a> {
    pub is_negative: bool,
    pub whole: &'a [u8],
    /// Without trailing zeros.
    pub fraction: &'a [u8],
}

impl<'a> Decimal<'a> {
    pub fn of(text: &'a [u8]) -> Decimal<'a> {
        let unsigned = text.strip_prefix(b"-");
        let mut parts = unsigned.unwrap_or(text).splitn(2, |byte| *byte == b'.');
        let (whole, fraction) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let significant = fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1);
        Decimal { is_negative: unsigned.is_some(), whole, fraction: &fraction[..significant] }
    }

    pub fn compare(&self, other: &Decimal<'_>) -> Ordering {
        let size = (self.whole.len(), self.whole, self.fraction).cmp(&(other.whole.len(), other.whole, other.fraction));
        other.is_negative.cmp(&self.is_negative).then(if self.is_negative { size.reverse() } else { size })
    }
}
