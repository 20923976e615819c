//! `numeric`: exact decimals with PostgreSQL's range and display scale, NaN and the infinities.
//!
//! A finite number has one of two forms. It is *inline* if its coefficient has at most 38 digits and its scale is at
//! most 255; such numbers need no allocation, and feature levels 1 and 2 have no others. Any other number is on the
//! *heap*. The form follows from the value and the scale, so `1.0` and a 1 with fifty zeros after the point differ in
//! form. They still compare, hash and encode as keys alike.

mod arithmetic;
mod decimal;
mod level2;
mod math;
mod text;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use bigdecimal::ToPrimitive;
use bigdecimal::num_bigint::BigInt;

use crate::cancel::check_interrupt;
use crate::corrections::Correction;
use crate::error::{Error, SqlState};
use crate::types::NUMERIC_MAX_DIGITS;
use decimal::Decimal;

/// The most digits before the point.
const MAX_WHOLE_DIGITS: i32 = 131_072;
/// The most digits after the point.
const MAX_SCALE: i32 = 16_383;
/// The largest scale of a quotient, root, power or logarithm.
const MAX_INEXACT_SCALE: i32 = 1000;
/// The significant digits that a quotient, root, power or logarithm has at least.
const MIN_SIGNIFICANT_DIGITS: i32 = 16;

/// A decimal number.
#[derive(Clone)]
pub struct Numeric(Form);

#[derive(Clone)]
enum Form {
    NegInfinity,
    /// The coefficient is in two halves: an i128 would double the alignment, and enlarge every value.
    Inline {
        high: i64,
        low: u64,
        scale: u8,
    },
    Heap(Arc<Heap>),
    Infinity,
    NaN,
}

struct Heap {
    /// Trimmed, and exact at `scale`.
    value: Decimal,
    scale: u16,
}

/// 10^n for n up to 38.
#[inline]
fn power_of_ten(n: u32) -> i128 {
    const TABLE: [i128; 39] = {
        let mut table = [1; 39];
        let mut i = 1;
        while i < 39 {
            table[i] = table[i - 1] * 10;
            i += 1;
        }
        table
    };
    TABLE[n as usize]
}

#[inline]
fn fits_inline(coefficient: i128) -> bool {
    coefficient.unsigned_abs() < power_of_ten(NUMERIC_MAX_DIGITS).unsigned_abs()
}

/// `coefficient * 10^up`, if an i128 holds it.
#[inline]
fn scale_up(coefficient: i128, up: u32) -> Option<i128> {
    match up {
        0 => Some(coefficient),
        1..=38 => coefficient.checked_mul(power_of_ten(up)),
        _ => None,
    }
}

#[cold]
fn overflow() -> Error {
    Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format")
}

impl Numeric {
    /// 0
    pub const ZERO: Numeric = Numeric::inline(0, 0);
    /// 1
    pub const ONE: Numeric = Numeric::inline(1, 0);
    /// Not a number
    pub const NAN: Numeric = Numeric(Form::NaN);
    /// Infinity
    pub const INFINITY: Numeric = Numeric(Form::Infinity);
    /// -Infinity
    pub const NEG_INFINITY: Numeric = Numeric(Form::NegInfinity);

    #[inline]
    const fn inline(coefficient: i128, scale: u8) -> Numeric {
        Numeric(Form::Inline { high: (coefficient >> 64) as i64, low: coefficient as u64, scale })
    }

    /// `coefficient / 10^scale`.
    ///
    /// # Errors
    /// Never: every such number is within the range.
    #[inline]
    pub fn new(coefficient: i128, scale: u8) -> Result<Numeric, Error> {
        if fits_inline(coefficient) {
            return Ok(Self::inline(coefficient, scale));
        }
        Self::exact(Decimal::new(coefficient, scale.into()), scale.into())
    }

    /// The number in its proper form. `value` must be exact at `scale`, which is not negative.
    fn exact(value: Decimal, scale: i32) -> Result<Numeric, Error> {
        let magnitude = value.magnitude();
        if scale > MAX_SCALE || magnitude > MAX_WHOLE_DIGITS {
            return Err(overflow());
        }
        if let Ok(small_scale) = u8::try_from(scale)
            && (value.is_zero() || magnitude + scale <= NUMERIC_MAX_DIGITS as i32)
            && let Some(coefficient) = value.coefficient_at(scale).to_i128()
        {
            return Ok(Self::inline(coefficient, small_scale));
        }
        Ok(Numeric(Form::Heap(Arc::new(Heap { value: value.trimmed(), scale: scale as u16 }))))
    }

    /// The result of an operation on `operands`. It may have been expensive, so this checks for an interrupt.
    fn result(value: Decimal, scale: i32, operands: &[&Numeric]) -> Result<Numeric, Error> {
        Self::exact(value, scale)?.checked(operands)
    }

    fn checked(self, operands: &[&Numeric]) -> Result<Numeric, Error> {
        check_interrupt()?;
        quorate_budget::check()?;
        if level2::applies(operands) { level2::narrow(self) } else { Ok(self) }
    }

    /// The coefficient and scale of a finite number with at most 38 digits and a scale of at most 255.
    #[inline]
    pub fn inline_parts(&self) -> Option<(i128, u8)> {
        match self.0 {
            Form::Inline { high, low, scale } => Some(((i128::from(high) << 64) | i128::from(low), scale)),
            _ => None,
        }
    }

    /// Any other finite number as `digits * 10^exponent` in little-endian two's complement, with its scale.
    pub(crate) fn heap_parts(&self) -> Option<(Vec<u8>, i32, u16)> {
        let Form::Heap(heap) = &self.0 else { return None };
        Some((heap.value.digits.to_signed_bytes_le(), heap.value.exponent, heap.scale))
    }

    /// The inverse of [`Numeric::heap_parts`]; `None` for invalid parts.
    pub(crate) fn from_heap_parts(digits: &[u8], exponent: i32, scale: u16) -> Option<Numeric> {
        let is_valid = (-i32::from(scale)..MAX_WHOLE_DIGITS).contains(&exponent) && digits.len() <= 1 << 16;
        let value = is_valid.then(|| Decimal { digits: BigInt::from_signed_bytes_le(digits), exponent })?;
        Self::exact(value, scale.into()).ok()
    }

    /// The value; zero unless it is finite.
    fn decimal(&self) -> Cow<'_, Decimal> {
        if let Form::Heap(heap) = &self.0 {
            return Cow::Borrowed(&heap.value);
        }
        let (coefficient, scale) = self.inline_parts().unwrap_or_default();
        Cow::Owned(Decimal::new(coefficient, scale.into()))
    }

    /// The number times `10^scale`, truncated; 0 unless it is finite.
    pub fn coefficient_at(&self, scale: u16) -> BigInt {
        self.decimal().coefficient_at(scale.into())
    }

    /// The first feature level whose binaries can hold the number.
    #[inline]
    pub fn feature_level(&self) -> u32 {
        if matches!(self.0, Form::Heap(_)) { 3 } else { 1 }
    }

    /// The heap memory to account for, in bytes. Zeros that are not stored count too, because any use expands them.
    #[inline]
    pub fn memory(&self) -> usize {
        let Form::Heap(heap) = &self.0 else { return 0 };
        let zeros = (heap.value.exponent + i32::from(heap.scale)).max(heap.scale.into());
        64 + heap.value.digits.bits() as usize / 6 + zeros as usize / 2
    }

    /// Digits after the point, as displayed.
    #[inline]
    pub fn scale(&self) -> u16 {
        match &self.0 {
            Form::Inline { scale, .. } => u16::from(*scale),
            Form::Heap(heap) => heap.scale,
            _ => 0,
        }
    }

    /// Whether it is neither NaN nor infinite.
    #[inline]
    pub fn is_finite(&self) -> bool {
        matches!(self.0, Form::Inline { .. } | Form::Heap(_))
    }

    /// Whether it is NaN.
    pub fn is_nan(&self) -> bool {
        matches!(self.0, Form::NaN)
    }

    /// Whether it is zero.
    pub fn is_zero(&self) -> bool {
        self.signum() == 0
    }

    /// -1, 0 or 1; NaN counts as 1.
    #[inline]
    pub fn signum(&self) -> i32 {
        match &self.0 {
            Form::NegInfinity | Form::Inline { high: ..0, .. } => -1,
            Form::Inline { high: 0, low: 0, .. } => 0,
            Form::Heap(heap) => heap.value.signum(),
            _ => 1,
        }
    }

    /// The nearest integer, halves away from zero; `None` if it is not finite or does not fit.
    pub fn to_i64(&self) -> Option<i64> {
        self.to_i128().and_then(|value| i64::try_from(value).ok())
    }

    /// As [`Numeric::to_i64`].
    pub fn to_i128(&self) -> Option<i128> {
        if let Form::Heap(heap) = &self.0 {
            return (heap.value.log10() < 39.0).then(|| heap.value.round(0).coefficient_at(0).to_i128())?;
        }
        self.inline_parts().map(|(coefficient, scale)| match scale {
            0 => coefficient,
            1..=38 => arithmetic::divide_rounded(coefficient, power_of_ten(scale.into())),
            _ => 0,
        })
    }

    /// Without the zeros at the end of the fraction.
    pub fn normalized(&self) -> Numeric {
        if let Form::Heap(heap) = &self.0 {
            let scale = (-heap.value.exponent).max(0);
            return Self::exact(heap.value.clone(), scale).expect("a smaller scale is within the range");
        }
        let Some((mut coefficient, mut scale)) = self.inline_parts() else { return self.clone() };
        if coefficient == 0 {
            return Self::ZERO;
        }
        while scale > 0 && coefficient % 10 == 0 {
            coefficient /= 10;
            scale -= 1;
        }
        Self::inline(coefficient, scale)
    }

    /// The smallest scale that shows the value in full.
    pub fn min_scale(&self) -> u16 {
        self.normalized().scale()
    }

    /// The position of its class in the sort order.
    fn rank(&self) -> u8 {
        match self.0 {
            Form::NegInfinity => 0,
            Form::Inline { .. } | Form::Heap(_) => 1,
            Form::Infinity => 2,
            Form::NaN => 3,
        }
    }

    #[cold]
    fn compare_general(&self, other: &Numeric) -> Ordering {
        self.rank().cmp(&other.rank()).then_with(|| self.decimal().compare(&other.decimal()))
    }
}

impl From<i64> for Numeric {
    fn from(value: i64) -> Self {
        Self::inline(i128::from(value), 0)
    }
}

impl From<i32> for Numeric {
    fn from(value: i32) -> Self {
        Self::from(i64::from(value))
    }
}

impl From<i16> for Numeric {
    fn from(value: i16) -> Self {
        Self::from(i64::from(value))
    }
}

impl PartialEq for Numeric {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Numeric {}

impl PartialOrd for Numeric {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Numeric {
    fn cmp(&self, other: &Self) -> Ordering {
        let (Some((a, a_scale)), Some((b, b_scale))) = (self.inline_parts(), other.inline_parts()) else {
            return self.compare_general(other);
        };
        if a_scale == b_scale {
            return a.cmp(&b);
        }
        if a.signum() != b.signum() {
            return a.signum().cmp(&b.signum());
        }
        let scale = a_scale.max(b_scale);
        match (scale_up(a, (scale - a_scale).into()), scale_up(b, (scale - b_scale).into())) {
            (Some(a), Some(b)) => a.cmp(&b),
            // The signs are the same, so both are zero.
            _ if a == 0 && Correction::NumericZero.is_active() => Ordering::Equal,
            // The coefficient that overflows when scaled up has the larger magnitude.
            (None, _) if a > 0 => Ordering::Greater,
            (None, _) => Ordering::Less,
            (_, None) if b > 0 => Ordering::Less,
            (_, None) => Ordering::Greater,
        }
    }
}

impl Hash for Numeric {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // Equal numbers have the same form once they are normalized.
        let normalized = self.normalized();
        match &normalized.0 {
            Form::Inline { high, low, scale } => (high, low, scale).hash(state),
            Form::Heap(heap) => (&heap.value.digits, heap.value.exponent).hash(state),
            _ => normalized.rank().hash(state),
        }
    }
}
