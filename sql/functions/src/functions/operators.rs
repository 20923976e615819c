//! Resolution of an operator by its symbol and operand types, and the comparison operators.
//!
//! All six comparisons exist for the same pairs of types, so only `=` is declared and the others follow it.

use std::cmp::Ordering;

use super::calls::indeterminate;
use super::registry::definition::{Definition, Implementation, operator};
use super::registry::{self, Call, Declared, NoMatch, Procedure, Pseudo};
use super::{BinaryEval, BinaryFn, BinaryOp, UnaryFn, UnaryOp, dates};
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

/// The prefix operator for an operand of this type.
///
/// # Errors
/// 42883 `operator does not exist: - text`, 42725.
pub fn resolve_unary(op: UnaryOp, argument: &Type) -> Result<UnaryFn, Error> {
    let call = Call::positional(std::slice::from_ref(argument));
    let found = registry::find(op.symbol(), call, |_| true)
        .map_err(|reason| no_operator(reason, &format!("{} {}", op.symbol(), argument.plain_name())))?;
    let (Implementation::Prefix(eval), [argument]) = (found.procedure.definition.implementation, &found.arguments[..])
    else {
        return Err(Error::internal(format!("{} is not a prefix operator", op.symbol())));
    };
    Ok(UnaryFn { op, argument: argument.clone(), result: found.result, eval })
}

/// The binary operator for operands of these types.
///
/// # Errors
/// 42883 `operator does not exist: integer + boolean`, 42725.
pub fn resolve_binary(op: BinaryOp, left: &Type, right: &Type) -> Result<BinaryFn, Error> {
    let symbol = if op.is_comparison() { "=" } else { op.symbol() };
    let (procedure, [left_type, right_type, result]) = find_operator(symbol, left, right).map_err(|reason| {
        no_operator(reason, &format!("{} {} {}", left.plain_name(), op.symbol(), right.plain_name()))
    })?;
    let Implementation::Operator(eval) = procedure.definition.implementation else {
        return Err(Error::internal(format!("{symbol} is not a binary operator")));
    };
    let feature_level = procedure.feature_level.max(left_type.feature_level()).max(right_type.feature_level());
    let volatility = procedure.volatility();
    let mut found = BinaryFn { op, left: left_type, right: right_type, result, volatility, feature_level, eval };
    if op.is_comparison() {
        require_comparable(&found.left, "an equality operator")?;
        require_comparable(&found.right, "an equality operator")?;
        found.eval = comparison(op, &found.left, &found.right);
    } else if op == BinaryOp::Concat && procedure.parameters.iter().any(|p| p.ty == Declared::Pseudo(Pseudo::NonArray))
    {
        // The other operand is cast to text, and that cast decides whether the result is immutable.
        (found.left, found.right) = (Type::Text, Type::Text);
    }
    Ok(found)
}

/// The OID in `pg_operator` of the binary operator for operands of these types.
pub fn operator_oid(op: BinaryOp, left: &Type, right: &Type) -> Option<u32> {
    let (procedure, _) = find_operator(if op.is_comparison() { "=" } else { op.symbol() }, left, right).ok()?;
    let wanted = (op.symbol(), procedure.parameters.first()?.ty.oid(), procedure.parameters.last()?.ty.oid());
    super::listed_operators().iter().find(|it| (it.name, it.left, it.right) == wanted).map(super::ListedOperator::oid)
}

/// The declaration, and the types of its left operand, right operand and result.
fn find_operator(symbol: &str, left: &Type, right: &Type) -> Result<(&'static Procedure, [Type; 3]), NoMatch> {
    // An untyped literal is first assumed to have the type of the other operand.
    let assumed =
        [if *left == Type::Unknown { right } else { left }, if *right == Type::Unknown { left } else { right }];
    if let Some(procedure) = registry::find_exact(symbol, &assumed)
        && let Declared::Exact(result) = &procedure.result
    {
        return Ok((procedure, [assumed[0].base(), assumed[1].base(), result.clone()]));
    }
    let operands =
        if assumed[0].is_record() && assumed[1].is_record() && symbol == "=" { assumed } else { [left, right] };
    let operands = operands.map(Type::clone);
    // An extension's operator must not make a core one ambiguous, as hstore's `?` would `'{"a": 1}' ? 'a'`.
    let found = registry::find(symbol, Call::positional(&operands), |_| true)
        .or_else(|_| registry::find(symbol, Call::positional(&operands), |found| found.extension().is_none()))?;
    let [left, right] = <[Type; 2]>::try_from(found.arguments).map_err(|_| NoMatch::Undefined)?;
    Ok((found.procedure, [left, right, found.result]))
}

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

fn comparison(op: BinaryOp, left: &Type, right: &Type) -> BinaryEval {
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

/// Compares records field by field. Their types may be known only now, so they are checked here.
fn compare_records(_: &dyn EvalContext, a: &Value, b: &Value) -> Result<Ordering, Error> {
    let (a, b) = (a.as_record()?, b.as_record()?);
    let mismatch = |message: String| Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
    for (n, (left, right)) in a.fields().iter().zip(b.fields()).enumerate() {
        if !left.ty.same_base(&right.ty) {
            let (left, right, number) = (left.ty.plain_name(), right.ty.plain_name(), n + 1);
            return mismatch(format!(
                "cannot compare dissimilar column types {left} and {right} at record column {number}"
            ));
        }
        require_comparable(&left.ty, "a comparison function")?;
        let order = a.values()[n].cmp(&b.values()[n]);
        if order.is_ne() {
            return Ok(order);
        }
    }
    if a.fields().len() != b.fields().len() {
        return mismatch("cannot compare record types with different numbers of columns".to_owned());
    }
    Ok(Ordering::Equal)
}

#[cold]
fn no_operator(reason: NoMatch, call: &str) -> Error {
    match reason {
        NoMatch::Undefined => Error::new(SqlState::UNDEFINED_FUNCTION, format!("operator does not exist: {call}"))
            .with_hint(
                "No operator matches the given name and argument types. You might need to add explicit type casts.",
            ),
        NoMatch::Ambiguous => Error::new(SqlState::AMBIGUOUS_FUNCTION, format!("operator is not unique: {call}"))
            .with_hint("Could not choose a best candidate operator. You might need to add explicit type casts."),
        NoMatch::Indeterminate => indeterminate(),
    }
}
