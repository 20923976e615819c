//! `numeric` as text, as decimal digits and as a float.

use std::fmt;

use bigdecimal::num_bigint::{BigInt, Sign};

use super::decimal::Decimal;
use super::{Form, MAX_SCALE, MAX_WHOLE_DIGITS, Numeric, level2, overflow, power_of_ten};
use crate::error::Error;
use crate::types::NUMERIC_MAX_DIGITS;

impl Numeric {
    /// Reads PostgreSQL's notation: digits with a point and an exponent, `NaN`, `Infinity`, `-inf`.
    ///
    /// # Errors
    /// 22P02 for anything else, 22003 outside the range.
    pub fn parse(input: &str) -> Result<Numeric, Error> {
        let invalid = || Error::invalid_input("numeric", input);
        let trimmed = input.trim_matches(|c: char| c.is_ascii_whitespace() || c == '\x0b');
        let (negative, unsigned) = match trimmed.as_bytes().first() {
            Some(b'-') => (true, &trimmed[1..]),
            Some(b'+') => (false, &trimmed[1..]),
            _ => (false, trimmed),
        };
        if unsigned.eq_ignore_ascii_case("infinity") || unsigned.eq_ignore_ascii_case("inf") {
            return Ok(if negative { Self::NEG_INFINITY } else { Self::INFINITY });
        }
        if trimmed.eq_ignore_ascii_case("nan") {
            return Ok(Self::NAN);
        }
        let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
            Some(at) => {
                let exponent = &unsigned[at + 1..];
                let digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
                if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
                    return Err(invalid());
                }
                // Anything longer than an i32 is far out of range either way.
                let value = digits.parse::<i32>().ok().filter(|e| *e < i32::MAX / 2).ok_or_else(overflow)?;
                (&unsigned[..at], if exponent.starts_with('-') { -value } else { value })
            }
            None => (unsigned, 0),
        };
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if whole.is_empty() && fraction.is_empty() {
            return Err(invalid());
        }
        if !whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let whole = whole.trim_start_matches('0');
        if whole.len() + fraction.len() <= NUMERIC_MAX_DIGITS as usize
            && let Ok(scale) = u8::try_from(fraction.len() as i64 - i64::from(exponent))
        {
            let coefficient = coefficient_of(whole.bytes().chain(fraction.bytes()));
            return Ok(Self::inline(if negative { -coefficient } else { coefficient }, scale));
        }
        let is_level_2 = level2::applies(&[]);
        let fraction = if is_level_2 { &fraction[..fraction.len().min(level2::FRACTION_READ)] } else { fraction };
        quorate_budget::admit(mantissa.len())?;
        let digits = [whole.as_bytes(), fraction.as_bytes()].concat();
        let point = whole.len() as i64 + i64::from(exponent);
        let scale = match fraction.len() as i64 - i64::from(exponent) {
            scale if scale <= MAX_SCALE.into() => scale.max(0) as u16,
            _ if is_level_2 && digits.iter().all(|digit| *digit == b'0') => MAX_SCALE as u16,
            _ => return Err(overflow()),
        };
        Self::from_digits(negative, &digits, point, scale)?.checked(&[])
    }

    /// The number `0.digits * 10^point`, truncated to `scale`. The digits are ASCII.
    ///
    /// # Errors
    /// 22003 outside the range.
    pub fn from_digits(negative: bool, digits: &[u8], point: i64, scale: u16) -> Result<Numeric, Error> {
        let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
        let (digits, point) = (&digits[zeros..], point - zeros as i64);
        let shown = &digits[..(point + i64::from(scale)).clamp(0, digits.len() as i64) as usize];
        let digits = &shown[..shown.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1)];
        if digits.is_empty() {
            return Self::exact(Decimal::new(0, 0), scale.into());
        }
        if point > MAX_WHOLE_DIGITS.into() {
            return Err(overflow());
        }
        let length = (point + i64::from(scale)) as u32;
        if let (..=NUMERIC_MAX_DIGITS, Ok(scale)) = (length, u8::try_from(scale)) {
            let coefficient = coefficient_of(digits.iter().copied()) * power_of_ten(length - digits.len() as u32);
            return Ok(Self::inline(if negative { -coefficient } else { coefficient }, scale));
        }
        let values: Vec<u8> = digits.iter().map(|digit| digit.wrapping_sub(b'0')).collect();
        let sign = if negative { Sign::Minus } else { Sign::Plus };
        let coefficient = BigInt::from_radix_be(sign, &values, 10).ok_or_else(|| Error::internal("not a digit"))?;
        Self::exact(Decimal::new(coefficient, digits.len() as i32 - point as i32), scale.into())
    }

    /// The absolute value as `0.digits * 10^point`, with no zero at either end of the digits. There are none for zero
    /// and for a number that is not finite.
    pub fn digits(&self) -> (String, i32) {
        let (mut digits, exponent) = match (&self.0, self.inline_parts()) {
            (Form::Heap(heap), _) => (heap.value.digits.magnitude().to_string(), heap.value.exponent),
            (_, Some((coefficient, scale))) => (coefficient.unsigned_abs().to_string(), -i32::from(scale)),
            (_, None) => (String::new(), 0),
        };
        let point = digits.len() as i32 + exponent;
        digits.truncate(digits.trim_end_matches('0').len());
        let point = if digits.is_empty() { 0 } else { point };
        (digits, point)
    }

    /// `float8::numeric`: the 15 significant digits that PostgreSQL trusts.
    ///
    /// # Errors
    /// 22003 under the semantics of feature level 2, if it has more than 38 digits.
    pub fn from_f64(value: f64) -> Result<Numeric, Error> {
        Self::from_float(value, 15)
    }

    /// `float4::numeric`: 6 significant digits.
    ///
    /// # Errors
    /// 22003 under the semantics of feature level 2, if it has more than 38 digits.
    pub fn from_f32(value: f32) -> Result<Numeric, Error> {
        Self::from_float(f64::from(value), 6)
    }

    fn from_float(value: f64, digits: usize) -> Result<Numeric, Error> {
        if value.is_nan() {
            return Ok(Self::NAN);
        }
        if value.is_infinite() {
            return Ok(if value > 0.0 { Self::INFINITY } else { Self::NEG_INFINITY });
        }
        let text = format!("{value:.*e}", digits - 1);
        let (mantissa, exponent) = text.split_once('e').expect("Rust writes an exponent");
        let mantissa = mantissa.trim_end_matches('0').trim_end_matches('.');
        Self::parse(&format!("{mantissa}e{exponent}"))
    }

    /// The nearest double. It is infinite or zero for a number outside the range of doubles.
    pub fn to_f64(&self) -> f64 {
        match (&self.0, self.inline_parts()) {
            (Form::NaN, _) => f64::NAN,
            (Form::Infinity, _) => f64::INFINITY,
            (Form::NegInfinity, _) => f64::NEG_INFINITY,
            // Both operands are exact, so the quotient is correctly rounded.
            (_, Some((coefficient, scale @ ..=22))) if coefficient.unsigned_abs() < 1 << 53 => {
                coefficient as f64 / power_of_ten(u32::from(scale)) as f64
            }
            _ => self.decimal().to_f64(),
        }
    }
}

/// The integer that at most 38 ASCII digits spell.
fn coefficient_of(digits: impl Iterator<Item = u8>) -> i128 {
    digits.fold(0, |coefficient, digit| coefficient * 10 + i128::from(digit & 0x0F))
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale());
        let digits = match (&self.0, self.inline_parts()) {
            (_, Some((coefficient, 0))) => return write!(f, "{coefficient}"),
            (_, Some((coefficient, _))) => format!("{:0width$}", coefficient.unsigned_abs(), width = scale + 1),
            (Form::Heap(heap), _) => {
                let zeros = "0".repeat((heap.value.exponent + i32::from(heap.scale)) as usize);
                let digits = heap.value.digits.magnitude().to_string() + &zeros;
                "0".repeat((scale + 1).saturating_sub(digits.len())) + &digits
            }
            (Form::Infinity, _) => return f.write_str("Infinity"),
            (Form::NegInfinity, _) => return f.write_str("-Infinity"),
            _ => return f.write_str("NaN"),
        };
        let (sign, point) = (if self.signum() < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" });
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}

impl fmt::Debug for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
