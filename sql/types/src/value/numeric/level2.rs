//! The results of feature level 2, where a `numeric` had at most 38 digits and a scale of at most 255.
//!
//! Indexes from that level are maintained with them until they are rebuilt: see [`Correction::NumericRange`]. No
//! result here may change, not even in its last digit.

use bigdecimal::ToPrimitive;
use bigdecimal::num_bigint::{BigInt, Sign};

use super::decimal::{Decimal, ten_to};
use super::{MIN_SIGNIFICANT_DIGITS, Numeric};
use crate::corrections::Correction;
use crate::error::Error;
use crate::types::NUMERIC_MAX_DIGITS;

const MAX_SCALE: i32 = u8::MAX as i32;
/// Digits after the point that were read from text.
pub(super) const FRACTION_READ: usize = 400;
/// Digits after the point of the intermediate results of powers and logarithms.
const GUARD: u32 = 100;

/// Whether an operation must give the result of level 2. That level has none for operands that it cannot hold.
pub(super) fn applies(operands: &[&Numeric]) -> bool {
    !Correction::NumericRange.is_active() && operands.iter().all(|operand| operand.feature_level() < 3)
}

/// The scale to which an operation on `operands` rounds.
pub(super) fn limit_scale(scale: i32, operands: &[&Numeric]) -> i32 {
    if applies(operands) { scale.min(MAX_SCALE) } else { scale }
}

/// Products were rounded to 38 digits, if their fraction was long enough for that.
pub(super) fn product_scale(product: &Decimal, scale: i32) -> i32 {
    if product.is_zero() { scale } else { (NUMERIC_MAX_DIGITS as i32 - product.magnitude()).clamp(0, scale) }
}

/// Drops zeros from the end of the fraction until the number is inline.
pub(super) fn narrow(number: Numeric) -> Result<Numeric, Error> {
    if number.feature_level() < 3 {
        return Ok(number);
    }
    let value = number.decimal().into_owned();
    let room = if value.is_zero() { MAX_SCALE } else { NUMERIC_MAX_DIGITS as i32 - value.magnitude() };
    let scale = i32::from(number.scale()).min(room).min(MAX_SCALE);
    if scale < i32::from(number.min_scale()) { Err(overflow()) } else { Numeric::exact(value, scale) }
}

impl Numeric {
    /// The number with its fraction rounded to fit the 38 digits of level 2, as that level rounded a product. `None` if
    /// its integer part is too long.
    pub fn rounded_for_level_2(&self) -> Option<Numeric> {
        let scale = product_scale(&self.decimal(), i32::from(self.scale()).min(MAX_SCALE));
        narrow(self.round(scale).ok()?).ok()
    }
}

#[cold]
fn overflow() -> Error {
    super::overflow()
        .with_detail(format!("An index from before feature level 3 computes with {NUMERIC_MAX_DIGITS} digits."))
        .with_hint("Finalize the upgrade with quorate-admin gridUpgrade -finalize, which rebuilds the index.")
}

fn one() -> BigInt {
    ten_to(GUARD)
}

fn rounded(value: BigInt, scale: i32) -> Result<Numeric, Error> {
    let scale = scale.clamp(0, GUARD as i32);
    narrow(Numeric::exact(Decimal::new(value, GUARD as i32).round(scale), scale)?)
}

/// e^x for a fixed-point x: halved until small, Taylor's series, squared back.
fn exponential(x: &BigInt) -> BigInt {
    const HALVINGS: usize = 24;
    let one = one();
    // Digits lost by squaring back and by large results are added first.
    let extra = BigInt::from(10).pow(GUARD);
    let scale = &one * &extra;
    let small: BigInt = (x * &extra) >> HALVINGS;
    let mut term = scale.clone();
    let mut sum = scale.clone();
    let mut n = 1u32;
    while term.sign() != Sign::NoSign && n < 400 {
        term = &term * &small / &scale / n;
        sum += &term;
        n += 1;
    }
    for _ in 0..HALVINGS {
        sum = &sum * &sum / &scale;
    }
    sum / extra
}

/// The natural logarithm of a positive fixed-point number: brought near 1 by square roots, then the series of artanh.
fn logarithm(x: &BigInt) -> BigInt {
    const ROOTS: usize = 12;
    let extra = BigInt::from(10).pow(GUARD);
    let one = one() * &extra;
    let mut y = x * &extra;
    for _ in 0..ROOTS {
        y = (&y * &one).sqrt();
    }
    let z = (&y - &one) * &one / (&y + &one);
    let square = &z * &z / &one;
    let mut power = z.clone();
    let mut sum = z;
    let mut n = 3u32;
    while power.sign() != Sign::NoSign && n < 4000 {
        power = &power * &square / &one;
        sum += &power / n;
        n += 2;
    }
    (sum << (ROOTS + 1)) / extra
}

/// PostgreSQL's estimate of the decimal weight of ln(x), for x > 0.
fn logarithm_weight(value: &Numeric) -> i32 {
    let x = value.to_f64();
    if (0.9..=1.1).contains(&x) {
        let distance = value.sub(&Numeric::ONE).unwrap_or(Numeric::ZERO);
        let (weight, first) = distance.weight();
        return if distance.is_zero() { 0 } else { weight * 4 + f64::from(first).log10() as i32 };
    }
    x.ln().abs().log10() as i32
}

fn result_scale(weight: i32, arguments: &[&Numeric]) -> i32 {
    let shown = arguments.iter().map(|value| i32::from(value.scale())).max().unwrap_or(0);
    (MIN_SIGNIFICANT_DIGITS - weight).max(shown).clamp(0, MAX_SCALE)
}

/// ln at the intermediate precision; the power of ten is split off so that tiny numbers keep their digits.
fn fixed_ln(x: &Numeric) -> BigInt {
    logarithm(&(x.coefficient_at(x.scale()) * one())) - logarithm(&ten_to(GUARD + 1)) * i32::from(x.scale())
}

/// e^x for a fixed-point x and a result of about `10^weight`.
fn scaled_exponential(x: &BigInt, weight: f64, arguments: &[&Numeric]) -> Result<Numeric, Error> {
    if weight > 40.0 {
        return Err(overflow());
    }
    let scale = result_scale(weight.max(-2000.0) as i32, arguments);
    rounded(if weight < -f64::from(GUARD) { BigInt::ZERO } else { exponential(x) }, scale)
}

pub(super) fn exp(x: &Numeric) -> Result<Numeric, Error> {
    scaled_exponential(&x.coefficient_at(GUARD as u16), x.to_f64() * std::f64::consts::LOG10_E, &[x])
}

pub(super) fn ln(x: &Numeric) -> Result<Numeric, Error> {
    rounded(fixed_ln(x), result_scale(logarithm_weight(x), &[x]))
}

pub(super) fn log(x: &Numeric, base: &Numeric) -> Result<Numeric, Error> {
    let divisor = fixed_ln(base);
    if divisor == BigInt::ZERO {
        return Err(Error::division_by_zero());
    }
    let weight = logarithm_weight(x) - logarithm_weight(base);
    rounded(fixed_ln(x) * one() / divisor, result_scale(weight, &[x, base]))
}

/// The power of a base that is not negative. `integer` is the exponent, if it is a 32-bit integer.
pub(super) fn power(base: &Numeric, exponent: &Numeric, integer: Option<i32>) -> Result<Numeric, Error> {
    let scale = MIN_SIGNIFICANT_DIGITS.max(i32::from(base.scale()));
    if let Some(exponent) = integer {
        return integer_power(&base.normalized(), exponent, scale);
    }
    if base.is_zero() {
        return rounded(BigInt::ZERO, scale);
    }
    let logarithm = fixed_ln(base) * exponent.coefficient_at(exponent.scale()) / ten_to(exponent.scale().into());
    let approximate = (&logarithm / ten_to(GUARD - 6)).to_f64().unwrap_or(f64::INFINITY) / 1e6;
    scaled_exponential(&logarithm, approximate * std::f64::consts::LOG10_E, &[base, exponent])
}

fn integer_power(base: &Numeric, exponent: i32, scale: i32) -> Result<Numeric, Error> {
    let weight = base.to_f64().log10() * f64::from(exponent);
    if weight > 40.0 {
        return Err(overflow());
    }
    let value = if base.is_zero() || weight < -f64::from(MAX_SCALE) {
        Decimal::new(i32::from(exponent == 0), 0)
    } else if exponent.unsigned_abs() <= 200 {
        let digits = base.coefficient_at(base.scale()).pow(exponent.unsigned_abs());
        let power = Decimal::new(digits, i32::from(base.scale()) * exponent.abs());
        if exponent >= 0 { power.round(scale) } else { Decimal::new(1, 0).div(&power, scale) }
    } else {
        return rounded(exponential(&(fixed_ln(base) * exponent)), scale);
    };
    narrow(Numeric::exact(value, scale)?)
}
