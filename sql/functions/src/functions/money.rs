//! The operators, casts and aggregates of `money`.

use super::ranges::fold::fold;
use super::registry::definition::CastContext::Assignment;
use super::registry::definition::{Definition, aggregate, cast, function, operator};
use crate::error::{Error, SqlState};
use crate::extended::money::Money;
use crate::value::{Numeric, Value, mismatch};

type Result<T> = std::result::Result<T, Error>;

pub(super) const DEFINITIONS: &[Definition] = &[
    operator("=(money, money) -> bool", |_, a, b| Ok(Value::Bool(a == b))),
    operator("+(money, money) -> money", |_, a, b| add(a, b)),
    operator("-(money, money) -> money", |_, a, b| money(cents(a)?.checked_sub(cents(b)?))),
    operator("/(money, money) -> float8", |_, a, b| Ok(Value::Float8(cents(a)? as f64 / divisor(cents(b)? as f64)?))),
    operator("*(money, int2) -> money", |_, a, b| multiply(a, b)),
    operator("*(int2, money) -> money", |_, a, b| multiply(b, a)),
    operator("/(money, int2) -> money", |_, a, b| divide(a, b)),
    operator("*(money, int4) -> money", |_, a, b| multiply(a, b)),
    operator("*(int4, money) -> money", |_, a, b| multiply(b, a)),
    operator("/(money, int4) -> money", |_, a, b| divide(a, b)),
    operator("*(money, int8) -> money", |_, a, b| multiply(a, b)),
    operator("*(int8, money) -> money", |_, a, b| multiply(b, a)),
    operator("/(money, int8) -> money", |_, a, b| divide(a, b)),
    operator("*(money, float4) -> money", |_, a, b| multiply(a, b)),
    operator("*(float4, money) -> money", |_, a, b| multiply(b, a)),
    operator("/(money, float4) -> money", |_, a, b| divide(a, b)),
    operator("*(money, float8) -> money", |_, a, b| multiply(a, b)),
    operator("*(float8, money) -> money", |_, a, b| multiply(b, a)),
    operator("/(money, float8) -> money", |_, a, b| divide(a, b)),
    function("cashlarger(money, money) -> money", |_, a| larger(&a[0], &a[1])),
    function("cashsmaller(money, money) -> money", |_, a| smaller(&a[0], &a[1])),
    cast("int4 -> money", Assignment, |_, value, _| multiply(&Value::of(Money(100)), value)),
    cast("int8 -> money", Assignment, |_, value, _| multiply(&Value::of(Money(100)), value)),
    cast("numeric -> money", Assignment, |_, value, _| from_numeric(value)),
    cast("money -> numeric", Assignment, |_, value, _| Numeric::new(cents(value)?.into(), 2).map(Value::Numeric)),
    aggregate("sum(money) -> money", |_| fold(add)),
    aggregate("max(money) -> money", |_| fold(larger)),
    aggregate("min(money) -> money", |_| fold(smaller)),
];

fn cents(value: &Value) -> Result<i64> {
    Ok(value.datum::<Money>()?.0)
}

fn money(cents: Option<i64>) -> Result<Value> {
    cents.map(|cents| Value::of(Money(cents))).ok_or_else(|| Error::out_of_range("money"))
}

fn rounded(cents: f64) -> Result<Value> {
    let whole = cents.round_ties_even();
    money((i64::MIN as f64..-(i64::MIN as f64)).contains(&whole).then_some(whole as i64))
}

fn float(value: &Value) -> Result<f64> {
    match value {
        Value::Float4(number) => Ok(f64::from(*number)),
        Value::Float8(number) => Ok(*number),
        other => other.as_i64().map(|number| number as f64).ok_or_else(|| mismatch("a number", other)),
    }
}

fn divisor(number: f64) -> Result<f64> {
    if number == 0.0 { Err(Error::new(SqlState::DIVISION_BY_ZERO, "division by zero")) } else { Ok(number) }
}

fn add(a: &Value, b: &Value) -> Result<Value> {
    money(cents(a)?.checked_add(cents(b)?))
}

fn larger(a: &Value, b: &Value) -> Result<Value> {
    Ok(a.max(b).clone())
}

fn smaller(a: &Value, b: &Value) -> Result<Value> {
    Ok(a.min(b).clone())
}

fn multiply(amount: &Value, factor: &Value) -> Result<Value> {
    match factor.as_i64() {
        Some(factor) => money(cents(amount)?.checked_mul(factor)),
        None => rounded(cents(amount)? as f64 * float(factor)?),
    }
}

/// Division by an integer truncates.
fn divide(amount: &Value, by: &Value) -> Result<Value> {
    let as_float = divisor(float(by)?)?;
    match by.as_i64() {
        Some(by) => money(cents(amount)?.checked_div(by)),
        None => rounded(cents(amount)? as f64 / as_float),
    }
}

fn from_numeric(value: &Value) -> Result<Value> {
    let Value::Numeric(number) = value else { return Err(mismatch("numeric", value)) };
    if !number.is_finite() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot convert NaN or infinity to money"));
    }
    money(number.mul(&Numeric::from(100_i64))?.to_i64())
}
