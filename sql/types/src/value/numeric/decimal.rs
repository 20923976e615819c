//! Exact decimals of any size, in which `numeric` computes when 128 bits are not enough.
//!
//! They have no display scale and no limits. Callers bound the operands, and with them the work of each operation.

use std::cmp::Ordering;

use bigdecimal::ToPrimitive;
use bigdecimal::num_bigint::{BigInt, Sign};

/// Far more than the error of [`Decimal::log10`] for numbers within the range of `numeric`.
const LOG_TOLERANCE: f64 = 1e-6;

/// `digits * 10^exponent`.
#[derive(Clone)]
pub(super) struct Decimal {
    pub digits: BigInt,
    pub exponent: i32,
}

/// 10^n.
pub(super) fn ten_to(n: u32) -> BigInt {
    10u128.checked_pow(n).map_or_else(|| BigInt::from(10).pow(n), BigInt::from)
}

impl Decimal {
    /// `coefficient / 10^scale`.
    pub fn new(coefficient: impl Into<BigInt>, scale: i32) -> Decimal {
        Decimal { digits: coefficient.into(), exponent: -scale }
    }

    /// Rounds off the last digit of a coefficient at `scale + 1`, halves away from zero.
    pub fn without_guard_digit(coefficient: BigInt, scale: i32) -> Decimal {
        let half: i32 = if coefficient.sign() == Sign::Minus { -5 } else { 5 };
        Decimal::new((coefficient + half) / 10u32, scale)
    }

    pub fn is_zero(&self) -> bool {
        self.digits.sign() == Sign::NoSign
    }

    pub fn signum(&self) -> i32 {
        match self.digits.sign() {
            Sign::Minus => -1,
            Sign::NoSign => 0,
            Sign::Plus => 1,
        }
    }

    pub fn neg(&self) -> Decimal {
        Decimal { digits: -&self.digits, exponent: self.exponent }
    }

    /// An approximate logarithm of the absolute value.
    pub fn log10(&self) -> f64 {
        let shift = self.digits.bits().saturating_sub(64);
        let leading = (self.digits.magnitude() >> shift).to_f64().unwrap_or(0.0);
        leading.log10() + shift as f64 * std::f64::consts::LOG10_2 + f64::from(self.exponent)
    }

    /// The n for which 10^(n-1) <= |self| < 10^n: the number of digits before the point. 0 for zero.
    pub fn magnitude(&self) -> i32 {
        match self.digits.magnitude().to_u128() {
            Some(0) => return 0,
            Some(small) => return small.ilog10() as i32 + 1 + self.exponent,
            None => {}
        }
        let log = self.log10();
        if (log - log.round()).abs() > LOG_TOLERANCE {
            return log.floor() as i32 + 1;
        }
        let nearest = log.round() as i32;
        nearest + i32::from(self.digits.magnitude() >= ten_to(nearest.abs_diff(self.exponent)).magnitude())
    }

    /// The coefficient at `scale`, truncated towards zero.
    pub fn coefficient_at(&self, scale: i32) -> BigInt {
        let shift = self.exponent + scale;
        match u32::try_from(shift) {
            _ if self.is_zero() => BigInt::ZERO,
            Ok(0) => self.digits.clone(),
            Ok(up) => &self.digits * ten_to(up),
            // A decimal digit has more than three bits.
            Err(_) if u64::from(shift.unsigned_abs()) * 3 > self.digits.bits() => BigInt::ZERO,
            Err(_) => &self.digits / ten_to(shift.unsigned_abs()),
        }
    }

    /// Rounded to `scale`, halves away from zero.
    pub fn round(&self, scale: i32) -> Decimal {
        if self.exponent >= -scale {
            return self.clone();
        }
        Decimal::without_guard_digit(self.coefficient_at(scale + 1), scale)
    }

    /// Truncated to `scale`.
    pub fn trunc(&self, scale: i32) -> Decimal {
        if self.exponent >= -scale { self.clone() } else { Decimal::new(self.coefficient_at(scale), scale) }
    }

    /// Both coefficients at the smallest scale that is exact for both, and that scale.
    pub fn align(&self, other: &Decimal) -> (BigInt, BigInt, i32) {
        let scale = -self.exponent.min(other.exponent);
        (self.coefficient_at(scale), other.coefficient_at(scale), scale)
    }

    pub fn add(&self, other: &Decimal) -> Decimal {
        let (a, b, scale) = self.align(other);
        Decimal::new(a + b, scale)
    }

    pub fn mul(&self, other: &Decimal) -> Decimal {
        Decimal { digits: &self.digits * &other.digits, exponent: self.exponent + other.exponent }
    }

    /// The quotient, rounded to `scale`. The divisor must not be zero.
    pub fn div(&self, divisor: &Decimal, scale: i32) -> Decimal {
        let quotient = self.coefficient_at(scale + 1 - divisor.exponent) / &divisor.digits;
        Decimal::without_guard_digit(quotient, scale)
    }

    /// The canonical form: `digits` is not a multiple of 10, and zero has the exponent 0.
    pub fn trimmed(mut self) -> Decimal {
        // Each factor 10 needs a factor 2, and those are cheap to count.
        let Some(mut possible) = self.digits.trailing_zeros() else { return Decimal::new(0, 0) };
        let (mut step, mut is_growing) = (1u32, true);
        while step > 0 {
            let divisor = (u64::from(step) <= possible).then(|| ten_to(step));
            match divisor.filter(|divisor| (&self.digits % divisor).sign() == Sign::NoSign) {
                Some(divisor) => {
                    self.digits /= divisor;
                    self.exponent += step as i32;
                    possible -= u64::from(step);
                    step <<= u32::from(is_growing);
                }
                None => (step, is_growing) = (step / 2, false),
            }
        }
        self
    }

    pub fn compare(&self, other: &Decimal) -> Ordering {
        if self.signum() != other.signum() || self.is_zero() {
            return self.signum().cmp(&other.signum());
        }
        if self.exponent == other.exponent {
            return self.digits.cmp(&other.digits);
        }
        let difference = (self.log10() - other.log10()) * f64::from(self.signum());
        if difference.abs() > LOG_TOLERANCE {
            return difference.total_cmp(&0.0);
        }
        let (a, b, _) = self.align(other);
        a.cmp(&b)
    }

    /// The nearest double, which may be infinite or zero.
    pub fn to_f64(&self) -> f64 {
        format!("{}e{}", self.digits, self.exponent).parse().expect("a float in Rust's notation")
    }

    /// PostgreSQL's weight (the position of the first base-10000 digit) and that digit; (0, 0) for zero.
    pub fn weight(&self) -> (i32, i32) {
        if self.is_zero() {
            return (0, 0);
        }
        let weight = (self.magnitude() - 1).div_euclid(4);
        (weight, self.coefficient_at(-4 * weight).magnitude().to_i32().unwrap_or(0))
    }
}
