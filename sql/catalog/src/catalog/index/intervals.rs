//! Interval keys: an order of range values in which those that overlap a given range lie in a few short runs.
//!
//! Each bound maps to a 64-bit *position* that never decreases with its value. A range's interval key is its *length
//! class* and the position of its lower bound. The ranges of class `c` are shorter than 16^c positions, so those that
//! reach a position begin less than 16^c before it. A search therefore reads one *window* of each class.
//!
//! The windows of a search contain all matching ranges, and may contain others. Positions and classes are an on-disk
//! format.

use std::ops::RangeInclusive;

use quorate_sql_types::extended::range::{Bound, Range};

use crate::error::Error;
use crate::key;
use crate::types::{Extended, Type};
use crate::value::{Value, mismatch};

/// The class plus one, and the position. So the first byte differs from those of NULL.
pub type IntervalKey = [u8; 9];

/// The class of the empty range.
const EMPTY: u8 = 0;
/// The class of all ranges that are too long for the other classes of their type.
const LONGEST: u8 = 16;
const BITS_PER_CLASS: u32 = 4;

/// A condition on an indexed range, which is the left operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeOperator {
    Overlaps,
    /// The other operand is a range or an element.
    Contains,
    ContainedBy,
}

impl RangeOperator {
    /// The operator that `symbol` is for an indexed value of type `ty` and an operand of type `other`. `is_commuted`:
    /// the indexed value is on the right.
    pub fn of(symbol: &str, is_commuted: bool, ty: &Type, other: &Type) -> Option<RangeOperator> {
        let (element, is_range) = (ty.extended()?.range_subtype()?, other.extended() == ty.extended());
        match (symbol, is_commuted) {
            ("&&", _) if is_range => Some(RangeOperator::Overlaps),
            ("@>", false) | ("<@", true) if is_range || other.base() == element => Some(RangeOperator::Contains),
            ("<@", false) | ("@>", true) if is_range => Some(RangeOperator::ContainedBy),
            _ => None,
        }
    }

    pub fn symbol(self) -> &'static str {
        match self {
            RangeOperator::Overlaps => "&&",
            RangeOperator::Contains => "@>",
            RangeOperator::ContainedBy => "<@",
        }
    }

    /// The windows, in key order, with the ranges of type `ty` that may match `operand`, which is not NULL.
    pub fn windows(self, ty: &Type, operand: &Value) -> Result<Vec<RangeInclusive<IntervalKey>>, Error> {
        let extent = match operand {
            Value::Datum(_) => extent(operand)?,
            element => position(element).map(|position| Some((position, position)))?,
        };
        let empty = (self == RangeOperator::ContainedBy).then(|| encode(EMPTY, 0)..=encode(EMPTY, 0));
        let Some((lower, upper)) = extent else {
            let all = (self == RangeOperator::Contains).then(|| encode(EMPTY, 0)..=encode(LONGEST, u64::MAX));
            return Ok(Vec::from_iter(all.or(empty)));
        };
        let window = |class: u8| {
            let longest = u64::MAX >> (u64::BITS - u32::from(class) * BITS_PER_CLASS);
            let (first, last) = match self {
                RangeOperator::Overlaps => (lower.saturating_sub(longest), upper),
                RangeOperator::Contains => (upper.saturating_sub(longest), lower),
                RangeOperator::ContainedBy => (lower, upper),
            };
            (first <= last).then(|| encode(class, first)..=encode(class, last))
        };
        Ok(empty.into_iter().chain(classes(ty).chain([LONGEST]).filter_map(window)).collect())
    }
}

/// The classes of a range type besides [`EMPTY`] and [`LONGEST`]. Each costs every search a seek, so there are none
/// for lengths that hardly occur.
fn classes(ty: &Type) -> RangeInclusive<u8> {
    match ty.extended() {
        Some(Extended::DateRange) => 1..=4,
        Some(Extended::Int4Range) => 1..=7,
        // From 65 milliseconds to 9 years.
        Some(Extended::TsRange | Extended::TsTzRange) => 4..=12,
        Some(Extended::Int8Range) => 1..=15,
        _ => 1..=12,
    }
}

fn encode(class: u8, position: u64) -> IntervalKey {
    let mut key = [class + 1; 9];
    key[1..].copy_from_slice(&position.to_be_bytes());
    key
}

fn position(value: &Value) -> Result<u64, Error> {
    let signed = match value {
        Value::Int32(number) | Value::Date(number) => i64::from(*number),
        Value::Int64(number) | Value::Timestamp(number) | Value::TimestampTz(number) => *number,
        // The start of its key has the sign, the exponent and ten digits.
        Value::Numeric(_) => {
            let mut encoded = Vec::new();
            key::encode_value(value, &mut encoded)?;
            let bytes = encoded.into_iter().skip(1).chain(std::iter::repeat(0)).take(size_of::<u64>());
            return Ok(bytes.fold(0, |position, byte| (position << 8) | u64::from(byte)));
        }
        other => return Err(mismatch("a bound of a range", other)),
    };
    Ok(signed.abs_diff(i64::MIN))
}

/// The positions of both bounds; `None` for the empty range.
fn extent(range: &Value) -> Result<Option<(u64, u64)>, Error> {
    let of_bound = |bound: &Bound| match bound {
        Bound::Min => Ok(0),
        Bound::Finite(value, _) => position(value),
        Bound::Max => Ok(u64::MAX),
    };
    range.datum::<Range>()?.bounds().map(|(lower, upper)| Ok((of_bound(lower)?, of_bound(upper)?))).transpose()
}

/// The interval key of a range of type `ty` that is not NULL.
pub fn interval_key(ty: &Type, range: &Value) -> Result<IntervalKey, Error> {
    let Some((lower, upper)) = extent(range)? else { return Ok(encode(EMPTY, 0)) };
    let bits = u64::BITS - (upper - lower).leading_zeros();
    let class = classes(ty).find(|class| u32::from(*class) * BITS_PER_CLASS >= bits);
    Ok(encode(class.unwrap_or(LONGEST), lower))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{FormatSettings, decode_text};

    #[test]
    fn interval_keys_keep_their_format() {
        for (kind, text, expected) in [
            (Extended::Int4Range, "empty", [1, 0, 0, 0, 0, 0, 0, 0, 0]),
            (Extended::Int4Range, "[1,16)", [2, 0x80, 0, 0, 0, 0, 0, 0, 1]),
            (Extended::Int8Range, "[-1,15)", [3, 0x7F, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF]),
            (Extended::DateRange, "[2000-01-03,)", [17, 0x80, 0, 0, 0, 0, 0, 0, 2]),
            (Extended::TsRange, "[2000-01-01,2000-01-02)", [11, 0x80, 0, 0, 0, 0, 0, 0, 0]),
            (Extended::NumRange, "[12.5,12.50]", [2, 4, 0x80, 2, 13, 51, 0, 0, 0]),
        ] {
            let range = decode_text(text, &kind.ty(), &FormatSettings::default()).expect("it is a range");
            assert_eq!(interval_key(&kind.ty(), &range), Ok(expected), "{text}");
        }
    }
}
