//! Roots, powers, logarithms and exponentials of `numeric`.
//!
//! The scale of a result is PostgreSQL's, which comes from a rough estimate of its size. The value is computed with
//! guard digits beyond that scale and rounded once.

use std::cmp::Ordering;
use std::f64::consts::{LN_10, LOG2_10};

use bigdecimal::ToPrimitive;
use bigdecimal::num_bigint::{BigInt, Sign};

use super::decimal::{Decimal, ten_to};
use super::{MAX_INEXACT_SCALE, MAX_WHOLE_DIGITS, MIN_SIGNIFICANT_DIGITS, Numeric, level2, overflow};
use crate::cancel::check_interrupt;
use crate::error::{Error, SqlState};

/// Extra decimal digits of intermediate results.
const GUARD_DIGITS: i32 = 24;
/// From this argument on, an exponential overflows, or is zero if the argument is negative.
const EXP_LIMIT: f64 = 6000.0;
/// log10(e) as PostgreSQL writes it. Its last digit decides the scale of some results.
#[allow(clippy::approx_constant, reason = "the exact constant gives other scales")]
const LOG10_E: f64 = 0.434294481903252;

/// Binary fixed-point arithmetic with this many bits after the point.
#[derive(Clone, Copy)]
struct FixedPoint(usize);

impl FixedPoint {
    /// For results that need `digits` correct decimal digits after the point.
    fn for_digits(digits: i32) -> FixedPoint {
        FixedPoint((f64::from(digits.max(0) + GUARD_DIGITS) * LOG2_10) as usize + 64)
    }

    fn one(self) -> BigInt {
        BigInt::from(1) << self.0
    }

    fn read(self, value: &Decimal) -> BigInt {
        Decimal { digits: &value.digits << self.0, exponent: value.exponent }.coefficient_at(0)
    }

    fn round(self, value: &BigInt, scale: i32) -> Decimal {
        Decimal::without_guard_digit(self.mul(value, &ten_to(scale.unsigned_abs() + 1)), scale)
    }

    /// Truncates towards zero, so that the terms of a series end.
    fn mul(self, a: &BigInt, b: &BigInt) -> BigInt {
        BigInt::from_biguint(a.sign() * b.sign(), (a.magnitude() * b.magnitude()) >> self.0)
    }

    /// e^x for |x| up to [`EXP_LIMIT`]: the Taylor series of a small fraction of x, squared back.
    fn exp(self, x: &BigInt) -> Result<BigInt, Error> {
        const HALVINGS: usize = 24;
        let small: BigInt = x >> HALVINGS;
        let (mut sum, mut term, mut n) = (self.one(), self.one(), 1u32);
        while term.sign() != Sign::NoSign {
            check_interrupt()?;
            term = self.mul(&term, &small) / n;
            sum += &term;
            n += 1;
        }
        Ok((0..HALVINGS).fold(sum, |sum, _| self.mul(&sum, &sum)))
    }

    /// ln(x) for x between 0.1 and 10: square roots until it is near 1, then the series of artanh.
    fn ln(self, mut x: BigInt) -> Result<BigInt, Error> {
        let (one, mut doublings) = (self.one(), 1usize);
        while (&x - &one).bits() as usize > self.0 - 6 {
            check_interrupt()?;
            x = (x << self.0).sqrt();
            doublings += 1;
        }
        let z = ((&x - &one) << self.0) / (x + one);
        let square = self.mul(&z, &z);
        let (mut sum, mut power, mut n) = (z.clone(), z, 3u32);
        while power.sign() != Sign::NoSign {
            check_interrupt()?;
            power = self.mul(&power, &square);
            sum += &power / n;
            n += 2;
        }
        Ok(sum << doublings)
    }
}

/// e^x, rounded to `scale`.
fn exponential(x: &Decimal, scale: i32) -> Result<Decimal, Error> {
    let estimate = x.to_f64();
    if estimate.abs() >= EXP_LIMIT {
        return if estimate > 0.0 { Err(overflow()) } else { Ok(Decimal::new(0, 0)) };
    }
    let fixed = FixedPoint::for_digits(scale + (estimate.max(0.0) * LOG10_E) as i32);
    Ok(fixed.round(&fixed.exp(&fixed.read(x))?, scale))
}

/// ln(x) for a positive x, rounded to a `scale` that is not negative.
fn logarithm(x: &Decimal, scale: i32) -> Result<Decimal, Error> {
    let (fixed, tens) = (FixedPoint::for_digits(scale), x.log10().round() as i32);
    let mut result = fixed.ln(fixed.read(&Decimal { digits: x.digits.clone(), exponent: x.exponent - tens }))?;
    if tens != 0 {
        result += fixed.ln(fixed.one() * 10u32)? * tens;
    }
    Ok(fixed.round(&result, scale))
}

/// PostgreSQL's estimate of log10(|ln(x)|), for a positive x.
fn logarithm_weight(x: &Decimal) -> i32 {
    if x.compare(&Decimal::new(9, 1)).is_ge() && x.compare(&Decimal::new(11, 1)).is_le() {
        let distance = x.add(&Decimal::new(-1, 0));
        return if distance.is_zero() { 0 } else { distance.magnitude() - 1 };
    }
    // It looks at two base-10000 digits only.
    let scale = 4 - 4 * x.weight().0;
    let leading = x.coefficient_at(scale).to_f64().unwrap_or(1.0);
    (leading.ln() - f64::from(scale) * LN_10).abs().log10() as i32
}

/// The scale of a result of about `10^weight`.
fn result_scale(weight: i32, arguments: &[&Numeric]) -> i32 {
    let shown = arguments.iter().map(|value| i32::from(value.scale())).max().unwrap_or(0);
    (MIN_SIGNIFICANT_DIGITS - weight).max(shown).min(MAX_INEXACT_SCALE)
}

/// `base^exponent` for a base other than zero, rounded to `scale`, by repeated squaring.
fn integer_power(base: &Decimal, exponent: i32, scale: i32) -> Result<Decimal, Error> {
    let weight = base.log10() * f64::from(exponent);
    if weight > f64::from(MAX_WHOLE_DIGITS + 1) {
        return Err(overflow());
    }
    if weight < -f64::from(scale + 2) {
        return Ok(Decimal::new(0, 0));
    }
    // Squaring doubles the relative error, which costs ten digits over 31 steps.
    let significant = weight as i32 + scale + GUARD_DIGITS + 12;
    let shorten = |value: Decimal| value.trunc(significant - value.log10() as i32);
    let (mut power, mut square, mut rest) = (Decimal::new(1, 0), base.clone().trimmed(), exponent.unsigned_abs());
    while rest > 0 {
        check_interrupt()?;
        if rest & 1 == 1 {
            power = shorten(power.mul(&square));
        }
        rest >>= 1;
        if rest > 0 {
            square = shorten(square.mul(&square));
        }
    }
    Ok(if exponent < 0 { Decimal::new(1, 0).div(&power, scale) } else { power.round(scale) })
}

fn invalid_power(message: &str) -> Error {
    Error::new(SqlState::INVALID_ARGUMENT_FOR_POWER, message)
}

impl Numeric {
    /// The square root.
    ///
    /// # Errors
    /// 2201F of a negative number.
    pub fn sqrt(&self) -> Result<Numeric, Error> {
        if self.signum() < 0 {
            return Err(invalid_power("cannot take square root of a negative number"));
        }
        if !self.is_finite() {
            return Ok(self.clone());
        }
        self.sqrt_to(level2::limit_scale(result_scale(self.weight().0 * 2 + 1, &[self]), &[self]))
    }

    /// The square root of the absolute value of a finite number, rounded to a `scale` that is not negative.
    ///
    /// # Errors
    /// 57014.
    pub fn sqrt_to(&self, scale: i32) -> Result<Numeric, Error> {
        let root = self.decimal().coefficient_at(2 * (scale + 1)).magnitude().sqrt();
        Self::result(Decimal::without_guard_digit(root.into(), scale), scale, &[self])
    }

    /// e to the power of the number.
    ///
    /// # Errors
    /// 22003.
    pub fn exp(&self) -> Result<Numeric, Error> {
        if !self.is_finite() {
            return Ok(if self.signum() < 0 { Numeric::ZERO } else { self.clone() });
        }
        if level2::applies(&[self]) {
            return level2::exp(self);
        }
        let scale = result_scale((self.to_f64() * LOG10_E).clamp(-2000.0, 2000.0) as i32, &[self]);
        Self::exact(exponential(&self.decimal(), scale)?, scale)
    }

    /// The natural logarithm.
    ///
    /// # Errors
    /// 2201E of zero or a negative number.
    pub fn ln(&self) -> Result<Numeric, Error> {
        self.check_logarithm()?;
        if !self.is_finite() {
            return Ok(self.clone());
        }
        if level2::applies(&[self]) {
            return level2::ln(self);
        }
        let scale = result_scale(logarithm_weight(&self.decimal()), &[self]);
        Self::exact(logarithm(&self.decimal(), scale)?, scale)
    }

    /// The logarithm to a base.
    ///
    /// # Errors
    /// 2201E of zero or a negative number, 22012 for base 1.
    pub fn log(&self, base: &Numeric) -> Result<Numeric, Error> {
        if self.is_nan() || base.is_nan() {
            return Ok(Numeric::NAN);
        }
        base.check_logarithm()?;
        self.check_logarithm()?;
        match (self.is_finite(), base.is_finite()) {
            (false, false) => return Ok(Numeric::NAN),
            (false, true) => return Ok(Numeric::INFINITY),
            (true, false) => return Ok(Numeric::ZERO),
            (true, true) if *base == Numeric::ONE => return Err(Error::division_by_zero()),
            (true, true) if level2::applies(&[self, base]) => return level2::log(self, base),
            (true, true) => {}
        }
        let (x, b) = (self.decimal(), base.decimal());
        let (x_weight, b_weight) = (logarithm_weight(&x), logarithm_weight(&b));
        let scale = result_scale(x_weight - b_weight, &[self, base]);
        let significant = (scale + x_weight - b_weight).max(0) + GUARD_DIGITS;
        let (dividend, divisor) = (logarithm(&x, significant - x_weight)?, logarithm(&b, significant - b_weight)?);
        Self::exact(dividend.div(&divisor, scale), scale)
    }

    fn check_logarithm(&self) -> Result<(), Error> {
        let argument = match self.signum() {
            -1 => "a negative number",
            0 => "zero",
            _ => return Ok(()),
        };
        Err(Error::new(SqlState::INVALID_ARGUMENT_FOR_LOGARITHM, format!("cannot take logarithm of {argument}")))
    }

    /// The number to a power.
    ///
    /// # Errors
    /// 2201F for zero to a negative power, or a negative number to a fractional power; 22003.
    pub fn power(&self, exponent: &Numeric) -> Result<Numeric, Error> {
        if self.is_nan() || exponent.is_nan() {
            return Ok(if exponent.is_zero() || *self == Numeric::ONE { Numeric::ONE } else { Numeric::NAN });
        }
        if self.is_zero() && exponent.signum() < 0 {
            return Err(invalid_power("zero raised to a negative power is undefined"));
        }
        let is_integer = exponent.min_scale() == 0;
        if self.signum() < 0 && !is_integer {
            return Err(invalid_power("a negative number raised to a non-integer power yields a complex result"));
        }
        let is_negative = self.signum() < 0 && exponent.decimal().coefficient_at(0).bit(0);
        let small_integer = exponent.to_i64().and_then(|power| i32::try_from(power).ok()).filter(|_| is_integer);
        let (base, operands) = (self.abs(), [self, exponent]);
        let magnitude = if !(self.is_finite() && exponent.is_finite()) {
            match base.cmp(&Numeric::ONE) {
                _ if exponent.is_zero() => Numeric::ONE,
                Ordering::Equal => Numeric::ONE,
                order if order.is_gt() == (exponent.signum() > 0) => Numeric::INFINITY,
                _ => Numeric::ZERO,
            }
        } else if level2::applies(&operands) {
            level2::power(&base, exponent, small_integer)?
        } else if let Some(power) = small_integer {
            let scale = result_scale(0, &[self]);
            let value = match base.is_zero() {
                true => Decimal::new(i32::from(power == 0), 0),
                false => integer_power(&base.decimal(), power, scale)?,
            };
            Self::exact(value, scale)?
        } else if base.is_zero() {
            Self::exact(Decimal::new(0, 0), MIN_SIGNIFICANT_DIGITS)?
        } else {
            base.real_power(exponent)?
        };
        Ok(if is_negative { magnitude.neg() } else { magnitude })
    }

    /// `e^(exponent * ln(self))` for finite numbers and a positive base.
    fn real_power(&self, exponent: &Numeric) -> Result<Numeric, Error> {
        let (base, power) = (self.decimal(), exponent.decimal());
        // The estimate is rounded as PostgreSQL's is, because that decides the scale of results such as `100 ^ 0.5`.
        let rough_scale = (8 - logarithm_weight(&base)).max(0);
        let estimate = logarithm(&base, rough_scale)?.mul(&power).round(rough_scale).to_f64();
        if estimate.abs() > EXP_LIMIT + 20.0 {
            return if estimate > 0.0 { Err(overflow()) } else { Self::exact(Decimal::new(0, 0), MAX_INEXACT_SCALE) };
        }
        let weight = (estimate * LOG10_E) as i32;
        let scale = result_scale(weight, &[self, exponent]);
        let significant = (scale + weight).max(0) + GUARD_DIGITS;
        // The estimate bounds the exponent, except for base 1.
        let argument = match *self == Numeric::ONE {
            true => Decimal::new(0, 0),
            false => logarithm(&base, significant + power.magnitude().max(0))?.mul(&power).round(significant),
        };
        Self::exact(exponential(&argument, scale)?, scale)
    }
}
