//! Arithmetic and rounding of `numeric`, with PostgreSQL's result scales.
//!
//! Each operation tries 128-bit integers first. Its general part is a separate function, to keep that path short.

use std::sync::Arc;

use bigdecimal::num_bigint::{BigInt, Sign};

use super::decimal::Decimal;
use super::{
    Form, Heap, MAX_INEXACT_SCALE, MAX_SCALE, MAX_WHOLE_DIGITS, MIN_SIGNIFICANT_DIGITS, Numeric, fits_inline, level2,
    power_of_ten, scale_up,
};
use crate::cancel::check_interrupt;
use crate::corrections::Semantics;
use crate::error::{Error, SqlState};

/// Divides, rounding half away from zero.
pub(super) fn divide_rounded(dividend: i128, divisor: i128) -> i128 {
    let (quotient, remainder) = (dividend / divisor, dividend % divisor);
    if remainder.unsigned_abs() >= divisor.unsigned_abs() - remainder.unsigned_abs() {
        quotient + if (dividend < 0) == (divisor < 0) { 1 } else { -1 }
    } else {
        quotient
    }
}

/// The scale of a quotient, from the operands' [weights](Decimal::weight) and the larger of their scales.
fn quotient_scale(dividend: (i32, i32), divisor: (i32, i32), scale: i32) -> i32 {
    let weight = dividend.0 - divisor.0 - i32::from(dividend.1 <= divisor.1);
    (MIN_SIGNIFICANT_DIGITS - weight * 4).max(scale).min(MAX_INEXACT_SCALE)
}

/// An infinity with the sign of `sign`, or NaN for 0.
fn infinity(sign: i32) -> Numeric {
    match sign {
        0 => Numeric::NAN,
        1.. => Numeric::INFINITY,
        _ => Numeric::NEG_INFINITY,
    }
}

impl Numeric {
    /// The coefficients of two inline numbers at their common scale, if those fit.
    #[inline]
    fn align_inline(&self, other: &Numeric) -> Option<(i128, i128, u8)> {
        let ((a, a_scale), (b, b_scale)) = (self.inline_parts()?, other.inline_parts()?);
        let scale = a_scale.max(b_scale);
        Some((scale_up(a, (scale - a_scale).into())?, scale_up(b, (scale - b_scale).into())?, scale))
    }

    fn common_scale(&self, other: &Numeric) -> i32 {
        self.scale().max(other.scale()).into()
    }

    /// The sum.
    ///
    /// # Errors
    /// 22003.
    pub fn add(&self, other: &Numeric) -> Result<Numeric, Error> {
        if let Some((a, b, scale)) = self.align_inline(other)
            && let Some(sum) = a.checked_add(b).filter(|sum| fits_inline(*sum))
        {
            return Ok(Self::inline(sum, scale));
        }
        self.add_general(other)
    }

    #[cold]
    fn add_general(&self, other: &Numeric) -> Result<Numeric, Error> {
        match (self.is_finite(), other.is_finite()) {
            (true, true) => {
                Self::result(self.decimal().add(&other.decimal()), self.common_scale(other), &[self, other])
            }
            (true, false) => Ok(other.clone()),
            (false, false) if self != other => Ok(Self::NAN),
            (false, _) => Ok(self.clone()),
        }
    }

    /// The difference.
    ///
    /// # Errors
    /// 22003.
    pub fn sub(&self, other: &Numeric) -> Result<Numeric, Error> {
        self.add(&other.neg())
    }

    /// The product. It is exact unless it has more than 16,383 digits after the point.
    ///
    /// # Errors
    /// 22003.
    pub fn mul(&self, other: &Numeric) -> Result<Numeric, Error> {
        if let (Some((a, a_scale)), Some((b, b_scale))) = (self.inline_parts(), other.inline_parts())
            && let (Some(product), Some(scale)) = (a.checked_mul(b), a_scale.checked_add(b_scale))
            && fits_inline(product)
        {
            return Ok(Self::inline(product, scale));
        }
        self.mul_general(other)
    }

    #[cold]
    fn mul_general(&self, other: &Numeric) -> Result<Numeric, Error> {
        if self.is_nan() || other.is_nan() {
            return Ok(Self::NAN);
        }
        if !(self.is_finite() && other.is_finite()) {
            return Ok(infinity(self.signum() * other.signum()));
        }
        let product = self.decimal().mul(&other.decimal());
        let mut scale = (i32::from(self.scale()) + i32::from(other.scale())).min(MAX_SCALE);
        if level2::applies(&[self, other]) {
            scale = level2::product_scale(&product, scale);
        }
        Self::result(product.round(scale), scale, &[self, other])
    }

    /// The quotient, with at least 16 significant digits.
    ///
    /// # Errors
    /// 22012 for a divisor of zero, 22003.
    pub fn div(&self, other: &Numeric) -> Result<Numeric, Error> {
        if self.is_nan() || other.is_nan() {
            return Ok(Self::NAN);
        }
        if other.is_zero() {
            return Err(Error::division_by_zero());
        }
        match (self.is_finite(), other.is_finite()) {
            (true, true) => {}
            (true, false) => return Ok(Self::ZERO),
            (false, true) => return Ok(infinity(self.signum() * other.signum())),
            (false, false) => return Ok(Self::NAN),
        }
        let scale = quotient_scale(self.weight(), other.weight(), self.common_scale(other));
        if let (Some((a, a_scale)), Some((b, b_scale))) = (self.inline_parts(), other.inline_parts())
            && let Ok(scale) = u8::try_from(scale)
            && let Some(dividend) = scale_up(a, u32::from(scale - a_scale) + u32::from(b_scale))
            && let quotient = divide_rounded(dividend, b)
            && fits_inline(quotient)
        {
            return Ok(Self::inline(quotient, scale));
        }
        let scale = level2::limit_scale(scale, &[self, other]);
        Self::result(self.decimal().div(&other.decimal(), scale), scale, &[self, other])
    }

    /// The quotient of `dividend / 10^scale`, which may be outside the range, and a finite divisor.
    ///
    /// # Errors
    /// 22012 for a divisor of zero, 22003.
    pub fn quotient_of(dividend: BigInt, scale: u16, divisor: &Numeric) -> Result<Numeric, Error> {
        if divisor.decimal().is_zero() {
            return Err(Error::division_by_zero());
        }
        let dividend = Decimal::new(dividend, scale.into());
        let scale = quotient_scale(dividend.weight(), divisor.weight(), scale.max(divisor.scale()).into());
        Self::result(dividend.div(&divisor.decimal(), scale), scale, &[divisor])
    }

    /// The remainder with the sign of the dividend.
    ///
    /// # Errors
    /// 22012 for a divisor of zero.
    pub fn rem(&self, other: &Numeric) -> Result<Numeric, Error> {
        if self.is_nan() || other.is_nan() {
            return Ok(Self::NAN);
        }
        if other.is_zero() {
            return Err(Error::division_by_zero());
        }
        if let Some((a, b, scale)) = self.align_inline(other) {
            return Ok(Self::inline(a % b, scale));
        }
        match (self.is_finite(), other.is_finite()) {
            (false, _) => Ok(Self::NAN),
            (true, false) => Ok(self.clone()),
            (true, true) => {
                let (a, b, scale) = self.decimal().align(&other.decimal());
                Self::result(Decimal::new(a % b, scale), self.common_scale(other), &[self, other])
            }
        }
    }

    /// The greatest common divisor; NaN unless both numbers are finite.
    ///
    /// # Errors
    /// 57014.
    pub fn gcd(&self, other: &Numeric) -> Result<Numeric, Error> {
        if !(self.is_finite() && other.is_finite()) {
            return Ok(Self::NAN);
        }
        let (mut a, mut b, scale) = self.abs().decimal().align(&other.abs().decimal());
        while b.sign() != Sign::NoSign {
            check_interrupt()?;
            a %= &b;
            std::mem::swap(&mut a, &mut b);
        }
        Self::exact(Decimal::new(a, scale), self.common_scale(other))
    }

    /// The least common multiple; NaN unless both numbers are finite.
    ///
    /// # Errors
    /// 22003, 57014.
    pub fn lcm(&self, other: &Numeric) -> Result<Numeric, Error> {
        let divisor = self.gcd(other)?;
        if divisor.is_nan() || divisor.is_zero() {
            return Ok(divisor);
        }
        let multiple = self.decimal().div(&divisor.decimal(), 0).mul(&other.decimal());
        Ok(Self::exact(multiple, self.common_scale(other))?.abs())
    }

    /// The negative.
    #[inline]
    pub fn neg(&self) -> Numeric {
        match self.inline_parts() {
            Some((coefficient, scale)) => Self::inline(-coefficient, scale),
            None => self.neg_general(),
        }
    }

    #[cold]
    fn neg_general(&self) -> Numeric {
        match &self.0 {
            Form::Heap(heap) => Numeric(Form::Heap(Arc::new(Heap { value: heap.value.neg(), scale: heap.scale }))),
            Form::NaN => Self::NAN,
            _ => infinity(-self.signum()),
        }
    }

    /// The absolute value.
    pub fn abs(&self) -> Numeric {
        if self.signum() < 0 { self.neg() } else { self.clone() }
    }

    /// Rounded to `scale` digits after the point (before it if negative), halves away from zero. The result shows
    /// `max(scale, 0)` digits, but at most 16,383.
    ///
    /// # Errors
    /// 22003 if rounding up leaves the range.
    pub fn round(&self, scale: i32) -> Result<Numeric, Error> {
        self.rescale(scale, true)
    }

    /// Truncated to `scale` digits after the point, towards zero.
    ///
    /// # Errors
    /// 57014.
    pub fn trunc(&self, scale: i32) -> Result<Numeric, Error> {
        self.rescale(scale, false)
    }

    #[inline]
    fn rescale_inline(&self, scale: i32, rounds: bool) -> Option<Numeric> {
        let ((coefficient, current), scale) = (self.inline_parts()?, u8::try_from(scale).ok()?);
        let coefficient = match current.checked_sub(scale) {
            None | Some(0) => scale_up(coefficient, (scale - current).into()).filter(|up| fits_inline(*up))?,
            Some(dropped @ ..=38) if rounds => divide_rounded(coefficient, power_of_ten(dropped.into())),
            Some(dropped @ ..=38) => coefficient / power_of_ten(dropped.into()),
            Some(_) => 0,
        };
        Some(Self::inline(coefficient, scale))
    }

    fn rescale(&self, scale: i32, rounds: bool) -> Result<Numeric, Error> {
        if let Some(rescaled) = self.rescale_inline(scale, rounds) {
            return Ok(rescaled);
        }
        if !self.is_finite() {
            return Ok(self.clone());
        }
        let scale = level2::limit_scale(scale.clamp(-MAX_WHOLE_DIGITS - 1, MAX_SCALE), &[self]);
        let value = if rounds { self.decimal().round(scale) } else { self.decimal().trunc(scale) };
        Self::result(value, scale.max(0), &[self])
    }

    /// The smallest integer not below.
    ///
    /// # Errors
    /// 22003 at the end of the range.
    pub fn ceil(&self) -> Result<Numeric, Error> {
        let whole = self.trunc(0)?;
        if *self > whole { Semantics::CURRENT.apply(|| whole.add(&Self::ONE)) } else { Ok(whole) }
    }

    /// The largest integer not above.
    ///
    /// # Errors
    /// 22003 at the end of the range.
    pub fn floor(&self) -> Result<Numeric, Error> {
        let whole = self.trunc(0)?;
        if *self < whole { Semantics::CURRENT.apply(|| whole.sub(&Self::ONE)) } else { Ok(whole) }
    }

    /// Coerced to `numeric(precision, scale)`: rounded, and refused if too large. Decoding a key does this, so it
    /// depends neither on the active semantics nor on interrupts.
    ///
    /// # Errors
    /// 22003 `numeric field overflow`.
    pub fn coerce(&self, precision: u16, scale: i16) -> Result<Numeric, Error> {
        let (precision, scale) = (i32::from(precision), i32::from(scale));
        if let Some(rounded) = self.rescale_inline(scale, true)
            && let Some((coefficient, _)) = rounded.inline_parts()
            && coefficient.abs() < power_of_ten(precision.min(38) as u32)
        {
            return Ok(rounded);
        }
        if self.is_nan() {
            return Ok(Self::NAN);
        }
        let rounded = self.decimal().round(scale);
        let rule = match precision - scale {
            _ if !self.is_finite() => "cannot hold an infinite value".to_owned(),
            digits if rounded.is_zero() || rounded.magnitude() <= digits => return Self::exact(rounded, scale.max(0)),
            0 => "must round to an absolute value less than 1".to_owned(),
            digits => format!("must round to an absolute value less than 10^{digits}"),
        };
        Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")
            .with_detail(format!("A field with precision {precision}, scale {scale} {rule}.")))
    }

    /// As [`Decimal::weight`], without allocating for an inline number.
    pub(super) fn weight(&self) -> (i32, i32) {
        let Some((coefficient, scale)) = self.inline_parts() else { return self.decimal().weight() };
        let magnitude = coefficient.unsigned_abs();
        let Some(log) = magnitude.checked_ilog10() else { return (0, 0) };
        let weight = (log as i32 - i32::from(scale)).div_euclid(4);
        let shift = i32::from(scale) + 4 * weight;
        let first = match u32::try_from(shift) {
            Ok(down) => magnitude / power_of_ten(down).unsigned_abs(),
            Err(_) => magnitude * power_of_ten(shift.unsigned_abs()).unsigned_abs(),
        };
        (weight, first as i32)
    }
}
