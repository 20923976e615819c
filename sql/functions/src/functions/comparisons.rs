//! The comparison operators.
//!
//! All six comparisons exist for the same pairs of types, so only `=` is declared and the others follow it.

use std::cmp::Ordering;

use super::registry::definition::{Definition, operator};
use super::{BinaryEval, BinaryOp, dates};
use crate::context::EvalContext;
use crate::error::{Error, SqlState};
use crate::types::{Category, Type};
use crate::value::Value;

const fn comparable(signature: &'static str) -> Definition {
    operator(signature, |_, a, b| Ok(Value::Bool(a == b)))
}

/// The pairs of types that can be compared.
pub(super) const COMPARISONS: &[Definition] = &[
    comparable("=(int2, int2) -> bool"),
    comparable("=(int4, int4) -> bool"),
    comparable("=(int8, int8) -> bool"),
    comparable("=(int2, int4) -> bool"),
    comparable("=(int4, int2) -> bool"),
    comparable("=(int2, int8) -> bool"),
    comparable("=(int8, int2) -> bool"),
    comparable("=(int4, int8) -> bool"),
    comparable("=(int8, int4) -> bool"),
    comparable("=(float4, float4) -> bool"),
    comparable("=(float8, float8) -> bool"),
    comparable("=(float4, float8) -> bool"),
    comparable("=(float8, float4) -> bool"),
    comparable("=(numeric, numeric) -> bool"),
    comparable("=(bool, bool) -> bool"),
    comparable("=(text, text) -> bool"),
    comparable("=(bpchar, bpchar) -> bool"),
    comparable("=(name, name) -> bool"),
    comparable("=(name, text) -> bool"),
    comparable("=(text, name) -> bool"),
    comparable("=(\"char\", \"char\") -> bool"),
    comparable("=(bytea, bytea) -> bool"),
    comparable("=(date, date) -> bool"),
    comparable("=(time, time) -> bool"),
    comparable("=(timestamp, timestamp) -> bool"),
    comparable("=(timestamptz, timestamptz) -> bool"),
    comparable("=(date, timestamp) -> bool"),
    comparable("=(timestamp, date) -> bool"),
    comparable("=(date, timestamptz) -> bool").stable(),
    comparable("=(timestamptz, date) -> bool").stable(),
    comparable("=(timestamp, timestamptz) -> bool").stable(),
    comparable("=(timestamptz, timestamp) -> bool").stable(),
    comparable("=(interval, interval) -> bool"),
    comparable("=(uuid, uuid) -> bool"),
    comparable("=(oid, oid) -> bool"),
    comparable("=(anyarray, anyarray) -> bool"),
    comparable("=(anyenum, anyenum) -> bool"),
    comparable("=(anyrange, anyrange) -> bool"),
    comparable("=(record, record) -> bool"),
    comparable("=(jsonb, jsonb) -> bool"),
    comparable("=(inet, inet) -> bool"),
    comparable("=(macaddr, macaddr) -> bool"),
    comparable("=(macaddr8, macaddr8) -> bool"),
    comparable("=(bit, bit) -> bool"),
    comparable("=(varbit, varbit) -> bool"),
    comparable("=(tid, tid) -> bool"),
    comparable("=(pg_lsn, pg_lsn) -> bool"),
    comparable("=(timetz, timetz) -> bool"),
    comparable("=(citext, citext) -> bool"),
    comparable("=(hstore, hstore) -> bool"),
    comparable("=(tsvector, tsvector) -> bool"),
    comparable("=(tsquery, tsquery) -> bool"),
];

/// Checks that SQL can compare values of a type. `needed` names the operator that is missing otherwise.
///
/// # Errors
/// 42883.
pub fn require_comparable(ty: &Type, needed: &str) -> Result<(), Error> {
    if ty.is_comparable() {
        return Ok(());
    }
    let error =
        Error::new(SqlState::UNDEFINED_FUNCTION, format!("could not identify {needed} for type {}", ty.plain_name()));
    Err(if *ty == Type::JSON { error.with_hint("Cast the value to jsonb.") } else { error })
}

pub(super) fn comparison(op: BinaryOp, left: &Type, right: &Type) -> BinaryEval {
    macro_rules! by {
        ($compare:expr) => {
            match op {
                BinaryOp::Equal => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_eq())),
                BinaryOp::NotEqual => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_ne())),
                BinaryOp::Less => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_lt())),
                BinaryOp::LessEqual => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_le())),
                BinaryOp::Greater => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_gt())),
                _ => |c, a, b| Ok(Value::Bool($compare(c, a, b)?.is_ge())),
            }
        };
    }
    match op {
        _ if left.category() == Category::DateTime && !left.same_base(right) => by!(dates::compare),
        _ if left.is_record() => by!(compare_records),
        BinaryOp::Equal => |_, a, b| Ok(Value::Bool(a == b)),
        BinaryOp::NotEqual => |_, a, b| Ok(Value::Bool(a != b)),
        BinaryOp::Less => |_, a, b| Ok(Value::Bool(a < b)),
        BinaryOp::LessEqual => |_, a, b| Ok(Value::Bool(a <= b)),
        BinaryOp::Greater => |_, a, b| Ok(Value::Bool(a > b)),
        _ => |_, a, b| Ok(Value::Bool(a >= b)),
    }
}

fn compare_records(_: &dyn EvalContext, a: &Value, b: &Value) -> Result<Ordering, Error> {
    compare_fields(a, b, |ty, a, b| require_comparable(ty, "a comparison function").map(|()| a.cmp(b)))
}

/// Compares records field by field. Their types may be known only now, so they are checked here.
pub(super) fn compare_fields(
    a: &Value,
    b: &Value,
    compare: impl Fn(&Type, &Value, &Value) -> Result<Ordering, Error>,
) -> Result<Ordering, Error> {
    let (a, b) = (a.as_record()?, b.as_record()?);
    let mismatch = |message: String| Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    for (n, (left, right)) in a.fields().iter().zip(b.fields()).enumerate() {
        if !left.ty.same_base(&right.ty) {
            let (left, right, number) = (left.ty.plain_name(), right.ty.plain_name(), n + 1);
            return mismatch(format!(
                "cannot compare dissimilar column types {left} and {right} at record column {number}"
            ));
        }
        let order = compare(&left.ty, &a.values()[n], &b.values()[n])?;
        if order.is_ne() {
            return Ok(order);
        }
    }
    if a.fields().len() != b.fields().len() {
        return mismatch("cannot compare record types with different numbers of columns".to_owned());
    }
    Ok(Ordering::Equal)
}
