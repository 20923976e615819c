//! Ordered-set aggregates, which take their input from WITHIN GROUP.
//!
//! Each gets its direct arguments, then the input of one group as a sorted array. NULLs in the input are ignored.

use super::FunctionSig;
use super::math::float;
use super::registry::definition::{Definition, collecting};
use crate::cancel::check_interrupt;
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::value::Value;

type Result<T = Value> = std::result::Result<T, Error>;

pub(super) const DEFINITIONS: &[Definition] = &[
    collecting("percentile_cont(float8 order by float8) -> float8", continuous),
    collecting("percentile_cont(float8 order by interval) -> interval", continuous),
    collecting("percentile_cont(float8[] order by float8) -> float8[]", continuous),
    collecting("percentile_cont(float8[] order by interval) -> interval[]", continuous),
    collecting("percentile_disc(float8 order by anyelement) -> anyelement", discrete),
    collecting("percentile_disc(float8[] order by anyelement) -> anyarray", discrete),
    collecting("mode(order by anyelement) -> anyelement", mode),
];

/// The input without its NULLs, which sorting has put at one end.
fn sorted_input(input: &Value) -> Result<&[Value]> {
    let values = input.as_array()?.values();
    Ok(match values.first() {
        Some(Value::Null) => &values[values.partition_point(Value::is_null)..],
        _ => &values[..values.partition_point(|value| !value.is_null())],
    })
}

/// Applies `pick` to one fraction, or to each of an array of fractions.
fn percentiles(signature: &FunctionSig, arguments: &[Value], pick: fn(&[Value], f64) -> Result) -> Result {
    let input = sorted_input(&arguments[1])?;
    let one = |fraction: &Value| {
        if fraction.is_null() {
            return Ok(Value::Null);
        }
        let fraction = float(fraction)?;
        if !(0.0..=1.0).contains(&fraction) {
            let message = format!("percentile value {fraction} is not between 0 and 1");
            return Err(Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        if input.is_empty() { Ok(Value::Null) } else { pick(input, fraction) }
    };
    match &arguments[0] {
        Value::Array(_) if input.is_empty() => Ok(Value::Null),
        Value::Array(fractions) => {
            let element = signature.result.element().unwrap_or(&signature.result);
            fractions.map(element.base(), one).map(Value::from)
        }
        fraction => one(fraction),
    }
}

/// `percentile_cont`: interpolates between the two nearest values.
fn continuous(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result {
    percentiles(signature, arguments, |input, fraction| {
        let position = fraction * (input.len() - 1) as f64;
        let share = position.fract();
        match (&input[position.floor() as usize], &input[position.ceil() as usize]) {
            (only, _) if share == 0.0 => Ok(only.clone()),
            (Value::Interval(low), Value::Interval(high)) => high.sub(low)?.mul(share)?.add(low).map(Value::Interval),
            (low, high) => Ok(Value::Float8(float(low)? + share * (float(high)? - float(low)?))),
        }
    })
}

/// `percentile_disc`: the first value whose position reaches the fraction.
fn discrete(_: &dyn EvalContext, signature: &FunctionSig, arguments: &[Value]) -> Result {
    percentiles(signature, arguments, |input, fraction| {
        let position = (fraction * input.len() as f64).ceil() as usize;
        Ok(input[position.saturating_sub(1)].clone())
    })
}

/// `mode`: the most frequent value, and the first of several such.
fn mode(_: &dyn EvalContext, _: &FunctionSig, arguments: &[Value]) -> Result {
    let mut longest: &[Value] = &[];
    for run in sorted_input(&arguments[0])?.chunk_by(|a, b| a == b) {
        check_interrupt()?;
        if run.len() > longest.len() {
            longest = run;
        }
    }
    Ok(longest.first().cloned().unwrap_or(Value::Null))
}
