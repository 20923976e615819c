//! The condition that TABLESAMPLE adds to a scan.

use sha2::{Digest, Sha256};

use super::math::float;
use super::registry::definition::{Definition, function};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::format::{FormatSettings, to_text};
use crate::value::Value;

pub(super) const DEFINITIONS: &[Definition] = &[
    function("quorate_in_sample(float8) -> bool", |context, a| is_below(context.random(), &a[0]))
        .volatile()
        .non_strict(),
    function("quorate_in_sample(float8, float8, variadic any) -> bool", repeatable).non_strict(),
];

fn is_below(fraction: f64, percentage: &Value) -> Result<Value, Error> {
    match (!percentage.is_null()).then(|| float(percentage)).transpose()? {
        Some(percentage @ 0.0..=100.0) => Ok(Value::Bool(fraction < percentage / 100.0)),
        _ => Err(Error::new(SqlState::new("2202H"), "sample percentage must be between 0 and 100")),
    }
}

/// Decides by a hash of the seed and the row's key, which is the same on every instance and in every session.
fn repeatable(_: &dyn EvalContext, arguments: &[Value]) -> Result<Value, Error> {
    let (mut hash, format) = (Sha256::new(), FormatSettings::default());
    for value in &arguments[1..] {
        if !value.is_null() {
            hash.update(to_text(value, &format));
        }
        hash.update([0]);
    }
    let bits = hash.finalize().iter().take(4).fold(0, |bits, byte| bits << 8 | u32::from(*byte));
    is_below(f64::from(bits) / (f64::from(u32::MAX) + 1.0), &arguments[0])
}
