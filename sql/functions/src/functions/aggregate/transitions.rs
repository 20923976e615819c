//! The functions behind PostgreSQL's operators and aggregates that users build their own aggregates from.
//!
//! The state of a statistical aggregate is an array of the numbers that its accumulator saves.

use super::{Accumulator, regression, variance};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::functions::math::float;
use crate::functions::registry::definition::{Definition, function};
use crate::functions::{arithmetic, strings};
use crate::types::Type;
use crate::value::{Array, Value};

type Result<T = Value> = std::result::Result<T, Error>;

pub(in crate::functions) const TRANSITIONS: &[Definition] = &[
    function("int4pl(int4, int4) -> int4", |c, a| arithmetic::integer_add(c, &a[0], &a[1])),
    function("int4mi(int4, int4) -> int4", |c, a| arithmetic::integer_subtract(c, &a[0], &a[1])),
    function("int4mul(int4, int4) -> int4", |c, a| arithmetic::integer_multiply(c, &a[0], &a[1])),
    function("int8pl(int8, int8) -> int8", |c, a| arithmetic::integer_add(c, &a[0], &a[1])),
    function("int8mi(int8, int8) -> int8", |c, a| arithmetic::integer_subtract(c, &a[0], &a[1])),
    function("int8mul(int8, int8) -> int8", |c, a| arithmetic::integer_multiply(c, &a[0], &a[1])),
    function("float8pl(float8, float8) -> float8", |c, a| arithmetic::float_add(c, &a[0], &a[1])),
    function("float8mi(float8, float8) -> float8", |c, a| arithmetic::float_subtract(c, &a[0], &a[1])),
    function("float8mul(float8, float8) -> float8", |c, a| arithmetic::float_multiply(c, &a[0], &a[1])),
    function("numeric_add(numeric, numeric) -> numeric", |c, a| arithmetic::numeric_add(c, &a[0], &a[1])),
    function("numeric_sub(numeric, numeric) -> numeric", |c, a| arithmetic::numeric_subtract(c, &a[0], &a[1])),
    function("numeric_mul(numeric, numeric) -> numeric", |c, a| arithmetic::numeric_multiply(c, &a[0], &a[1])),
    function("textcat(text, text) -> text", |c, a| strings::concat(c, &a[0], &a[1])),
    function("booleq(bool, bool) -> bool", |_, a| Ok((a[0] == a[1]).into())),
    function("boolne(bool, bool) -> bool", |_, a| Ok((a[0] != a[1]).into())),
    function("booland_statefunc(bool, bool) -> bool", |_, a| Ok((a[0].is_true()? && a[1].is_true()?).into())),
    function("boolor_statefunc(bool, bool) -> bool", |_, a| Ok((a[0].is_true()? || a[1].is_true()?).into())),
    function("int8inc(int8) -> int8", |c, a| arithmetic::integer_add(c, &a[0], &Value::Int64(1))),
    function("int4_sum(int8, int4) -> int8", sum).non_strict(),
    function("float8_accum(float8[], float8) -> float8[]", |_, a| advance(singles(), a)),
    function("float8_combine(float8[], float8[]) -> float8[]", |_, a| combine(singles(), a)),
    function("float8_avg(float8[]) -> float8", average),
    function("float8_regr_accum(float8[], float8, float8) -> float8[]", |_, a| advance(pairs(), a)),
    function("float8_regr_combine(float8[], float8[]) -> float8[]", |_, a| combine(pairs(), a)),
];

fn singles() -> Box<dyn Accumulator> {
    variance::float(variance::Kind::StddevSample)
}

fn pairs() -> Box<dyn Accumulator> {
    regression::pairs(regression::Kind::Count)
}

fn sum(context: &dyn EvalContext, arguments: &[Value]) -> Result {
    match (&arguments[0], arguments[1].as_i64().map(Value::Int64)) {
        (Value::Null, value) => Ok(value.unwrap_or(Value::Null)),
        (sum, None) => Ok(sum.clone()),
        (sum, Some(value)) => arithmetic::integer_add(context, sum, &value),
    }
}

/// The numbers of a state, which must be as many as `accumulator` saves.
fn numbers<'a>(accumulator: &dyn Accumulator, state: &'a Value) -> Result<&'a [Value]> {
    let (values, expected) = (state.as_array()?.values(), accumulator.save()?.len());
    if values.len() != expected || values.iter().any(Value::is_null) {
        let message = format!("the state must be an array of {expected} numbers");
        return Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint("Start with an array of zeros."));
    }
    Ok(values)
}

fn advance(mut accumulator: Box<dyn Accumulator>, arguments: &[Value]) -> Result {
    accumulator.merge(numbers(&*accumulator, &arguments[0])?)?;
    accumulator.update(&arguments[1..])?;
    Ok(Array::new(Type::Float8, accumulator.save()?).into())
}

fn combine(mut accumulator: Box<dyn Accumulator>, states: &[Value]) -> Result {
    for state in states {
        accumulator.merge(numbers(&*accumulator, state)?)?;
    }
    Ok(Array::new(Type::Float8, accumulator.save()?).into())
}

fn average(_: &dyn EvalContext, arguments: &[Value]) -> Result {
    let state = numbers(&*singles(), &arguments[0])?;
    let (count, sum) = (float(&state[0])?, float(&state[1])?);
    Ok((count != 0.0).then(|| sum / count).into())
}
